//! The state machine of an episode: the handling of one fault in one subject.
//!
//! An episode lasts from a fault until the subject is Healthy or Held. A restart of the unit, or an abandoned or
//! aborted repair, starts a new voting round, in which no earlier vote counts. Every state ends at a deadline or on an
//! outside event (rule L2 in docs/protocol.md):
//!
//! | state | ends by |
//! |---|---|
//! | Healthy | a DOWN verdict or a vote |
//! | Suspect | a quorum, or the last DOWN verdict and vote expiring |
//! | Challenged | the subject's answer, losing the votes, or the challenge's deadline |
//! | Certified | the repair's start receipt (INTENT), losing the votes, or `act_timeout` + cool-down |
//! | AwaitingApproval | the operator, the fault clearing, or `approval` |
//! | Acting | the new process, or `act_timeout`; while systemd's job may be running, its end or an hour |
//! | Settling | a crash, an early quorum of verdicts (BROKEN only), or the class's `settle` |
//! | Unconfirmed | a crash, q verdicts, or `unconfirmed_max` |
//! | Reconciling | systemd's job ending or, for a start job, `act_timeout` (other repairs never wait longer than that) |
//! | Held | a recovery, a retry, a bad CLI update or the operator; if the budget is spent, a refill or a new day |
//! | Operator | a new incarnation, or the unit running again |

use super::cpu::CpuReading;
use super::evidence::{Attestation, FaultClass};
use super::statement::{ActionKind, ActionOutcome, StateName};
use super::types::{EpisodeId, Incarnation, Nonce, Round, Rung, Timestamp, VendorId};
use super::view::HeldBy;
use std::time::Duration;

/// How far an action has progressed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ActionPhase {
    /// The INTENT record is being written. The repair must not start until the record is on disk.
    Intending,
    /// The unit's state is being read from systemd again, as the final check before the repair.
    Rereading,
    /// The executor has been given the permit to run the repair.
    Executing,
    /// The OUTCOME or ABORT record is being written. The repair no longer counts against the limit on concurrent
    /// repairs. The next voting round starts once the record is on disk.
    Closing {
        /// The sequence number of the OUTCOME or ABORT record in the journal.
        record: u64,
        /// Whether the repair was aborted. If so, the subject returns to `Suspect` for a new vote, instead of entering
        /// `Settling` to see whether the repair helped.
        aborted: bool,
    },
}

/// An action under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RunningAction {
    /// Identifies the action, which may run at most once (rule S2 in docs/protocol.md).
    pub attempt: Attempt,
    /// The unit invocation that the agents voted to repair. No other invocation may be repaired (rule S3).
    pub incarnation: Incarnation,
    /// The fault that the quorum confirmed.
    pub class: FaultClass,
    pub phase: ActionPhase,
    /// The journal position of this repair's start receipt (INTENT).
    pub intent: u64,
    /// When the quorum was reached.
    pub certified_at: Timestamp,
    /// Time from the oldest observation in the quorum's votes until the quorum was reached.
    pub detection: Duration,
    /// When the action times out: after `act_timeout` plus the step's own time limit.
    pub deadline: Timestamp,
    /// When this repair stops counting against the limit on concurrent repairs: `act_timeout` after it began. The last
    /// check of the unit's state, just before the repair, must finish by then.
    pub slot_until: Timestamp,
    /// When the repair was charged to the budgets, measured as uptime summed over all boots.
    pub charged_at: Duration,
    /// The executor's output; `None` until it replies. The action may still be under way after that, because systemd
    /// can report the new process later.
    pub output: Option<String>,
}

/// A fault that a quorum has confirmed and that is waiting to be repaired.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CertifiedFault {
    pub class: FaultClass,
    /// When the quorum was reached.
    pub at: Timestamp,
    /// Increases with each confirmed fault on this node, so that the faults can be ordered.
    pub order: u64,
    /// Only a limited number of repairs may run at once. This is the subject's position in the queue for its turn, or
    /// `None` if it is not queued. Each vendor has at most one subject in the queue.
    pub place: Option<u64>,
    /// For BROKEN, the nonce of the challenge (the warden's request to check again) that the voters answered. Only
    /// votes with this nonce count.
    pub challenge: Option<Nonce>,
    /// Time from the oldest observation in the quorum's votes until the quorum was reached.
    pub detection: Duration,
    /// After this time the votes are discarded and a new round starts.
    pub deadline: Timestamp,
}

