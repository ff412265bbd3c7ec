//! Setting up a fleet: a directory with its certificate authority and one bundle per node.
//!
//! ```text
//! authority/   fleet.json, the CA, the signed node list, and etcd's administrator credential. It stays with the operator.
//! nodes/NAME/  all that one node needs; `fleet join` installs it.
//! ```

pub mod bundle;
mod certificates;
pub mod change;
pub(crate) mod membership;
pub mod plan;

use std::path::{Path, PathBuf};
use zeta_bft_host::files;
use zeta_bft_host::lock::FileLock;
use zeta_bft_net::keys::KeyFileError;

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("{0}")]
    Invalid(String),
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("cannot make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Key(#[from] KeyFileError),
}

/// Returns a function that turns any error into a [`SetupError::File`] for `path`.
fn file_error<E: ToString>(path: &Path) -> impl FnOnce(E) -> SetupError {
    move |error| SetupError::File { path: path.to_owned(), problem: error.to_string() }
}

fn read_file(path: &Path) -> Result<String, SetupError> {
    files::read_text(path, files::SMALL_FILE).map_err(file_error(path))
}

/// Locks the fleet directory against other commands until the result is dropped, if its file system supports
/// locks. Fails if another command holds the lock.
pub(crate) fn lock_directory(directory: &Path) -> Result<Option<FileLock>, SetupError> {
    let authority_dir = plan::authority_directory(directory);
    let file = std::fs::File::open(&authority_dir)
        .map_err(|error| file_error(&authority_dir)(format!("{error}; name the directory of `zeta-bft fleet init`")))?;

    match FileLock::try_acquire(file) {
        Err(std::fs::TryLockError::WouldBlock) => Err(file_error(directory)("another command is changing this fleet")),
        // Continue without the lock after any other error, because some network file systems cannot lock a directory.
        taken => Ok(taken.ok()),
    }
}

fn make_directory(path: &Path, mode: u32) -> Result<(), SetupError> {
    files::create_directories(path, mode).map_err(file_error(path))
}

/// Replaces the whole file, unless the file already contains `text`.
fn write_if_changed(path: &Path, text: &str, mode: u32) -> Result<(), SetupError> {
    if files::read_regular(path, files::SMALL_FILE).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    files::replace(path, text.as_bytes(), mode).map_err(file_error(path))
}
