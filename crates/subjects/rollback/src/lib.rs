//! Keeps good copies of a persona's CLI and of its settings, and restores them (docs/vendor-clis.md).
//!
//! The two parts, `cli` and `settings`, do not use each other. Before a tick, a wrapper's [`RollbackKeeper`] reads the
//! files of both. After it, the keeper stores what the judge has found. A `rollback` step calls [`restore_settings`]
//! first, and then [`restore_cli_copy`].

mod access;
mod cli;
mod error;
pub mod home;
mod keeper;
mod settings;
mod target;
mod tree;

pub use cli::{CliKeeper, check_can_roll_back, find_version, restore_cli_copy};
pub use error::RollbackError;
pub use keeper::{CliSetupFingerprint, RollbackKeeper};
pub use settings::{RuleFiles, SettingsFormat, SettingsKeeper, restore_settings};
pub use target::{NodePersonas, RestoreRequester, RollbackTarget};
