//! Unix socket clients: one connection to one process, with timeouts and backoff.
//!
//! A [`UnixConnection`] never reconnects by itself, so the remote process stays the same and a broken connection shows
//! as a failed call. The caller reconnects, using [`JitteredBackoff`].

use super::low_wakeup_stream::LowWakeupStream;
use super::server::QUIET_KEEP_ALIVE;
use super::{MAX_SOCKET_PATH, PeerProcess};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint};
use zeta_bft_host::backoff;

pub const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// Interval and timeout of keep-alive pings on an idle connection.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub struct UnixConnection {
    /// The channel for generated clients. It never reconnects.
    pub channel: Channel,
    /// The server process at the other end of the socket.
    pub peer: PeerProcess,
}

#[derive(Debug, thiserror::Error)]
pub enum UnixConnectError {
    #[error("socket path {path} is too long: {len} bytes, limit {MAX_SOCKET_PATH}")]
    PathTooLong { path: PathBuf, len: usize },
    /// The socket does not exist, or no process listens on it.
    #[error("no process is listening on {path}")]
    Absent { path: PathBuf, source: std::io::Error },
    /// Any other connect error, such as a permission error.
    #[error("cannot connect to {path}")]
    Refused { path: PathBuf, source: std::io::Error },
    #[error("connecting to {path} timed out after {} s", CONNECT_LIMIT.as_secs())]
    TimedOut { path: PathBuf },
    #[error("gRPC handshake with {path} failed")]
    Handshake { path: PathBuf, source: tonic::transport::Error },
}

/// Connects to a Unix socket within [`CONNECT_LIMIT`].
pub async fn connect(path: &Path) -> Result<UnixConnection, UnixConnectError> {
    connect_with_keep_alive(path, KEEP_ALIVE).await
}

/// Like [`connect`], but sends keep-alive pings rarely. Use it if pings are not needed to detect a hung server. The
/// kernel still closes the connection when the server exits.
pub async fn connect_with_rare_pings(path: &Path) -> Result<UnixConnection, UnixConnectError> {
    connect_with_keep_alive(path, QUIET_KEEP_ALIVE).await
}

/// Connects to a Unix socket within [`CONNECT_LIMIT`]. `keep_alive` is both the interval and the timeout of the pings.
pub async fn connect_with_keep_alive(path: &Path, keep_alive: Duration) -> Result<UnixConnection, UnixConnectError> {
    let len = path.as_os_str().as_bytes().len();
    if len > MAX_SOCKET_PATH {
        return Err(UnixConnectError::PathTooLong { path: path.to_owned(), len });
    }
    tokio::time::timeout(CONNECT_LIMIT, Box::pin(dial(path, keep_alive)))
        .await
        .unwrap_or_else(|_| Err(UnixConnectError::TimedOut { path: path.to_owned() }))
}

/// Connects to the socket, identifies the server's process and does the HTTP/2 handshake, without a time limit.
async fn dial(path: &Path, keep_alive: Duration) -> Result<UnixConnection, UnixConnectError> {
    use std::io::ErrorKind;
    let connect_error = |source: std::io::Error| match source.kind() {
        ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
            UnixConnectError::Absent { path: path.to_owned(), source }
        }
        _ => UnixConnectError::Refused { path: path.to_owned(), source },
    };
    let stream = UnixStream::connect(path).await.map_err(connect_error)?;
    let peer = PeerProcess::from_stream(&stream).map_err(connect_error)?;
    let channel = single_use_channel(LowWakeupStream::new(stream).map_err(connect_error)?, Some(keep_alive))
        .await
        .map_err(|source| UnixConnectError::Handshake { path: path.to_owned(), source })?;
    Ok(UnixConnection { channel, peer })
}

/// An HTTP/2 channel over `stream` that fails instead of reconnecting.
/// `keep_alive` is both the interval and the timeout of its pings. With `None` it sends no pings.
pub async fn single_use_channel<S>(stream: S, keep_alive: Option<Duration>) -> Result<Channel, tonic::transport::Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let stream = Mutex::new(Some(stream));
    let connect_once = tower::service_fn(move |_: tonic::codegen::http::Uri| {
        let stream = stream.lock().ok().and_then(|mut stream| stream.take());
        std::future::ready(
            stream
                .map(hyper_util::rt::TokioIo::new)
                .ok_or_else(|| std::io::Error::from(std::io::ErrorKind::ConnectionAborted)),
        )
    });
    // The address is never resolved: the connector above ignores it.
    let mut endpoint = Endpoint::from_static("http://localhost");
    if let Some(period) = keep_alive {
        endpoint = endpoint.http2_keep_alive_interval(period).keep_alive_timeout(period).keep_alive_while_idle(true);
    }
    endpoint.connect_with_connector(connect_once).await
}

/// Reconnect delays: 50 ms, doubling up to 2 s. Each is randomly shortened by up to half, so that the clients of a
/// restarted server do not all reconnect at once.
#[derive(Clone, Debug)]
pub struct JitteredBackoff {
    waits: backoff::Backoff,
}

impl JitteredBackoff {
    pub const FIRST: Duration = Duration::from_millis(50);
    pub const LONGEST: Duration = Duration::from_secs(2);

    pub const fn new() -> Self {
        Self { waits: backoff::Backoff::new(Self::FIRST, Self::LONGEST) }
    }

    /// Resets the delay to its minimum. Call it after a successful connection.
    pub fn reset(&mut self) {
        self.waits.reset();
    }

    /// The delay before the next retry, shortened by random jitter. If the system's random source fails, there is no
    /// jitter.
    pub fn next_delay(&mut self) -> Duration {
        self.next_delay_with_jitter(getrandom::u32().unwrap_or(0))
    }

    /// The next delay, shortened in proportion to `entropy`: not at all for 0, and by half for `u32::MAX`.
    fn next_delay_with_jitter(&mut self, entropy: u32) -> Duration {
        let delay = self.waits.next_delay();
        let half = u64::try_from((delay / 2).as_nanos()).unwrap_or(u64::MAX);
        delay - Duration::from_nanos(half.saturating_mul(u64::from(entropy)) / u64::from(u32::MAX))
    }
}

impl Default for JitteredBackoff {
    fn default() -> Self {
        Self::new()
    }
}

/// The user that ran this command through `sudo`, if any.
pub fn sudo_uid() -> Option<u32> {
    std::env::var("SUDO_UID").ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_its_limit_and_jitter_at_most_halves_it() {
        let mut backoff = JitteredBackoff::new();
        let whole: Vec<_> = (0..8).map(|_| backoff.next_delay_with_jitter(0).as_millis()).collect();
        assert_eq!(whole, [50, 100, 200, 400, 800, 1600, 2000, 2000]);
        assert_eq!(backoff.next_delay_with_jitter(u32::MAX).as_millis(), 1000);
        backoff.reset();
        assert_eq!(backoff.next_delay_with_jitter(u32::MAX).as_millis(), 25);
    }
}
