//! What the warden knows of its subjects and of itself, as values.
//!
//! The alerter decides from these facts when to page, and the status crate puts them into words. No vote or repair
//! depends on this module, and nothing here has a time limit for a page.
//!
//! * [`health`] computes each subject's [`SubjectHealth`] once in each step, and when its [`Outage`] began.
//! * [`shown`] projects that onto the health that readers show.
//! * [`next`] says what will happen to the subject, and [`plan`] which repair of k3s comes later.
//! * [`setbacks`] keeps what has gone wrong during its repair.
//! * [`runs`] keeps how its unit's runs have ended, and [`excuse`] since when it reloads or has a job queued.
//! * [`node`] adds the facts about the whole node.

mod excuse;
pub(super) mod health;
mod next;
mod node;
mod plan;
mod runs;
mod setbacks;
mod shown;

pub use super::fault::Fault;
pub use super::gate::FleetFacts;
pub use super::restraints::Restraint;
pub use super::retries::RetryOutlook;
pub use excuse::ExcusedWait;
pub use plan::{PlannedRepair, RestartBlocker};
pub use runs::RunHistory;
pub use shown::HealthEvidence;

use crate::protocol::cpu::SilenceExcuse;
use crate::protocol::evidence::{DownCause, FaultClass, LastExit, Reason};
use crate::protocol::own_text::OwnText;
use crate::protocol::policy::SubjectKind;
use crate::protocol::statement::{ActionKind, ActionOutcome};
use crate::protocol::types::{PersonaId, Rung, SubjectName, Timestamp, WardenInstance};
use crate::protocol::view::HeldBy;
use std::time::Duration;

/// What the warden knows of its node and of each subject, as of its last step.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct WardenFacts {
    /// The time of the warden's last step.
    pub at: Timestamp,
    pub instance: WardenInstance,
    /// Why the journal cannot be written, if it cannot. No repair runs meanwhile.
    pub journal_fault: Option<JournalFault>,
    /// Why no subject can be judged, if none can.
    pub blindness: Option<Blindness>,
    /// Whether HANG and BROKEN reports are still ignored after a start or a resume.
    pub is_in_grace: bool,
    /// Whether a quorum reports most subjects down at once.
    pub is_mass_accused: bool,
    /// Each agent that reports a fault in a subject which a quorum sees up.
    pub dissents: Vec<(PersonaId, SubjectName)>,
    /// Whether the operator holds every subject of this node.
    pub is_all_held: bool,
    pub fleet: Option<FleetFacts>,
    pub subjects: Vec<SubjectFacts>,
}

impl WardenFacts {
    pub fn subject(&self, name: &str) -> Option<&SubjectFacts> {
        self.subjects.iter().find(|subject| subject.name.as_str() == name)
    }
}

/// Why the journal cannot be written.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum JournalFault {
    Damaged(String),
    /// A write has been pending for this long, without an error.
    Stalled(Duration),
}

/// Why the warden cannot judge any subject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Blindness {
    /// The warden's BOOT record is not on disk.
    Starting,
    TooFewVoters,
    /// The service manager reports on no unit.
    NoUnitStates,
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct SubjectFacts {
    pub name: SubjectName,
    pub kind: SubjectKind,
    pub health: SubjectHealth,
    /// Whether the operator of this node holds it. A fleet hold is unsigned, so it is only an [`RepairObstacle`].
    pub is_held: bool,
    /// Whether it is a paused persona whose wrapper is seen to run. It then also counts as held, except while a repair
    /// of its wrapper is judged.
    #[serde(default)]
    pub is_paused: bool,
    /// The current outage. `None` while the subject is shown to work, is stopped or is held.
    pub outage: Option<Outage>,
    /// How often it has recovered from a fault, since the warden started.
    pub recovery_count: u32,
    /// The last fault of this outage, which stays known while the unit restarts. A working subject can have one too.
    pub fault: Option<Fault>,
    /// Whether it is `Down` only because it has not been seen to work since its fault, as during a first tick.
    pub is_fault_past: bool,
    pub next_action: NextAction,
    /// No step starts sooner than this, even after a release.
    pub cool_down_left: Duration,
    /// Whether a daily limit of the node or of its vendor is reached, which only `release --all` resets.
    pub is_at_shared_limit: bool,
    /// Whether a step of its ladder needs the operator's approval.
    pub has_approval_step: bool,
    /// The repair of k3s that comes later, or what blocks it.
    pub planned_repair: Option<PlannedRepair>,
    pub setbacks: Vec<Setback>,
    /// How often the operator has resumed or approved its repairs, since the warden started.
    pub operator_order_count: u32,
    /// systemd's own restarts during this outage.
    pub restarts: Option<AutoRestarts>,
    pub runs: RunHistory,
    /// The `grace` that the operator wrote, while the unit is within it.
    pub start_grace: Option<Duration>,
    /// Whether a preventive runbook's problem may still exist, such as a disk that fills up.
    pub needs_runbook: bool,
    /// Whether this agent's vote counts. `None` unless the subject is an agent.
    pub vote: Option<VoteStatus>,
}

