//! The last-known-good copy of a persona's CLI, and its restoration (docs/vendor-clis.md).
//!
//! * Copying and restoring run as the persona's user. Root reads neither the copy nor its manifest.
//! * An installation that differs from the copy is on [trial](zeta_bft_judge): it must complete several good
//!   ticks. It is then saved as the new copy. That copy is discarded if the installation has changed since its last
//!   good tick began.
//! * An installation that is still [`settling`] is neither judged, saved nor replaced.
//! * A restore writes only paths that belong to this CLI alone. Dependencies that are installed beside its package
//!   (hoisted) are restored inside the package.
//! * The CLI's interpreter belongs to the installation, if it is this persona's alone.
//! * A copy is valid once the manifest file lists it. A restore verifies the copy's checksum before it replaces
//!   anything.
//! * The persona can change the copy, so it protects only against accidents.
//!
//! Known limits:
//!
//! * A CLI that gets a `chmod` or `chown` in every tick is never copied, nor is one of over 200,000 files.
//! * The package manager's lock file is not copied.
//! * A persona that calls no tool does not test a new release's tools.
//! * A killed npm leaves `.NAME-XXXXXXXX` behind. `npm install` then fails with `ENOTEMPTY` until the operator or a
//!   rollback removes it.
//! * A release that kills its wrapper is rolled back after two restart delays, a silent one in under 8 minutes, and
//!   one that hangs in any other way after three times `tick_limit`.

mod installation;
mod interpreter;
mod keeper;
mod packages;
mod program;
mod record;
mod release;
mod restore;
mod rewrites;
mod settling;
mod store;
#[cfg(test)]
pub(crate) mod tests;
mod trial;
mod unfinished;
mod worker;

pub use installation::check_can_roll_back;
pub use keeper::CliKeeper;
pub use release::find_version;
pub use restore::restore_cli_copy;
pub(crate) use worker::InstallationFingerprint;
