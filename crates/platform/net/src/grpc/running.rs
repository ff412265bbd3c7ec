//! The transport-independent part of a server: routes, limits, health, reflection and shutdown.

use super::calls::{self, ConnectedClient};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic::transport::server::Connected;
use tower::ServiceExt as _;
use zeta_bft_core::wire;

/// Timeout for the reply to a keep-alive ping.
const KEEP_ALIVE_LIMIT: Duration = Duration::from_secs(5);
/// How long open calls may continue during shutdown.
const DRAIN_LIMIT: Duration = Duration::from_secs(1);

const REFLECTION_PATH: &str = "/grpc.reflection.v1.ServerReflection/{*method}";

/// The server's shutdown phase. A server never returns to an earlier phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServerPhase {
    Serving,
    /// Accepts no new connections; open calls may finish.
    Draining,
    /// Closes all remaining connections.
    Closing,
}

/// Completes when the server has reached the `wanted` phase.
pub(super) async fn wait_for_phase(mut phases: watch::Receiver<ServerPhase>, wanted: ServerPhase) {
    let _ = phases.wait_for(|phase| *phase >= wanted).await;
}

/// The part of a server that handles gRPC. A separate listener accepts connections and passes them in through a
/// channel.
#[derive(Debug)]
pub(super) struct RunningServer {
    phase: watch::Sender<ServerPhase>,
    task: JoinHandle<()>,
    health: tonic_health::server::HealthReporter,
}

impl RunningServer {
    /// Serves `routes` on the connections from `incoming`, with `grpc.health.v1` and server reflection for `services`.
    /// `listener_name` is used in logs. An idle connection is pinged every `keep_alive`.
    pub(super) fn start<S, K>(
        services: &[&'static str],
        routes: Routes,
        incoming: mpsc::Receiver<std::io::Result<ClosableStream<S, ConnectedClient<K>>>>,
        listener_name: String,
        keep_alive: Duration,
    ) -> Self
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        K: Ord + Clone + Send + Sync + 'static,
    {
        let (health, health_service) = tonic_health::server::health_reporter();
        let router =
            routes.add_service(health_service).into_axum_router().route(REFLECTION_PATH, reflection_route(services));
        let routes = Routes::from(router.layer(axum::middleware::from_fn(calls::enforce_limits::<K>)));

        let (phase, phases) = watch::channel(ServerPhase::Serving);
        let server = tonic::transport::Server::builder()
            .max_concurrent_streams(calls::CALLS_PER_CONNECTION)
            .initial_stream_window_size(calls::STREAM_WINDOW)
            .initial_connection_window_size(calls::CONNECTION_WINDOW)
            .http2_max_header_list_size(calls::MAX_HEADER_BYTES)
            .http2_keepalive_interval(Some(keep_alive))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_LIMIT))
            .add_routes(routes)
            .serve_with_incoming_shutdown(
                tokio_stream::wrappers::ReceiverStream::new(incoming),
                wait_for_phase(phases, ServerPhase::Draining),
            );

        let reporter = health.clone();
        let names = services.to_vec();
        let task = tokio::spawn(async move {
            for name in names {
                reporter.set_service_status(name, tonic_health::ServingStatus::Serving).await;
            }
            if let Err(error) = server.await {
                tracing::error!(place = listener_name, %error, "gRPC server exited");
            }
        });
        Self { phase, task, health }
    }

    pub(super) fn subscribe_to_phase(&self) -> watch::Receiver<ServerPhase> {
        self.phase.subscribe()
    }

    /// Stops accepting, gives open calls one second to finish, then closes the remaining connections.
    pub(super) async fn stop(&mut self) {
        self.health.set_service_status("", tonic_health::ServingStatus::NotServing).await;
        self.phase.send_replace(ServerPhase::Draining);
        if tokio::time::timeout(DRAIN_LIMIT, &mut self.task).await.is_err() {
            self.close_connections();
            let _ = tokio::time::timeout(DRAIN_LIMIT, &mut self.task).await;
        }
    }

    /// Closes all connections at once.
    pub(super) fn close_connections(&self) {
        self.phase.send_replace(ServerPhase::Closing);
    }

    /// Completes when the server task has exited.
    pub(super) async fn wait_for_exit(&mut self) {
        let _ = (&mut self.task).await;
    }
}

/// The route for gRPC server reflection. It is built on first use, because its tables take 200 KiB and most servers
/// never need them.
fn reflection_route(services: &[&'static str]) -> axum::routing::MethodRouter {
    let services = services.to_vec();
    let built = Arc::new(LazyLock::new(move || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(wire::DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            .with_service_name("grpc.health.v1.Health");
        services.iter().fold(builder, |builder, name| builder.with_service_name(*name)).build_v1()
    }));
    axum::routing::any(move |request: axum::extract::Request| async move {
        match &**built {
            Ok(service) => service.clone().oneshot(request).await.unwrap_or_else(|never| match never {}),
            Err(error) => tonic::Status::internal(error.to_string()).into_http(),
        }
    })
}

/// A connection that is closed when the `close_signal` future completes. On a server, the `client` field identifies the
/// client, and counts against its connection limit until dropped.
pub(super) struct ClosableStream<S, I> {
    stream: S,
    client: I,
    close_signal: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl<S, I> ClosableStream<S, I> {
    pub(super) fn new(stream: S, client: I, close_signal: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { stream, client, close_signal: Box::pin(close_signal) }
    }
}

impl<S, I: Clone + Send + Sync + 'static> Connected for ClosableStream<S, I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.client.clone()
    }
}

impl<S: AsyncRead + Unpin, I: Unpin> AsyncRead for ClosableStream<S, I> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        // Once `close_signal` completes, close the connection by reporting end of file, as if the client had closed it.
        if self.close_signal.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin, I: Unpin> AsyncWrite for ClosableStream<S, I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, parts)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
