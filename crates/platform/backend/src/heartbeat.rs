//! Sends heartbeats through `zeta-bft-page@warden.service`, the unit that checks the warden. While that unit runs, it
//! stays connected to the socket that is served here.
//!
//! The warden writes one line for each heartbeat, and reads one line with the result. Only the page units' user may
//! connect.

use crate::BackendError;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Mutex;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::socket;
use zeta_bft_host::users::{PAGE, Users};
use zeta_bft_untrusted as untrusted;

/// How long the warden waits for the result of a heartbeat.
const RESULT_LIMIT: Duration = Duration::from_secs(30);
/// The pause after a failed accept, or a caller that was refused.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

pub fn socket_path(paths: &Paths) -> PathBuf {
    paths.run().join("warden/heartbeat.sock")
}

/// Holds the newest connection, if there is one.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatSender(Arc<Mutex<Option<BufReader<UnixStream>>>>);

impl HeartbeatSender {
    /// Opens the heartbeat socket and accepts connections in a new task. Must be called inside a Tokio runtime. If the
    /// socket cannot be opened, [`Self::send`] always returns `None`.
    pub fn listen(paths: &Paths) -> Self {
        let sender = Self::default();
        let listener = socket::listen(&socket_path(paths), 0o666).ok();
        let user = Users::OfThisMachine.find(PAGE);
        if let Some(listener) = listener
            && let Some(user) = user
        {
            tokio::spawn(sender.clone().accept_connections(listener, user.uid));
        }
        sender
    }

    /// Accepts connections for ever, and keeps the newest one from the user `page_uid`. Other callers are dropped.
    async fn accept_connections(self, listener: UnixListener, page_uid: u32) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) if stream.peer_cred().is_ok_and(|caller| caller.uid() == page_uid) => {
                    *self.0.lock().await = Some(BufReader::new(stream));
                }
                _ => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    /// Asks the connected unit to send one heartbeat, and returns the result. Returns `None` if no unit is connected or
    /// it gives no result. The caller must then start a page unit for the heartbeat.
    ///
    /// A heartbeat must stop if pages could not be sent, so `may_page` tests that first.
    pub async fn send(&self, may_page: impl Future<Output = bool>) -> Option<Result<(), BackendError>> {
        let mut slot = self.0.lock().await;
        let mut stream = slot.take().filter(is_connected)?;
        if !may_page.await {
            *slot = Some(stream);
            return None;
        }

        let exchange = async {
            socket::write_line(&mut stream, &()).await?;
            socket::read_line(&mut stream).await
        };
        let Ok(Ok(reply)) = tokio::time::timeout(RESULT_LIMIT, exchange).await else { return None };
        let result: Result<(), String> = reply?;
        *slot = Some(stream);

        // Treat the text as untrusted, because a page command runs as the same user and could have written it.
        Some(result.map_err(|why| BackendError::Refused(untrusted::safe_line(&why))))
    }
}

/// Whether the other end is still connected. It writes only when asked, so a read on an open connection would block.
fn is_connected(stream: &BufReader<UnixStream>) -> bool {
    stream.get_ref().try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}
