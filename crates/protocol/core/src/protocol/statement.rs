//! The signed messages of the protocol. [`Envelope::open`] verifies each one before parsing it.

mod envelope;

pub use envelope::{Codec, DecodeError, Envelope, OpenError, Statement, Verified};

pub use super::policy::ActionKind;

use super::evidence::{Attestation, EvidenceStrength, FaultClass, closed_set};
use super::signing::Domain;
use super::types::{
    BootId, ClusterId, Digest, EpisodeId, Incarnation, InvocationId, NodeId, Nonce, PersonaId, PublicKey, Round, Rung,
    SessionIncarnation, SetEpoch, SubjectName, Timestamp, WardenInstance,
};

/// The common header of heartbeats and votes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Header {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The boot that `observed_at` refers to.
    pub boot: BootId,
    /// The version number (epoch) of the signer's roster.
    pub roster_epoch: u64,
    /// Digest of the author's roster.
    pub roster: Digest,
    /// Digest of the author's policy.
    pub policy: Digest,
    /// The persona whose agent made this statement.
    pub persona: PersonaId,
    /// The number of the author's session, assigned by the warden.
    pub incarnation: SessionIncarnation,
    /// The key that signs this statement. An agent generates a new one at each start.
    pub session_key: PublicKey,
    /// Increases with each statement under this key. Two payloads with the same number prove equivocation.
    pub seq: u64,
    /// When the reported observation was made.
    pub observed_at: Timestamp,
}

/// An agent's request for a session. Signing the nonce proves that the agent holds the persona key now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub persona: PersonaId,
    /// The key that the agent generated at its start.
    pub session_key: PublicKey,
    /// The nonce that the warden issued for this connection.
    pub nonce: Nonce,
    /// Digest of the agent's roster.
    pub roster: Digest,
    /// Digest of the agent's policy.
    pub policy: Digest,
}

impl Statement for SessionRequest {
    const DOMAIN: Domain = Domain::SessionRequest;
}

/// The warden's signed statement that a session key belongs to one process of a persona's agent. A newer session ends
/// all older sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The agent's request for this session, signed with the persona's key.
    pub request: Envelope,
    pub cluster: ClusterId,
    pub node: NodeId,
    pub boot: BootId,
    pub persona: PersonaId,
    pub session_key: PublicKey,
    /// The session's number, never reused.
    pub incarnation: SessionIncarnation,
    /// The user that the agent runs as.
    pub uid: u32,
    /// The agent's unit.
    pub unit: SubjectName,
    /// systemd's invocation ID for the agent's unit.
    pub invocation: InvocationId,
}

impl Statement for Session {
    const DOMAIN: Domain = Domain::Session;
}

/// Identifies a statement that an agent received from a peer. Agents exchange these IDs and compare the digests, to
/// detect a peer that signed two versions of a statement.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Head {
    pub persona: PersonaId,
    pub session_key: PublicKey,
    pub seq: u64,
    /// Digest of the statement's payload.
    pub digest: Digest,
}

/// A position in the warden's journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalHead {
    /// The record's sequence number.
    pub seq: u64,
    /// The value of the journal's hash chain, which covers this record and all earlier ones.
    pub hash: Digest,
}

/// An agent's periodic report of everything that it currently observes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub header: Header,
    /// One verdict per subject, ordered by name.
    pub attestations: Vec<Attestation>,
    /// How overloaded the sending agent is; 0 is healthy. A higher score lengthens its timeouts. At the highest score
    /// it stops reporting HANG and BROKEN, so that it does not blame others for its own delays.
    pub health: u32,
    /// The digests of statements that the agent recently received from its peers. Receivers compare them to detect
    /// equivocation.
    pub heads: Vec<Head>,
    /// The latest warden receipt that the agent has seen.
    pub receipt: JournalHead,
    /// How often the agent expects its peers' heartbeats, in milliseconds.
    pub interval_ms: u32,
}

impl Heartbeat {
    /// The maximum number of statement digests per heartbeat. At four heartbeats a second, this is enough to list every
    /// statement of two faulty peers that each send the maximum of 100 a second.
    pub const MAX_HEADS: usize = 64;
}

