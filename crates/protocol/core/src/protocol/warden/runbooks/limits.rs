//! Says whether a runbook may start now, or why not. Nothing here changes the warden's state.
//!
//! * Besides the kernel's limits, those on a ladder step apply: freezes, restraints and the fleet's slots. The operator's
//!   orders are exempt from the first two, and from the budgets.
//! * A runbook waits only for its own subject's runbooks: until they are judged, or are known not to have helped.

use super::super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::Activity;
use crate::protocol::kernel::Denial;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{Phase, Transaction};
use crate::protocol::runbook::verification::Health;
use crate::protocol::types::SubjectName;
use std::time::Duration;

/// The expected delay between authorising a runbook step and the executor starting it.
const START_TIME: Duration = Duration::from_secs(2);

/// Why a runbook cannot start now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Blocker {
    #[error("{0} is held, or its unit is stopped, disabled or masked")]
    Operator(SubjectName),
    #[error("starting {0} would start or stop another unit against the operator's will")]
    SideEffect(SubjectName),
    #[error("runbook {0} has not finished")]
    Transaction(String),
    #[error("repairs are frozen because the host may be at fault")]
    Frozen,
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error("too many other runbooks have not finished")]
    TooManyOpen,
    #[error("today's last repair is kept for a fault")]
    LastRepair,
    #[error("another repair is running, or the unit is starting or stopping")]
    Busy,
    #[error("it needs a fleet slot")]
    FleetSlot,
}

impl Blocker {
    /// Whether a limit is reached, so that only the operator can start the runbook.
    pub(super) const fn is_limit(&self) -> bool {
        matches!(self, Self::Denied(Denial::Budget(_) | Denial::PreventiveLimit) | Self::LastRepair)
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Checks the limits on runbooks that start automatically.
    pub(super) fn check_limits(&self, subject: &Subject, runbook: &Runbook) -> Result<(), Blocker> {
        self.check_free(subject, runbook)?;
        if self.active_restraint(subject).is_some_and(|restraint| restraint.protects_other_unit()) {
            return Err(Blocker::SideEffect(subject.name.clone()));
        }
        if self.is_frozen(subject) && !self.kernel.has_crashed(subject) {
            return Err(Blocker::Frozen);
        }
        if self.policy.mode == Mode::Observe {
            return Ok(());
        }
        self.kernel.can_pay_runbook(subject, runbook)?;

        let left_today =
            subject.policy.budget.per_day.saturating_sub(subject.ledger.steps_today(self.kernel.accumulated()));
        let takes_last_repair = left_today == 1 && self.kernel.runbook_cost(runbook).counts_for_subject();
        if takes_last_repair && self.health(subject) == Health::Healthy {
            return Err(Blocker::LastRepair);
        }
        Ok(self.kernel.check_runbook_cool_down(subject, runbook)?)
    }

    /// Checks that no unfinished runbook is in the way, and that the operator has not held, stopped, disabled or masked
    /// the subject.
    pub(super) fn check_free(&self, subject: &Subject, runbook: &Runbook) -> Result<(), Blocker> {
        let is_in_the_way = |open: &&Transaction| {
            let may_be_followed = open.phase == Phase::Verifying && open.failure.is_some();
            open.runbook.name == runbook.name || (open.blocks_ladder() && !may_be_followed)
        };
        match self.kernel.runbooks().saved.open_on(&subject.name).find(is_in_the_way) {
            Some(open) => Err(Blocker::Transaction(open.runbook.name.clone())),
            None if self.kernel.is_with_operator(subject) => Err(Blocker::Operator(subject.name.clone())),
            None => Ok(()),
        }
    }

    /// Checks that the operator may undo a runbook. A hold is no obstacle, because a failed undo places one and the
    /// operator must be able to retry.
    pub(super) fn check_free_for_undo(&self, runbook: &Runbook) -> Result<(), Blocker> {
        let saved = &self.kernel.runbooks().saved;
        let newer = match saved.open(&runbook.name) {
            Some(open) => saved.later_in_chain(open),
            None if !saved.has_space_for(runbook, []) => return Err(Blocker::TooManyOpen),
            None => saved.chain(&runbook.subject).next_back(),
        };
        newer.map_or(Ok(()), |open| Err(Blocker::Transaction(open.runbook.name.clone())))
    }

    /// Checks that the journal and the repair slots can take one more runbook now.
    pub(super) fn check_start(&self, subject: &Subject, runbook: &Runbook) -> Result<(), Blocker> {
        if !self.kernel.runbooks().saved.has_space_for(runbook, self.kernel.subjects().keys()) {
            return Err(Blocker::TooManyOpen);
        }
        self.check_slots(subject)
    }

    /// Checks that a runbook could start on the subject now: its unit is not busy or about to restart, and this node
    /// holds a fleet repair slot if it needs one.
    pub(super) fn check_slots(&self, subject: &Subject) -> Result<(), Blocker> {
        let is_running = Self::may_be_unwell(subject, self.kernel.reading(subject));
        // Do not start a runbook just before systemd's automatic restart is due. The unit would restart first, and the
        // executor's final check would then reject the runbook.
        let restarts_soon = matches!(subject.unit.map(|unit| unit.activity),
            Some(Activity::AutoRestart { due, wait }) if due.saturating_since(self.now()) < (wait / 2).min(START_TIME));
        let is_steady = !restarts_soon && (is_running || self.kernel.has_crashed(subject));
        if self.kernel.is_busy_for_command(subject) || !(is_steady || self.kernel.is_looping_service(subject)) {
            Err(Blocker::Busy)
        } else if is_running && self.policy.mode == Mode::Act && self.lacks_grant(subject) {
            Err(Blocker::FleetSlot)
        } else {
            Ok(())
        }
    }
}
