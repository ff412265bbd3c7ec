//! The last-known-good copy of a persona's CLI, and its restoration (docs/rollback.md).
//!
//! * Copying and restoring run as the persona's user. Root reads neither the copy nor its manifest.
//! * An installation is copied only if it did not change from the start of a successful tick to the end of the copy.
//! * A restore writes only paths that belong to this CLI alone. Hoisted dependencies are restored inside its package.
//! * A copy counts once the manifest names it, and its checksum is verified before anything is replaced.

mod error;
mod installation;
mod keeper;
mod packages;
mod program;
mod restore;
mod store;
mod target;
#[cfg(test)]
mod tests;
mod tree;

pub(crate) use installation::check;
pub(crate) use keeper::Keeper;
pub(crate) use restore::restore;
pub(crate) use target::Target;