/// A challenge in progress: the warden's re-check of a HANG or BROKEN fault before a repair.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RunningChallenge {
    /// The fault being re-checked. For HANG, the process itself must answer the warden. For BROKEN, the voters must
    /// observe the fault again.
    pub class: FaultClass,
    /// The nonce that the answer must echo.
    pub nonce: Nonce,
    /// The `MainPID` of the subject's unit. Only a HANG needs a main process.
    pub pid: u32,
    /// The deadline for the answer to the challenge. Once `silent` is set, it is the deadline for reading the process's
    /// CPU use again, to check for CPU starvation.
    pub deadline: Timestamp,
    /// Time from the oldest observation in the quorum's votes until the quorum was reached.
    pub detection: Duration,
    /// For HANG, the process's CPU use before the challenge.
    pub cpu_before: Option<CpuReading>,
    /// For HANG: the challenge has timed out, and the warden is waiting for a second CPU reading to compare with
    /// `cpu_before`.
    pub silent: bool,
}

/// The state of a subject's current episode.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum EpisodeState {
    /// Nothing is wrong.
    Healthy,
    /// An agent reports DOWN. The warden waits for a quorum, for systemd to confirm a crash, or until it may send a
    /// challenge. Repairs of other subjects proceed.
    Suspect,
    /// A quorum voted HANG or BROKEN, and the warden is re-checking the fault.
    Challenged(RunningChallenge),
    /// A quorum has confirmed the fault. The repair waits until the cool-down ends and fewer than the maximum number of
    /// repairs are running.
    Certified(CertifiedFault),
    /// The repair step waits for the operator's approval. Repairs of other subjects proceed meanwhile.
    AwaitingApproval { class: FaultClass, until: Timestamp },
    /// A repair is in progress. Its INTENT is written or being written.
    Acting(RunningAction),
    /// The repair has run; waiting for a quorum to say whether it helped.
    Settling { attempt: Attempt, class: FaultClass, until: Timestamp },
    /// The time allowed for recovery has passed, and no quorum reports the subject up or down.
    Unconfirmed {
        attempt: Attempt,
        class: FaultClass,
        until: Timestamp,
        /// The unit's invocation after the repair. If it is still active at `until`, no further repair step is tried.
        incarnation: Incarnation,
    },
    /// The warden has restarted, and is checking whether a repair that it began earlier was carried out.
    Reconciling {
        /// The journal sequence number of the unfinished repair's start receipt (INTENT).
        intent: u64,
        attempt: Attempt,
        /// The unit invocation that the repair targeted, according to its start receipt (INTENT).
        before: Incarnation,
        class: FaultClass,
        action: ActionKind,
        /// Until this time the repair counts against the limit on concurrent repairs. It is also the deadline for a
        /// pending systemd job that starts the unit. A job that stops the unit is awaited without a deadline.
        until: Timestamp,
        /// The OUTCOME record that ends this repair and is still being written, as (journal position, outcome). `None`
        /// until the outcome is known.
        closing: Option<(u64, ActionOutcome)>,
    },
    /// Repairs are paused because every repair step has failed or the repair budget is used up.
    Held(HeldBy),
    /// The operator stopped or disabled the unit, so it is left alone.
    Operator(Incarnation),
}

impl EpisodeState {
    /// The state's name. While repairs are paused, status views may show [`StateName::Held`] or [`StateName::Frozen`]
    /// (the host itself may be at fault) instead.
    pub const fn name(&self) -> StateName {
        match self {
            Self::Healthy => StateName::Healthy,
            Self::Suspect => StateName::Suspect,
            Self::Challenged(_) => StateName::Challenged,
            Self::Certified(_) => StateName::Certified,
            Self::AwaitingApproval { .. } => StateName::AwaitingApproval,
            Self::Acting(_) => StateName::Acting,
            Self::Settling { .. } => StateName::Settling,
            Self::Unconfirmed { .. } => StateName::Unconfirmed,
            Self::Reconciling { .. } => StateName::Reconciling,
            Self::Held(_) => StateName::Held,
            Self::Operator(_) => StateName::Operator,
        }
    }

    /// Whether a repair is running or its outcome is still unknown. Neither an operator's hold nor a restart of the
    /// unit interrupts such a state.
    pub const fn is_committed(&self) -> bool {
        matches!(self, Self::Acting(_) | Self::Reconciling { .. })
    }

