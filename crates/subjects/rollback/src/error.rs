//! Why a CLI's last-known-good copy was not saved or restored.

use std::io;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::PersonaId;

/// A failure to save or restore the CLI's copy. Messages escape paths, because the persona controls the file names.
#[derive(Debug, thiserror::Error)]
pub enum RollbackError {
    #[error("{path:?}: {cause}")]
    Io { path: PathBuf, cause: io::Error },
    #[error("uid {0} has no home directory in the user database")]
    NoHome(u32),
    #[error("program {0:?} was not found in PATH")]
    NotFound(PathBuf),
    #[error("{0:?} is an interpreter or launcher, not the CLI; list the CLI's files in `install_paths`")]
    Launcher(PathBuf),
    #[error("dependency {0:?} is a symbolic link; list the CLI's files in `install_paths`")]
    LinkedDependency(PathBuf),
    #[error("{0:?} does not belong to the persona's user; install the CLI in that user's home to use rollback")]
    NotOwned(PathBuf),
    #[error("persona {persona} also uses {path:?}; give each persona its own installation")]
    Shared { path: PathBuf, persona: PersonaId },
    #[error("{0:?} holds logins, settings or work files; list only the CLI's own files in `install_paths`")]
    TooBroad(PathBuf),
    #[error("the installation exceeds the limit of {limit} {unit}")]
    TooLarge { limit: u64, unit: &'static str },
    #[error("{path:?} has {free} bytes free, and {needed} are needed")]
    NoSpace { path: PathBuf, free: u64, needed: u64 },
    #[error("the installation changed after the tick began; it is copied after its next successful tick")]
    Changed,
    #[error("the CLI is being installed; nothing was changed")]
    Installing,
    #[error(
        "no last-known-good copy in {0:?}: it was deleted, no tick has succeeded yet, or the persona's log says why none was saved"
    )]
    NoCopy(PathBuf),
    #[error("the copy was saved for a different program or different `install_paths`; nothing was restored")]
    Reconfigured,
    #[error("the copy in {0:?} is damaged; nothing was restored. Reinstall the CLI")]
    Damaged(PathBuf),
    #[error("the copy is in place, but the persona's program now resolves to {0:?}; move that aside, or set `program`")]
    Shadowed(PathBuf),
}

impl RollbackError {
    /// Whether this error from scanning the installed CLI could mean that an update damaged it. Other scan errors come
    /// from how the CLI is set up.
    pub(super) const fn may_mean_damaged_cli(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::NotFound(_) | Self::TooLarge { .. })
    }
}

/// Adds the path to an I/O error.
pub(super) trait AtPath<T> {
    fn at(self, path: &Path) -> Result<T, RollbackError>;
}

impl<T, E: Into<io::Error>> AtPath<T> for Result<T, E> {
    fn at(self, path: &Path) -> Result<T, RollbackError> {
        self.map_err(|cause| RollbackError::Io { path: path.to_owned(), cause: cause.into() })
    }
}
