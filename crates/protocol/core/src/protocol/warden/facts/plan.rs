//! Says which repair of k3s comes later, or what blocks it.
//!
//! The *trial restart* is the one restart that k3s gets for an unexplained fault. The agents forecast when it is due,
//! and a runbook's check forecasts when that runbook is due. The warden adds its own limits, using the same functions
//! that will later decide on the repair.

use super::super::{Subject, Warden};
use super::{NextAction, Outage, RepairObstacle, SubjectHealth};
use crate::protocol::codec::StatementCodec;
use crate::protocol::forecast::{RestartForecast, RestartObjection, TrialRestart};
use crate::protocol::kernel::ledger::BudgetSpent;
use crate::protocol::meaning::VerdictMeaning;
use crate::protocol::policy::Mode;
use crate::protocol::types::Timestamp;
use std::time::Duration;

/// For this long after a trial restart was due, systemd's further starts count as part of it.
const FURTHER_STARTS: Duration = Duration::from_secs(180);

/// A repair of k3s that comes later, or the reason why its trial restart does not.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PlannedRepair {
    /// The trial restart is due `at` this time, or is running.
    Restart {
        at: Timestamp,
        /// Whether k3s is known to recreate the missing state when it starts. Otherwise the restart is only a guess.
        is_known_fix: bool,
    },
    Runbook {
        name: String,
        at: Timestamp,
    },
    Blocked(RestartBlocker),
}

impl PlannedRepair {
    /// Whether it is expected to end the fault, so that a person need not act yet.
    pub const fn is_known_fix(&self) -> bool {
        matches!(self, Self::Runbook { .. } | Self::Restart { is_known_fix: true, .. })
    }
}

/// Why k3s gets no trial restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RestartBlocker {
    AgentsObject(RestartObjection),
    /// A step has run in this incident.
    StepAlreadyRan,
    /// The restart has run for the same fault in an earlier incident.
    RestartUsed,
    /// The ladder does not begin with a plain restart.
    Ladder,
    /// Nothing else is in the way, so a release allows the restart.
    Budget(BudgetSpent),
    ObserveMode,
    Hold,
    Journal,
}

impl<C: StatementCodec> Warden<C> {
    /// The trial restart or runbook that is planned for a subject which is not up, or what blocks that restart.
    pub(super) fn planned_repair(
        &self,
        subject: &Subject,
        next: &NextAction,
        restart: Option<TrialRestart>,
    ) -> Option<PlannedRepair> {
        if subject.proposer.tracked.health.is_up() {
            return None;
        }

        let is_under_way = match next {
            NextAction::Step | NextAction::Slot { .. } | NextAction::Votes { lacks_voters: false, .. } => true,
            // The agents withdraw their request as soon as the restart's job is queued.
            NextAction::NoRepair(RepairObstacle::NoStep(_)) => subject.state.is_committed(),
            // The restart's first start has exited, as it does after a change of address, and systemd tries again.
            NextAction::Nothing => {
                let was_just_due = |at: Timestamp| (at..at + FURTHER_STARTS).contains(&self.now());
                subject.proposer.incidents.repairs.has_run_step
                    && subject.proposer.tracked.health == SubjectHealth::Down
                    && matches!(restart, Some(TrialRestart::At { at_ns, .. }) if was_just_due(Timestamp::from_nanos(at_ns)))
            }
            _ => false,
        };

        // A restart that is under way is reported as forecast. If no repair is under way, prefer an allowed restart,
        // then a runbook, and only then what blocks the restart.
        match (next, restart) {
            (_, Some(TrialRestart::At { at_ns, is_known_fix })) if is_under_way => {
                Some(PlannedRepair::Restart { at: Timestamp::from_nanos(at_ns), is_known_fix })
            }
            (
                NextAction::Nothing
                | NextAction::Paused { .. }
                | NextAction::RunbookApproval { .. }
                | NextAction::NoRepair(RepairObstacle::NoStep(_) | RepairObstacle::Environment { .. }),
                _,
            ) => match restart.and_then(|restart| self.planned_trial_restart(subject, restart)) {
                Some(restart @ PlannedRepair::Restart { .. }) => Some(restart),
                blocked => self.planned_runbook(subject).or(blocked),
            },
            _ => None,
        }
    }

    /// Applies the warden's own limits to the trial restart that the agents forecast.
    fn planned_trial_restart(&self, subject: &Subject, restart: TrialRestart) -> Option<PlannedRepair> {
        // The forecast may be about an earlier fault.
        let is_unrepaired = self.quorum_reports_meaning(subject, |meaning| match meaning {
            VerdictMeaning::NeedsOperator | VerdictMeaning::Unexplained => true,
            // The wait for a known fix begins before enough samples have confirmed the fault.
            VerdictMeaning::Unseen => matches!(restart, TrialRestart::At { is_known_fix: true, .. }),
            _ => false,
        });

        if !is_unrepaired {
            return None;
        }

        let planned = match (restart, self.trial_restart_blocker(subject)) {
            (TrialRestart::Blocked(objection), _) => PlannedRepair::Blocked(RestartBlocker::AgentsObject(objection)),
            (TrialRestart::At { .. }, Some(blocker)) => PlannedRepair::Blocked(blocker),
            (TrialRestart::At { at_ns, is_known_fix }, None) => {
                let at = Timestamp::from_nanos(at_ns).max(self.now() + self.kernel.cool_down_left(subject));
                PlannedRepair::Restart { at, is_known_fix }
            }
        };
        Some(planned)
    }

    fn trial_restart_blocker(&self, subject: &Subject) -> Option<RestartBlocker> {
        if self.policy.mode == Mode::Observe {
            Some(RestartBlocker::ObserveMode)
        } else if self.kernel.is_held(subject) {
            Some(RestartBlocker::Hold)
        } else if self.kernel.journal().damage.is_some() {
            Some(RestartBlocker::Journal)
        } else {
            self.check_trial_restart(subject, subject.proposer.incidents.repairs.will_renew_steps_for_trial()).err()
        }
    }

    /// The runbook that is forecast to start first.
    fn planned_runbook(&self, subject: &Subject) -> Option<PlannedRepair> {
        let all = self.kernel.runbooks().for_subject(&subject.name);
        let timed = all.filter_map(|(index, runbook)| Some((self.runbook_start_time(subject, index)?, &runbook.name)));
        timed.min().map(|(at, name)| PlannedRepair::Runbook { name: name.clone(), at })
    }

    /// Moves an outage's displayed start back to its first failed probe. No timeout counts from that time.
    pub(super) fn backdated_outage(&self, outage: Outage, forecast: RestartForecast) -> Outage {
        let Some(since) = forecast.failing_since_ns.map(Timestamp::from_nanos) else { return outage };

        // Round to whole seconds, so that jitter between the boot clock and the wall clock does not move the time.
        let since_ms = self.wall_ms_at(since) / 1000 * 1000;
        Outage { since_ms: outage.since_ms.min(since_ms), ..outage }
    }
}
