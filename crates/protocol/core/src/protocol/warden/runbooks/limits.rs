//! Says whether a runbook may start now, or why not. Nothing here changes the warden's state.
//!
//! * Besides the kernel's limits, the limits on a ladder step apply: freezes, restraints and the fleet's slots. The
//!   operator's orders are exempt from freezes, restraints and budgets.
//! * A runbook waits only for its own subject's runbooks: until they are judged, or are known not to have helped.

use super::super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::Activity;
use crate::protocol::kernel::ProposalDenial;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{RunbookTransaction, TransactionPhase};
use crate::protocol::runbook::verification::SampledHealth;
use crate::protocol::types::SubjectName;
use std::time::Duration;

/// The expected delay between authorising a runbook step and the executor starting it.
const EXPECTED_START_DELAY: Duration = Duration::from_secs(2);

/// Why a runbook cannot start now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum RunbookBlocker {
    #[error("{0} is held, or its unit is stopped, disabled or masked")]
    Operator(SubjectName),
    #[error("starting {0} would start or stop another unit against the operator's will")]
    SideEffect(SubjectName),
    #[error("runbook {0} has not finished")]
    UnfinishedRunbook(String),
    #[error("repairs are frozen because the host may be at fault")]
    Frozen,
    #[error(transparent)]
    Denied(#[from] ProposalDenial),
    #[error("too many other runbooks have not finished")]
    TooManyOpen,
    #[error("today's last repair is kept for a fault")]
    LastRepair,
    #[error("another repair is running, or the unit is starting or stopping")]
    Busy,
    #[error("it needs a fleet slot")]
    FleetSlot,
}

impl RunbookBlocker {
    /// Whether a limit is reached, so that only the operator can start the runbook.
    pub(super) const fn is_limit_reached(&self) -> bool {
        matches!(self, Self::Denied(ProposalDenial::Budget(_) | ProposalDenial::PreventiveLimit) | Self::LastRepair)
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Checks that a runbook may start automatically: no other runbook, hold or freeze is in the way, it would not
    /// start or stop another unit, and its budgets and cool-down allow it. The day's last repair is kept for a real
    /// fault.
    pub(super) fn check_runbook_limits(&self, subject: &Subject, runbook: &Runbook) -> Result<(), RunbookBlocker> {
        self.check_runbook_unblocked(subject, runbook)?;
        if self.active_restraint(subject).is_some_and(|restraint| restraint.protects_other_unit()) {
            return Err(RunbookBlocker::SideEffect(subject.name.clone()));
        }
        if self.is_frozen(subject) && !self.kernel.has_crashed(subject) {
            return Err(RunbookBlocker::Frozen);
        }
        if self.policy.mode == Mode::Observe {
            return Ok(());
        }
        self.kernel.check_runbook_budgets(subject, runbook)?;

        let left_today =
            subject.policy.budget.per_day.saturating_sub(subject.ledger.steps_today(self.kernel.total_uptime()));
        let takes_last_repair = left_today == 1 && self.kernel.runbook_cost(runbook).counts_towards_daily_limit();
        if takes_last_repair && self.health_for_runbooks(subject) == SampledHealth::Healthy {
            return Err(RunbookBlocker::LastRepair);
        }
        Ok(self.kernel.check_runbook_cool_down(subject, runbook)?)
    }

    /// Checks that no unfinished runbook is in the way, and that the operator has not held, stopped, disabled or masked
    /// the subject.
    pub(super) fn check_runbook_unblocked(&self, subject: &Subject, runbook: &Runbook) -> Result<(), RunbookBlocker> {
        let is_in_the_way = |transaction: &&RunbookTransaction| {
            let may_be_followed = transaction.phase == TransactionPhase::Verifying && transaction.failure.is_some();
            transaction.runbook.name == runbook.name || (transaction.blocks_ladder() && !may_be_followed)
        };
        match self.kernel.runbooks().saved.transactions_on(&subject.name).find(is_in_the_way) {
            Some(transaction) => Err(RunbookBlocker::UnfinishedRunbook(transaction.runbook.name.clone())),
            None if self.kernel.is_held_or_stopped(subject) => Err(RunbookBlocker::Operator(subject.name.clone())),
            None => Ok(()),
        }
    }

    /// Checks that the operator may undo a runbook: no newer runbook of its chain is still open. A hold is no obstacle,
    /// because a failed undo places one and the operator must be able to retry.
    pub(super) fn check_undo_unblocked(&self, runbook: &Runbook) -> Result<(), RunbookBlocker> {
        let saved = &self.kernel.runbooks().saved;
        let newer = match saved.transaction(&runbook.name) {
            Some(transaction) => saved.later_transaction_in_chain(transaction),
            None if !saved.has_space_for(runbook, []) => return Err(RunbookBlocker::TooManyOpen),
            None => saved.transaction_chain(&runbook.subject).next_back(),
        };
        match newer {
            Some(transaction) => Err(RunbookBlocker::UnfinishedRunbook(transaction.runbook.name.clone())),
            None => Ok(()),
        }
    }

    /// Checks that the journal and the repair slots can take one more runbook now.
    pub(super) fn check_runbook_start(&self, subject: &Subject, runbook: &Runbook) -> Result<(), RunbookBlocker> {
        if !self.kernel.runbooks().saved.has_space_for(runbook, self.kernel.subjects().keys()) {
            return Err(RunbookBlocker::TooManyOpen);
        }
        self.check_runbook_slots(subject)
    }

    /// Checks that a runbook could start on the subject now: its unit is not busy or about to restart, and this node
    /// holds a fleet repair slot if it needs one.
    pub(super) fn check_runbook_slots(&self, subject: &Subject) -> Result<(), RunbookBlocker> {
        let is_running = Self::may_be_hung_or_broken(subject, self.kernel.unit_reading(subject));
        // Do not start a runbook just before systemd's automatic restart is due. The unit would restart first, and the
        // executor's final check would then reject the runbook.
        let restarts_soon = matches!(subject.unit.map(|unit| unit.activity),
            Some(Activity::AutoRestart { due, wait }) if due.saturating_since(self.now()) < (wait / 2).min(EXPECTED_START_DELAY));
        let is_steady = !restarts_soon && (is_running || self.kernel.has_crashed(subject));
        let is_unit_ready = is_steady || self.kernel.is_crash_looping_service(subject);

        if self.kernel.is_busy_for_command(subject) || !is_unit_ready {
            Err(RunbookBlocker::Busy)
        } else if is_running && self.policy.mode == Mode::Act && self.lacks_slot_grant(subject) {
            Err(RunbookBlocker::FleetSlot)
        } else {
            Ok(())
        }
    }
}
