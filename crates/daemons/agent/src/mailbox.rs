//! The bounded queues in front of the agent's event loop.
//!
//! In order of priority: the warden's challenges; local observations and the warden's messages; changes of peer
//! connections; messages from peers. Only this process and the warden can fill the first two queues.

use super::connections::{self, ConnectionChangeReceiver, ConnectionChangeSender, ConnectionChanges, EventLoopGone};
use super::outbox::WardenConnection;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use zeta_bft_core::protocol::agent::AgentInput;
use zeta_bft_core::protocol::rejection::Rejection;
use zeta_bft_core::protocol::statement::{DecodeError, Envelope};
use zeta_bft_core::protocol::types::{Nonce, PersonaId, PublicKey};
use zeta_bft_core::protocol::view::AgentView;
use zeta_bft_net::grpc::limits::{Inbox, InboxError, InboxLane, InboxSender, QueryLimiter, QueryPermit, inbox_channel};
use zeta_bft_net::v1;

/// Queue capacity for challenges. It can be small, because the warden sends one at a time.
const CHALLENGE_CAPACITY: usize = 4;

/// Queue capacity for local observations and the warden's messages.
const LOCAL_CAPACITY: usize = 256;

/// Queue capacity for peers' votes.
const VOTE_CAPACITY: usize = 128;

/// Queue capacity for peers' messages other than votes.
const NON_VOTE_CAPACITY: usize = 128;

#[derive(Debug)]
pub(super) enum LoopMessage {
    /// An input for the protocol core.
    Input(AgentInput),
    /// A liveness challenge from the warden. The event loop itself replies.
    Challenge { nonce: Nonce, replies: mpsc::Sender<v1::ChallengeReply> },
    /// The agent connected to the warden.
    WardenUp { nonce: Nonce, connection: WardenConnection },
    /// The connection to the warden closed, or could not be opened.
    WardenDown,
    /// Peers connected or disconnected.
    PeerChanges(ConnectionChanges),
    /// A peer asks for a signed statement that this agent has stored.
    Fetch { author: PersonaId, session_key: PublicKey, seq: u64, answer: ReplySender<Option<(Envelope, Envelope)>> },
    /// A request for the protocol core's current view.
    View(ReplySender<AgentView>),
}

/// The reply channel of a queued request. It holds one of the limited slots for pending requests, even after the client
/// disconnects. Otherwise a client could fill the queue by disconnecting and asking again.
#[derive(Debug)]
pub(super) struct ReplySender<T> {
    answer: oneshot::Sender<T>,
    _permit: QueryPermit,
}

