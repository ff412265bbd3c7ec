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
use axum::Router;
use axum::extract::State;
use axum::extract::connect_info::Connected;
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::IncomingStream;
use std::collections::VecDeque;
use std::future::Future;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Timeout;
use zeta_bft_host::files;
use zeta_bft_host::paths::ServiceManager;

/// Maximum concurrent connections. At the limit, accepting a connection closes the oldest, which is most likely idle.
const MAX_CONNECTIONS: usize = 32;
/// Maximum lifetime of a connection, even with keep-alive. A scraper simply reconnects.
const CONNECTION_LIFE: Duration = Duration::from_secs(60);
/// The start of the HTTP/2 connection preface (RFC 9113, 3.4). No supported HTTP/1.1 request starts with these bytes.
const HTTP_2_PREFACE: &[u8] = b"PRI";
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

/// The remote end of a request's connection.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub SocketAddr);

impl Connected<IncomingStream<'_, LimitedListener>> for ClientAddress {
    fn connect_info(stream: IncomingStream<'_, LimitedListener>) -> Self {
        Self(*stream.remote_addr())
    }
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

    let router = router.into_make_service_with_connect_info::<ClientAddress>();
    let listener = LimitedListener { listener, open: VecDeque::new() };
    let (drain, draining) = oneshot::channel::<()>();
    let serving = axum::serve(listener, router).with_graceful_shutdown(async move {
        shutdown.await;
        drop(drain);
    });
    let task = tokio::spawn(async move {
        let drain_timeout = async {
            let _ = draining.await;
            tokio::time::sleep(DRAIN_LIMIT).await;
        };
        tokio::select! {
            _ = serving => {}
            () = drain_timeout => {}
        }
    });
    Ok(HttpServer { addr: bound, task })
}

/// Writes the listening address to `path` atomically. A failure is only logged, because any user can fill a shared
/// tmpfs, and that must not stop the daemon.
fn write_address(path: &Path, addr: SocketAddr) {
    let write = || -> std::io::Result<()> {
        if let Some(directory) = path.parent() {
            std::fs::create_dir_all(directory)?;
        }
        files::replace(path, format!("{addr}\n").as_bytes(), 0o644)
    };

    if let Err(error) = write() {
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

/// A listener that limits the number and lifetime of its connections.
struct LimitedListener {
    listener: TcpListener,
    /// One sender per connection, oldest first. Dropping a sender closes its connection.
    open: VecDeque<oneshot::Sender<()>>,
}

impl axum::serve::Listener for LimitedListener {
    type Io = LimitedConnection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (LimitedConnection, SocketAddr) {
        let (stream, addr) = loop {
            let accepted = axum::serve::Listener::accept(&mut self.listener).await;
            if has_spare_descriptors(&accepted.0) {
                break accepted;
            }
        };

        self.open.retain(|open| !open.is_closed());
        if self.open.len() == MAX_CONNECTIONS {
            self.open.pop_front();
        }

        let (open, ended) = oneshot::channel();
        self.open.push_back(open);
        let life = Box::pin(tokio::time::timeout(CONNECTION_LIFE, ended));
        (LimitedConnection { stream, life: Some(life), preface_bytes_matched: 0 }, addr)
    }

    fn local_addr(&self) -> std::io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

struct LimitedConnection {
    stream: TcpStream,
    /// Completes when the connection expires or is evicted.
    life: Option<Pin<Box<Timeout<oneshot::Receiver<()>>>>>,
    /// Used to detect and reject HTTP/2: how many bytes of [`HTTP_2_PREFACE`] the client has sent so far.
    /// [`usize::MAX`] once a byte has not matched.
    preface_bytes_matched: usize,
}

impl LimitedConnection {
    /// Polls the connection's lifetime, and returns whether it is over or the connection was evicted.
    fn has_expired(&mut self, cx: &mut Context<'_>) -> bool {
        if self.life.as_mut().is_some_and(|life| life.as_mut().poll(cx).is_ready()) {
            self.life = None;
        }
        self.life.is_none()
    }

    /// Feeds newly read `bytes` to the check, and returns whether the client began with the HTTP/2 preface. HTTP/2 must
    /// be rejected here because it cannot be turned off in axum: the gRPC code enables that feature in an HTTP library
    /// that both use.
    fn detect_http_2(&mut self, bytes: &[u8]) -> bool {
        for byte in bytes {
            match HTTP_2_PREFACE.get(self.preface_bytes_matched) {
                Some(next) if next == byte => self.preface_bytes_matched += 1,
                Some(_) => self.preface_bytes_matched = usize::MAX,
                None => break,
            }
        }
        self.preface_bytes_matched == HTTP_2_PREFACE.len()
    }
}

impl AsyncRead for LimitedConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        if self.has_expired(cx) {
            return Poll::Ready(Err(std::io::ErrorKind::TimedOut.into()));
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buf);
        if self.detect_http_2(&buf.filled()[before..]) {
            return Poll::Ready(Err(std::io::ErrorKind::Unsupported.into()));
        }
        read
    }
}

impl AsyncWrite for LimitedConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<std::io::Result<usize>> {
        if self.has_expired(cx) {
            return Poll::Ready(Err(std::io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
