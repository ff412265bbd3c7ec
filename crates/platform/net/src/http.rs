//! The metrics port: `/metrics`, `/livez` and `/readyz`. An agent adds its status page.
//!
//! * `/metrics` serves text format 0.0.4, or OpenMetrics if the `Accept` header prefers it.
//! * `/livez` and `/readyz` report [`DaemonHealth`]: 200 `ok`, or 503 with the reason as plain text.
//! * The bound address is written to a file. If the write fails, as on a full `/run`, the daemon logs the error and
//!   continues.
//! * Connections are limited in number and duration. Only GET is served, one request at a time per connection. HTTP/2
//!   is rejected, because it allows hundreds of concurrent requests.

use crate::exposition::{Exposition, ExpositionFormat};
use crate::grpc::limits::has_spare_descriptors;
use axum::extract::{ConnectInfo, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::Listener;
use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use std::collections::VecDeque;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tower::Layer as _;
use zeta_bft_host::files;
use zeta_bft_host::paths::ServiceManager;

/// Maximum concurrent connections. At the limit, accepting a connection closes the oldest, which is most likely idle.
const MAX_CONNECTIONS: usize = 32;
/// Maximum lifetime of a connection, even with keep-alive. A scraper simply reconnects.
const CONNECTION_LIFE: Duration = Duration::from_secs(60);
/// Retry interval for an address that is in use.
const BIND_RETRY: Duration = Duration::from_secs(5);
/// How long responses in progress may take during shutdown.
const DRAIN_LIMIT: Duration = Duration::from_secs(1);

/// The daemon's liveness and readiness, for `/livez` and `/readyz`. Clones share the state.
#[derive(Clone, Debug)]
pub struct DaemonHealth(Arc<Mutex<HealthState>>);

#[derive(Debug)]
struct HealthState {
    live: Result<(), String>,
    ready: Result<(), String>,
}

impl DaemonHealth {
    /// Creates the state of a daemon that is alive but not ready yet.
    pub fn starting() -> Self {
        Self(Arc::new(Mutex::new(HealthState { live: Ok(()), ready: Err("starting".into()) })))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HealthState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes `/readyz` succeed, as long as the daemon is alive.
    pub fn ready(&self) {
        self.lock().ready = Ok(());
    }

    /// Makes `/readyz` fail with `reason`.
    pub fn not_ready(&self, reason: impl Into<String>) {
        self.lock().ready = Err(reason.into());
    }

    /// Makes `/livez` fail with `reason`, so that a supervisor that probes it can restart the daemon.
    pub fn dead(&self, reason: impl Into<String>) {
        self.lock().live = Err(reason.into());
    }

    /// `Ok` if the daemon is alive and ready, or else the reason.
    pub fn readiness(&self) -> Result<(), String> {
        let state = self.lock();
        state.live.clone().and(state.ready.clone())
    }

    /// `Ok` if the daemon is alive, or else the reason.
    pub fn liveness(&self) -> Result<(), String> {
        self.lock().live.clone()
    }
}

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("cannot listen for metrics on {addr} (set another address in the `metrics` settings)")]
    Bind { addr: SocketAddr, source: std::io::Error },
    /// The file descriptor from systemd is not a listening TCP socket.
    #[error("the metrics socket passed by systemd is not a listening TCP socket")]
    PassedIn(#[source] std::io::Error),
}

#[derive(Debug)]
pub struct HttpServer {
    /// The bound address, with the real port if port 0 was requested.
    pub addr: SocketAddr,
    /// The server task. It ends after shutdown, once pending responses are sent.
    pub task: JoinHandle<()>,
}

/// The behaviour when the metrics address cannot be bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfPortBusy {
    Fail,
    /// Log the error once, and retry until the address is free.
    Retry,
}

impl From<ServiceManager> for IfPortBusy {
    /// Under systemd, keep retrying a busy metrics port. Any local user can occupy a loopback port, and that must not
    /// stop a daemon.
    fn from(manager: ServiceManager) -> Self {
        if manager == ServiceManager::Systemd { Self::Retry } else { Self::Fail }
    }
}

