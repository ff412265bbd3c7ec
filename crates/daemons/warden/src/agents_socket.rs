//! `WardenService`, the socket for agents and wrappers.
//!
//! * Callers are identified by peer credentials only, and must be the main process of a configured unit. Any such unit
//!   may receive challenges. Only agents may use sessions, episodes and statements.
//! * Each unit has one statement stream and one episode stream; a new one replaces the old. The configuration therefore
//!   bounds the number of streams and the work that a flood can cause.
//! * Messages over a unit's rate limit are dropped before verification, and its stream is paused. Opening a stream is
//!   charged to the same limit. Nonce and session requests have a separate limit.

use super::lookups::LookupLimiter;
use super::mailbox::{Mailbox, WardenStopping};
use crate::metrics::WardenMetrics;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};
use zeta_bft_backend::{Backend, BackendError};
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::rejection::Rejection;
use zeta_bft_core::protocol::statement::{DecodeError, Envelope};
use zeta_bft_core::protocol::types::{Nonce, SubjectName};
use zeta_bft_core::protocol::warden::{PeerFacts, PeerUnit, WardenAnswer, WardenEvent, WardenInput};
use zeta_bft_core::rate::TokenBucket;
use zeta_bft_host::clock;
use zeta_bft_net::grpc::server::calling_process;
use zeta_bft_net::grpc::{MAX_MESSAGE, PeerProcess};
use zeta_bft_net::v1;
use zeta_bft_net::v1::submit_request::Submission;
use zeta_bft_net::v1::warden_service_server::{SERVICE_NAME, WardenService, WardenServiceServer};

/// How long a stream is left unread after it exceeds its rate limit.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(20);
/// Rate limit for each unit's answers to challenges. It can be low, because the warden sends one challenge at a time.
const ANSWERS_PER_SECOND: u32 = 20;
/// The rate limit, per systemd unit, on requests for a nonce or a session. An agent needs only one of each when it or
/// the warden starts.
const REQUESTS_PER_SECOND: u32 = 2;
/// Burst size for nonce and session requests.
const REQUEST_BURST: u32 = 40;

/// The gRPC service through which agents and wrappers reach the warden.
pub(crate) struct AgentsSocket<B> {
    backend: Arc<B>,
    policy: Arc<Policy>,
    mailbox: Mailbox,
    metrics: WardenMetrics,
    /// Dropping a unit's sender ends its stream of statements.
    streams: Mutex<BTreeMap<SubjectName, oneshot::Sender<()>>>,
    allowances: Arc<RateLimiters>,
    lookups: LookupLimiter,
}

/// Per-unit rate limits, shared by all streams of the unit.
#[derive(Debug, Default)]
struct RateLimiters(Mutex<BTreeMap<SubjectName, UnitRateLimiters>>);

#[derive(Debug)]
struct UnitRateLimiters {
    answers: TokenBucket,
    requests: TokenBucket,
    statements: TokenBucket,
}

impl RateLimiters {
    /// Charges one message to the unit's rate limiter that `select` picks. Returns whether it is within the limit.
    fn try_admit(&self, unit: &SubjectName, select: impl FnOnce(&mut UnitRateLimiters) -> &mut TokenBucket) -> bool {
        let mut limiters_by_unit = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let limiters = limiters_by_unit.entry(unit.clone()).or_insert_with(|| UnitRateLimiters {
            answers: TokenBucket::new(ANSWERS_PER_SECOND, ANSWERS_PER_SECOND),
            requests: TokenBucket::new(REQUESTS_PER_SECOND, REQUEST_BURST),
            statements: TokenBucket::for_statements(),
        });
        select(limiters).admit(clock::now())
    }

    fn try_admit_answer(&self, unit: &SubjectName) -> bool {
        self.try_admit(unit, |limiters| &mut limiters.answers)
    }
}

impl<B: Backend> AgentsSocket<B> {
    pub const NAME: &'static str = SERVICE_NAME;

