//! The TLS listener: runs handshakes concurrently, each with a timeout, and passes accepted connections to gRPC.

use super::identity::TlsIdentity;
use super::{HANDSHAKE_LIMIT, HandshakeOutcome, KeyHolder, MAX_HANDSHAKES};
use crate::grpc::calls::ConnectedClient;
use crate::grpc::error::ServeError;
use crate::grpc::limits::ClientLimits;
use crate::grpc::running::{ClosableStream, RunningServer, ServerPhase, wait_for_phase};
use crate::grpc::server::{ACCEPT_PAUSE, KEEP_ALIVE};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::service::Routes;
use zeta_bft_host::clock;
use zeta_bft_host::rate::LogThrottle;

/// Retry interval for an address that cannot be bound yet.
const BIND_RETRY: Duration = Duration::from_secs(5);
/// The most concurrent handshakes expected from one well-behaved source network. It is above 1 because a peer may retry
/// after a dropped handshake.
const USUAL_PER_ORIGIN: usize = 4;

/// A running server. Stops when dropped, without waiting.
#[derive(Debug)]
pub struct TcpServer {
    running: RunningServer,
    bound: watch::Receiver<Option<SocketAddr>>,
}

impl TcpServer {
    /// Waits until the server listens, and returns its address.
    pub async fn address(&self) -> Option<SocketAddr> {
        let mut bound = self.bound.clone();
        bound.wait_for(Option::is_some).await.ok().and_then(|address| *address)
    }

    /// Stops accepting, gives open calls one second to finish, then closes the remaining connections.
    pub async fn stop(mut self) {
        self.running.stop().await;
    }
}

impl Drop for TcpServer {
    fn drop(&mut self) {
        self.running.close_connections();
    }
}

/// The certificate holder that sent a request; `None` if it did not come over TLS.
pub fn calling_key_holder<T>(request: &tonic::Request<T>) -> Option<&KeyHolder> {
    request.extensions().get::<ConnectedClient<KeyHolder>>().map(|client| &client.connection_slot.client)
}