/// Listens on `addr` (port 0 picks a free one), writes the bound address to the file `address_file`, and serves
/// `router` until `shutdown` completes.
pub async fn serve(
    addr: SocketAddr,
    if_busy: IfPortBusy,
    address_file: PathBuf,
    router: Router,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<HttpServer, HttpError> {
    let error = match TcpListener::bind(addr).await {
        Ok(listener) => return serve_on(listener, address_file, router, shutdown),
        Err(source) if if_busy == IfPortBusy::Fail => return Err(HttpError::Bind { addr, source }),
        Err(error) => error,
    };
    tracing::error!(%addr, %error, "metrics are unavailable until the port is free; retrying");

    let task = tokio::spawn(async move {
        let mut shutdown = Box::pin(shutdown);
        let listener = loop {
            tokio::select! {
                () = tokio::time::sleep(BIND_RETRY) => {}
                () = &mut shutdown => return,
            }
            if let Ok(listener) = TcpListener::bind(addr).await {
                break listener;
            }
        };

        match serve_on(listener, address_file, router, shutdown) {
            Ok(bound) => {
                tracing::info!(%addr, "metrics port is free; now serving metrics");
                let _ = bound.task.await;
            }
            Err(error) => tracing::error!(%error, "cannot serve metrics"),
        }
    });
    Ok(HttpServer { addr, task })
}

/// Takes the first listening socket from systemd's socket activation (`LISTEN_FDS`), for a daemon that may not open one
/// itself. The socket can be taken only once, and child processes do not inherit it.
pub fn take_activated_listener() -> Result<Option<TcpListener>, HttpError> {
    if std::env::var_os("LISTEN_FDS").is_none() {
        return Ok(None);
    }
    let taken = listenfd::ListenFd::from_env().take_tcp_listener(0).map_err(HttpError::PassedIn)?;
    let Some(listener) = taken else { return Ok(None) };

    listener.set_nonblocking(true).map_err(HttpError::PassedIn)?;
    TcpListener::from_std(listener).map(Some).map_err(HttpError::PassedIn)
}

/// The routes that every daemon serves. They do not check the `Host` header.
pub fn routes(metrics: Exposition, health: DaemonHealth) -> Router {
    Router::new()
        .route("/livez", get(|State(health): State<DaemonHealth>| async move { health_response(health.liveness()) }))
        .route("/readyz", get(|State(health): State<DaemonHealth>| async move { health_response(health.readiness()) }))
        .route("/metrics", get(metrics_response).with_state(metrics))
        .with_state(health)
}

/// The address at which a local client reaches a listener: loopback in place of 0.0.0.0 or `[::]`.
pub fn local_client_address(mut addr: SocketAddr) -> SocketAddr {
    if addr.ip().is_unspecified() {
        addr.set_ip(if addr.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    addr
}

/// Writes the listener's address to `address_file`, and serves `router` in a new task until `shutdown` completes.
/// Responses in progress then get [`DRAIN_LIMIT`] to finish.
pub fn serve_on(
    listener: TcpListener,
    address_file: PathBuf,
    router: Router,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<HttpServer, HttpError> {
    let bound = listener.local_addr().map_err(HttpError::PassedIn)?;
    write_address(&address_file, bound);

    Ok(HttpServer { addr: bound, task: tokio::spawn(serve_connections(listener, router, shutdown)) })
}

/// Serves each connection in a task of its own. Handlers find the client's address in [`ConnectInfo`].
///
/// `axum::serve` is not used, because HTTP/2 cannot be turned off there: the gRPC code enables that feature in an HTTP
/// library that both use.
async fn serve_connections(mut listener: TcpListener, router: Router, shutdown: impl Future<Output = ()>) {
    let mut shutdown = std::pin::pin!(shutdown);
    let graceful = GracefulShutdown::new();
    // One task per connection, oldest first. Aborting a task closes its connection.
    let mut open = VecDeque::<JoinHandle<_>>::new();
    loop {
        let (stream, client) = tokio::select! {
            accepted = Listener::accept(&mut listener) => accepted,
            () = &mut shutdown => break,
        };
        if !has_spare_descriptors(&stream) {
            continue;
        }

        open.retain(|task| !task.is_finished());
        if open.len() == MAX_CONNECTIONS
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }

        let service = TowerToHyperService::new(Extension(ConnectInfo(client)).layer(router.clone()));
        let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        open.push_back(tokio::spawn(timeout(CONNECTION_LIFE, graceful.watch(connection))));
    }

    drop(listener);
    let _ = timeout(DRAIN_LIMIT, graceful.shutdown()).await;
}

/// Writes the listening address to `path` atomically. A failure is only logged, because any user can fill a shared
/// tmpfs, and that must not stop the daemon.
fn write_address(path: &Path, addr: SocketAddr) {
    if let Err(error) = files::replace_with_parents(path, format!("{addr}\n").as_bytes(), 0o644) {
        // Remove the old file: a stale address is worse than none.
        let _ = std::fs::remove_file(path);
        tracing::warn!(path = %path.display(), %addr, %error, "cannot write the metrics address file; continuing without it");
    }
}

async fn metrics_response(State(metrics): State<Exposition>, headers: HeaderMap) -> Response {
    let accepts: Vec<_> = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).collect();
    let format = ExpositionFormat::preferred(&accepts.join(","));
    ([(CONTENT_TYPE, format.content_type())], metrics.render(format)).into_response()
}

fn health_response(health: Result<(), String>) -> Response {
    match health {
        Ok(()) => (StatusCode::OK, "ok\n").into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}
