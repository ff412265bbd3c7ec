//! Decides which runbook starts, and when.
//!
//! * A runbook that the operator requested goes first, then runbooks that need only their precondition check, then the
//!   one that the models chose.
//! * At most [`MAX_RUNBOOKS_PER_EPISODE`] runbooks start automatically in an episode, each only once.
//!   Preventive runbooks are not counted, so that they cannot use up the attempts that a fault needs.

use super::super::{Subject, Warden};
use super::RunbookVoting;
use super::limits::RunbookBlocker;
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{FaultClass, UnitReading};
use crate::protocol::policy::{Mode, SubjectKind};
use crate::protocol::runbook::entry::{RunbookEvent, RunbookMark, RunbookOrder};
use crate::protocol::runbook::verification::SampledHealth;
use crate::protocol::runbook::{ChosenBy, MAX_RUNBOOKS_PER_EPISODE, Runbook};
use crate::protocol::statement::ActionOutcome;
use crate::protocol::types::SubjectName;
use std::time::Duration;

/// A problem must be gone for this long before its episode ends, because a unit in a crash loop looks healthy between
/// crashes.
const EPISODE_ENDS_AFTER: Duration = Duration::from_secs(60);
/// A hang must last this long before a runbook starts. Before a ladder step, the warden challenges the process to rule
/// out that it only lacked CPU time. It does not do so before a runbook.
const MIN_HANG: Duration = Duration::from_secs(30);
/// An operator's order to run or undo a runbook expires if it cannot start within this time.
const ORDER_TTL: Duration = Duration::from_secs(60);

impl<C: StatementCodec> Warden<C> {
    /// Opens or closes the voting on a subject's runbooks. Lets a runbook start automatically again once its problem
    /// has been gone for [`EPISODE_ENDS_AFTER`].
    pub(super) fn update_runbook_voting(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let now = self.now();
        let has_fault = self.is_beyond_ladder(subject);
        let indexes = self.kernel.runbooks().for_subject(name).map(|(index, _)| index);
        let applicable: Vec<_> = indexes.filter(|index| self.runbook_applies(subject, *index)).collect();
        let has_problem = has_fault || !applicable.is_empty();
        let is_healthy = self.health_for_runbooks(subject) == SampledHealth::Healthy;
        let hangs = self.agreed_fault(subject) == Some(FaultClass::Hang);

        let solved = self.kernel.runbooks().for_subject(name).map(|(index, runbook)| {
            let is_marked =
                self.kernel.runbooks().runbook_mark(runbook).is_some() && !self.kernel.runbooks().blocks_ladder(name);
            (runbook.name.clone(), is_marked && self.is_runbook_problem_solved(subject, index))
        });
        for (runbook, is_solved) in solved.collect::<Vec<_>>() {
            if !is_solved {
                self.runbook_proposer.solved_since.remove(&runbook);
                continue;
            }

            let solved_since = *self.runbook_proposer.solved_since.entry(runbook.clone()).or_insert(now);
            if now >= solved_since + EPISODE_ENDS_AFTER {
                self.rearm_runbooks(|other| other.name == runbook);
            }
        }

        let Some(voting) = self.runbook_proposer.votings.get_mut(name) else { return };
        voting.last_applicable_at.extend(applicable.into_iter().map(|index| (index, now)));
        if !hangs {
            voting.hung_since = None;
        } else if voting.hung_since.is_none() {
            voting.hung_since = Some(now);
        }

        match voting.opened_at {
            None if has_problem => self.reset_voting_and_ballots(name, true),
            Some(_) if has_problem => voting.problem_seen_at = now,
            Some(_) if is_healthy && now >= voting.problem_seen_at + EPISODE_ENDS_AFTER => {
                self.reset_voting_and_ballots(name, false)
            }
            _ => {}
        }
    }

    /// Resets the voting on a subject's runbooks, and leaves it open if `is_open`. Discards the ballots and any
    /// question to the models, so that the agents check again.
    pub(super) fn reset_voting_and_ballots(&mut self, name: &SubjectName, is_open: bool) {
        self.kernel.reset_ballot_box(name);
        self.reset_runbook_voting(name, is_open);
    }

    /// Resets the voting on a subject's runbooks, but keeps the ballots. Leaves the voting open if `is_open`.
    pub(super) fn reset_runbook_voting(&mut self, name: &SubjectName, is_open: bool) {
        let now = self.now();
        if let Some(voting) = self.runbook_proposer.votings.get_mut(name) {
            *voting =
                RunbookVoting { opened_at: is_open.then_some(now), problem_seen_at: now, ..RunbookVoting::default() };
        }
    }

    /// Whether the runbook may still start without the operator in this episode.
    pub(super) fn may_start_automatically(&self, runbook: &Runbook) -> bool {
        let count_marked = |mark| {
            let alike = self
                .kernel
                .runbooks()
                .for_subject(&runbook.subject)
                .filter(|(_, other)| other.preventive == runbook.preventive);
            alike.filter(|(_, other)| self.kernel.runbooks().runbook_mark(other) == Some(mark)).count()
        };
        // Do not start a runbook automatically on a service whose fault class is UNKNOWN. A service gets that class if
        // its probe has never passed, so the probe may be misconfigured and the service healthy.
        let is_doubtful = |subject: &Subject| {
            subject.policy.kind == SubjectKind::Unit && self.agreed_fault(subject) == Some(FaultClass::Unknown)
        };
        runbook.chosen_by != ChosenBy::Operator
            && !self.kernel.subjects().get(&runbook.subject).is_some_and(is_doubtful)
            && self.kernel.runbooks().runbook_mark(runbook).is_none()
            && (runbook.preventive || count_marked(RunbookMark::Tried) < MAX_RUNBOOKS_PER_EPISODE)
            // Observe mode only records what would have run. Stop after one runbook per fault, because really running
            // it might have fixed the fault.
            && (runbook.preventive || count_marked(RunbookMark::Observed) == 0)
    }