    /// Whether the subject is healthy, or has a suspected fault whose repair has not started yet. In these states, a
    /// hold, an operator's stop or a restart of the unit can still call off the repair.
    pub const fn is_open(&self) -> bool {
        matches!(
            self,
            Self::Healthy | Self::Suspect | Self::Challenged(_) | Self::Certified(_) | Self::AwaitingApproval { .. }
        )
    }

    /// Whether the subject occupies a repair slot. The node has f slots, which limits concurrent repairs (rule S5).
    pub fn holds_slot(&self, now: Timestamp) -> bool {
        match self {
            Self::Acting(acting) => !matches!(acting.phase, ActionPhase::Closing { .. }) && now < acting.slot_until,
            Self::Reconciling { until, closing, .. } => now < *until && closing.is_none(),
            _ => false,
        }
    }

    /// The fault being handled, if any.
    pub const fn class(&self) -> Option<FaultClass> {
        match self {
            Self::Challenged(RunningChallenge { class, .. })
            | Self::Certified(CertifiedFault { class, .. })
            | Self::AwaitingApproval { class, .. }
            | Self::Acting(RunningAction { class, .. })
            | Self::Settling { class, .. }
            | Self::Unconfirmed { class, .. }
            | Self::Reconciling { class, .. } => Some(*class),
            Self::Healthy | Self::Suspect | Self::Held(_) | Self::Operator(_) => None,
        }
    }

    /// The state's own deadline, if it has one.
    pub const fn deadline(&self) -> Option<Timestamp> {
        match self {
            Self::Challenged(RunningChallenge { deadline, .. })
            | Self::Certified(CertifiedFault { deadline, .. })
            | Self::Acting(RunningAction { deadline, .. }) => Some(*deadline),
            Self::AwaitingApproval { until, .. }
            | Self::Settling { until, .. }
            | Self::Unconfirmed { until, .. }
            | Self::Reconciling { until, .. } => Some(*until),
            Self::Healthy | Self::Suspect | Self::Held(_) | Self::Operator(_) => None,
        }
    }
}

/// An agent's latest verdict on a subject.
#[derive(Clone, Debug, Hash)]
pub struct ReportedVerdict {
    pub attestation: Attestation,
    /// Sequence number of the heartbeat or vote that carried the verdict.
    pub seq: u64,
    pub vendor: VendorId,
    /// When the warden received the verdict.
    pub heard_at: Timestamp,
}

/// A request for the operator's approval. An approval that names this episode applies only to this fault class and
/// step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RequestedApproval {
    /// The episode ID that the operator must pass to `zeta-bft approve`.
    pub episode: EpisodeId,
    pub class: FaultClass,
    pub rung: Rung,
    /// When the wait for approval ended. While the wait lasts, this holds the time of the request.
    pub until: Timestamp,
}

/// The fault and step that the operator approved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct GrantedApproval {
    pub class: FaultClass,
    pub rung: Rung,
    /// When the approval expires. Extended while a quorum still reports the fault.
    pub until: Timestamp,
}

/// Why no repair followed although a quorum voted for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoRepairCause {
    /// The subject answered the warden's challenge.
    Answer,
    /// The repair was aborted before it changed anything.
    Abort,
}

/// The record of a subject that is reported down without a repair.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AccusationRecord {
    /// Whether the subject answered the warden's challenge. If it did and a quorum then reports it up, the subject was
    /// only slow and this record is dropped.
    pub answered: bool,
    /// Why the last quorum led to no repair, when that happened, and how many quorums in a row ended for the same
    /// reason.
    pub fruitless: Option<(NoRepairCause, Timestamp, u32)>,
    /// When the subject was last reported down.
    pub until: Timestamp,
}

impl AccusationRecord {
    /// Returns this record with one more quorum that voted to repair the subject, but led to no repair.
    pub(crate) fn with_unrepaired_quorum(self, cause: NoRepairCause, now: Timestamp) -> Self {
        let in_a_row = match self.fruitless {
            Some((last_cause, _, times)) if last_cause == cause => times.saturating_add(1),
            _ => 1,
        };
        let answered = self.answered || cause == NoRepairCause::Answer;
        Self { fruitless: Some((cause, now, in_a_row)), answered, ..self }
    }
}

/// Identifies one action, which may run at most once (rule S2 in docs/protocol.md).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Attempt {
    pub episode: EpisodeId,
    pub rung: Rung,
    pub round: Round,
}
