//! The sending ends of the agent's connections. A full queue drops the message, so a slow reader never blocks the event
//! loop.

use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tracing::{debug, warn};
use zeta_bft_core::protocol::statement::{Envelope, EquivocationProof};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_net::v1;
use zeta_bft_net::v1::peer_message::Message as Kind;
use zeta_bft_net::v1::submit_request::Submission;

/// Capacity of one peer's send queue.
const SEND_QUEUE_CAPACITY: usize = 128;

/// The sending end of a connection to a peer. Dropping it closes the connection.
#[derive(Debug)]
pub(super) struct PeerConnection {
    outgoing: mpsc::Sender<v1::PeerMessage>,
    _close_on_drop: oneshot::Sender<()>,
}

/// The transport's side of a [`PeerConnection`]: the messages to send, and a channel that closes when the connection is
/// dropped.
pub(super) struct PeerConnectionEnds {
    pub(super) outgoing: ReceiverStream<v1::PeerMessage>,
    pub(super) dropped: oneshot::Receiver<()>,
}

impl PeerConnection {
    /// Creates both ends of a connection. A `Hello` from `me` is queued as its first message.
    pub(super) fn with_greeting(me: &PersonaId) -> (Self, PeerConnectionEnds) {
        let (outgoing, incoming) = mpsc::channel(SEND_QUEUE_CAPACITY);
        let (close_on_drop, dropped) = oneshot::channel();
        let connection = Self { outgoing, _close_on_drop: close_on_drop };
        connection.enqueue(Kind::Hello(v1::Hello { persona: me.as_str().to_owned() }));
        (connection, PeerConnectionEnds { outgoing: ReceiverStream::new(incoming), dropped })
    }

    fn enqueue(&self, message: Kind) {
        if self.outgoing.try_send(v1::PeerMessage { message: Some(message) }).is_err() {
            debug!("peer's send queue is full; statement dropped");
        }
    }

    pub(super) fn send(&self, statement: &Envelope) {
        self.enqueue(Kind::Statement(statement.into()));
    }

    pub(super) fn send_proof(&self, proof: &EquivocationProof) {
        self.enqueue(Kind::Proof(proof.into()));
    }
}

/// The event loop's handle on the connection to the warden.
#[derive(Clone, Debug)]
pub(super) struct WardenConnection {
    pub(super) session_requests: mpsc::Sender<Envelope>,
    pub(super) submissions: mpsc::Sender<v1::SubmitRequest>,
}

impl WardenConnection {
    pub(super) fn request_session(&self, request: Envelope) {
        if self.session_requests.try_send(request).is_err() {
            warn!("session request dropped: another is in progress");
        }
    }

    pub(super) fn submit(&self, submission: Submission) {
        if self.submissions.try_send(v1::SubmitRequest { submission: Some(submission) }).is_err() {
            debug!("warden's send queue is full; statement dropped");
        }
    }
}
