//! Keeps the public API `zeta_bft::http` of earlier releases working. Its functions serve only the metrics and health
//! routes.

pub use zeta_bft_net::http::{
    DaemonHealth as Health, HttpError, HttpServer as Bound, take_activated_listener as passed_in,
};

use std::net::SocketAddr;
use std::path::PathBuf;
use zeta_bft_net::exposition::Exposition;
use zeta_bft_net::http::{self, IfPortBusy, routes};

/// Listens on `addr`, writes the bound address to the file `announce`, and serves until `shutdown` completes.
pub async fn serve(
    addr: SocketAddr,
    announce: PathBuf,
    metrics: Exposition,
    health: Health,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<Bound, HttpError> {
    http::serve(addr, IfPortBusy::Fail, announce, routes(metrics, health), shutdown).await
}

/// As [`serve`], but an address in use is retried until it is free.
pub async fn serve_when_free(
    addr: SocketAddr,
    announce: PathBuf,
    metrics: Exposition,
    health: Health,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<Bound, HttpError> {
    http::serve(addr, IfPortBusy::Retry, announce, routes(metrics, health), shutdown).await
}

/// As [`serve`], on a socket that is already listening.
pub fn serve_on(
    listener: tokio::net::TcpListener,
    announce: PathBuf,
    metrics: Exposition,
    health: Health,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<Bound, HttpError> {
    http::serve_on(listener, announce, routes(metrics, health), shutdown)
}
