//! Bounded queues from the warden's sockets to its event loop (the engine), one per kind of input so that no kind
//! displaces another.
//!
//! The engine drains challenge answers first, then all queued statements at once, then other requests. If a queue
//! is full, its senders wait in turn, so a flood slows only its own connection. Only [`Mailbox::challenge_left`] drops
//! its message instead of waiting.
//!
//! Read-only queries are open to every user and run inside the engine, so [`QueryLimiter`] limits how many can wait.

use crate::timeline::Timelines;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot, watch};
use zeta_bft_alerter::Topic;
use zeta_bft_core::protocol::statement::Envelope;
use zeta_bft_core::protocol::types::{Nonce, SubjectName, Timestamp};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::{ReplyTo, Warden, WardenAnswer, WardenInput};
use zeta_bft_core::wire::Proto;
use zeta_bft_net::grpc::limits::QueryLimiter;
use zeta_bft_status::receipts::Receipts;
use zeta_bft_status::{snapshot::CoreSnapshot, tracker::ProblemTracker};

const ANSWER_QUEUE_CAPACITY: usize = 64;
pub(super) const STATEMENT_QUEUE_CAPACITY: usize = 256;
const CALL_QUEUE_CAPACITY: usize = 64;

/// The warden is shutting down, or its engine has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the warden is stopping")]
pub struct WardenStopping;

/// A snapshot of the warden's state, for read-only queries.
#[derive(Debug)]
pub struct WardenSnapshot<'a> {
    pub view: WardenView,
    /// The time of the snapshot.
    pub now: Timestamp,
    /// The newest receipts.
    pub receipts: &'a Receipts,
    /// The sequence number of the last journal record that is on disk.
    pub durable: u64,
    /// Each subject's recent events.
    pub timelines: &'a Timelines,
}

type Query = Box<dyn FnOnce(&WardenSnapshot<'_>) + Send>;
type SnapshotQuery = Box<dyn FnOnce(&mut dyn FnMut() -> CoreSnapshot) + Send>;
type CoreCall = Box<dyn FnOnce(&Warden<Proto>) + Send>;

/// A request to the warden's event loop (`Engine`).
pub(super) enum EngineCall {
    /// An input that the core replies to.
    Ask { to: ReplyTo, input: WardenInput, answer: oneshot::Sender<WardenAnswer> },
    /// A read-only query.
    Query(Query),
    /// A read-only query of what the problem list needs.
    Snapshot(SnapshotQuery),
    /// A query of the warden's own tasks, which may read more of the core than [`WardenSnapshot`] has.
    Core(CoreCall),
    /// Adds a page that the pager has sent to its subject's timeline.
    Paged { topic: Topic, headline: String },
    /// An agent subscribes to updates of the repair episodes.
    Watch { agent: SubjectName, watcher: mpsc::Sender<Envelope> },
    /// A unit's main process opens the stream on which it receives the warden's challenges.
    OpenChallenges { pid: u32, stream: mpsc::Sender<Nonce> },
}

/// The receiving ends of the warden's input queues, which its event loop reads.
pub(super) struct Inbox {
    pub(super) answers: mpsc::Receiver<WardenInput>,
    pub(super) statements: mpsc::Receiver<WardenInput>,
    pub(super) calls: mpsc::Receiver<EngineCall>,
    pub(super) state_changed: watch::Sender<()>,
}

/// The sending side of the queues. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Mailbox {
    answers: mpsc::Sender<WardenInput>,
    statements: mpsc::Sender<WardenInput>,
    calls: mpsc::Sender<EngineCall>,
    news: watch::Receiver<()>,
    visitors: QueryLimiter,
    next_reply: Arc<AtomicU64>,
    /// The state from which each query builds the problem list.
    pub(super) tracker: ProblemTracker,
}

impl Mailbox {
    /// Creates the queues to the engine, and returns their sending and receiving ends.
    pub(super) fn open(tracker: ProblemTracker) -> (Self, Inbox) {
        let (answers, answers_in) = mpsc::channel(ANSWER_QUEUE_CAPACITY);
        let (statements, statements_in) = mpsc::channel(STATEMENT_QUEUE_CAPACITY);
        let (calls, calls_in) = mpsc::channel(CALL_QUEUE_CAPACITY);
        let (news_out, news) = watch::channel(());
        let next_reply = Arc::new(AtomicU64::new(0));
        let inbox = Inbox { answers: answers_in, statements: statements_in, calls: calls_in, state_changed: news_out };
        let visitors = QueryLimiter::default();
        (Self { answers, statements, calls, news, visitors, next_reply, tracker }, inbox)
    }

    /// Tells the protocol core that a liveness challenge was sent to process `pid`. If the queue is full, the message
    /// is dropped, and the timeout counts from when the core issued the challenge.
    pub(crate) fn challenge_left(&self, pid: u32, nonce: Nonce) {
        let _ = self.answers.try_send(WardenInput::ChallengeSent { pid, nonce });
    }

    /// Tells the protocol core that process `pid` has answered a liveness challenge.
    pub async fn challenge_answered(&self, pid: u32, nonce: Nonce) -> Result<(), WardenStopping> {
        self.answers.send(WardenInput::ChallengeAnswered { pid, nonce }).await.map_err(|_| WardenStopping)
    }