    pub fn new(backend: Arc<B>, policy: Arc<Policy>, mailbox: Mailbox, metrics: WardenMetrics) -> Self {
        let streams = Mutex::default();
        let allowances = Arc::default();
        let lookups = LookupLimiter::default();
        Self { backend, policy, mailbox, metrics, streams, allowances, lookups }
    }

    pub fn routes(self) -> Routes {
        Routes::new(WardenServiceServer::new(self).max_decoding_message_size(MAX_MESSAGE))
    }

    /// Collects the caller's uid, pid and unit, which the protocol core checks before it opens a session. Callers that
    /// are not agents are refused here, so that they cannot fill the event loop's small queue.
    async fn collect_peer_facts(&self, peer: PeerProcess) -> Result<PeerFacts, Status> {
        let before = self.require_agent(peer).await?;
        if !self.allowances.try_admit(&before.subject, |limiters| &mut limiters.requests) {
            self.count_rejection(Rejection::RateLimited);
            return Err(Status::resource_exhausted(format!("too many requests from {}", before.subject)));
        }

        // Look the unit up again, so that the core can detect a restart in between.
        let after = self.look_up_unit(peer).await?;
        Ok(PeerFacts { uid: peer.uid, pid: peer.pid, before: Some(before), after })
    }

    /// Asks systemd which unit the peer belongs to.
    async fn look_up_unit(&self, peer: PeerProcess) -> Result<Option<PeerUnit>, Status> {
        let backend = Arc::clone(&self.backend);
        let answer = self.lookups.run_limited(peer.uid, async move { backend.unit_of(peer.pid).await }).await;
        answer.map_err(unavailable_status)
    }

    /// The peer's unit, if the peer is its main process and runs as its configured user.
    async fn require_main_process(&self, peer: PeerProcess) -> Result<PeerUnit, Status> {
        let PeerProcess { uid, pid } = peer;
        if let Some(unit) = self.look_up_unit(peer).await?
            && unit.main_pid == pid
            && let Some(configured) = self.policy.subject(&unit.subject)
            && configured.uid.is_none_or(|configured_uid| configured_uid == uid)
        {
            return Ok(unit);
        }

        let why = format!("process {pid} (uid {uid}) is not the main process of a configured unit");
        Err(Status::permission_denied(why))
    }

    /// Like [`Self::require_main_process`], but the unit must be an agent.
    async fn require_agent(&self, peer: PeerProcess) -> Result<PeerUnit, Status> {
        let unit = self.require_main_process(peer).await?;
        match self.policy.subject(&unit.subject).map(|subject| &subject.kind) {
            Some(SubjectKind::Agent(_)) => Ok(unit),
            _ => Err(Status::permission_denied(format!("{} is not an agent", unit.subject))),
        }
    }

    /// Each agent's unit may have one stream of statements, so this ends its previous one. The returned receiver
    /// completes when the new stream is replaced in turn.
    fn replace_stream(&self, unit: &SubjectName) -> oneshot::Receiver<()> {
        let (sender, superseded) = oneshot::channel();
        self.streams.lock().unwrap_or_else(PoisonError::into_inner).insert(unit.clone(), sender);
        superseded
    }

    /// Charges one statement to the unit's rate limit, and returns whether it is within the limit.
    fn try_admit_statement(&self, unit: &SubjectName) -> bool {
        self.allowances.try_admit(unit, |limiters| &mut limiters.statements)
    }

    fn count_rejection(&self, reason: Rejection) {
        self.metrics.record_event(&WardenEvent::Rejected { reason, persona: None });
    }

    /// Parses an agent's submission and queues it for the engine. A malformed one is counted and dropped.
    async fn enqueue_submission(&self, submission: Option<Submission>) -> Result<(), WardenStopping> {
        match parse_submission(submission) {
            Ok(input) => self.mailbox.submit(input).await,
            Err(error) => {
                tracing::debug!(%error, "ignoring a malformed statement");
                self.count_rejection(Rejection::Malformed);
                Ok(())
            }
        }
    }
}

