//! Connections between agents: one bidirectional stream per pair, opened by the agent whose name sorts first.
//!
//! * On a Unix socket, the remote process must be the main process of the agent unit that it claims, according to the
//!   service manager, and run as the configured user. Over TCP, it must hold that agent's TLS key. No other process can
//!   displace a peer. Statements are authenticated by their signatures.
//! * A peer's new connection replaces its old one. Each connection counts against the peer's rate limit and is refused
//!   if the limit is exceeded, so reconnecting in a loop cannot starve other peers.
//! * Statements for a slow peer are dropped, so that it never blocks the event loop.

use super::mailbox::{self, EventSender, LoopMessage};
use super::outbox::{PeerConnection, PeerConnectionEnds};
use super::tcp::TcpTransport;
use super::units::KnownUnits;
use crate::metrics::AgentMetrics;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio_stream::{Stream, StreamExt as _};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use tracing::debug;
use zeta_bft_core::protocol::agent::{AgentEvent, AgentInput};
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::rejection::Rejection;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::statement::DecodeError;
use zeta_bft_core::protocol::types::{PersonaId, PublicKey, SubjectName};
use zeta_bft_core::rate::TokenBucket;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::grpc::client::{JitteredBackoff, UnixConnectError, UnixConnection, connect_with_rare_pings};
use zeta_bft_net::grpc::limits::InboxLane;
use zeta_bft_net::grpc::tls::{self, ExpectedServer, KeyHolder};
use zeta_bft_net::grpc::{MAX_MESSAGE, PeerProcess, server};
use zeta_bft_net::v1;
use zeta_bft_net::v1::peer_message::Message as Kind;
use zeta_bft_net::v1::peer_service_client::PeerServiceClient;
use zeta_bft_net::v1::peer_service_server::{PeerService, PeerServiceServer};