    /// Queues an agent's message for the warden: a heartbeat, a vote, a proof of equivocation, or the agent's saved copy
    /// of a receipt.
    pub(super) async fn submit(&self, input: WardenInput) -> Result<(), WardenStopping> {
        self.statements.send(input).await.map_err(|_| WardenStopping)
    }

    /// Sends an input to the core and waits for its reply.
    pub(super) async fn request(
        &self,
        build_input: impl FnOnce(ReplyTo) -> WardenInput,
    ) -> Result<WardenAnswer, WardenStopping> {
        let to = ReplyTo(self.next_reply.fetch_add(1, Ordering::Relaxed));
        let (answer, answered) = oneshot::channel();
        self.calls.send(EngineCall::Ask { to, input: build_input(to), answer }).await.map_err(|_| WardenStopping)?;
        answered.await.map_err(|_| WardenStopping)
    }

    /// Runs a read-only query inside the engine. Keep it short: the engine handles deadlines only between queries.
    pub async fn look<T: Send + 'static>(
        &self,
        query: impl FnOnce(&WardenSnapshot<'_>) -> T + Send + 'static,
    ) -> Result<T, WardenStopping> {
        let (result, answered) = oneshot::channel();
        let permit = self.visitors.enter().await;
        let query = Box::new(move |snapshot: &WardenSnapshot<'_>| {
            // `permit` limits the number of queued queries. Hold it until the query leaves the queue,
            // even if the client has gone. Otherwise clients could overfill the queue by asking and disconnecting.
            drop(permit);
            if !result.is_closed() {
                drop(result.send(query(snapshot)));
            }
        });
        self.calls.send(EngineCall::Query(query)).await.map_err(|_| WardenStopping)?;
        answered.await.map_err(|_| WardenStopping)
    }

    /// Takes a snapshot for the problem list. It waits in line with the other queries, as in [`Self::look`].
    pub(super) async fn snapshot(&self) -> Result<CoreSnapshot, WardenStopping> {
        let (result, answered) = oneshot::channel();
        let permit = self.visitors.enter().await;
        let query = Box::new(move |take: &mut dyn FnMut() -> CoreSnapshot| {
            drop(permit);
            if !result.is_closed() {
                drop(result.send(take()));
            }
        });
        self.calls.send(EngineCall::Snapshot(query)).await.map_err(|_| WardenStopping)?;
        answered.await.map_err(|_| WardenStopping)
    }

    /// Subscribes an agent to episode updates.
    pub async fn watch(&self, agent: SubjectName) -> Result<mpsc::Receiver<Envelope>, WardenStopping> {
        let (watcher, updates) = mpsc::channel(super::subscribers::WATCHER_QUEUE);
        self.calls.send(EngineCall::Watch { agent, watcher }).await.map_err(|_| WardenStopping)?;
        Ok(updates)
    }

    /// Opens the stream on which the warden sends challenges to `pid`, the main process of a unit.
    pub(crate) async fn open_line(&self, pid: u32) -> Result<mpsc::Receiver<Nonce>, WardenStopping> {
        let (stream, challenges) = mpsc::channel(4);
        self.calls.send(EngineCall::OpenChallenges { pid, stream }).await.map_err(|_| WardenStopping)?;
        Ok(challenges)
    }

    /// Tells the engine that a page was sent, for the subject's timeline. This is dropped if the engine's queue is
    /// full.
    pub(super) fn note_page(&self, topic: Topic, headline: String) {
        let _ = self.calls.try_send(EngineCall::Paged { topic, headline });
    }

    /// Completes when the engine has stopped, so that idle streams can end.
    pub async fn closed(&self) {
        self.calls.closed().await;
    }

    /// Reads the protocol core, which then gets a timer input. Skipped if the caller has stopped waiting.
    pub(super) async fn read_core<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Warden<Proto>) -> T + Send + 'static,
    ) -> Result<T, WardenStopping> {
        let (result, returned) = oneshot::channel();
        let call = Box::new(move |core: &Warden<Proto>| {
            if !result.is_closed() {
                drop(result.send(call(core)));
            }
        });
        self.calls.send(EngineCall::Core(call)).await.map_err(|_| WardenStopping)?;
        returned.await.map_err(|_| WardenStopping)
    }

    /// A receiver that is notified when the engine's state may have changed.
    pub fn news(&self) -> watch::Receiver<()> {
        self.news.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_net::grpc::limits::QueryLimiter;

    /// Lets every runnable task run.
    async fn settle() {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn queued_queries_are_limited_even_if_clients_disconnect() {
        let (mailbox, mut inbox) = Mailbox::open(Default::default());
        let query = || {
            tokio::spawn({
                let mailbox = mailbox.clone();
                async move { mailbox.look(|facts| facts.durable).await }
            })
        };
        let crowd: Vec<_> = (0..64).map(|_| query()).collect();
        settle().await;
        assert_eq!(inbox.calls.len(), QueryLimiter::AT_ONCE);
        for visitor in crowd {
            visitor.abort();
        }
        let _second_crowd: Vec<_> = (0..64).map(|_| query()).collect();
        settle().await;
        assert_eq!(inbox.calls.len(), QueryLimiter::AT_ONCE, "cancelled queries still hold their permits");
        drop(inbox.calls.recv().await);
        settle().await;
        assert_eq!(inbox.calls.len(), QueryLimiter::AT_ONCE, "the next query is admitted");
    }
}