    /// The indexes of the runbooks that apply and may start automatically.
    pub(super) fn candidate_runbooks(&self, subject: &Subject, chosen_by: ChosenBy) -> Vec<usize> {
        let automatic = self.kernel.runbooks().for_subject(&subject.name).filter(|(index, runbook)| {
            runbook.chosen_by == chosen_by
                && self.runbook_applies(subject, *index)
                && self.may_start_automatically(runbook)
        });
        automatic.map(|(index, _)| index).collect()
    }

    /// Proposes the subject's first runbook that a quorum backs and that the limits allow. Asks the models first, if
    /// they have to choose.
    pub(super) fn choose_runbook(&mut self, name: &SubjectName) {
        let RunbookVoting { opened_at, hung_since, .. } = self.runbook_proposer.votings[name];
        let is_hang_too_recent = hung_since.is_some_and(|since| self.now() < since + MIN_HANG);
        if opened_at.is_none() || is_hang_too_recent || self.kernel.runbooks().operator_order.is_some() {
            return;
        }

        self.consult_models(name);

        let subject = self.subject(name);
        for index in [ChosenBy::Check, ChosenBy::Models].map(|by| self.candidate_runbooks(subject, by)).concat() {
            let Some(proposal) = self.quorum_backed_proposal(subject, index) else { continue };
            let runbook = &self.kernel.runbooks().configured[index];
            // One runbook's limit need not stop the next, because preventive ones have their own.
            if self.check_runbook_limits(subject, runbook).is_err() {
                continue;
            }
            match self.check_runbook_start(subject, runbook) {
                Ok(()) => self.propose_runbook(name, &proposal),
                Err(RunbookBlocker::FleetSlot) => self.runbook_proposer.subject_awaiting_slot = Some(name.clone()),
                Err(_) => {}
            }
            return;
        }
    }

    /// Checks an order that has just arrived. Only one order may wait at a time.
    pub(in super::super) fn check_new_runbook_order(&self, order: &RunbookOrder) -> Result<(), String> {
        if let Some((earlier, _)) = &self.kernel.runbooks().operator_order {
            return Err(format!("an order for runbook {} is still waiting for a slot", earlier.runbook));
        }
        self.check_runbook_order(order).map(drop)
    }

    /// Checks an operator's order for a runbook. Returns the runbook's index and subject, or why the order is refused.
    fn check_runbook_order(&self, order: &RunbookOrder) -> Result<(usize, &Subject), String> {
        const UNKNOWN: &str = "the warden has no such runbook. If it is new, run `zeta-bft apply`";

        let name = &order.runbook;
        let index = self.kernel.runbooks().index_of(name).ok_or(UNKNOWN)?;
        let runbook = &self.kernel.runbooks().configured[index];
        let subject = self.kernel.subjects().get(&runbook.subject).ok_or(UNKNOWN)?;

        if let Some(trouble) = self.journal_trouble() {
            return Err(format!("the journal is unusable: {trouble}"));
        }
        if self.policy.mode == Mode::Observe {
            return Err("this node is in observe mode and runs no runbook. Set the mode to act first".to_owned());
        }
        if order.undo && runbook.undo.is_empty() {
            return Err(format!("runbook {name} has no undo"));
        }
        if order.undo && !self.kernel.runbooks().saved.applied.contains(name) {
            return Err(format!("there is nothing to undo: runbook {name} has not run, or is already undone"));
        }

        let unblocked = if order.undo {
            self.check_undo_unblocked(runbook)
        } else {
            self.check_runbook_unblocked(subject, runbook)
        };
        unblocked.map_err(|blocker| blocker.to_string())?;
        Ok((index, subject))
    }

    /// Runs or undoes the runbook that the operator ordered. The order waits while the executor is busy, or while it
    /// lacks a needed permission from the fleet. It is dropped if it expires or becomes invalid.
    pub(super) fn carry_out_runbook_order(&mut self) {
        let Some((order, ordered_at)) = self.kernel.runbooks().operator_order.clone() else { return };
        let drop_reason = match self.check_runbook_order(&order) {
            Err(why) => why,
            Ok((index, subject)) => {
                let name = subject.name.clone();
                // An undo need not wait for the fleet's permission to repair (a slot) in two cases: the runbook in
                // progress still holds a slot, or the unit is not running anyway.
                let is_exempt = self.kernel.runbooks().may_act_on(&name)
                    || self.kernel.unit_reading(subject) != Some(UnitReading::Running);
                let slots = if !order.undo {
                    self.check_runbook_start(subject, &self.kernel.runbooks().configured[index])
                } else if is_exempt && !self.kernel.is_busy_for_command(subject) {
                    Ok(())
                } else {
                    self.check_runbook_slots(subject)
                };

                match slots {
                    Ok(()) => return self.propose_ordered_runbook(&name, &order),
                    Err(blocker) if self.now() >= ordered_at + ORDER_TTL => blocker.to_string(),
                    Err(blocker) => {
                        self.runbook_proposer.subject_awaiting_slot =
                            (blocker == RunbookBlocker::FleetSlot).then_some(name);
                        return;
                    }
                }
            }
        };

        self.kernel.drop_runbook_order();
        if let Some(index) = self.kernel.runbooks().index_of(&order.runbook) {
            let Runbook { name, subject, .. } = self.kernel.runbooks().configured[index].clone();
            self.kernel.record_runbook_event(
                &subject,
                Some(&name),
                RunbookEvent::Expired(order),
                ActionOutcome::Aborted,
                &drop_reason,
            );
        }
    }
}