impl Statement for Heartbeat {
    const DOMAIN: Domain = Domain::Heartbeat;
}

closed_set!(
    /// The state of a subject's episode.
    StateName {
        /// Nothing is wrong.
        Healthy = "healthy",
        /// At least one agent reports DOWN, but there is no quorum.
        Suspect = "suspect",
        /// A quorum voted HANG or BROKEN, and the warden is re-checking the fault.
        Challenged = "challenged",
        /// A quorum has confirmed the fault. The repair waits until the cool-down ends and fewer than the maximum
        /// number of repairs are running.
        Certified = "certified",
        /// The step needs the operator's approval.
        AwaitingApproval = "awaiting_approval",
        /// The repair is recorded in the journal and is under way.
        Acting = "acting",
        /// The action is done; waiting to see whether the subject recovers.
        Settling = "settling",
        /// There is not yet enough evidence to tell whether the repair helped.
        Unconfirmed = "unconfirmed",
        /// The warden restarted during a repair, and is checking whether the repair ran.
        Reconciling = "reconciling",
        /// The host itself may be at fault, so HANG and BROKEN faults are not repaired for now.
        Frozen = "frozen",
        /// Repairs are paused by the operator's hold, an unusable journal, or a spent ladder or budget.
        Held = "held",
        /// The operator stopped, disabled, masked or froze the unit.
        Operator = "operator",
    }
);

/// The current episode of a subject. The warden publishes it before any fault occurs, and votes must match it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EpisodeStatement {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub boot: BootId,
    /// Digest of the warden's roster.
    pub roster: Digest,
    /// Digest of the warden's policy.
    pub policy: Digest,
    pub subject: SubjectName,
    pub id: EpisodeId,
    pub round: Round,
    /// A new random value for each round, so that old votes cannot be replayed.
    pub nonce: Nonce,
    /// A counter that increases with every repair of a persona, quarantine and readmission. HANG and BROKEN votes on
    /// personas stop counting when it does.
    pub set_epoch: SetEpoch,
    /// The invocation of the subject's unit that votes must name.
    pub incarnation: Incarnation,
    /// The repair step that a quorum would trigger.
    pub rung: Rung,
    pub state: StateName,
    /// Set while the warden re-checks a BROKEN fault. Voters must observe the subject again and include this nonce in
    /// their votes.
    pub challenge: Option<Nonce>,
    /// Repairs left in the subject's budget.
    pub budget: u32,
}

impl Statement for EpisodeStatement {
    const DOMAIN: Domain = Domain::Episode;
}

closed_set!(
    /// Whether a vote is cast or withdrawn.
    VoteChoice {
        /// Carry out the step.
        Approve = "APPROVE",
        /// Cancel this agent's earlier vote.
        Withdraw = "WITHDRAW",
    }
);

/// One agent's vote on one round of one episode.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Vote {
    pub header: Header,
    pub episode: EpisodeId,
    pub round: Round,
    /// The round's nonce, which prevents the replay of old votes.
    pub nonce: Nonce,
    pub set_epoch: SetEpoch,
    pub subject: SubjectName,
    /// The invocation of the subject's unit that the vote is about.
    pub incarnation: Incarnation,
    /// The repair step that the vote approves.
    pub rung: Rung,
    pub class: FaultClass,
    pub choice: VoteChoice,
    /// The nonce of the warden's challenge, if the observation was made to answer one.
    pub challenge: Option<Nonce>,
    /// The voter's own observation that justifies the vote.
    pub attestation: Attestation,
}

impl Statement for Vote {
    const DOMAIN: Domain = Domain::Vote;
}

impl Vote {
    /// Whether the voter's observation matches the vote's subject, unit invocation, fault class, evidence type and
    /// timestamp.
    pub fn is_supported(&self) -> bool {
        let attested = &self.attestation;
        attested.subject == self.subject
            && attested.incarnation == self.incarnation
            && attested.repairable_fault() == Some(self.class)
            && attested.evidence == self.class.evidence()
            && attested.observed_at == self.header.observed_at
    }

