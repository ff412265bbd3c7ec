//! Why a gRPC server could not start.

use super::MAX_SOCKET_PATH;
use std::path::PathBuf;

/// Why a socket is not served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The path cannot be a socket's.
    #[error("socket path {path} is too long: {len} bytes, limit {MAX_SOCKET_PATH}")]
    PathTooLong {
        /// Which.
        path: PathBuf,
        /// Its length.
        len: usize,
    },
    /// Somebody serves it.
    #[error("{path} is in use by a running process{}", pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default())]
    InUse {
        /// Which.
        path: PathBuf,
        /// Who, if the kernel tells.
        pid: Option<u32>,
    },
    /// Something else is there, and is not ours to remove.
    #[error("{path} exists and is not a socket")]
    NotASocket {
        /// Which.
        path: PathBuf,
    },
    /// The kernel refused.
    #[error("cannot {what} {path}")]
    Io {
        /// What was tried.
        what: &'static str,
        /// With which.
        path: PathBuf,
        /// What the kernel said.
        source: std::io::Error,
    },
    /// The descriptors in the binary are damaged.
    #[error("cannot load the gRPC reflection descriptors")]
    Reflection(#[from] tonic_reflection::server::Error),
}
