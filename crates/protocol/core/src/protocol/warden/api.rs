//! The warden's inputs and effects.

use super::gate::{FleetHold, FleetOptions, FleetReport, GateStatus};
use super::permit::ActionPermit;
use crate::protocol::codec::StatementCodec;
use crate::protocol::cpu::CpuReading;
use crate::protocol::episode::Attempt;
use crate::protocol::evidence::{UnitContext, UnitState};
use crate::protocol::policy::{DefaultLimits, Policy};
use crate::protocol::record::{Forgiveness, LedgerEntry, OpenIntent, OperatorOrder, Record};
use crate::protocol::rejection::Rejection;
use crate::protocol::roster::Roster;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::ballot::Report;
use crate::protocol::runbook::entry::Order;
use crate::protocol::signing::SigningKey;
use crate::protocol::statement::{ActionKind, Envelope, EquivocationProof, JournalHead, Outcome, StateName};
use crate::protocol::types::{
    BootId, Digest, EpisodeId, InvocationId, Nonce, PersonaId, SessionIncarnation, SubjectName, WardenInstance,
};
use std::sync::Arc;
use std::time::Duration;

/// Everything needed to start a warden.
pub struct WardenConfig<C: StatementCodec> {
    /// Signs sessions, episodes and receipts.
    pub key: SigningKey,
    pub roster: Arc<Roster>,
    pub policy: Arc<Policy>,
    pub boot: BootId,
    /// Encodes and decodes statements.
    pub codec: C,
    /// Secret random seed for nonces. Never used for keys.
    pub entropy: [u8; 32],
    pub recovered: Recovered,
    pub options: WardenOptions,
}

/// The settings that are not part of the [`Policy`].
#[derive(Clone, Debug, Default)]
pub struct WardenOptions {
    pub default_limits: DefaultLimits,
    pub runbooks: Vec<Runbook>,
    /// Makes untrusted text safe to include in a receipt or a fact. Without it, such text is only escaped.
    pub quote: Option<fn(&str) -> String>,
    /// Makes repairs of a running k3s wait for a fleet slot.
    pub fleet: Option<FleetOptions>,
}

/// The state that a starting warden reads from its journal.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// The sequence number and chain hash of the last journal record.
    pub head: JournalHead,
    /// The previous warden's instance number. The starting warden uses the next number.
    pub instance: WardenInstance,
    /// The boot ID under which the previous warden ran, if there was one.
    pub boot: Option<BootId>,
    /// The last recorded repair budget and ladder position of each subject, and the node's own budget.
    pub ledgers: Vec<LedgerEntry>,
    /// Unfinished repairs: INTENT records with no OUTCOME or ABORT.
    pub open_intents: Vec<OpenIntent>,
    /// Holds that have not been released.
    pub holds: Vec<PlacedHold>,
    /// Quarantined personas, with the proof against each.
    pub quarantined: Vec<(PersonaId, EquivocationProof)>,
    /// Readmitted personas, with the equivocations that were forgiven.
    pub readmitted: Vec<(PersonaId, Forgiveness)>,
    /// The newest receipts, oldest first, at most [`Recovered::RECEIPTS`].
    pub receipts: Vec<Envelope>,
    /// Why the journal is unusable, if it is. All repairs are then paused.
    pub damage: Option<String>,
}

/// An operator's hold, as recorded in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedHold {
    /// The user that placed the hold.
    pub uid: u32,
    /// `None` means all subjects.
    pub subject: Option<SubjectName>,
    /// When the hold ends, in seconds of Unix time; `None` means until released.
    pub until: Option<u64>,
    /// The operator's `--reason`.
    pub reason: String,
    /// When the hold was placed, in seconds of Unix time.
    pub placed: u64,
}

impl Recovered {
    /// How many recent receipts are recovered, for `history`, `explain` and detecting a journal rollback.
    pub const RECEIPTS: usize = 256;
}