    /// Whether the vote is still valid now that the [`SetEpoch`] counter is at `current`. Any repair of a persona
    /// increases the counter, which invalidates HANG and BROKEN votes on personas. Other votes stay valid.
    pub(crate) fn fits_epoch(&self, current: SetEpoch, is_persona_subject: bool) -> bool {
        if is_persona_subject && self.class.evidence() == EvidenceStrength::Soft {
            self.set_epoch == current
        } else {
            self.set_epoch <= current
        }
    }
}

closed_set!(
    /// The event that a receipt records.
    ReceiptKind {
        /// The warden is about to act.
        Intent = "INTENT",
        /// The action ended.
        Outcome = "OUTCOME",
        /// The action was cancelled before it changed anything.
        Abort = "ABORT",
        /// The warden would have acted, but is in observe mode.
        WouldAct = "WOULD_ACT",
    }
);

closed_set!(
    /// How an action ended.
    #[derive(serde::Serialize, serde::Deserialize)]
    ActionOutcome {
        /// The action was carried out. Whether it helped is judged later.
        Ok = "ok",
        /// The action failed or timed out, or the unit was down again right after its restart.
        Failed = "failed",
        /// There was not enough evidence to tell whether the repair ran or helped.
        Unconfirmed = "unconfirmed",
        /// The warden restarted during the repair. The unit has a new invocation, so the action is assumed to have run.
        Inferred = "inferred",
        /// The warden restarted during the repair. The unit still has the same invocation, so the action is assumed not
        /// to have run.
        Abandoned = "abandoned",
        /// The action was cancelled before it changed anything, for example because the final check found a different
        /// unit state.
        Aborted = "aborted",
        /// The action was skipped because the warden is in observe mode.
        WouldAct = "would_act",
    }
);

/// The evidence for an action. It can be verified offline with only the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActionCertificate {
    /// The signed episode statement, as the warden published it to the agents.
    pub episode: Envelope,
    /// The q votes of the quorum. Each vote includes the voter's observation.
    pub votes: Vec<Envelope>,
    /// The voters' sessions.
    pub sessions: Vec<Envelope>,
}

/// The signed, hash-chained journal record of an action that the warden took or skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub boot: BootId,
    /// The run of the warden that wrote the receipt. The number increases with each start.
    pub warden: WardenInstance,
    /// The record's sequence number in the journal.
    pub seq: u64,
    /// Chain hash of the previous journal record.
    pub previous: Digest,
    pub kind: ReceiptKind,
    pub episode: EpisodeId,
    pub round: Round,
    pub rung: Rung,
    pub subject: SubjectName,
    pub action: ActionKind,
    /// The fault that the quorum confirmed.
    pub class: FaultClass,
    /// The unit invocation that the agents voted to repair.
    pub before: Incarnation,
    /// The unit invocation after the action, once known.
    pub after: Option<Incarnation>,
    /// How the action ended; `None` in the receipt for its start (INTENT).
    pub outcome: Option<ActionOutcome>,
    /// Why the action aborted or failed, or the output of a `run` step. At most [`Receipt::MAX_DETAIL`] bytes.
    pub detail: String,
    /// The votes that authorised the action. Set only for INTENT and WOULD_ACT.
    pub certificate: Option<ActionCertificate>,
    /// In a receipt that ends an action (OUTCOME or ABORT), the sequence number of that action's start receipt
    /// (INTENT).
    pub intent: Option<u64>,
    /// When the receipt was written, on the boot clock.
    pub at: Timestamp,
    /// Unix time in milliseconds. For display only; no rule uses it.
    pub wall_ms: u64,
}

impl Receipt {
    /// Longest `detail`, in bytes.
    pub const MAX_DETAIL: usize = 4096;
    /// The largest payload of a receipt that is decoded.
    pub(crate) const MAX_BYTES: usize = 64 * 1024;
}

impl Statement for Receipt {
    const DOMAIN: Domain = Domain::Receipt;
}

/// Two different statements signed by one session with the same sequence number.
///
/// The proof needs no signature of its own, and can be verified with only the roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EquivocationProof {
    /// The session whose key signed both statements.
    pub session: Envelope,
    pub first: Envelope,
    pub second: Envelope,
}
