//! Takes over personas that already run as shell loops in the operator's own units.
//!
//! The operator's files are never edited. A drop-in replaces `ExecStart=` with the wrapper, so the unit keeps its user,
//! environment, limits and enablement, and none of its secrets is copied. A file in `conf.d` holds the command. Undoing
//! deletes that file and the drop-in.
//!
//! [`plan`] reads the node and changes nothing; [`change`] applies and undoes.

pub mod change;
mod generated;
mod idioms;
pub mod plan;
pub mod root_access;
mod script;
mod secrets;
mod service;
mod shell;
mod tick;
mod variables;

use std::io;
use std::path::{Path, PathBuf};
use zeta_bft_config::ConfigError;
use zeta_bft_setup::systemctl::CommandError;

/// Why a unit cannot be adopted. The message never quotes text that may be secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AdoptionRefusal(String);

impl AdoptionRefusal {
    fn at_line(line: usize, problem: &str) -> Self {
        Self(format!("line {line}: {problem}"))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error("cannot access {}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("systemd's description of {unit} is not valid JSON (column {column})")]
    InvalidSystemdReply { unit: String, column: usize },
    #[error("persona `{name}` is not configured; the personas are {known}")]
    UnknownPersona { name: String, known: String },
    #[error("another `zeta-bft adopt` is running")]
    Locked,
    #[error("a repair step is running; try again when it has finished")]
    RepairRunning,
    #[error("{unit} did not start the wrapper, so its own loop was restored: {why}")]
    RolledBack { unit: String, why: String },
}

impl AdoptError {
    /// Returns a function for `map_err` that adds `path` to an I/O error.
    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }
}