fn parse_submission(submission: Option<Submission>) -> Result<WardenInput, DecodeError> {
    Ok(match submission.ok_or(DecodeError::Missing("submission"))? {
        Submission::Statement(statement) => WardenInput::StatementSubmitted(statement.try_into()?),
        Submission::Proof(proof) => WardenInput::ProofSubmitted(proof.try_into()?),
        Submission::Receipt(receipt) => WardenInput::SavedReceiptSubmitted(receipt.try_into()?),
    })
}

fn unavailable_status(error: BackendError) -> Status {
    Status::unavailable(error.to_string())
}

impl From<WardenStopping> for Status {
    fn from(stopping: WardenStopping) -> Self {
        Self::unavailable(stopping.to_string())
    }
}

/// Converts a refusal, or an answer of an unexpected kind, to a gRPC error.
pub(super) fn refusal_status(answer: WardenAnswer) -> Status {
    match answer {
        WardenAnswer::Refused { reason, text } => Status::failed_precondition(format!("{text} ({reason})")),
        other => Status::internal(format!("unexpected response {other:?}")),
    }
}

pub(super) type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl<B: Backend> AgentsSocket<B> {
    /// Serves a `Submit` call: queues an agent's statements until its stream ends or a newer one replaces it.
    pub(crate) async fn receive_statements(
        &self,
        request: Request<impl Stream<Item = Result<v1::SubmitRequest, Status>> + Unpin>,
    ) -> Result<Response<v1::SubmitResponse>, Status> {
        let unit = self.require_agent(calling_process(&request)?).await?.subject;
        let mut superseded = self.replace_stream(&unit);
        let mut stream = request.into_inner();

        // Opening the stream counts as one message against the rate limit.
        if !self.try_admit_statement(&unit) {
            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
        }

        loop {
            let message = tokio::select! {
                _ = &mut superseded => return Err(Status::aborted("replaced by a newer stream from the same unit")),
                () = self.mailbox.closed() => return Err(WardenStopping.into()),
                message = stream.try_next() => message?,
            };
            let Some(message) = message else { return Ok(Response::new(v1::SubmitResponse {})) };
            if self.try_admit_statement(&unit) {
                self.enqueue_submission(message.submission).await?;
            } else {
                self.count_rejection(Rejection::RateLimited);
                tracing::debug!(%unit, "too many statements");
                tokio::time::sleep(RATE_LIMIT_PAUSE).await;
            }
        }
    }

    /// Serves a `Challenge` call: streams liveness challenges to a unit's main process, and forwards its answers.
    pub(crate) async fn send_challenges(
        &self,
        request: Request<impl Stream<Item = Result<v1::ChallengeReply, Status>> + Unpin + Send + 'static>,
    ) -> Result<Response<ReplyStream<v1::ChallengeRequest>>, Status> {
        let caller = calling_process(&request)?;
        let unit = self.require_main_process(caller).await?.subject;
        // Opening the stream counts as one message against the rate limit.
        if !self.allowances.try_admit_answer(&unit) {
            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
        }

        let challenges = self.mailbox.open_line(caller.pid).await?;
        let allowances = Arc::clone(&self.allowances);
        tokio::spawn(forward_answers(request.into_inner(), caller.pid, self.mailbox.clone(), move || {
            allowances.try_admit_answer(&unit)
        }));
        Ok(Response::new(Box::pin(challenge_stream(challenges, caller.pid, self.mailbox.clone()))))
    }
}

