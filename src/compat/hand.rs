//! Keeps the public API `zeta_bft::hand` of earlier releases working.

pub use zeta_bft_root::executor::{ExecutorError, ExecutorError as HandError, take_activation_socket as passed_in};

use super::backend::systemd::SystemdBackend;

/// Serves repair requests until `shutdown` completes. `warden` is the uid that may send them.
pub async fn run(
    backend: SystemdBackend,
    listener: tokio::net::UnixListener,
    warden: u32,
    shutdown: impl Future<Output = ()>,
) -> Result<(), ExecutorError> {
    backend.executor().run(listener, warden, shutdown).await
}
