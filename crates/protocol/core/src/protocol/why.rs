//! The reasons for a subject's state. Their names appear in logs and in status views.

use super::cpu::SilenceExcuse;
use super::evidence::{Reason, closed_set};

closed_set!(
    /// Why a subject entered its state.
    StateReason {
        Started = "started",
        /// A step was under way when the previous warden process exited.
        WardenRestarted = "warden_restarted",
        /// The node woke from suspend.
        Resumed = "resumed",
        NewIncarnation = "new_incarnation",
        StartedAgain = "started_again",
        /// What looked like a stop has turned out to be a crash.
        NotStopped = "not_stopped",

        Accused = "accused",
        /// No DOWN verdict or vote remains.
        Quiet = "quiet",
        Quorum = "quorum",
        VotesGone = "votes_gone",
        /// HANG and BROKEN repairs are paused, because the host may be at fault.
        Frozen = "frozen",
        Challenged = "challenged",
        ChallengeAnswered = "challenge_answered",
        NotObservedAgain = "not_observed_again",
        UnitChanged = "unit_changed",
        WardenLate = "warden_late",
        CpuTimeUnknown = "cpu_time_unknown",
        ConnectionRefused = "connection_refused",
        Starved = "starved",
        Traced = "traced",
        /// Either the challenged process is waiting for disk or memory, or an outside cause hides whether a repair
        /// helped.
        Blocked = "blocked",

        AnotherRungAnswers = "another_rung_answers",
        FutileStep = "futile_step",
        /// The ladder's `page` step was passed.
        CalledHuman = "called_human",
        DatastoreDamaged = "datastore_damaged",
        RollbackFirst = "rollback_first",
        LadderContinues = "ladder_continues",
        Retry = "retry",
        RetryEnded = "retry_ended",
        NewIncident = "new_incident",
        Runbook = "runbook",
        RunbookHelped = "runbook_helped",

        NeedsApproval = "needs_approval",
        Approved = "approved",
        ApprovalExpired = "approval_expired",
        /// k3s waits for the fleet's permission to restart.
        FleetSlot = "fleet_slot",
        WaitedTooLong = "waited_too_long",
        /// The repair would do harm.
        Restrained = "restrained",

        Intent = "intent",
        Acted = "acted",
        WouldAct = "would_act",
        Aborted = "aborted",
        /// A restarted warden found that the step had not run.
        Abandoned = "abandoned",

        Recovered = "recovered",
        /// The subject works again, but the step gets no credit for that.
        RecoveredLater = "recovered_later",
        /// The service runs after its repair, but has not passed its probe yet.
        ProbeNotPassed = "probe_not_passed",
        /// The service runs after its repair, but has no probe, and must keep running to show that the step helped.
        Probation = "probation",
        NotHelped = "not_helped",
        CrashedWhileSettling = "crashed_while_settling",
        SilentWhileSettling = "silent_while_settling",
        NotActive = "not_active",
        NoQuorumOfVerdicts = "no_quorum_of_verdicts",
        Unconfirmed = "unconfirmed",

        LadderSpent = "ladder_spent",
        Budget = "budget",
        BudgetDay = "budget_day",
        BudgetNode = "budget_node",
        BudgetVendor = "budget_vendor",
        BudgetRefilled = "budget_refilled",
        WellAgain = "well_again",
        Hold = "hold",
        Released = "released",
        Journal = "journal",

        Stopped = "stopped",
        Disabled = "disabled",
        Masked = "masked",
        NotFound = "not_found",
        Dependency = "dependency",
        FrozenUnit = "frozen_unit",
        Exited = "exited",
    }
);

impl StateReason {
    /// Why a unit is left to the operator, given the `reason` of its `UnitReading::Operator`.
    pub(super) const fn from_operator_reason(reason: Reason) -> Self {
        match reason {
            Reason::Stopped => Self::Stopped,
            Reason::Disabled => Self::Disabled,
            Reason::Masked => Self::Masked,
            Reason::NotFound => Self::NotFound,
            Reason::Dependency => Self::Dependency,
            Reason::FrozenUnit => Self::FrozenUnit,
            _ => Self::Exited,
        }
    }
}

impl From<SilenceExcuse> for StateReason {
    fn from(cause: SilenceExcuse) -> Self {
        match cause {
            SilenceExcuse::Starved => Self::Starved,
            SilenceExcuse::Blocked => Self::Blocked,
            SilenceExcuse::Traced => Self::Traced,
        }
    }
}
