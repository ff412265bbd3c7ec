//! gRPC servers, clients and limits, over Unix sockets and over TCP with mutual TLS ([`tls`]).
//!
//! Services and callers see only [`PeerProcess`], [`tls::KeyHolder`], `Routes` and `Channel`. The transport is hidden
//! behind [`server::serve`] and [`client::connect`], or [`tls::serve`] and [`tls::TlsIdentity::connect`].

mod calls;
pub mod client;
pub mod error;
pub mod inspector;
pub mod limits;
mod low_wakeup_stream;
pub mod refusals;
mod running;
pub mod server;
pub mod sizes;
pub mod tls;

#[cfg(test)]
mod tests;

/// Maximum message size in either direction, in bytes. Requests to most methods have a much lower limit, and status
/// views a higher one (see `sizes`).
pub const MAX_MESSAGE: usize = 256 * 1024;

/// Maximum length of a Unix socket path, in bytes: `sun_path` in unix(7) holds 108, including the final NUL.
pub const MAX_SOCKET_PATH: usize = 107;

/// The process at the other end of a connection, from `SO_PEERCRED`. It cannot be forged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProcess {
    /// The effective uid when the process connected or began to listen.
    pub uid: u32,
    pub pid: u32,
}

impl PeerProcess {
    fn from_stream(stream: &tokio::net::UnixStream) -> std::io::Result<Self> {
        let credentials = stream.peer_cred()?;
        let pid = credentials.pid().and_then(|pid| u32::try_from(pid).ok());
        let pid = pid.ok_or_else(|| std::io::Error::other("the kernel did not report the peer's pid"))?;
        Ok(Self { uid: credentials.uid(), pid })
    }
}
