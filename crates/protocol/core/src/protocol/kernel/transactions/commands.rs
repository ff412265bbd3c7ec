//! Takes a runbook's step or undo from its INTENT to its permit, and from its result to its end receipt.

use super::super::budgets::Credit;
use super::super::journal::truncate_detail;
use super::super::{ActionPermit, Kernel, Trusted, WardenEffect, WardenEvent};
use super::Runbooks;
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Attempt;
use crate::protocol::evidence::FaultClass;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{Authority, Entry, Event, Mark, Phase, Saved, Transaction};
use crate::protocol::statement::{ActionKind, Outcome, Receipt, ReceiptKind};
use crate::protocol::types::{Incarnation, Timestamp};
use std::time::Duration;
use zeta_bft_policy::steps::RunbookStep;

/// Time that the executor gets in addition to the command's own limit. It covers the precondition check, and a restart
/// that takes systemd's whole stop timeout.
const EXECUTOR_TIME: Duration = Duration::from_secs(180);
/// The warden gives up on a command after it was aborted this many times in a row.
const MAX_ABORTS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// A command from its INTENT until its result arrives.
#[derive(Clone, Debug, Hash)]
pub(super) struct Command {
    attempt: Attempt,
    /// The journal position of its INTENT.
    intent: u64,
    incarnation: Incarnation,
    class: FaultClass,
    pub(super) started_at: Timestamp,
    /// Whether the executor has been given the permit.
    is_sent: bool,
    is_ordered: bool,
    /// The state that this runbook goes back to if the command does not start.
    saved_before: Saved,
}

/// A command whose end receipt has just been appended.
#[derive(Clone, Debug)]
pub struct CommandEnd {
    /// The transaction as it was during the command.
    pub open: Transaction,
    pub outcome: Outcome,
    pub detail: String,
    pub sequel: Option<Sequel>,
    pub class: FaultClass,
    /// The unit's invocation when the command began.
    pub run: Incarnation,
    /// The journal position of its INTENT.
    pub intent: u64,
}

/// What has become of a runbook that did not help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sequel {
    Undone,
    /// The subject is now held.
    UndoFailed,
    /// Its step was aborted this many times in a row, and is marked as declined.
    Declined(u32),
}

impl Command {
    fn new(intent: &Receipt, seq: u64, is_ordered: bool, saved_before: Saved) -> Self {
        let Receipt { episode, rung, round, before: incarnation, class, at: started_at, .. } = *intent;
        let attempt = Attempt { episode, rung, round };
        Self { attempt, intent: seq, incarnation, class, started_at, is_sent: false, is_ordered, saved_before }
    }
}

impl Runbooks {
    /// Puts one runbook's state back to what it was in `before`. Other runbooks may have moved on meanwhile.
    fn restore(&mut self, runbook: &String, before: &Saved) {
        match before.open(runbook) {
            Some(open) => self.enter(runbook, open.phase, open.failure.clone()),
            None => self.close(runbook),
        }
        self.saved.applied.retain(|name| name != runbook || before.applied.contains(name));
        match before.marks.get(runbook) {
            Some(mark) => self.saved.marks.insert(runbook.clone(), *mark),
            None => self.saved.marks.remove(runbook),
        };
        if self.saved.preventive_runs.count(runbook) > before.preventive_runs.count(runbook) {
            self.saved.preventive_runs.refund(runbook);
        }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub(super) fn start_command(&mut self, step: RunbookStep, class: FaultClass, event: Event, saved_before: Saved) {
        let Runbook { name, subject, .. } = &self.runbooks.list[step.index].clone();
        let is_ordered =
            matches!(event, Event::UndoStarted(Some(_)) | Event::Started { authority: Authority::Operator(_), .. });

        let receipt = self.runbook_receipt(subject, ReceiptKind::Intent, step, class);
        let seq = self.append_entry(receipt.clone(), Some(name), event);
        self.runbooks.command = Some(Command::new(&receipt, seq, is_ordered, saved_before));
        self.new_round(subject);
    }

    /// Makes the permit once the command's INTENT is on disk, unless conditions changed during the write.
    pub fn permit_command(&mut self) -> Option<CommandEnd> {
        let command = self.runbooks.command.as_ref().filter(|it| !it.is_sent && it.intent <= self.journal.synced)?;
        let open = self.runbooks.saved.acting()?;
        let subject = &self.subjects[&open.runbook.subject];
        let is_undo = open.phase == Phase::Undoing;
        let has_restarted = subject.episode.incarnation != command.incarnation && !self.is_looping_service(subject);
        let obstacles = [
            (self.journal.damage.is_some(), "the journal is unusable"),
            (self.stopping, "the system is shutting down"),
            (self.is_with_operator(subject) && !(is_undo && command.is_ordered), "the operator took the subject over"),
            (!is_undo && has_restarted, "the unit has restarted since the vote"),
            (!self.runbooks.holds_slot(self.now, self.policy.timing.act_timeout), "the journal write took too long"),
        ];
        if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return self.end_command(Outcome::Aborted, why);
        }

        let Command { attempt, incarnation, class, .. } = *command;
        let permit = ActionPermit::for_runbook(attempt, subject, incarnation, class, open.runbook.limit);
        self.runbooks.command.as_mut()?.is_sent = true;
        self.out.push(WardenEffect::Act(permit));
        None
    }

    /// Takes the executor's result, if it is that of the running command.
    pub fn take_command_result(
        &mut self,
        _: Trusted,
        attempt: Attempt,
        outcome: Outcome,
        detail: &str,
    ) -> Option<CommandEnd> {
        self.runbooks.command.as_ref().filter(|command| command.is_sent && command.attempt == attempt)?;
        self.end_command(outcome, detail)
    }

