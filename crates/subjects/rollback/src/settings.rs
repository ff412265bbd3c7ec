//! The last good copies of a CLI's settings files and hook scripts, and their restoration (docs/vendor-clis.md).
//!
//! * The files are read before and after each tick that the wrapper runs. A change between ticks may be the operator's.
//! * The version with which a working tick *began* becomes the copy, because the tick that damages a file often
//!   succeeds.
//! * Before and after a tick, [`diagnosis`] looks for damage and prepares the repaired file. The wrapper does that,
//!   because the `rollback` step has neither the CLI's environment nor its output.
//! * If nothing else explains a failure, the persona's own change is suspected, and the copy is tried once.
//! * Only damage to [`guard_rails`] halts the persona. A tick that edits one away, or checks out a commit without it,
//!   is reported ([`loosening`]).
//! * The step installs a prepared file only while the damaged one is unchanged.
//!
//! The invariant: after an unattended restore, every restriction of the good copy and of the damaged file that can
//! still run is in force. Where [`restrictions`] cannot show that, the restore needs the operator. [`other_files`]
//! applies this to the files that are not damaged.

mod changes;
mod content;
mod diagnosis;
mod document;
mod git;
mod guard_rails;
mod hooks;
mod keeper;
mod keys;
mod loosening;
mod merge;
mod notes;
mod other_files;
mod remedy;
mod restore;
mod restrictions;
mod rules;
mod salvage;
mod scripts;
mod state;
mod syntax;
#[cfg(test)]
mod tests;
mod trial;
mod watched;

pub use document::SettingsFormat;
pub use keeper::SettingsKeeper;
pub use restore::restore_settings;
pub use rules::RuleFiles;
pub(crate) use trial::SettingsFingerprint;
