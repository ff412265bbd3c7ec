//! Keeps restarting a crashed or hung subject after its ladder or budget is spent, because the cause may go away.
//!
//! * A retry takes the same path as a ladder step: fresh votes, challenge, freezes, slots and the final check. It does
//!   not move the ladder, and the subject returns to Held unless it recovers.
//! * A crashed unit is retried at [`SHORT_INTERVALS`]. A retry of a running process may cut its recovery short, and
//!   retries spend a hard cap and `node_per_day`, so those cases get [`LONG_INTERVALS`].
//! * The intervals start over after [`START_OVER_AFTER`] of health, a release or a restart of the warden. The kernel
//!   bounds the total.
//! * A retry runs one of the ladder's own restart steps, and never one that needs approval (rule S7).

use super::moves::EpisodeMove;
use super::{EpisodeState, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, Attestation, FaultClass, Reason, Remedy};
use crate::protocol::kernel::RepairCost;
use crate::protocol::kernel::ledger::BudgetSpent;
use crate::protocol::meaning::RestartCaution;
use crate::protocol::policy::{Action, Consent, Mode, SubjectKind};
use crate::protocol::runbook::reported_fault;
use crate::protocol::statement::ActionKind;
use crate::protocol::types::{Rung, SubjectName, Timestamp};
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;
use std::time::Duration;

/// The minutes before the first retry, the second, and so on. The last interval repeats.
const SHORT_INTERVALS: [u64; 5] = [1, 2, 4, 5, 5];
const LONG_INTERVALS: [u64; 5] = [1, 3, 9, 27, 60];
/// The intervals start over after this much health. It is far longer than a recovery, so that a unit which dies soon
/// after every start is not retried every minute.
const START_OVER_AFTER: Duration = Duration::from_mins(10);
/// The wait after a retry that was called off before it ran.
const POSTPONEMENT: Duration = Duration::from_secs(10);
/// A unit that systemd restarts at least this often needs no retries.
const MAX_AUTO_RESTART: Duration = Duration::from_secs(300);

/// One subject's retries since it last recovered.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Retries {
    /// When the interval before the next retry began. `None` if that retry needs no interval.
    interval_began_at: Option<Timestamp>,
    postponed_until: Timestamp,
    is_under_way: bool,
    /// A quorum has reported a damaged datastore, which another start could damage further.
    has_damaged_datastore: bool,
}

/// What happens next to a subject whose ladder or budget is spent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum RetryOutlook {
    Retry(Timestamp),
    SystemdRestarts(Timestamp),
    Refill(Timestamp),
    /// A retry would follow, but a limit forbids it.
    NoBudget(BudgetSpent),
    NeedsOperator,
}

impl RetryOutlook {
    pub(crate) const fn next_attempt(self) -> Option<Timestamp> {
        match self {
            Self::Retry(at) | Self::SystemdRestarts(at) | Self::Refill(at) => Some(at),
            Self::NoBudget(_) | Self::NeedsOperator => None,
        }
    }
}

impl Subject {
    pub(super) fn is_retrying(&self) -> bool {
        self.proposer.retries.is_some_and(|retries| retries.is_under_way)
    }

    /// Whether the verdict reports a fault that a later restart may fix. A service that hangs is seen only as a failing
    /// probe. A persona whose ticks fail needs no retry, because each tick starts its CLI again.
    pub(super) fn is_worth_a_retry(&self, verdict: &Attestation) -> bool {
        let is_down = match verdict.repairable_fault() {
            Some(FaultClass::Broken) => self.policy.kind.persona().is_none(),
            fault => fault.is_some(),
        };
        let may_repeat = match self.policy.verdict_meaning(verdict).restart_caution() {
            Some(RestartCaution::AtOnce | RestartCaution::AfterWait) => true,
            Some(RestartCaution::OnlyOnce | RestartCaution::Never) | None => false,
        };
        is_down && may_repeat && verdict.reason.remedy() == Remedy::Restart
    }

    /// When systemd will restart the unit, if it does so often enough by itself.
    pub(super) fn auto_restart_at(&self) -> Option<Timestamp> {
        match self.unit?.activity {
            Activity::AutoRestart { due, wait } if wait <= MAX_AUTO_RESTART => Some(due),
            _ => None,
        }
    }