impl SubjectFacts {
    /// systemd's restarts of an agent, if it still has no vote and one of them came long after its outage began.
    pub fn failing_agent_restarts(&self) -> Option<AutoRestarts> {
        /// An agent that was killed, or has exited to load new settings, is restarted well within this time.
        const FIRST_RESTART: Duration = Duration::from_secs(5);

        let restarts = self.restarts?;
        let has_failed_again = restarts.latest? >= self.outage?.since + FIRST_RESTART;
        let is_failing = has_failed_again && self.vote == Some(VoteStatus::Missing) && !self.health.is_up();
        is_failing.then_some(restarts)
    }

    /// Whether some agent reports a fault, although a quorum sees the subject up.
    pub const fn has_dissent(&self) -> bool {
        matches!(self.next_action, NextAction::Votes { .. }) && self.health.is_up() && self.fault.is_none()
    }

    /// [`Self::fault`], unless that is a single crash after which the service runs again.
    pub fn present_fault(&self) -> Option<Fault> {
        let runs_again = self.runs.running_since().zip(self.outage).is_some_and(|(run, outage)| run > outage.since);
        let is_loop =
            self.restarts.is_some_and(|restarts| restarts.is_crash_loop) || self.runs.crash_loop_run_time().is_some();
        let is_crash_over = self.kind == SubjectKind::Unit && runs_again && !is_loop;

        self.fault.filter(|fault| fault.class != Some(FaultClass::Crash) || !is_crash_over)
    }

    /// Whether nothing will get better without a person. Every message that asks a person to act is based on this.
    pub fn needs_person(&self) -> bool {
        let is_planned =
            matches!(self.planned_repair, Some(PlannedRepair::Restart { .. } | PlannedRepair::Runbook { .. }));
        (self.next_action.needs_person() && !is_planned)
            || self.setbacks.iter().any(|setback| setback.needs_person(self))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SubjectHealth {
    /// It is shown to work: q vendors report its current run UP, and it has recovered from any fault.
    Works,
    /// It is a persona that would be `Works` or `Recovering`, but has had no good tick yet.
    Runs,
    /// A quorum has seen it work since its fault, but not for long enough.
    Recovering,
    /// A quorum or systemd has shown a fault, and it has not been seen to work since.
    Down,
    /// It is not shown to work, although no quorum has reported a fault since it last was.
    Unproven,
    /// It is not shown to work, and the node's [`Blindness`] explains why.
    #[default]
    Unseen,
    /// Its unit shows that it is meant to be stopped, disabled, masked or frozen.
    Stopped {
        /// Whether the unit starts at boot, and no stop of another subject or of a disabled unit explains this one.
        is_own_stop: bool,
    },
}

impl SubjectHealth {
    pub const fn is_up(self) -> bool {
        matches!(self, Self::Works | Self::Runs | Self::Recovering)
    }
}

/// A period in which a subject is not shown to work, and the operator has neither held nor stopped it. It continues
/// across changes of the subject's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Outage {
    pub since: Timestamp,
    /// When the problem began, in Unix milliseconds. It is earlier than `since` after a hold, or if failing ticks led
    /// to the outage. It is later than `since` if the unit crashed while no subject could be judged.
    pub since_ms: u64,
    /// Whether it has lasted since the warden started, and so may be older.
    pub is_inherited: bool,
    /// Whether `since_ms` is merely the warden's start, because the real start of an inherited outage is unknown.
    pub is_only_noticed: bool,
}

/// The restarts that systemd has made by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct AutoRestarts {
    /// systemd's `NRestarts`.
    pub count: u32,
    /// When the latest one ran, if any has.
    pub latest: Option<Timestamp>,
    pub is_crash_loop: bool,
}

/// Whether an agent's vote counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum VoteStatus {
    Counts,
    /// The agent is silent, or has loaded another policy.
    Missing,
    Quarantined,
}

/// What will happen to a subject.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum NextAction {
    /// No repair is due.
    Nothing,
    /// Some agent reports a fault, but no quorum has voted for one repair.
    Votes {
        /// How long the agents may take to form a quorum: the cool-down, plus a running tick if only ticks fail.
        delay: Duration,
        /// Whether too few agents can vote for there to be a quorum.
        lacks_voters: bool,
    },
    /// A ladder step is about to run, is running, or is being judged.
    Step,
    /// A step ran, and no quorum can tell whether it helped.
    Unconfirmed,
    /// The repair waits for a fleet slot. `blocker` is the fleet process's reason.
    Slot {
        blocker: Option<String>,
    },
    /// A runbook is under way, or may be about to start.
    Runbook,
    /// This step waits for the operator's approval.
    Approval(Rung),
    /// These runbooks apply, but will not start by themselves.
    RunbookApproval {
        names: Vec<String>,
        because: Option<String>,
        /// The models' answers or the command's error, which follow `because`.
        #[serde(default, serialize_with = "OwnText::serialize_for_operator")]
        quoted: OwnText,
    },
    /// The ladder or the budget is spent.
    Paused {
        by: HeldBy,
        outlook: RetryOutlook,
    },
    NoRepair(RepairObstacle),
}

