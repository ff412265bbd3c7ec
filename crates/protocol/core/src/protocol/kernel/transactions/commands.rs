//! Takes a runbook's step or undo from its INTENT to its permit, and from its result to its end receipt.

use super::super::budgets::RunbookCredit;
use super::super::journal::truncate_detail;
use super::super::{ActionPermit, Kernel, TrustedInput, WardenEffect, WardenEvent};
use super::RunbookStore;
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Attempt;
use crate::protocol::evidence::FaultClass;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{
    RunbookAuthority, RunbookEntry, RunbookEvent, RunbookMark, RunbookTransaction, SavedRunbookState, TransactionPhase,
};
use crate::protocol::statement::{ActionKind, ActionOutcome, Receipt, ReceiptKind};
use crate::protocol::types::{Incarnation, Timestamp};
use std::time::Duration;
use zeta_bft_policy::steps::RunbookStep;

/// Time that the executor gets in addition to the command's own limit. It covers the precondition check, and a restart
/// that takes systemd's whole stop timeout.
const EXECUTOR_MARGIN: Duration = Duration::from_secs(180);
/// The warden gives up on a command after it was aborted this many times in a row.
const MAX_ABORTS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A runbook's step or undo, from its INTENT until its result arrives.
#[derive(Clone, Debug, Hash)]
pub(super) struct RunbookCommand {
    attempt: Attempt,
    /// The journal position of its INTENT.
    intent: u64,
    incarnation: Incarnation,
    class: FaultClass,
    pub(super) started_at: Timestamp,
    /// Whether the executor has been given the permit.
    is_sent: bool,
    /// Whether the operator ordered it.
    is_ordered: bool,
    /// The state that this runbook goes back to if the command does not start.
    saved_before: SavedRunbookState,
}

/// A command whose end receipt has just been appended.
#[derive(Clone, Debug)]
pub struct RunbookCommandEnd {
    /// The transaction as it was during the command.
    pub transaction: RunbookTransaction,
    pub outcome: ActionOutcome,
    pub detail: String,
    pub fate: Option<RunbookFate>,
    pub class: FaultClass,
    /// The unit's invocation when the command began.
    pub run: Incarnation,
    /// The journal position of its INTENT.
    pub intent: u64,
}

/// What has become of a runbook that did not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunbookFate {
    Undone,
    /// The subject is now held.
    UndoFailed,
    /// Its step was aborted this many times in a row, and is marked as declined.
    Declined(u32),
}

impl RunbookCommand {
    fn new(intent: &Receipt, seq: u64, is_ordered: bool, saved_before: SavedRunbookState) -> Self {
        let Receipt { episode, rung, round, before: incarnation, class, at: started_at, .. } = *intent;
        let attempt = Attempt { episode, rung, round };
        Self { attempt, intent: seq, incarnation, class, started_at, is_sent: false, is_ordered, saved_before }
    }
}