    /// The step that has stopped the unit on purpose, if one has run.
    pub(super) fn stopping_step(&self) -> Option<ActionKind> {
        let stops = |action: &Action| match action {
            Action::CopyAside { .. } => self.policy.kind == SubjectKind::K3s,
            other => *other == Action::Stop,
        };

        let mut steps = (0..).map(Rung).zip(&self.policy.ladder);
        let (_, step) = steps.find(|(number, step)| stops(&step.action) && self.ledger.has_tried(*number))?;
        Some(step.action.kind())
    }

    /// The ladder step that a retry runs. `None` if there is none, or if a step has stopped the unit on purpose.
    fn retry_step(&self) -> Option<Rung> {
        if self.stopping_step().is_some() {
            return None;
        }

        // A failed unit may have hit its start limit, which only `reset-failed` clears.
        let preferred = if self.is_unit_failed() { Action::ResetFailed } else { Action::Restart };
        // Choose among the restart steps that need no approval, but never look past an approval step that the ladder
        // has not passed yet. Take the preferred action if there is such a step, and otherwise the first.
        (0..)
            .map(Rung)
            .zip(&self.policy.ladder)
            .take_while(|(number, step)| step.consent == Consent::Quorum || *number < self.ledger.rung)
            .filter(|(_, step)| step.consent == Consent::Quorum && step.action.kind().is_restart())
            .min_by_key(|(_, step)| step.action != preferred)
            .map(|(number, _)| number)
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Checks that the subject, its vendor and the node each have a repair left for a ladder step.
    pub(super) fn check_ladder_budgets(&self, subject: &Subject) -> Result<(), BudgetSpent> {
        self.kernel.check_budgets(subject, RepairCost::STEP)
    }

    /// Whether the subject's ladder is paused, and by what. It stays paused during a retry.
    pub(super) fn ladder_paused_by(&self, subject: &Subject) -> Option<HeldBy> {
        if let EpisodeState::Held(by) = subject.state {
            return Some(by);
        }
        if !subject.is_retrying() {
            return None;
        }

        if subject.is_ladder_spent() {
            Some(HeldBy::Ladder)
        } else if self.check_ladder_budgets(subject).is_err() {
            Some(HeldBy::Budget)
        } else {
            None
        }
    }

    /// When a subject whose ladder or budget is spent gets its next restart, or why it gets none.
    pub(super) fn retry_outlook(&self, subject: &Subject) -> RetryOutlook {
        let Some(retries) = subject.proposer.retries.filter(|retries| self.can_retry(subject, retries)) else {
            return self.next_refill_while_down(subject).map_or(RetryOutlook::NeedsOperator, RetryOutlook::Refill);
        };
        if let Some(due) = subject.auto_restart_at() {
            return RetryOutlook::SystemdRestarts(due);
        }
        if let Err(spent) = self.kernel.check_retry_budgets(subject) {
            return RetryOutlook::NoBudget(spent);
        }

        let cool_down_end = self.now() + self.kernel.cool_down_left(subject);
        let restraint_end = self.repair_restraint(subject).and_then(|restraint| restraint.until()).unwrap_or_default();
        let interval_end = retries.interval_began_at.map_or(self.now(), |from| from + self.retry_interval(subject));
        RetryOutlook::Retry(
            interval_end.max(retries.postponed_until).max(subject.retry_from).max(cool_down_end).max(restraint_end),
        )
    }

    /// How long to wait before the next retry. The short intervals apply only to a crashed unit whose retries spend no
    /// configured limit.
    fn retry_interval(&self, subject: &Subject) -> Duration {
        let spends_limit = subject.ledger.is_hard_cap() || self.kernel.has_node_limit();
        let minutes = if self.kernel.has_crashed(subject) && !spends_limit { SHORT_INTERVALS } else { LONG_INTERVALS };
        Duration::from_mins(minutes[subject.proposer.retry_interval_index])
    }

    /// Whether the subject's fault may be retried at all, leaving the timing and the budgets aside.
    fn can_retry(&self, subject: &Subject, retries: &Retries) -> bool {
        // Just after a restart there are no verdicts yet, so the fault is taken to be the same as before.
        let has_other_fault = subject.proposer.needs_good_tick
            || self.kernel.quorum_reports(subject, |verdict| reported_fault(verdict).is_some());
        self.policy.mode == Mode::Act
            && !retries.has_damaged_datastore
            && !subject.unit_context().is_job
            && self.repair_restraint(subject).is_none_or(|restraint| restraint.until().is_some())
            && subject.retry_step().is_some()
            && (self.quorum_wants_retry(subject) || !has_other_fault)
    }

    pub(super) fn quorum_wants_retry(&self, subject: &Subject) -> bool {
        self.kernel.quorum_reports(subject, |verdict| subject.is_worth_a_retry(verdict))
    }

    /// When a refill lets the ladder continue even though the subject is down.
    fn next_refill_while_down(&self, subject: &Subject) -> Option<Timestamp> {
        let continues = !subject.ledger.is_hard_cap()
            && !subject.is_ladder_spent()
            && self.kernel.check_budgets(subject, RepairCost::RUNBOOK).is_ok();
        if !continues {
            return None;
        }

        let due = subject.ledger.refills_at(&subject.policy.budget)?;
        Some(self.now() + due.saturating_sub(self.kernel.total_uptime()))
    }

    /// Starts a retry of a Held subject, if one is due.
    pub(super) fn retry_move(&self, subject: &Subject) -> Option<EpisodeMove> {
        let is_due = matches!(self.retry_outlook(subject), RetryOutlook::Retry(due) if due <= self.now())
            && self.quorum_wants_retry(subject)
            && !self.kernel.is_held_or_stopped(subject)
            && !self.expects_runbook(&subject.name);
        if is_due { subject.retry_step().map(EpisodeMove::Retry) } else { None }
    }

    /// Schedules the first retry of each Held subject, and notes what rules out further ones.
    pub(super) fn schedule_retries(&mut self) {
        // The intervals start over for a subject that has long been healthy.
        let total_uptime = self.kernel.total_uptime();
        let is_steady = |subject: &Subject| {
            subject.proposer.retry_interval_index > 0 && subject.ledger.is_healthy_for(START_OVER_AFTER, total_uptime)
        };
        for name in &self.subject_names_where(is_steady) {
            self.proposer_state_mut(name).retry_interval_index = 0;
        }

        // A report of a damaged datastore takes a subject out of Held, for the copy.
        let is_held =
            |subject: &Subject| matches!(subject.state, EpisodeState::Held(_)) || subject.proposer.retries.is_some();
        for name in &self.subject_names_where(is_held) {
            let subject = self.subject(name);
            let has_damaged_datastore =
                self.kernel.quorum_reports(subject, |verdict| verdict.reason == Reason::Datastore);
            // A start that has not passed its probe needs no interval, because a restraint already delays its retry.
            let is_slow_start = self.slow_start_deadline(subject).is_some();
            let waits_from = if is_slow_start { None } else { Some(self.now()) };

            let retries = self.proposer_state_mut(name).retries.get_or_insert(Retries {
                interval_began_at: waits_from,
                postponed_until: Timestamp::ZERO,
                is_under_way: false,
                has_damaged_datastore,
            });
            retries.has_damaged_datastore |= has_damaged_datastore;
        }
    }

    pub(super) fn start_retry(&mut self, name: &SubjectName, step: Rung) {
        if let Some(retries) = &mut self.proposer_state_mut(name).retries {
            retries.is_under_way = true;
        }
        self.start_out_of_order_step(name, step, StateReason::Retry);
    }

    /// Lengthens the interval, if the repair that has just run was a retry.
    pub(super) fn lengthen_retry_interval(&mut self, name: &SubjectName) {
        let now = self.now();
        let proposer = self.proposer_state_mut(name);
        if let Some(retries) = &mut proposer.retries
            && retries.is_under_way
        {
            retries.interval_began_at = Some(now);
            proposer.retry_interval_index = (proposer.retry_interval_index + 1).min(LONG_INTERVALS.len() - 1);
        }
    }

    /// Ends or calls off a retry. The subject returns to Held, or to Healthy if its ladder is no longer paused.
    pub(super) fn end_retry(&mut self, name: &SubjectName, reason: StateReason) {
        let state = self.ladder_paused_by(self.subject(name)).map_or(EpisodeState::Healthy, EpisodeState::Held);
        let earliest = self.now() + POSTPONEMENT;
        if let Some(retries) = &mut self.proposer_state_mut(name).retries {
            retries.is_under_way = false;
            retries.postponed_until = earliest;
        }

        self.kernel.start_round(name);
        self.kernel.request_votes_on_step(name, self.subject(name).ledger.rung);
        self.enter_state(name, state, reason);
    }
}
