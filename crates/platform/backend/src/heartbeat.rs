//! The warden's end of the connection on which the running check of the warden waits for heartbeats to send.
//!
//! The warden writes one line for each heartbeat, and gets one with the result. Only the page units' user may connect.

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
const PAUSE: Duration = Duration::from_millis(50);

pub fn socket_path(paths: &Paths) -> PathBuf {
    paths.run().join("warden/heartbeat.sock")
}

/// Holds the newest connection, if there is one.
#[derive(Clone, Debug, Default)]
pub struct HeartbeatSender(Arc<Mutex<Option<BufReader<UnixStream>>>>);

impl HeartbeatSender {
    /// Must be called inside a Tokio runtime. If the socket cannot be opened, [`Self::send`] never has a result.
    pub fn listen(paths: &Paths) -> Self {
        let sender = Self::default();
        let listener = socket::listen(&socket_path(paths), 0o666).ok();
        if let Some((listener, user)) = listener.zip(Users::OfThisMachine.find(PAGE)) {
            tokio::spawn(sender.clone().accept(listener, user.uid));
        }
        sender
    }

    async fn accept(self, listener: UnixListener, uid: u32) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) if stream.peer_cred().is_ok_and(|caller| caller.uid() == uid) => {
                    *self.0.lock().await = Some(BufReader::new(stream));
                }
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    /// Has one heartbeat sent. `None` if that gives no result, so that the caller must start a page unit for it.
    ///
    /// A heartbeat must stop if pages could not be sent, so `may_page` tests that first.
    pub async fn send(&self, may_page: impl Future<Output = bool>) -> Option<Result<(), BackendError>> {
        let mut slot = self.0.lock().await;
        let mut stream = slot.take().filter(is_open)?;
        if !may_page.await {
            *slot = Some(stream);
            return None;
        }

        let exchange = async {
            socket::write_line(&mut stream, &()).await?;
            socket::read_line(&mut stream).await
        };
        let result: Result<(), String> = tokio::time::timeout(RESULT_LIMIT, exchange).await.ok()?.ok()??;
        *slot = Some(stream);

        // A page command runs as the same user, and so could have written the text.
        Some(result.map_err(|why| BackendError::Refused(untrusted::line(&why))))
    }
}

/// The other end writes only when it is asked.
fn is_open(stream: &BufReader<UnixStream>) -> bool {
    stream.get_ref().try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}