impl RunbookStore {
    /// Puts one runbook's state back to what it was in `before`. Other runbooks may have moved on meanwhile.
    fn restore_runbook(&mut self, runbook: &String, before: &SavedRunbookState) {
        match before.transaction(runbook) {
            Some(transaction) => self.set_phase(runbook, transaction.phase, transaction.failure.clone()),
            None => self.close_transaction(runbook),
        }
        self.saved.applied.retain(|name| name != runbook || before.applied.contains(name));
        match before.marks.get(runbook) {
            Some(mark) => self.saved.marks.insert(runbook.clone(), *mark),
            None => self.saved.marks.remove(runbook),
        };
        if self.saved.preventive_runs.runs_today(runbook) > before.preventive_runs.runs_today(runbook) {
            self.saved.preventive_runs.refund(runbook);
        }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Appends the INTENT of a runbook's step or undo, and starts a new round for its subject.
    pub(super) fn start_command(
        &mut self,
        step: RunbookStep,
        class: FaultClass,
        event: RunbookEvent,
        saved_before: SavedRunbookState,
    ) {
        let Runbook { name, subject, .. } = &self.runbooks.configured[step.index].clone();
        let is_ordered = matches!(
            event,
            RunbookEvent::UndoStarted(Some(_)) | RunbookEvent::Started { authority: RunbookAuthority::Operator(_), .. }
        );

        let receipt = self.blank_runbook_receipt(subject, ReceiptKind::Intent, step, class);
        let seq = self.append_runbook_entry(receipt.clone(), Some(name), event);
        self.runbooks.command = Some(RunbookCommand::new(&receipt, seq, is_ordered, saved_before));
        self.start_round(subject);
    }

    /// Issues the permit once the command's INTENT is on disk. If conditions changed during the write, aborts the
    /// command and returns its end.
    pub fn permit_or_abort_command(&mut self) -> Option<RunbookCommandEnd> {
        let command = self.runbooks.command.as_ref()?;
        if command.is_sent || command.intent > self.journal.synced_seq {
            return None;
        }

        let transaction = self.runbooks.saved.running_transaction()?;
        let subject = &self.subjects[&transaction.runbook.subject];
        let is_undo = transaction.phase == TransactionPhase::Undoing;
        let has_restarted =
            subject.episode.incarnation != command.incarnation && !self.is_crash_looping_service(subject);
        let obstacles = [
            (self.journal.damage.is_some(), "the journal is unusable"),
            (self.is_stopping, "the system is shutting down"),
            (
                self.is_held_or_stopped(subject) && !(is_undo && command.is_ordered),
                "the operator took the subject over",
            ),
            (!is_undo && has_restarted, "the unit has restarted since the vote"),
            (!self.runbooks.holds_slot(self.now, self.policy.timing.act_timeout), "the journal write took too long"),
        ];
        if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return self.end_command(ActionOutcome::Aborted, why);
        }

        let RunbookCommand { attempt, incarnation, class, .. } = *command;
        let permit = ActionPermit::for_runbook(attempt, subject, incarnation, class, transaction.runbook.limit);
        self.runbooks.command.as_mut()?.is_sent = true;
        self.effects.push(WardenEffect::Act(permit));
        None
    }

    /// Ends the running command with the executor's result. Does nothing if `attempt` is not that command.
    pub(crate) fn handle_command_result(
        &mut self,
        _: TrustedInput,
        attempt: Attempt,
        outcome: ActionOutcome,
        detail: &str,
    ) -> Option<RunbookCommandEnd> {
        let command = self.runbooks.command.as_ref()?;
        if !command.is_sent || command.attempt != attempt {
            return None;
        }
        self.end_command(outcome, detail)
    }

    /// Ends the running runbook command as unconfirmed if the executor has not replied in time, and returns its end.
    pub fn end_command_if_overdue(&mut self) -> Option<RunbookCommandEnd> {
        let command = self.runbooks.command.as_ref()?;
        let transaction = self.runbooks.saved.running_transaction()?;

        // Allow twice the runbook's time limit. A command sent before the warden restarted may still be running, and
        // this one then has to wait for it.
        let is_due =
            command.is_sent && self.now >= command.started_at + transaction.runbook.limit * 2 + EXECUTOR_MARGIN;
        if is_due { self.end_command(ActionOutcome::Unconfirmed, "the executor did not reply in time") } else { None }
    }

    /// Ends a command that a restart of the warden has interrupted. It is never repeated, because it may have run.
    pub(in super::super) fn reconcile_command(
        &mut self,
        intent: &Receipt,
        entry: Option<RunbookEntry>,
    ) -> Option<RunbookCommandEnd> {
        let is_ordered = entry.is_some_and(|entry| matches!(entry.event, RunbookEvent::UndoStarted(Some(_))));
        self.runbooks.command = Some(RunbookCommand::new(intent, intent.seq, is_ordered, SavedRunbookState::default()));
        self.end_command(ActionOutcome::Unconfirmed, "the warden was restarted before it learned the result")
    }

