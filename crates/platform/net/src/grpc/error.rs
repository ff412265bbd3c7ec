//! Why a gRPC server could not start.

use super::MAX_SOCKET_PATH;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("socket path {path} is too long: {len} bytes, limit {MAX_SOCKET_PATH}")]
    PathTooLong { path: PathBuf, len: usize },
    /// Another process listens on the socket.
    #[error("{path} is in use by a running process{}", pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default())]
    InUse {
        path: PathBuf,
        /// The pid of the process that already listens on the socket, if the kernel reports it.
        pid: Option<u32>,
    },
    /// The path holds a file that is not a socket. The file is left in place.
    #[error("{path} exists and is not a socket")]
    NotASocket { path: PathBuf },
    #[error("cannot {what} {path}")]
    Io { what: &'static str, path: PathBuf, source: std::io::Error },
}
