//! The last-known-good copy of a persona's CLI, and its restoration (docs/vendor-clis.md).
//!
//! * Copying and restoring run as the persona's user. Root reads neither the copy nor its manifest.
//! * An installation that differs from the copy is on [trial](crate::judge): it must complete several good ticks. It is then saved
//!   as the new copy. That copy is discarded if the installation has changed since its last good tick began.
//! * An installation that is still [`settling`] is neither judged, saved nor replaced.
//! * A restore writes only paths that belong to this CLI alone. Dependencies that are installed beside its package
//!   (hoisted) are restored inside the package.
//! * A copy is valid once the manifest file lists it. A restore verifies the copy's checksum before it replaces
//!   anything.
//! * The CLI's [`settings`] have copies too, which the same step restores first.

mod error;
mod installation;
mod keeper;
mod packages;
mod program;
mod record;
mod release;
mod restore;
mod settings;
mod settling;
mod store;
mod target;
#[cfg(test)]
mod tests;
mod tree;
mod trial;
mod unfinished;
mod worker;

pub use error::RollbackError;
pub use installation::check;
pub use keeper::Keeper;
pub(super) use keeper::Setup;
pub(super) use release::version_in;
pub use restore::{Requester, restore};
pub use settings::restore_settings;
pub(super) use settings::{Format, Rules, SettingsKeeper};
pub use target::{Members, Target};
