//! The TLS listener: runs handshakes concurrently, each with a timeout, and passes accepted connections to gRPC.

use super::identity::Identity;
use super::{HANDSHAKE_LIMIT, HANDSHAKES, Holder, Outcome};
use crate::grpc::calls::Client;
use crate::grpc::error::ServeError;
use crate::grpc::limits::Guests;
use crate::grpc::running::{Accepted, Phase, Running, reached};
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
use zeta_bft_host::rate::Sparing;

/// Retry interval for an address that cannot be bound yet.
const BIND_RETRY: Duration = Duration::from_secs(5);
/// The most concurrent handshakes expected from one well-behaved source network. It is above 1 because a peer may retry
/// after a dropped handshake.
const USUAL_PER_ORIGIN: usize = 4;

/// A running server. Stops when dropped, without waiting.
#[derive(Debug)]
pub struct TcpServer {
    running: Running,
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
        self.running.cut();
    }
}

/// The certificate holder that sent a request; `None` if it did not come over TLS.
pub fn holder<T>(request: &tonic::Request<T>) -> Option<&Holder> {
    request.extensions().get::<Client<Holder>>().map(|client| &client.place.guest)
}

/// Serves `routes` over TCP to holders of pinned certificates, and reports each handshake's outcome to `seen`. Must be
/// called inside a Tokio runtime.
///
/// Binding is retried forever, because a container's network interface may appear later.
pub fn serve(
    address: SocketAddr,
    services: &[&'static str],
    routes: Routes,
    identity: Identity,
    seen: impl Fn(Outcome) + Send + Sync + 'static,
) -> Result<TcpServer, ServeError> {
    let (accepted, incoming) = mpsc::channel(1);
    let running = Running::start(services, routes, incoming, address.to_string(), KEEP_ALIVE);
    let acceptor = Arc::new(Acceptor {
        identity,
        accepted,
        phases: running.phases(),
        guests: Arc::default(),
        seen: Box::new(seen),
        refusals: std::sync::Mutex::default(),
    });

    let (binds, bound) = watch::channel(None);
    tokio::spawn(async move {
        let stopped = reached(acceptor.phases.clone(), Phase::Draining);
        tokio::select! {
            () = stopped => {}
            () = Arc::clone(&acceptor).listen(address, binds) => {}
        }
    });
    Ok(TcpServer { running, bound })
}

struct Acceptor {
    identity: Identity,
    accepted: mpsc::Sender<std::io::Result<Accepted<TlsStream<TcpStream>, Client<Holder>>>>,
    phases: watch::Receiver<Phase>,
    guests: Arc<Guests<Holder>>,
    seen: Box<dyn Fn(Outcome) + Send + Sync>,
    refusals: std::sync::Mutex<Sparing>,
}

impl Acceptor {
    async fn listen(self: Arc<Self>, address: SocketAddr, binds: watch::Sender<Option<SocketAddr>>) {
        let mut failed = Sparing::default();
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
        binds.send_replace(Some(address));
        tracing::info!(%address, "listening with mutual TLS");

        let mut handshakes = Handshakes::default();
        let mut crowded = Sparing::default();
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
                    if let Some(ended) = handshakes.evict() {
                        (self.seen)(Outcome::Slow);
                        if let Some(unsaid) = crowded.say(clock::now()) {
                            tracing::warn!(
                                from = %ended, most = HANDSHAKES, unsaid,
                                "too many concurrent TLS handshakes; dropped one. Restrict this port with a firewall"
                            );
                        }
                    }
                    handshakes.begin(from.ip(), Arc::clone(&self).greet(tcp, from));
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

    async fn greet(self: Arc<Self>, tcp: TcpStream, from: SocketAddr) {
        let outcome = match tokio::time::timeout(HANDSHAKE_LIMIT, self.handshake(tcp)).await {
            Ok(Ok(())) => Outcome::Welcome,
            Ok(Err(outcome)) => outcome,
            Err(_) => Outcome::Slow,
        };
        (self.seen)(outcome);
        if outcome != Outcome::Welcome {
            let mut refusals = self.refusals.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            if let Some(unsaid) = refusals.say(clock::now()) {
                tracing::warn!(%from, why = outcome.as_str(), unsaid, "TLS client rejected");
            }
        }
    }

    async fn handshake(&self, tcp: TcpStream) -> Result<(), Outcome> {
        let loaded = self.identity.loaded().ok_or(Outcome::Unable)?;
        tcp.set_nodelay(true).map_err(|_| Outcome::Broken)?;
        let acceptor = TlsAcceptor::from(Arc::clone(&loaded.server));
        let stream = acceptor.accept(tcp).await.map_err(|error| Outcome::of(&error))?;
        let chain: Vec<_> = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let holder = loaded.holder(&chain).ok_or(Outcome::NotPinned)?;
        let place = self.guests.admit(holder.clone()).ok_or(Outcome::Crowded)?;
        let revoked = self.identity.clone().revoked(chain, holder);
        let end = reached(self.phases.clone(), Phase::Cut);
        let cut = async move {
            tokio::select! {
                () = revoked => {}
                () = end => {}
            }
        };
        let client = Client { place: Arc::new(place), peer: None, refusals: None };
        self.accepted.send(Ok(Accepted::new(stream, client, cut))).await.map_err(|_| Outcome::Broken)
    }
}

#[derive(Default)]
pub struct Handshakes {
    tasks: JoinSet<()>,
    /// The origin and task of each handshake in progress, oldest first. Tokio never reuses a task's id.
    open: Vec<(IpAddr, AbortHandle)>,
}

impl Handshakes {
    pub fn begin(&mut self, from: IpAddr, handshake: impl Future<Output = ()> + Send + 'static) {
        self.open.push((origin(from), self.tasks.spawn(handshake)));
    }

    /// If [`HANDSHAKES`] handshakes are in progress, aborts the oldest handshake of the busiest origin (source network)
    /// and returns the origin.
    ///
    /// If no origin has more than [`USUAL_PER_ORIGIN`] handshakes, the oldest handshake overall is aborted. The oldest
    /// most likely belongs to a stalled client, because a normal handshake takes milliseconds.
    pub fn evict(&mut self) -> Option<IpAddr> {
        if self.open.len() < HANDSHAKES {
            return None;
        }
        let mut of_origin: BTreeMap<IpAddr, usize> = BTreeMap::new();
        self.open.iter().for_each(|(from, _)| *of_origin.entry(*from).or_insert(0) += 1);
        let crowds = self.open.iter().map(|(from, _)| of_origin[from].max(USUAL_PER_ORIGIN));
        let (index, _) = crowds.enumerate().max_by_key(|&(index, crowd)| (crowd, Reverse(index)))?;

        let (from, task) = self.open.remove(index);
        task.abort();
        Some(from)
    }
}

/// Maps an address to its source network. All of loopback is one network, and so is each IPv6 /64, because one client
/// can control all those addresses.
fn origin(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        loopback if loopback.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}