/// How long to wait for a peer's `Hello` message, or for its response to a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of concurrent requests to one peer for missing statements. Each request opens a connection, and a
/// malicious peer could trigger many by advertising forged statements.
const MAX_FETCHES: usize = 2;
/// A connection that lasted this long resets the reconnect backoff.
const STABLE_CONNECTION: Duration = Duration::from_secs(5);
/// How long a stream is left unread after it exceeds its rate limit.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(20);
/// Delay before refusing a peer that reconnects too fast. It slows the peer down, because each waiting attempt occupies
/// one of the few streams that a peer may open. It is shorter than the peer's timeout, [`ANSWER_TIMEOUT`], so that the
/// peer still receives the error.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
enum PeerError {
    #[error(transparent)]
    Connect(#[from] UnixConnectError),
    #[error(transparent)]
    Tcp(#[from] tls::TlsConnectError),
    #[error("the certificate belongs to {holder}, expected the agent of {claimed}")]
    WrongCertificate { claimed: PersonaId, holder: KeyHolder },
    #[error("process {} (uid {}) is not the agent of {claimed}", peer.pid, peer.uid)]
    WrongProcess { claimed: PersonaId, peer: PeerProcess },
    #[error(transparent)]
    Refused(#[from] Status),
    #[error("request timed out")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("the peer sent no greeting")]
    NoGreeting,
    #[error("invalid response: {0}")]
    Invalid(#[from] DecodeError),
    #[error("the peer has no such statement")]
    NoSuchStatement,
    #[error("the agent is stopping")]
    Stopping,
}

/// Limits how many statements are fetched from each peer at once. Each peer has its own limit, so an unresponsive one
/// cannot block fetches from the others.
#[derive(Debug)]
pub(super) struct FetchLimits(BTreeMap<PersonaId, Semaphore>);

impl FetchLimits {
    pub(super) fn for_peers(peers: &[PersonaId]) -> Self {
        Self(peers.iter().map(|peer| (peer.clone(), Semaphore::new(MAX_FETCHES))).collect())
    }

    fn try_acquire(&self, from: &PersonaId) -> Option<SemaphorePermit<'_>> {
        self.0.get(from)?.try_acquire().ok()
    }
}

/// State shared by the peer connections and the agent's other tasks.
pub(super) struct AgentContext {
    pub(super) me: PersonaId,
    pub(super) roster: Arc<Roster>,
    pub(super) policy: Arc<Policy>,
    pub(super) paths: Paths,
    pub(super) tcp: Option<TcpTransport>,
    pub(super) units: KnownUnits,
    pub(super) sender: EventSender,
    pub(super) metrics: AgentMetrics,
    pub(super) fetch_limits: FetchLimits,
    /// Each peer's rate limit. Reconnecting does not reset it.
    pub(super) rate_limits: Mutex<BTreeMap<PersonaId, TokenBucket>>,
}

impl AgentContext {
    /// Whether this agent opens the connection to `peer`. The agent whose name sorts first opens it.
    pub(super) fn should_dial(&self, peer: &PersonaId) -> bool {
        self.me < *peer
    }

    /// Connects to a peer and reconnects with backoff, until the agent stops.
    pub(super) async fn keep_connected(self: Arc<Self>, peer: PersonaId) {
        let mut backoff = JitteredBackoff::new();
        loop {
            let began = clock::now();
            match self.dial(&peer).await {
                Ok(()) => debug!(%peer, "peer connection closed"),
                Err(PeerError::Stopping) => return,
                Err(error) => debug!(%peer, %error, "cannot connect to peer"),
            }
            if clock::now().saturating_since(began) >= STABLE_CONNECTION {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    /// Connects to `peer`, exchanges greetings, and forwards its messages until the connection closes.
    async fn dial(&self, peer: &PersonaId) -> Result<(), PeerError> {
        let mut client = self.connect_verified(peer).await?;
        let (connection, PeerConnectionEnds { outgoing, dropped }) = PeerConnection::with_greeting(&self.me);
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.exchange(outgoing));
        let mut incoming = answer.await??.into_inner();
        if read_greeting(&mut incoming).await? != *peer {
            return Err(PeerError::NoGreeting);
        }
        self.forward_messages(peer.clone(), connection, dropped, incoming).await
    }

    /// Connects and verifies that the server is the peer's agent. On a Unix socket it checks the server's process, and
    /// over TCP the server's TLS key.
    async fn connect_verified(
        &self,
        peer: &PersonaId,
    ) -> Result<PeerServiceClient<tonic::transport::Channel>, PeerError> {
        let channel = if let Some(tcp) = &self.tcp
            && let Some(address) = tcp.address(peer)
        {
            Box::pin(tcp.identity.connect(address, ExpectedServer::Agent(peer.clone()))).await?.0
        } else {
            let UnixConnection { channel, peer: process } =
                connect_with_rare_pings(&self.paths.agent_socket(peer)).await?;
            self.verify_agent_process(peer, process)?;
            channel
        };
        Ok(PeerServiceClient::new(channel).max_decoding_message_size(MAX_MESSAGE))
    }

    /// Checks that the caller really is the agent of the persona `claimed`.
    fn verify_claimed_agent(&self, claimed: &PersonaId, caller: &CallerIdentity) -> Result<(), PeerError> {
        match caller {
            CallerIdentity::Process(process) => self.verify_agent_process(claimed, *process),
            CallerIdentity::Certificate(KeyHolder::Agent(persona)) if persona == claimed => Ok(()),
            CallerIdentity::Certificate(holder) => {
                Err(PeerError::WrongCertificate { claimed: claimed.clone(), holder: holder.clone() })
            }
        }
    }

    fn is_agent(&self, caller: &CallerIdentity) -> bool {
        self.roster.members().any(|member| self.verify_claimed_agent(&member.persona, caller).is_ok())
    }

    /// Checks that `peer` is the main process of the agent of `claimed`, and runs as its configured user.
    fn verify_agent_process(&self, claimed: &PersonaId, peer: PeerProcess) -> Result<(), PeerError> {
        let unit = SubjectName::agent(claimed);
        let is_its_user = |uid: Option<u32>| uid.is_none_or(|uid| uid == peer.uid);
        let has_right_user = self.policy.subject(&unit).is_some_and(|configured| is_its_user(configured.uid));
        if has_right_user && self.units.main_pid(&unit) == Some(peer.pid) {
            return Ok(());
        }
        Err(PeerError::WrongProcess { claimed: claimed.clone(), peer })
    }

    /// Forwards a peer's messages to the event loop until the connection closes.
    async fn forward_messages(
        &self,
        peer: PersonaId,
        connection: PeerConnection,
        mut dropped: oneshot::Receiver<()>,
        mut incoming: Streaming<v1::PeerMessage>,
    ) -> Result<(), PeerError> {
        let number =
            self.sender.peer_changes.report_connected(peer.clone(), connection).map_err(|_| PeerError::Stopping)?;
        let result = loop {
            let message = tokio::select! {
                _ = &mut dropped => break Ok(()),
                message = incoming.message() => message,
            };
            match message {
                Ok(Some(message)) if self.admit_message(&peer) => self.forward_to_event_loop(&peer, message),
                Ok(Some(_)) => {
                    self.count_rejection(Rejection::RateLimited, &peer);
                    tokio::time::sleep(RATE_LIMIT_PAUSE).await;
                }
                Ok(None) => break Ok(()),
                Err(status) => break Err(status.into()),
            }
        };

        self.sender.peer_changes.report_disconnected(peer, number).map_err(|_| PeerError::Stopping)?;
        result
    }

    fn forward_to_event_loop(&self, from: &PersonaId, message: v1::PeerMessage) {
        let queued = mailbox::parse_peer_message(from, message)
            .and_then(|(lane, message)| self.sender.try_send(lane, message).map_err(|refused| refused.rejection()));
        if let Err(reason) = queued {
            self.count_rejection(reason, from);
        }
    }

    /// Counts one message against the peer's rate limit, and returns whether it is allowed. `peer` must be in the
    /// roster, or the map could grow without limit.
    fn admit_message(&self, peer: &PersonaId) -> bool {
        let mut rate_limits = self.rate_limits.lock().unwrap_or_else(PoisonError::into_inner);
        rate_limits.entry(peer.clone()).or_insert_with(TokenBucket::for_statements).admit(clock::now())
    }

    fn count_rejection(&self, reason: Rejection, from: &PersonaId) {
        self.metrics.on_event(&AgentEvent::Rejected { reason, from: Some(from.clone()) });
    }
}

async fn read_greeting(incoming: &mut Streaming<v1::PeerMessage>) -> Result<PersonaId, PeerError> {
    let message = tokio::time::timeout(ANSWER_TIMEOUT, incoming.message()).await??;
    match message.and_then(|message| message.message) {
        Some(Kind::Hello(hello)) => PersonaId::new(&hello.persona).map_err(|_| PeerError::NoGreeting),
        _ => Err(PeerError::NoGreeting),
    }
}

/// Fetches one statement from a peer and passes it to the protocol core.
pub(super) async fn fetch_statement(context: Arc<AgentContext>, from: PersonaId, request: v1::FetchRequest) {
    let seq = request.seq;
    let Some(_permit) = context.fetch_limits.try_acquire(&from) else {
        debug!(peer = %from, seq, "fetch skipped: earlier fetches from this peer are unanswered");
        return;
    };

    let fetched = async {
        let mut client = context.connect_verified(&from).await?;
        let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.fetch(request)).await??;
        let v1::FetchResponse { session, statement } = answer.into_inner();
        let (Some(session), Some(statement)) = (session, statement) else { return Err(PeerError::NoSuchStatement) };
        Ok(AgentInput::Fetched { session: session.try_into()?, statement: statement.try_into()? })
    };
    match fetched.await {
        Ok(input) => {
            if let Err(refused) = context.sender.try_send(InboxLane::Other, LoopMessage::Input(input)) {
                context.count_rejection(refused.rejection(), &from);
            }
        }
        Err(error) => debug!(peer = %from, seq, %error, "cannot fetch a statement"),
    }
}

pub(super) fn routes(context: Arc<AgentContext>) -> Routes {
    Routes::new(PeerServiceServer::new(PeerSocket { context }).max_decoding_message_size(MAX_MESSAGE))
}

/// The caller's identity according to the transport.
enum CallerIdentity {
    /// Peer credentials of the Unix socket.
    Process(PeerProcess),
    /// The holder of the TLS client certificate.
    Certificate(KeyHolder),
}

impl CallerIdentity {
    fn from_request<T>(request: &Request<T>) -> Result<Self, Status> {
        match tls::calling_key_holder(request) {
            Some(holder) => Ok(Self::Certificate(holder.clone())),
            None => server::calling_process(request).map(Self::Process),
        }
    }
}

struct PeerSocket {
    context: Arc<AgentContext>,
}

#[tonic::async_trait]
impl PeerService for PeerSocket {
    type ExchangeStream = Pin<Box<dyn Stream<Item = Result<v1::PeerMessage, Status>> + Send>>;

    async fn exchange(
        &self,
        request: Request<Streaming<v1::PeerMessage>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let caller = CallerIdentity::from_request(&request)?;
        let context = &self.context;
        // Reject a caller that is not an agent before reading from its stream.
        if !context.is_agent(&caller) {
            return Err(Status::permission_denied("only agents may exchange statements"));
        }

        let mut incoming = request.into_inner();
        let claimed =
            read_greeting(&mut incoming).await.map_err(|error| Status::invalid_argument(error.to_string()))?;
        if context.roster.member(&claimed).is_none() {
            return Err(Status::permission_denied(format!("{claimed} is not in the roster")));
        }
        if claimed >= context.me {
            return Err(Status::failed_precondition(format!("wrong direction: {} connects to {claimed}", context.me)));
        }
        context
            .verify_claimed_agent(&claimed, &caller)
            .map_err(|error| Status::permission_denied(error.to_string()))?;

        if !context.admit_message(&claimed) {
            context.count_rejection(Rejection::RateLimited, &claimed);
            tokio::time::sleep(REFUSAL_DELAY).await;
            return Err(Status::resource_exhausted(format!("{claimed} is opening too many connections")));
        }

        let (connection, PeerConnectionEnds { outgoing, dropped }) = PeerConnection::with_greeting(&context.me);
        let context = Arc::clone(context);
        tokio::spawn(async move {
            if let Err(error) = context.forward_messages(claimed.clone(), connection, dropped, incoming).await {
                debug!(peer = %claimed, %error, "peer connection failed");
            }
        });
        Ok(Response::new(Box::pin(outgoing.map(Ok))))
    }

    async fn fetch(&self, request: Request<v1::FetchRequest>) -> Result<Response<v1::FetchResponse>, Status> {
        let caller = CallerIdentity::from_request(&request)?;
        if !self.context.is_agent(&caller) {
            return Err(Status::permission_denied("only agents may fetch statements"));
        }

        let v1::FetchRequest { session_key, seq, persona } = request.into_inner();
        let author = PersonaId::new(&persona).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let session_key = PublicKey::from_slice(&session_key)
            .ok_or_else(|| Status::invalid_argument("the session key must be 32 bytes"))?;

        let held = self.context.sender.ask(|answer| LoopMessage::Fetch { author, session_key, seq, answer }).await?;
        let (session, statement) = held.ok_or_else(|| Status::not_found("statement not found"))?;
        Ok(Response::new(v1::FetchResponse { session: Some((&session).into()), statement: Some((&statement).into()) }))
    }
}