#[tonic::async_trait]
impl<B: Backend> WardenService for AgentsSocket<B> {
    async fn nonce(&self, request: Request<v1::NonceRequest>) -> Result<Response<v1::NonceResponse>, Status> {
        let peer = self.collect_peer_facts(calling_process(&request)?).await?;
        match self.mailbox.request(|reply| WardenInput::NonceWanted { peer, reply }).await? {
            WardenAnswer::Nonce(nonce) => {
                let interval_ms = self.policy.timing.heartbeat_ms();
                Ok(Response::new(v1::NonceResponse { nonce: nonce.0.to_vec(), interval_ms }))
            }
            other => Err(refusal_status(other)),
        }
    }

    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let caller = calling_process(&request)?;
        let request =
            request.into_inner().request.ok_or_else(|| Status::invalid_argument("the session request is missing"))?;
        let request = Envelope::try_from(request).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let peer = self.collect_peer_facts(caller).await?;
        match self.mailbox.request(|reply| WardenInput::SessionWanted { peer, request, reply }).await? {
            WardenAnswer::Session(session) => {
                Ok(Response::new(v1::OpenSessionResponse { session: Some((&session).into()) }))
            }
            other => Err(refusal_status(other)),
        }
    }

    type WatchEpisodesStream = ReplyStream<v1::WatchEpisodesResponse>;

    async fn watch_episodes(
        &self,
        request: Request<v1::WatchEpisodesRequest>,
    ) -> Result<Response<Self::WatchEpisodesStream>, Status> {
        let unit = self.require_agent(calling_process(&request)?).await?.subject;
        let updates = self.mailbox.watch(unit).await?;
        let statements = ReceiverStream::new(updates)
            .map(|statement| Ok(v1::WatchEpisodesResponse { statement: Some((&statement).into()) }));
        Ok(Response::new(Box::pin(statements)))
    }

    async fn submit(
        &self,
        request: Request<Streaming<v1::SubmitRequest>>,
    ) -> Result<Response<v1::SubmitResponse>, Status> {
        self.receive_statements(request).await
    }

    type ChallengeStream = ReplyStream<v1::ChallengeRequest>;

    async fn challenge(
        &self,
        request: Request<Streaming<v1::ChallengeReply>>,
    ) -> Result<Response<Self::ChallengeStream>, Status> {
        self.send_challenges(request).await
    }
}

/// Creates the stream of liveness challenges for one process. The protocol core is told when each challenge is sent.
fn challenge_stream(
    challenges: mpsc::Receiver<Nonce>,
    pid: u32,
    mailbox: Mailbox,
) -> impl Stream<Item = Result<v1::ChallengeRequest, Status>> {
    ReceiverStream::new(challenges).map(move |nonce| {
        mailbox.challenge_left(pid, nonce);
        Ok(v1::ChallengeRequest { nonce: nonce.0.to_vec() })
    })
}

/// Forwards a process's challenge answers to the engine, with the pid from its peer credentials.
async fn forward_answers(
    mut replies: impl Stream<Item = Result<v1::ChallengeReply, Status>> + Unpin,
    pid: u32,
    mailbox: Mailbox,
    is_within_rate_limit: impl Fn() -> bool,
) {
    while let Ok(Some(reply)) = replies.try_next().await {
        if !is_within_rate_limit() {
            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
            continue;
        }
        // The first message has no nonce; it only opens the stream.
        let Some(nonce) = Nonce::from_slice(&reply.nonce) else { continue };
        if mailbox.challenge_answered(pid, nonce).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_challenge_is_reported_as_sent_only_once_the_stream_delivers_it() {
        let (mailbox, mut inbox) = Mailbox::open(Default::default());
        let (line, challenges) = mpsc::channel(4);
        let mut asked = Box::pin(challenge_stream(challenges, 7, mailbox));
        line.send(Nonce([5; 16])).await.unwrap();
        assert!(inbox.answers.try_recv().is_err(), "the challenge is not sent yet");
        assert_eq!(asked.next().await.unwrap().unwrap().nonce, [5; 16]);
        let told = inbox.answers.try_recv().unwrap();
        assert!(matches!(told, WardenInput::ChallengeSent { pid: 7, nonce } if nonce == Nonce([5; 16])), "{told:?}");
    }

    #[test]
    fn challenge_answers_are_rate_limited_per_unit() {
        let allowances = RateLimiters::default();
        let otto = SubjectName::new("otto").unwrap();
        let begun = clock::now();
        let admitted = (0..1000).filter(|_| allowances.try_admit_answer(&otto)).count();
        let seconds = usize::try_from(clock::now().saturating_since(begun).as_secs()).unwrap() + 1;
        let most = usize::try_from(ANSWERS_PER_SECOND).unwrap() * (seconds + 1);
        assert!(admitted <= most, "{admitted} answers in {seconds} s");
        assert!(allowances.try_admit_answer(&SubjectName::new("vera").unwrap()), "other units are unaffected");
    }
}