impl NextAction {
    /// Whether the subject will stay as it is until a person acts.
    pub fn needs_person(&self) -> bool {
        match self {
            Self::Nothing | Self::Step | Self::Unconfirmed | Self::Slot { .. } | Self::Runbook => false,
            Self::Votes { lacks_voters, .. } => *lacks_voters,
            Self::Approval(_) | Self::RunbookApproval { .. } => true,
            Self::Paused { outlook, .. } => outlook.next_attempt().is_none(),
            Self::NoRepair(obstacle) => !obstacle.may_clear_by_itself(),
        }
    }

    /// Whether zeta-bft is repairing the subject.
    pub const fn is_repairing(&self) -> bool {
        matches!(self, Self::Step | Self::Runbook)
    }
}

/// Why a subject gets no repair.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RepairObstacle {
    /// A restart would not remove the cause.
    Environment {
        /// `None` unless a quorum agrees on one.
        reason: Option<Reason>,
        /// Whether the unit has exited, and nothing will start it.
        stays_down: bool,
    },
    /// The agents ask for a person, or the one restart for an unexplained fault is used.
    NoStep(Reason),
    ObserveMode {
        /// Whether the fault would have been repaired by now.
        is_confirmed: bool,
    },
    Hold,
    FleetHold,
    Journal,
    /// HANG and BROKEN reports are ignored, because the host or the agents may be at fault.
    Freeze,
    /// A repair would do harm. `exit` is set if the unit has crashed.
    Restrained {
        restraint: Restraint,
        exit: Option<LastExit>,
    },
    /// It is down without a crash, although the operator did not ask for that.
    LeftDown {
        cause: Option<DownCause>,
        is_job: bool,
        is_forgotten: bool,
    },
    UnitNotFound,
    /// A timer's job runs again after a failure.
    JobRuns,
    /// The host is too busy for it to answer its probe.
    Starved,
    /// The systemd job of a step has outlasted the time for a step.
    StepHangs {
        step: ActionKind,
        class: FaultClass,
        is_stopping: bool,
    },
    /// This step has stopped the unit on purpose.
    StoppedByStep(ActionKind),
    /// The executor could not be reached, with this error.
    NoExecutor(String),
    /// Several authorised repairs in a row were aborted.
    Aborted,
    /// It answers the warden's challenges, but not the agents.
    Unheard,
    /// It could not answer a challenge, because the warden had refused its connection.
    ConnectionRefused,
    /// It did not answer a challenge, and its CPU time cannot be read.
    CpuTimeUnknown,
    /// It has missed many challenges in a row while it was unable to run.
    KeptFromAnswering(SilenceExcuse),
}

impl RepairObstacle {
    /// Whether the subject may work again without a person.
    pub(crate) fn may_clear_by_itself(&self) -> bool {
        match self {
            Self::Environment { reason, .. } => {
                use Reason::{Quota, TickHollow, TickNotStarted, TickTimeout, VendorDown, VendorSilent};
                matches!(reason, Some(Quota | VendorDown | VendorSilent | TickNotStarted | TickHollow | TickTimeout))
            }
            Self::Restrained { restraint, .. } => restraint.until().is_some(),
            Self::Freeze | Self::StepHangs { .. } => true,
            _ => false,
        }
    }
}

/// An event of a repair that the operator should hear of. It is published until the subject works again.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Setback {
    /// The journal's position at the time, which tells two events of one kind apart.
    pub serial: u64,
    pub at: Timestamp,
    pub kind: SetbackKind,
}

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SetbackKind {
    /// The ladder has passed a `page` step that is not its last.
    PageStep,
    /// A `stop` step has run.
    Stopped,
    /// A `copy-aside` step has ended. `detail` is the copy's path or the error.
    Copied {
        outcome: ActionOutcome,
        #[serde(serialize_with = "OwnText::serialize_for_operator")]
        detail: OwnText,
    },
    RunbookFailed {
        name: String,
        why: String,
        undo: UndoResult,
    },
}

/// What became of a failed runbook's step.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum UndoResult {
    Done,
    /// It was not undone, for this reason.
    Skipped(String),
    /// Its undo was interrupted, and is not run again for this reason.
    Interrupted(String),
    /// Its undo failed with this quoted error, so the subject is held.
    Failed(#[serde(serialize_with = "OwnText::serialize_for_operator")] OwnText),
}

impl Setback {
    /// Whether this setback still needs a person: while the hold after a failed undo lasts, or while the subject's
    /// problem remains. A failed runbook needs none while another repair is under way.
    fn needs_person(&self, subject: &SubjectFacts) -> bool {
        match self.kind {
            SetbackKind::PageStep => false,
            SetbackKind::RunbookFailed { undo: UndoResult::Failed(_), .. } => subject.is_held,
            SetbackKind::Stopped | SetbackKind::Copied { .. } => !subject.health.is_up(),
            SetbackKind::RunbookFailed { .. } => {
                !subject.next_action.is_repairing() && (subject.needs_runbook || !subject.health.is_up())
            }
        }
    }
}
