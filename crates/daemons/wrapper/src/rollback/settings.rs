//! The last good copies of a CLI's settings files, and their restoration (docs/rollback.md).
//!
//! * The files are read before and after each of the persona's own ticks. Any change outside one may be the operator's.
//! * The version with which a good tick *began* becomes the copy, because the tick that damages a file often succeeds.
//! * After a tick, [`diagnosis`] looks for damage and prepares the repaired file. The wrapper does that, because the
//!   `rollback` step has neither the CLI's environment nor its output.
//! * The step installs a prepared file only while the damaged one is unchanged.

mod diagnosis;
mod document;
mod hooks;
mod keeper;
mod keys;
mod merge;
mod restore;
mod salvage;
mod state;
#[cfg(test)]
mod tests;
mod trial;

pub(crate) use keeper::SettingsKeeper;
pub use restore::restore_settings;
pub(crate) use trial::{Blame, Fingerprint, TickResult};
