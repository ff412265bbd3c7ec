//! Setting up a fleet: a directory with its certificate authority and one bundle per node.
//!
//! ```text
//! authority/   fleet.json, the CA, and etcd's administrator credential. It stays with the operator.
//! nodes/NAME/  all that one node needs; `fleet join` installs it.
//! ```

pub(crate) mod bundle;
mod certificates;
pub(crate) mod plan;

use crate::sys::files;
use crate::sys::keys::KeyFileError;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error("{0}")]
    Invalid(String),
    #[error("{}: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("cannot make a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    #[error(transparent)]
    Key(#[from] KeyFileError),
}

fn at<E: ToString>(path: &Path) -> impl FnOnce(E) -> SetupError {
    move |error| SetupError::File { path: path.to_owned(), problem: error.to_string() }
}

fn read(path: &Path) -> Result<String, SetupError> {
    files::read_text(path, files::SMALL_FILE).map_err(at(path))
}

fn make_directory(path: &Path, mode: u32) -> Result<(), SetupError> {
    std::fs::DirBuilder::new().recursive(true).mode(mode).create(path).map_err(at(path))
}

/// Replaces a file as a whole, unless it already has this text.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), SetupError> {
    if files::read_regular(path, files::SMALL_FILE).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    files::replace(path, text.as_bytes(), mode).map_err(at(path))
}
