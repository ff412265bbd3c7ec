//! Proposes a runbook's step or its undo to the kernel, and follows up on the result.

use super::super::facts::{SetbackKind, UndoResult};
use super::super::{EpisodeState, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::FaultClass;
use crate::protocol::kernel::{RunbookCommandEnd, RunbookFate, RunbookProposal};
use crate::protocol::policy::Mode;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{RunbookOrder, RunbookTransaction, TransactionPhase};
use crate::protocol::runbook::verification::{RunbookVerification, SampledHealth};
use crate::protocol::statement::ActionOutcome;
use crate::protocol::types::{Incarnation, SubjectName};
use crate::protocol::why::StateReason;

impl<C: StatementCodec> Warden<C> {
    /// Asks the kernel to start a runbook. In observe mode, the kernel only records that it would have run.
    pub(super) fn propose_runbook(&mut self, name: &SubjectName, proposal: &RunbookProposal) {
        if self.policy.mode == Mode::Observe {
            if self.kernel.record_would_run(proposal).is_ok() {
                self.note_if_good_tick_needed(name, proposal.class);
                self.reset_voting_and_ballots(name, true);
            }
        } else if self.kernel.authorise_runbook(proposal, self.subjects_healthy_before(name)).is_ok() {
            self.handle_command_start(name, proposal.class, false);
        }
    }

    /// Asks the kernel to run or undo the runbook that the operator ordered.
    pub(super) fn propose_ordered_runbook(&mut self, name: &SubjectName, order: &RunbookOrder) {
        let class = self.agreed_fault_or_unknown(self.subject(name));
        if self.kernel.authorise_runbook_order(class, self.subjects_healthy_before(name)).is_ok() {
            self.handle_command_start(name, class, order.undo);
        }
    }

    pub(super) fn propose_undo(&mut self, name: &SubjectName, index: usize) {
        let class = self.agreed_fault_or_unknown(self.subject(name));
        if self.kernel.authorise_undo(index, class).is_ok() {
            self.handle_command_start(name, class, true);
        }
    }

    /// The subjects that are healthy before a step on `name`. If one of them fails next, the step may be blamed.
    fn subjects_healthy_before(&self, name: &SubjectName) -> Vec<String> {
        let is_healthy = |subject: &&Subject| {
            self.health_for_runbooks(subject) == SampledHealth::Healthy
                && (subject.name == *name || !self.is_unsteady(subject))
        };
        self.subjects().filter(is_healthy).map(|subject| subject.name.to_string()).collect()
    }

    /// Records the fault that a runbook's step or undo is for, and calls off any pending ladder step.
    fn handle_command_start(&mut self, name: &SubjectName, class: FaultClass, is_undo: bool) {
        if !is_undo && self.agreed_fault(self.subject(name)).is_some() {
            self.note_repair_start(name);
        }
        self.note_if_good_tick_needed(name, class);
        if !matches!(self.subject(name).state, EpisodeState::Held(_) | EpisodeState::Operator(_)) {
            self.enter_state(name, EpisodeState::Healthy, StateReason::Runbook);
        }
    }

    /// Follows up on a runbook's step or undo: records any failure, and restarts the verification and the voting. Does
    /// nothing if `end` is `None`.
    pub(in super::super) fn handle_command_end(&mut self, end: Option<RunbookCommandEnd>) {
        let Some(RunbookCommandEnd { transaction, outcome, detail, fate, class, run, intent }) = end else {
            return;
        };
        let Runbook { name: runbook, subject: name, .. } = &transaction.runbook;
        self.note_if_good_tick_needed(name, class);
        if self.kernel.runbooks().saved.transaction(runbook).is_none() {
            self.runbook_proposer.verifications.remove(runbook);
        }

        match fate {
            Some(RunbookFate::Undone) => self.note_runbook_failure(&transaction, UndoResult::Done),
            Some(RunbookFate::UndoFailed) => self
                .note_runbook_failure(&transaction, UndoResult::Failed(self.runbook_proposer.quoted(&detail).into())),
            Some(RunbookFate::Declined(times)) => {
                let why = format!("It was cancelled {times} times:");
                let quoted = self.runbook_proposer.quoted(&detail).into();
                self.decline_runbooks(name, vec![runbook.clone()], why, quoted);
            }
            None => {}
        }

        if outcome != ActionOutcome::Aborted {
            self.restart_verifications(&transaction, run, outcome);
            self.note_runbook_restart(name, class, intent);
            self.reset_runbook_voting(name, true);
        }
    }

    /// Starts the verification of the subject's chain over, because what was seen before the command of `acted` says
    /// nothing about its result.
    fn restart_verifications(&mut self, acted: &RunbookTransaction, run: Incarnation, outcome: ActionOutcome) {
        let Runbook { name, subject, preventive, .. } = &acted.runbook;
        // After a successful undo, the earlier steps of the chain have already failed once, so they get less time.
        let is_unwinding = acted.phase == TransactionPhase::Undoing && outcome == ActionOutcome::Ok && !preventive;
        let fresh = if is_unwinding { RunbookVerification::after_undo() } else { RunbookVerification::after_step(run) };
        self.runbook_proposer.verifications.remove(name);
        for transaction in self.kernel.runbooks().saved.transaction_chain(subject) {
            self.runbook_proposer.verifications.insert(transaction.runbook.name.clone(), fresh);
        }
    }

    pub(super) fn note_runbook_failure(&mut self, transaction: &RunbookTransaction, undo: UndoResult) {
        let Runbook { name, subject, .. } = &transaction.runbook;
        let why = transaction.failure.clone().unwrap_or_else(|| "its effect is unknown".to_owned());
        self.note_setback(subject, SetbackKind::RunbookFailed { name: name.clone(), why, undo });
    }
}