/// The identity of a connecting process, according to the kernel and systemd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerFacts {
    pub uid: u32,
    pub pid: u32,
    /// The unit that the process belongs to, or `None` if that is not a configured unit. It is looked up twice, as
    /// `before` and `after`, to detect a restart in between.
    pub before: Option<PeerUnit>,
    /// The process's unit, looked up a second time. It must equal `before`.
    pub after: Option<PeerUnit>,
}

/// The unit that a connecting process belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerUnit {
    pub subject: SubjectName,
    pub main_pid: u32,
    /// systemd's ID for the unit's current invocation.
    pub invocation: InvocationId,
}

/// Why an action did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotDone {
    /// Nothing changed: the unit is no longer in the state that was voted on, or systemd refused the job.
    Untouched(String),
    /// The executor could not be reached. Nothing changed.
    NotAsked(String),
    /// The action started and failed.
    Failed(String),
}

/// Identifies the caller that waits for a [`WardenEffect::Reply`]. The daemon chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyTo(pub u64);

/// An input to [`super::Warden::step`].
#[derive(Clone, Debug)]
pub enum WardenInput {
    /// All journal records up to this position are on disk.
    Synced(JournalHead),
    /// systemd reported a unit's state.
    UnitChanged {
        subject: SubjectName,
        /// `None` if the state cannot be read.
        state: Option<UnitState>,
    },
    /// The context that goes with the [`Self::UnitChanged`] that follows.
    UnitContextRead { subject: SubjectName, context: UnitContext },
    /// An agent asks for a nonce to sign in its session request.
    NonceWanted { peer: PeerFacts, reply: ReplyTo },
    /// An agent asks for a session.
    SessionWanted { peer: PeerFacts, request: Envelope, reply: ReplyTo },
    /// An agent submitted a heartbeat or a vote.
    Submitted(Envelope),
    /// A proof of equivocation.
    ProofSubmitted(EquivocationProof),
    /// An agent sent back a receipt that it had saved. The warden uses it to detect that its journal was rolled back.
    ReceiptShown(Envelope),
    /// The daemon has just sent the challenge to the process that is reported as hung.
    ChallengeLeft { pid: u32, nonce: Nonce },
    /// A challenge was answered. `pid` is from the connection's peer credentials.
    ChallengeAnswered { pid: u32, nonce: Nonce },
    /// Replaces the last [`Self::CpuRead`] of a challenge if the daemon has refused the silent process's connection.
    ChallengeUnanswerable { nonce: Nonce },
    /// The kernel's CPU scheduling statistics for a process that the warden challenged.
    CpuRead {
        /// Identifies the challenge.
        nonce: Nonce,
        /// `None` if the statistics cannot be read.
        reading: Option<CpuReading>,
    },
    /// A unit's state, read from systemd for the final check before an action.
    Reread {
        attempt: Attempt,
        /// `None` if the state cannot be read.
        state: Option<UnitState>,
    },
    /// The executor finished an action.
    Acted {
        attempt: Attempt,
        result: Result<(), NotDone>,
        /// The output of a `run` step.
        output: String,
    },
    /// An action may or may not have run. It is not repeated; the subject's health decides what follows.
    ResultLost { attempt: Attempt, why: String },
    /// An executor that was stopped is back.
    ExecutorReturned,
    /// An agent's vote on runbooks. `pid` is from the connection's peer credentials.
    BallotCast { pid: u32, report: Box<Report>, reply: ReplyTo },
    /// The operator asks to run or undo a runbook. With `dry_run`, the order is only checked.
    RunbookOrdered { order: Order, dry_run: bool, reply: ReplyTo },
    /// The fleet process has reported, and waits for [`Answer::Gate`].
    FleetReported { report: FleetReport, reply: ReplyTo },
    /// The fleet-wide hold that is now in force, if any.
    FleetHoldSet { hold: Option<FleetHold>, reply: ReplyTo },
    /// The operator lets the waiting k3s repair run without a fleet slot.
    SlotOverridden { uid: u32, reason: String, reply: ReplyTo },
    /// A command arrived on the operator socket.
    Ordered {
        /// The caller's user ID, from the kernel's peer credentials.
        uid: u32,
        order: OperatorOrder,
        /// The operator's `--reason`.
        reason: String,
        reply: ReplyTo,
    },
    /// The node resumed from suspend.
    Resumed,
    /// Whether the system is shutting down. No new repair starts while it is.
    SystemStopping(bool),
    /// The time from [`super::Warden::next_deadline`] was reached.
    Timer,
}