    /// Advances the transaction to its next phase, and appends OUTCOME or ABORT.
    fn end_command(&mut self, outcome: ActionOutcome, detail: &str) -> Option<RunbookCommandEnd> {
        let command = self.runbooks.command.take()?;
        if self.journal.damage.is_some() {
            return None;
        }

        let transaction = self.runbooks.saved.running_transaction()?.clone();
        let Runbook { name: runbook, subject: name, .. } = &transaction.runbook;
        let is_undo = transaction.phase == TransactionPhase::Undoing;
        let fate = if outcome == ActionOutcome::Aborted {
            self.revert_aborted_command(&command, &transaction)
        } else if is_undo {
            self.advance_after_undo(&command, &transaction, outcome)
        } else {
            self.advance_after_step(runbook, outcome)
        };
        if outcome == ActionOutcome::Unconfirmed {
            self.runbooks.interrupted_until = self.now + self.policy.timing.act_timeout;
        }

        let RunbookCommand { attempt, intent, class, incarnation: run, .. } = command;
        let kind = if outcome == ActionOutcome::Aborted { ReceiptKind::Abort } else { ReceiptKind::Outcome };
        let receipt = Receipt {
            action: ActionKind::Run,
            outcome: Some(outcome),
            after: self.subjects.get(name).map(|subject| subject.episode.incarnation),
            intent: Some(intent),
            detail: truncate_detail(detail),
            ..self.blank_receipt(name, kind, attempt, class, run)
        };
        self.append_runbook_entry(
            receipt,
            Some(runbook),
            if is_undo { RunbookEvent::UndoRan } else { RunbookEvent::Ran },
        );

        let took = self.now.saturating_since(command.started_at);
        if outcome != ActionOutcome::Aborted {
            self.runbooks.aborts_in_a_row.remove(runbook);
            if let Some(subject) = self.subjects.get_mut(name) {
                subject.crash_loop.forget_restarts();
                if !is_undo {
                    subject.runbook_credit = RunbookCredit::Pending;
                }
            }
            self.reset_ballot_box(name);

            let subject = name.clone();
            self.emit_event(WardenEvent::Repaired {
                subject,
                action: ActionKind::Run,
                outcome,
                took,
                detection: Duration::ZERO,
            });
        } else if transaction.charged && !is_undo {
            // Refund only after the ABORT receipt. A crash in between then loses the refund, but grants no extra
            // repair.
            self.refund_runbook(&transaction.runbook, self.total_uptime().saturating_sub(took), RETRY_DELAY);
        }
        Some(RunbookCommandEnd { transaction, outcome, detail: detail.to_owned(), fate, class, run, intent })
    }

    /// Moves the transaction on after its step: to the undo if the step failed, and otherwise to verification.
    fn advance_after_step(&mut self, runbook: &str, outcome: ActionOutcome) -> Option<RunbookFate> {
        match outcome {
            ActionOutcome::Failed => {
                self.runbooks.set_phase(runbook, TransactionPhase::UndoDue, Some("its command failed".to_owned()))
            }
            _ => self.runbooks.set_phase(runbook, TransactionPhase::Verifying, None),
        }
        None
    }

    /// Ends the transaction after its undo. If the undo's result was lost, it stays open as `UndoLost`.
    fn advance_after_undo(
        &mut self,
        command: &RunbookCommand,
        transaction: &RunbookTransaction,
        outcome: ActionOutcome,
    ) -> Option<RunbookFate> {
        let name = &transaction.runbook.name;
        if outcome == ActionOutcome::Failed {
            self.give_up_undo(&transaction.runbook.name);
            return Some(RunbookFate::UndoFailed);
        }
        if command.is_ordered {
            self.runbooks.saved.marks.insert(name.clone(), RunbookMark::Undone);
        }
        if outcome == ActionOutcome::Unconfirmed {
            self.runbooks.set_phase(name, TransactionPhase::UndoLost, transaction.failure.clone());
            return None;
        }

        self.runbooks.saved.applied.retain(|applied| applied != name);
        self.runbooks.close_transaction(name);
        (!command.is_ordered).then_some(RunbookFate::Undone)
    }

    /// Reverts the runbook's state after a command was aborted before it started. Gives up on the command after
    /// [`MAX_ABORTS`] aborts in a row.
    fn revert_aborted_command(
        &mut self,
        command: &RunbookCommand,
        transaction: &RunbookTransaction,
    ) -> Option<RunbookFate> {
        let runbook = &transaction.runbook.name;
        self.runbooks.restore_runbook(runbook, &command.saved_before);
        self.runbooks.retry_from = self.now + RETRY_DELAY;

        let aborts = self.runbooks.aborts_in_a_row.entry(runbook.clone()).or_default();
        *aborts += u32::from(!command.is_ordered);
        if *aborts < MAX_ABORTS {
            return None;
        }

        self.runbooks.aborts_in_a_row.remove(runbook);
        if transaction.phase == TransactionPhase::Undoing {
            self.give_up_undo(&transaction.runbook.name);
            return Some(RunbookFate::UndoFailed);
        }
        self.runbooks.saved.marks.entry(runbook.clone()).or_insert(RunbookMark::Declined);
        Some(RunbookFate::Declined(MAX_ABORTS))
    }
}