    pub fn time_out_command(&mut self) -> Option<CommandEnd> {
        let (command, open) = self.runbooks.command.as_ref().zip(self.runbooks.saved.acting())?;
        // Allow twice the runbook's time limit. A command sent before the warden restarted may still be running, and
        // this one then has to wait for it.
        let is_due = command.is_sent && self.now >= command.started_at + open.runbook.limit * 2 + EXECUTOR_TIME;
        if is_due { self.end_command(Outcome::Unconfirmed, "the executor did not reply in time") } else { None }
    }

    /// Ends a command that a restart of the warden has interrupted. It is never repeated, because it may have run.
    pub(in super::super) fn reconcile_command(&mut self, intent: &Receipt, entry: Option<Entry>) -> Option<CommandEnd> {
        let is_ordered = entry.is_some_and(|entry| matches!(entry.event, Event::UndoStarted(Some(_))));
        self.runbooks.command = Some(Command::new(intent, intent.seq, is_ordered, Saved::default()));
        self.end_command(Outcome::Unconfirmed, "the warden was restarted before it learned the result")
    }

    /// Advances the transaction to its next phase, and appends OUTCOME or ABORT.
    fn end_command(&mut self, outcome: Outcome, detail: &str) -> Option<CommandEnd> {
        let command = self.runbooks.command.take().filter(|_| self.journal.damage.is_none())?;
        let open = self.runbooks.saved.acting()?.clone();
        let Runbook { name: runbook, subject: name, .. } = &open.runbook;
        let is_undo = open.phase == Phase::Undoing;
        let sequel = match outcome {
            Outcome::Aborted => self.take_back(&command, &open),
            _ if is_undo => self.end_undo(&command, &open, outcome),
            _ => self.end_run(runbook, outcome),
        };
        if outcome == Outcome::Unconfirmed {
            self.runbooks.interrupted_until = self.now + self.policy.timing.act_timeout;
        }

        let Command { attempt, intent, class, incarnation: run, .. } = command;
        let kind = if outcome == Outcome::Aborted { ReceiptKind::Abort } else { ReceiptKind::Outcome };
        let receipt = Receipt {
            action: ActionKind::Run,
            outcome: Some(outcome),
            after: self.subjects.get(name).map(|subject| subject.episode.incarnation),
            intent: Some(intent),
            detail: truncate_detail(detail),
            ..self.blank_receipt(name, kind, attempt, class, run)
        };
        self.append_entry(receipt, Some(runbook), if is_undo { Event::UndoRan } else { Event::Ran });

        let took = self.now.saturating_since(command.started_at);
        if outcome != Outcome::Aborted {
            self.runbooks.aborts.remove(runbook);
            if let Some(subject) = self.subjects.get_mut(name) {
                subject.crash_loop.forget();
                if !is_undo {
                    subject.runbook_credit = Credit::Pending;
                }
            }
            self.renew_ballots(name);

            let subject = name.clone();
            self.report(WardenEvent::Repaired {
                subject,
                action: ActionKind::Run,
                outcome,
                took,
                detection: Duration::ZERO,
            });
        } else if open.charged && !is_undo {
            // Refund only after the ABORT receipt. A crash in between then loses the refund, but grants no extra repair.
            self.refund_runbook(&open.runbook, self.accumulated().saturating_sub(took), RETRY_DELAY);
        }
        Some(CommandEnd { open, outcome, detail: detail.to_owned(), sequel, class, run, intent })
    }

    fn end_run(&mut self, runbook: &str, outcome: Outcome) -> Option<Sequel> {
        match outcome {
            Outcome::Failed => self.runbooks.enter(runbook, Phase::UndoDue, Some("its command failed".to_owned())),
            _ => self.runbooks.enter(runbook, Phase::Verifying, None),
        }
        None
    }

    fn end_undo(&mut self, command: &Command, open: &Transaction, outcome: Outcome) -> Option<Sequel> {
        let name = &open.runbook.name;
        if outcome == Outcome::Failed {
            self.give_up_undo(&open.runbook.name);
            return Some(Sequel::UndoFailed);
        }
        if command.is_ordered {
            self.runbooks.saved.marks.insert(name.clone(), Mark::Undone);
        }
        if outcome == Outcome::Unconfirmed {
            self.runbooks.enter(name, Phase::UndoLost, open.failure.clone());
            return None;
        }

        self.runbooks.saved.applied.retain(|applied| applied != name);
        self.runbooks.close(name);
        (!command.is_ordered).then_some(Sequel::Undone)
    }

    /// Reverts the runbook's state after a command was aborted before it started.
    fn take_back(&mut self, command: &Command, open: &Transaction) -> Option<Sequel> {
        let runbook = &open.runbook.name;
        self.runbooks.restore(runbook, &command.saved_before);
        self.runbooks.retry_from = self.now + RETRY_DELAY;

        let aborts = self.runbooks.aborts.entry(runbook.clone()).or_default();
        *aborts += u32::from(!command.is_ordered);
        if *aborts < MAX_ABORTS {
            return None;
        }

        self.runbooks.aborts.remove(runbook);
        if open.phase == Phase::Undoing {
            self.give_up_undo(&open.runbook.name);
            return Some(Sequel::UndoFailed);
        }
        self.runbooks.saved.marks.entry(runbook.clone()).or_insert(Mark::Declined);
        Some(Sequel::Declined(MAX_ABORTS))
    }
}