impl WardenInput {
    /// Whether the warden only stores this input, and acts on it with the next one, such as a [`Self::Timer`].
    pub const fn is_only_stored(&self) -> bool {
        matches!(self, Self::BallotCast { .. } | Self::UnitContextRead { .. })
    }
}

/// Work that the warden asks its daemon to do.
#[derive(Debug, PartialEq)]
pub enum WardenEffect {
    /// Append this record durably and in order, then reply with [`WardenInput::Synced`].
    Append {
        /// The record's position: one more than the previous record's.
        seq: u64,
        /// Chain hash of the record before.
        previous: Digest,
        record: Record,
    },
    /// Send a subject's current episode to every agent. Keep the newest per subject for agents that connect later.
    Publish {
        subject: SubjectName,
        /// The episode's state, signed by the warden.
        episode: Envelope,
    },
    /// Send every agent this receipt, which is now on disk.
    PublishReceipt(Envelope),
    /// Send this statement to every agent. An agent that holds a conflicting version can then prove the equivocation.
    Show(Envelope),
    /// Answer a caller.
    Reply { to: ReplyTo, answer: Answer },
    /// Ask the process that is reported as hung to echo a nonce. Send nothing if that process is not connected to the
    /// warden.
    Challenge {
        pid: u32,
        /// The nonce that the answer must echo.
        nonce: Nonce,
    },
    /// Read a challenged process's CPU use, then reply with [`WardenInput::CpuRead`].
    ReadCpu {
        pid: u32,
        /// Identifies the challenge.
        nonce: Nonce,
        /// If true, pass all queued inputs to the warden before replying, because the challenge's answer may be among
        /// them.
        hear_out: bool,
    },
    /// Read a unit's state from systemd, then reply with [`WardenInput::Reread`].
    Reread { attempt: Attempt, subject: SubjectName },
    /// Run the action, then reply with [`WardenInput::Acted`].
    Act(ActionPermit),
    /// Log this event and update the metrics.
    Event(WardenEvent),
}

/// The warden's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The nonce for a session request.
    Nonce(Nonce),
    Session(Envelope),
    /// The command succeeded; the text is for the operator.
    Done(String),
    /// The request was accepted. `seq` is the journal's last position, including any record of the request.
    Accepted {
        seq: u64,
    },
    /// `None` without a fleet, while the warden is starting, or if the journal is unusable.
    Gate(Option<GateStatus>),
    Refused {
        /// Why the request was refused, as a label from a fixed set.
        reason: &'static str,
        /// The message for the operator.
        text: String,
    },
}

/// Facts for logs and metrics.
#[derive(Clone, Debug, PartialEq)]
pub enum WardenEvent {
    /// A subject's state changed.
    StateChanged { subject: SubjectName, from: StateName, to: StateName, episode: EpisodeId, reason: &'static str },
    /// A statement was refused.
    Rejected {
        reason: Rejection,
        /// The statement's author, if known.
        persona: Option<PersonaId>,
    },
    /// A vote was counted.
    VoteCounted {
        subject: SubjectName,
        persona: PersonaId,
        /// `APPROVE` or `WITHDRAW`.
        kind: &'static str,
    },
    /// A session was opened.
    SessionOpened { persona: PersonaId, incarnation: SessionIncarnation },
    /// A repair was refused.
    Refused {
        subject: SubjectName,
        /// The reason label in the metric `zeta_bft_repairs_refused_total`.
        reason: &'static str,
    },
    /// A repair ended.
    Repaired {
        subject: SubjectName,
        action: ActionKind,
        outcome: Outcome,
        /// Time from the quorum until the action ended, normally with a new process. Zero in observe mode.
        took: Duration,
        /// Time from the oldest observation in the quorum's votes until the quorum was reached.
        detection: Duration,
    },
    /// A persona was proven to equivocate.
    Equivocated { persona: PersonaId },
}