/// Serves `routes` over TCP to holders of pinned certificates, and reports each handshake's outcome to `report`. Must
/// be called inside a Tokio runtime.
///
/// Binding is retried forever, because a container's network interface may appear later.
pub fn serve(
    address: SocketAddr,
    services: &[&'static str],
    routes: Routes,
    identity: TlsIdentity,
    report: impl Fn(HandshakeOutcome) + Send + Sync + 'static,
) -> Result<TcpServer, ServeError> {
    let (accepted, incoming) = mpsc::channel(1);
    let running = RunningServer::start(services, routes, incoming, address.to_string(), KEEP_ALIVE);
    let acceptor = Arc::new(TlsListener {
        identity,
        accepted,
        phases: running.subscribe_to_phase(),
        client_limits: Arc::default(),
        report: Box::new(report),
        refusals: std::sync::Mutex::default(),
    });

    let (bound_address_sender, bound) = watch::channel(None);
    tokio::spawn(async move {
        let stopped = wait_for_phase(acceptor.phases.clone(), ServerPhase::Draining);
        tokio::select! {
            () = stopped => {}
            () = Arc::clone(&acceptor).listen(address, bound_address_sender) => {}
        }
    });
    Ok(TcpServer { running, bound })
}

struct TlsListener {
    identity: TlsIdentity,
    accepted: mpsc::Sender<std::io::Result<ClosableStream<TlsStream<TcpStream>, ConnectedClient<KeyHolder>>>>,
    phases: watch::Receiver<ServerPhase>,
    client_limits: Arc<ClientLimits<KeyHolder>>,
    report: Box<dyn Fn(HandshakeOutcome) + Send + Sync>,
    refusals: std::sync::Mutex<LogThrottle>,
}

impl TlsListener {
    /// Binds `address`, sends the bound address to `bound_address_sender`, and then starts a handshake for each new
    /// connection.
    async fn listen(self: Arc<Self>, address: SocketAddr, bound_address_sender: watch::Sender<Option<SocketAddr>>) {
        let mut failed = LogThrottle::default();
        let listener = loop {
            match TcpListener::bind(address).await {
                Ok(listener) => break listener,
                Err(error) => {
                    if let Some(unsaid) = failed.say(clock::now()) {
                        tracing::warn!(
                            %address, %error, unsaid,
                            "cannot listen, so peers cannot reach this agent over TCP; retrying. Find the process on \
                             the port with `ss -ltnp`"
                        );
                    }
                    tokio::time::sleep(BIND_RETRY).await;
                }
            }
        };

        let address = listener.local_addr().unwrap_or(address);
        bound_address_sender.send_replace(Some(address));
        tracing::info!(%address, "listening with mutual TLS");

        let mut handshakes = OpenHandshakes::default();
        let mut crowded = LogThrottle::default();
        loop {
            let next = tokio::select! {
                Some(done) = handshakes.tasks.join_next_with_id() => {
                    let id = done.as_ref().map_or_else(tokio::task::JoinError::id, |(id, ())| *id);
                    handshakes.open.retain(|(_, task)| task.id() != id);
                    continue;
                }
                next = listener.accept() => next,
            };

            match next {
                Ok((tcp, from)) => {
                    if let Some(ended) = handshakes.evict_if_full() {
                        (self.report)(HandshakeOutcome::Slow);
                        if let Some(unsaid) = crowded.say(clock::now()) {
                            tracing::warn!(
                                from = %ended, most = MAX_HANDSHAKES, unsaid,
                                "too many concurrent TLS handshakes; dropped one. Restrict this port with a firewall"
                            );
                        }
                    }
                    handshakes.spawn(from.ip(), Arc::clone(&self).handle_connection(tcp, from));
                }
                Err(error) => {
                    if let Some(unsaid) = failed.say(clock::now()) {
                        tracing::warn!(%error, unsaid, "accept failed");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Runs one connection's handshake with a timeout, and reports the outcome.
    async fn handle_connection(self: Arc<Self>, tcp: TcpStream, from: SocketAddr) {
        let outcome = match tokio::time::timeout(HANDSHAKE_LIMIT, self.handshake(tcp)).await {
            Ok(Ok(())) => HandshakeOutcome::Welcome,
            Ok(Err(outcome)) => outcome,
            Err(_) => HandshakeOutcome::Slow,
        };
        (self.report)(outcome);
        if outcome != HandshakeOutcome::Welcome {
            let mut refusals = self.refusals.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            if let Some(unsaid) = refusals.say(clock::now()) {
                tracing::warn!(%from, why = outcome.as_str(), unsaid, "TLS client rejected");
            }
        }
    }

    /// Authenticates a client, reserves a slot for it, and passes its connection to the gRPC server.
    async fn handshake(&self, tcp: TcpStream) -> Result<(), HandshakeOutcome> {
        let tls_config = self.identity.current_config().ok_or(HandshakeOutcome::Unable)?;
        tcp.set_nodelay(true).map_err(|_| HandshakeOutcome::Broken)?;
        let acceptor = TlsAcceptor::from(Arc::clone(&tls_config.server));
        let stream = acceptor.accept(tcp).await.map_err(|error| HandshakeOutcome::from_error(&error))?;

        let chain: Vec<_> = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let holder = tls_config.verified_holder(&chain).ok_or(HandshakeOutcome::NotPinned)?;
        let slot = self.client_limits.admit(holder.clone()).ok_or(HandshakeOutcome::Crowded)?;

        let revoked = self.identity.clone().wait_until_revoked(chain, holder);
        let server_closing = wait_for_phase(self.phases.clone(), ServerPhase::Closing);
        let close_signal = async move {
            tokio::select! {
                () = revoked => {}
                () = server_closing => {}
            }
        };
        let client = ConnectedClient { connection_slot: Arc::new(slot), peer: None, refusals: None };
        self.accepted
            .send(Ok(ClosableStream::new(stream, client, close_signal)))
            .await
            .map_err(|_| HandshakeOutcome::Broken)
    }
}

#[derive(Default)]
pub struct OpenHandshakes {
    tasks: JoinSet<()>,
    /// The origin and task of each handshake in progress, oldest first. Tokio never reuses a task's id.
    open: Vec<(IpAddr, AbortHandle)>,
}

impl OpenHandshakes {
    pub fn spawn(&mut self, from: IpAddr, handshake: impl Future<Output = ()> + Send + 'static) {
        self.open.push((source_network(from), self.tasks.spawn(handshake)));
    }

    /// If [`MAX_HANDSHAKES`] handshakes are in progress, aborts the oldest handshake of the busiest origin (source
    /// network) and returns the origin.
    ///
    /// If no origin has more than [`USUAL_PER_ORIGIN`] handshakes, the oldest handshake overall is aborted. The oldest
    /// most likely belongs to a stalled client, because a normal handshake takes milliseconds.
    pub fn evict_if_full(&mut self) -> Option<IpAddr> {
        if self.open.len() < MAX_HANDSHAKES {
            return None;
        }

        let mut per_origin: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for (from, _) in &self.open {
            *per_origin.entry(*from).or_insert(0) += 1;
        }
        let counts = self.open.iter().map(|(from, _)| per_origin[from].max(USUAL_PER_ORIGIN));
        let (index, _) = counts.enumerate().max_by_key(|&(index, count)| (count, Reverse(index)))?;

        let (from, task) = self.open.remove(index);
        task.abort();
        Some(from)
    }
}

/// Maps an address to its source network. All of loopback is one network, and so is each IPv6 /64, because one client
/// can control all those addresses.
fn source_network(client_address: IpAddr) -> IpAddr {
    match client_address.to_canonical() {
        loopback if loopback.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}