impl<T> ReplySender<T> {
    /// Computes and sends the reply, unless the caller has disconnected.
    pub(super) fn send(self, compute_answer: impl FnOnce() -> T) {
        if !self.answer.is_closed() {
            let _ = self.answer.send(compute_answer());
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct EventSender {
    challenges: mpsc::Sender<LoopMessage>,
    local: mpsc::Sender<LoopMessage>,
    pub(super) peer_changes: ConnectionChangeSender,
    peers: InboxSender<LoopMessage>,
    query_limiter: QueryLimiter,
}

#[derive(Debug)]
pub(super) struct EventReceiver {
    challenges: mpsc::Receiver<LoopMessage>,
    local: mpsc::Receiver<LoopMessage>,
    peer_changes: ConnectionChangeReceiver,
    peers: Inbox<LoopMessage>,
}

pub(super) fn event_channel() -> (EventSender, EventReceiver) {
    let (challenge_sender, challenges) = mpsc::channel(CHALLENGE_CAPACITY);
    let (local_sender, local) = mpsc::channel(LOCAL_CAPACITY);
    let (change_sender, peer_changes) = connections::change_channel();
    let (peer_sender, peers) = inbox_channel(VOTE_CAPACITY, NON_VOTE_CAPACITY);

    let sender = EventSender {
        challenges: challenge_sender,
        local: local_sender,
        peer_changes: change_sender,
        peers: peer_sender,
        query_limiter: QueryLimiter::default(),
    };
    (sender, EventReceiver { challenges, local, peer_changes, peers })
}

impl EventReceiver {
    /// The next message, or `None` once `timer` is done. Cancel safe.
    pub(super) async fn next(&mut self, timer: impl Future<Output = ()>) -> Option<LoopMessage> {
        tokio::select! {
            biased;
            Some(challenge) = self.challenges.recv() => Some(challenge),
            Some(message) = self.local.recv() => Some(message),
            changes = self.peer_changes.next() => Some(LoopMessage::PeerChanges(changes)),
            Some(message) = self.peers.recv() => Some(message),
            () = timer => None,
        }
    }
}

impl EventSender {
    /// Queues a challenge, which has the highest priority.
    pub(super) async fn send_challenge(
        &self,
        nonce: Nonce,
        replies: mpsc::Sender<v1::ChallengeReply>,
    ) -> Result<(), EventLoopGone> {
        self.challenges.send(LoopMessage::Challenge { nonce, replies }).await.map_err(|_| EventLoopGone)
    }

    /// Queues a local observation or a message from the warden. These are never dropped and have priority over peers.
    pub(super) async fn send_local(&self, message: LoopMessage) -> Result<(), EventLoopGone> {
        self.local.send(message).await.map_err(|_| EventLoopGone)
    }

    /// Queues a message from a peer or client, or refuses it if the queue is full.
    pub(super) fn try_send(&self, lane: InboxLane, message: LoopMessage) -> Result<(), InboxError> {
        self.peers.offer(lane, message)
    }

    /// Queues a client's request for the event loop and waits for the reply. Only a limited number may be queued at
    /// once, so that they cannot crowd out messages from other agents.
    pub(super) async fn ask<T>(&self, build_message: impl FnOnce(ReplySender<T>) -> LoopMessage) -> Result<T, Status> {
        let permit = self.query_limiter.enter().await;
        let (answer, answered) = oneshot::channel();
        let queued = self.try_send(InboxLane::Other, build_message(ReplySender { answer, _permit: permit }));
        queued.map_err(|refused| Status::resource_exhausted(refused.to_string()))?;
        answered.await.map_err(|_| Status::unavailable(EventLoopGone.to_string()))
    }
}

/// Converts a peer's message to an event loop input.
pub(super) fn parse_peer_message(
    from: &PersonaId,
    message: v1::PeerMessage,
) -> Result<(InboxLane, LoopMessage), Rejection> {
    use v1::peer_message::Message as Kind;
    match message.message {
        Some(Kind::Statement(statement)) => {
            let envelope = Envelope::try_from(statement).map_err(|_| Rejection::Malformed)?;
            let lane = InboxLane::for_envelope(&envelope);
            Ok((lane, LoopMessage::Input(AgentInput::FromPeer { from: from.clone(), envelope })))
        }
        Some(Kind::Proof(proof)) => {
            let proof = proof.try_into().map_err(|_: DecodeError| Rejection::Malformed)?;
            Ok((InboxLane::Other, LoopMessage::Input(AgentInput::ProofFromPeer(proof))))
        }
        Some(Kind::Hello(_)) | None => Err(Rejection::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_challenge_is_dequeued_before_all_other_messages() {
        let (sender, mut receiver) = event_channel();
        let lost = || LoopMessage::Input(AgentInput::WardenLost);
        while sender.try_send(InboxLane::Vote, lost()).is_ok() {}
        while sender.try_send(InboxLane::Other, lost()).is_ok() {}
        for _ in 0..LOCAL_CAPACITY {
            sender.send_local(LoopMessage::WardenDown).await.unwrap();
        }
        let (replies, _reader) = mpsc::channel(1);
        sender.send_challenge(Nonce([1; 16]), replies).await.unwrap();
        assert!(matches!(receiver.next(std::future::ready(())).await, Some(LoopMessage::Challenge { .. })));
        assert!(matches!(receiver.next(std::future::ready(())).await, Some(LoopMessage::WardenDown)));
    }
}
