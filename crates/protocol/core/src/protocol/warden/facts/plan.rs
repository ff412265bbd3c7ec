//! Says which repair of k3s comes later, or what blocks it.
//!
//! The agents time the trial restart, and a runbook's check times the runbook. The warden adds its own limits, by the
//! same functions that will decide when the time has come.

use super::super::{Subject, Warden};
use super::{Health, Next, Obstacle, Outage};
use crate::protocol::codec::StatementCodec;
use crate::protocol::forecast::{Forecast, Objection, TrialRestart};
use crate::protocol::kernel::ledger::BudgetSpent;
use crate::protocol::meaning::Meaning;
use crate::protocol::policy::Mode;
use crate::protocol::types::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The trial restart is due `at` this time, or is running.
    Restart {
        at: Timestamp,
        /// Whether k3s writes at its start what has been lost. Otherwise the restart is only a guess.
        is_known_fix: bool,
    },
    Runbook {
        name: String,
        at: Timestamp,
    },
    Blocked(RestartBlocker),
}

impl Plan {
    /// Whether it is expected to end the fault, so that a person need not act yet.
    pub const fn is_known_fix(&self) -> bool {
        matches!(self, Self::Runbook { .. } | Self::Restart { is_known_fix: true, .. })
    }
}

/// Why k3s gets no trial restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartBlocker {
    Agents(Objection),
    /// A step has run in this incident.
    Tried,
    /// The ladder's next step is no plain restart.
    Ladder,
    /// Nothing else is in the way, so a release allows the restart.
    Budget(BudgetSpent),
    ObserveMode,
    Hold,
    Journal,
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn later_repair(&self, subject: &Subject, next: &Next, restart: Option<TrialRestart>) -> Option<Plan> {
        if subject.plan.observed.health.is_up() {
            return None;
        }

        let is_under_way = match next {
            Next::Step | Next::Slot { .. } | Next::Votes { lacks_voters: false, .. } => true,
            // The agents withdraw their request as soon as the restart's job is queued.
            Next::NoRepair(Obstacle::NoStep(_)) => subject.state.is_committed(),
            // The restart's first start has exited, as it does after a change of address, and systemd tries again.
            Next::Nothing => {
                subject.plan.incidents.repairs.has_run_step
                    && subject.plan.observed.health == Health::Down
                    && matches!(restart, Some(TrialRestart::At { at_ns, .. }) if at_ns <= self.now().as_nanos())
            }
            _ => false,
        };

        match (next, restart) {
            (_, Some(TrialRestart::At { at_ns, is_known_fix })) if is_under_way => {
                Some(Plan::Restart { at: Timestamp::from_nanos(at_ns), is_known_fix })
            }
            (
                Next::Nothing
                | Next::Paused { .. }
                | Next::RunbookApproval { .. }
                | Next::NoRepair(Obstacle::NoStep(_) | Obstacle::Environment { .. }),
                _,
            ) => match restart.and_then(|restart| self.planned_restart(subject, restart)) {
                Some(restart @ Plan::Restart { .. }) => Some(restart),
                blocked => self.planned_runbook(subject).or(blocked),
            },
            _ => None,
        }
    }

    fn planned_restart(&self, subject: &Subject, restart: TrialRestart) -> Option<Plan> {
        // The forecast may be about an earlier fault.
        let is_unrepaired = self.quorum_means(subject, |meaning| match meaning {
            Meaning::NeedsOperator | Meaning::Unexplained => true,
            // The wait for a known fix begins before enough samples have confirmed the fault.
            Meaning::Unseen => matches!(restart, TrialRestart::At { is_known_fix: true, .. }),
            _ => false,
        });

        is_unrepaired.then(|| match (restart, self.restart_blocker(subject)) {
            (TrialRestart::Blocked(objection), _) => Plan::Blocked(RestartBlocker::Agents(objection)),
            (TrialRestart::At { .. }, Some(blocker)) => Plan::Blocked(blocker),
            (TrialRestart::At { at_ns, is_known_fix }, None) => {
                let at = Timestamp::from_nanos(at_ns).max(self.now() + self.kernel.cool_down_left(subject));
                Plan::Restart { at, is_known_fix }
            }
        })
    }

    fn restart_blocker(&self, subject: &Subject) -> Option<RestartBlocker> {
        if self.policy.mode == Mode::Observe {
            Some(RestartBlocker::ObserveMode)
        } else if self.kernel.hold_on(&subject.name).is_some() {
            Some(RestartBlocker::Hold)
        } else if self.kernel.journal().damage.is_some() {
            Some(RestartBlocker::Journal)
        } else {
            self.check_trial_restart(subject, subject.plan.incidents.repairs.will_renew_steps_for_trial()).err()
        }
    }

    fn planned_runbook(&self, subject: &Subject) -> Option<Plan> {
        let all = self.kernel.runbooks().of(&subject.name);
        let timed = all.filter_map(|(index, runbook)| Some((self.runbook_start(subject, index)?, &runbook.name)));
        timed.min().map(|(at, name)| Plan::Runbook { name: name.clone(), at })
    }

    /// Shows an outage as starting with its first failed probe. No wait counts from there.
    pub(super) fn backdated(&self, outage: Outage, forecast: Forecast) -> Outage {
        let Some(since) = forecast.failing_since_ns.map(Timestamp::from_nanos) else { return outage };

        // Whole seconds, so that the jitter between the two clocks does not move it.
        let since_ms = self.wall_ms_at(since) / 1000 * 1000;
        Outage { since_ms: outage.since_ms.min(since_ms), ..outage }
    }
}
