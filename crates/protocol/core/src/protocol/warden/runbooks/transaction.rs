//! Runs a runbook's step or its undo. [`super::judgement`] has the phases in between.
//!
//! | phase | event | next |
//! |---|---|---|
//! | Running | the step did not start | ended; it does not count towards the daily limits |
//! | Running | the step succeeded, or its result was lost | Verifying |
//! | Running | the step failed or timed out | UndoDue |
//! | Undoing | the undo did not start | UndoDue; after `MAX_ABORTS` in a row, ended: the subject is held |
//! | Undoing | the undo succeeded | ended: undone |
//! | Undoing | the undo's result was lost | UndoLost |
//! | Undoing | the undo failed or timed out | ended: the subject is held |
//!
//! The step and the undo each run only after their start receipt (INTENT) is on disk, and never twice (rule S2 in
//! docs/protocol.md). The step's INTENT holds the undo command. Just before the step, the executor checks that the unit
//! has not restarted (rule S3) and that the precondition still holds.

use super::super::action::truncate_detail;
use super::super::facts::{SetbackKind, Undo};
use super::super::{ActionPermit, Attempt, NotDone, State, Warden, WardenEffect, WardenEvent};
use super::Runbooks;
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::Mode;
use crate::protocol::record::{OperatorOrder, Record};
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{Authority, Entry, Event, Mark, Order, Phase, Saved, Transaction};
use crate::protocol::runbook::verification::{Health, Verification};
use crate::protocol::statement::{ActionKind, JournalHead, Outcome, Receipt, ReceiptKind, StateName};
use crate::protocol::types::{Incarnation, SubjectName, Timestamp};
use std::time::Duration;
use zeta_bft_policy::steps::RunbookStep;

/// Time that the executor gets in addition to the command's own limit. It covers the precondition check, and a restart
/// that takes systemd's whole stop timeout.
const EXECUTOR_TIME: Duration = Duration::from_secs(180);
/// The warden gives up on a step or undo after it was aborted this many times in a row.
const MAX_ABORTS: u32 = 4;
const RETRY_DELAY: Duration = Duration::from_secs(10);
const BY_OPERATOR: &str = "the operator ordered the undo";

/// A runbook's step or undo in progress: from its start receipt (INTENT) until its result arrives.
#[derive(Clone, Debug, Hash)]
pub(super) struct Action {
    attempt: Attempt,
    /// The journal position of this action's start receipt (INTENT).
    intent: u64,
    incarnation: Incarnation,
    class: FaultClass,
    started_at: Timestamp,
    /// Whether the executor has been given the permit.
    is_sent: bool,
    is_ordered: bool,
    /// The state that this runbook goes back to if the action does not start.
    saved_before: Saved,
}

impl Action {
    fn new(intent: &Receipt, seq: u64, is_ordered: bool, saved_before: Saved) -> Self {
        let Receipt { episode, rung, round, before: incarnation, class, at: started_at, .. } = *intent;
        let attempt = Attempt { episode, rung, round };
        Self { attempt, intent: seq, incarnation, class, started_at, is_sent: false, is_ordered, saved_before }
    }
}

impl Runbooks {
    pub(in super::super) fn is_working_on(&self, subject: &SubjectName) -> bool {
        self.saved.open_on(subject).next().is_some()
    }

    pub(in super::super) fn blocks_ladder(&self, subject: &SubjectName) -> bool {
        self.saved.open_on(subject).any(Transaction::blocks_ladder)
    }

    /// Whether a runbook's step or undo is running on the subject, or an undo may still follow. While this is true, the
    /// node keeps its fleet slot (its permission to restart k3s).
    pub(in super::super) fn may_act_on(&self, subject: &SubjectName) -> bool {
        self.saved.open_on(subject).any(|open| !open.runbook.undo.is_empty()) || self.running(Some(subject)).is_some()
    }

    /// The state to display for a subject whose runbook has started but has not yet been kept or undone. `own` is the
    /// state of its ladder, which shows instead if the ladder is at work.
    pub(in super::super) fn state_of(&self, subject: &SubjectName, own: &State) -> Option<StateName> {
        let state = if self.running(Some(subject)).is_some() { StateName::Acting } else { StateName::Settling };
        (self.blocks_ladder(subject) || (*own == State::Healthy && self.is_working_on(subject))).then_some(state)
    }

    /// Whether a runbook action currently counts against the limit on concurrent repairs (rule S5 in docs/protocol.md).
    pub(in super::super) fn holds_slot(&self, now: Timestamp, act_timeout: Duration) -> bool {
        now < self.interrupted_until || self.action.as_ref().is_some_and(|action| now < action.started_at + act_timeout)
    }

    pub(super) fn enter(&mut self, runbook: &str, phase: Phase, failure: Option<String>) {
        if let Some(open) = self.saved.open_mut(runbook) {
            open.phase = phase;
            open.failure = failure;
        }
    }

    /// Ends a runbook's transaction. Returns what was seen since its step.
    pub(super) fn close(&mut self, runbook: &str) -> Verification {
        self.saved.transactions.retain(|open| open.runbook.name != runbook);
        self.verifications.remove(runbook).unwrap_or_default()
    }

    /// Puts one runbook's state back to what it was in `before`. Other runbooks may have moved on meanwhile.
    fn restore(&mut self, runbook: &String, before: &Saved) {
        match before.open(runbook) {
            Some(open) => self.enter(runbook, open.phase, open.failure.clone()),
            None => _ = self.close(runbook),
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

impl<C: StatementCodec> Warden<C> {
    pub(super) fn start_runbook(&mut self, index: usize, authority: Authority) {
        let runbook = self.runbooks.list[index].clone();
        let name = &runbook.subject.clone();
        let step = RunbookStep { index, undo: false };
        let charged = matches!(authority, Authority::Quorum { .. });
        let event = Event::Started { runbook: Box::new(runbook.clone()), authority };
        if self.policy.mode == Mode::Observe {
            self.runbooks.saved.marks.insert(runbook.name.clone(), Mark::Observed);
            let blank = self.runbook_receipt(name, ReceiptKind::WouldAct, step, self.class_of(&self.subjects[name]));
            self.journal_entry(Receipt { outcome: Some(Outcome::WouldAct), ..blank }, Some(&runbook.name), event);
            return self.renew_case(name, true);
        }

        let saved_before = self.runbooks.saved.clone();
        if charged {
            self.charge_runbook(&runbook);
        }
        if self.agreed_fault(&self.subjects[name]).is_some() {
            self.note_repair(name);
        }
        let healthy = self.subjects.values().filter(|subject| {
            self.health(subject) == Health::Healthy && (subject.name == *name || !self.is_unsteady(&subject.name))
        });
        let healthy_before = healthy.map(|subject| subject.name.to_string()).collect();
        let saved = &mut self.runbooks.saved;
        saved.marks.insert(runbook.name.clone(), Mark::Tried);
        if !runbook.undo.is_empty() && !saved.applied.contains(&runbook.name) {
            saved.applied.push(runbook.name.clone());
        }
        saved.transactions.push(Transaction { runbook, phase: Phase::Running, healthy_before, charged, failure: None });
        self.write_runbook_intent(step, event, !charged, saved_before);
    }

    fn charge_runbook(&mut self, runbook: &Runbook) {
        if runbook.preventive {
            let accumulated = self.accumulated();
            self.runbooks.saved.preventive_runs.charge(&runbook.name, accumulated);
        }
        self.charge(&runbook.subject, self.runbook_cost(runbook));
    }

    fn refund_runbook(&mut self, runbook: &Runbook, charged_at: Duration) {
        let cost = self.runbook_cost(runbook);
        let accumulated = self.accumulated();
        if cost.cool_down {
            // Retry within `RETRY_DELAY`. Aborts are common here, because a unit that keeps crashing often restarts
            // before the runbook can start.
            let subject = self.subjects.get_mut(&runbook.subject).expect("callers pass a configured subject");
            subject.ledger.wait_after_abort(&subject.policy.paced(&self.policy.timing), accumulated);
            subject.ledger.limit_cool_down(RETRY_DELAY);
        }
        self.refund(&runbook.subject, cost, charged_at);
    }

    pub(super) fn start_undo(&mut self, index: usize, order: Option<Order>) {
        let runbook = self.runbooks.list[index].clone();
        let saved_before = self.runbooks.saved.clone();
        let is_ordered = order.is_some();
        let phase = Phase::Undoing;
        let failure = is_ordered.then(|| BY_OPERATOR.to_owned());

        match saved_before.open(&runbook.name) {
            Some(open) => self.runbooks.enter(&runbook.name, phase, failure.or(open.failure.clone())),
            None => {
                let open = Transaction { runbook, phase, healthy_before: Vec::new(), charged: false, failure };
                self.runbooks.saved.transactions.push(open);
            }
        }
        let step = RunbookStep { index, undo: true };
        self.write_runbook_intent(step, Event::UndoStarted(order), is_ordered, saved_before);
    }

    fn write_runbook_intent(&mut self, step: RunbookStep, event: Event, is_ordered: bool, saved_before: Saved) {
        let Runbook { name: runbook, subject: name, .. } = &self.runbooks.list[step.index].clone();
        let receipt = self.runbook_receipt(name, ReceiptKind::Intent, step, self.class_of(&self.subjects[name]));
        let seq = self.journal_entry(receipt.clone(), Some(runbook), event);
        self.runbooks.action = Some(Action::new(&receipt, seq, is_ordered, saved_before));
        self.new_round(name);
        if !matches!(self.subjects[name].state, State::Held(_) | State::Operator(_)) {
            self.enter(name, State::Healthy, "runbook");
        }
    }

    /// Lets the executor run the pending runbook step or undo once its start receipt (INTENT) is on disk, unless
    /// conditions changed during the write.
    pub(in super::super) fn continue_runbook(&mut self, head: JournalHead) {
        let action = self.runbooks.action.as_ref().filter(|action| !action.is_sent && action.intent <= head.seq);
        let Some((action, open)) = action.zip(self.runbooks.saved.acting()) else { return };
        let subject = &self.subjects[&open.runbook.subject];
        let is_undo = open.phase == Phase::Undoing;
        let has_restarted = subject.episode.incarnation != action.incarnation && !self.is_looping_service(subject);
        let obstacles = [
            (self.damage.is_some(), "the journal is unusable"),
            (self.stopping, "the system is shutting down"),
            (self.is_with_operator(subject) && !(is_undo && action.is_ordered), "the operator took the subject over"),
            (!is_undo && has_restarted, "the unit has restarted since the vote"),
            (!self.runbooks.holds_slot(self.now, self.policy.timing.act_timeout), "the journal write took too long"),
        ];
        if let Some((_, why)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return self.end_action(Outcome::Aborted, why);
        }
        let Action { attempt, incarnation, class, .. } = *action;
        let permit = ActionPermit::for_runbook(attempt, subject, incarnation, class, open.runbook.limit);
        self.out.push(WardenEffect::Act(permit));
        self.runbooks.action.iter_mut().for_each(|action| action.is_sent = true);
    }

    /// Handles the executor's result, if it belongs to a runbook.
    pub(in super::super) fn runbook_acted(&mut self, attempt: Attempt, result: &Result<(), NotDone>, output: &str) {
        match result {
            Ok(()) => self.runbook_ended(attempt, Outcome::Ok, output),
            Err(NotDone::Untouched(why) | NotDone::NotAsked(why)) => self.runbook_ended(attempt, Outcome::Aborted, why),
            Err(NotDone::Failed(why)) => self.runbook_ended(attempt, Outcome::Failed, why),
        }
    }

    pub(in super::super) fn runbook_ended(&mut self, attempt: Attempt, outcome: Outcome, detail: &str) {
        if self.runbooks.action.as_ref().is_some_and(|action| action.is_sent && action.attempt == attempt) {
            self.end_action(outcome, detail);
        }
    }

    pub(super) fn time_out_runbook(&mut self) {
        let Some((action, open)) = self.runbooks.action.as_ref().zip(self.runbooks.saved.acting()) else { return };
        // Allow twice the runbook's time limit. A command sent before the warden restarted may still be running, and
        // this one then has to wait for it.
        if action.is_sent && self.now >= action.started_at + open.runbook.limit * 2 + EXECUTOR_TIME {
            self.end_action(Outcome::Unconfirmed, "the executor did not reply in time");
        }
    }

    /// Records the outcome "unconfirmed" for a step or undo that was interrupted by a warden restart. The action is
    /// never repeated, because it may already have run.
    pub(in super::super) fn reconcile_runbook(&mut self, intent: &Receipt, entry: Option<Entry>) {
        let is_ordered = entry.is_some_and(|entry| matches!(entry.event, Event::UndoStarted(Some(_))));
        self.runbooks.action = Some(Action::new(intent, intent.seq, is_ordered, Saved::default()));
        self.end_action(Outcome::Unconfirmed, "the warden was restarted before it learned the result");
    }

    /// Ends the runbook's running command or undo. Advances the transaction to its next phase, and writes the end
    /// receipt (OUTCOME or ABORT).
    fn end_action(&mut self, outcome: Outcome, detail: &str) {
        let action = self.runbooks.action.take().filter(|_| self.damage.is_none());
        let Some((action, open)) = action.zip(self.runbooks.saved.acting().cloned()) else { return };
        let Runbook { name: runbook, subject: name, .. } = &open.runbook;
        let is_undo = open.phase == Phase::Undoing;
        match outcome {
            Outcome::Aborted => self.take_back(&action, &open, detail),
            _ if is_undo => self.end_undo(&action, &open, outcome, detail),
            Outcome::Failed => self.runbooks.enter(runbook, Phase::UndoDue, Some("its command failed".to_owned())),
            _ => self.runbooks.enter(runbook, Phase::Verifying, None),
        }
        if outcome == Outcome::Unconfirmed {
            self.runbooks.interrupted_until = self.now + self.policy.timing.act_timeout;
        }

        let kind = if outcome == Outcome::Aborted { ReceiptKind::Abort } else { ReceiptKind::Outcome };
        let receipt = Receipt {
            action: ActionKind::Run,
            outcome: Some(outcome),
            after: self.subjects.get(name).map(|subject| subject.episode.incarnation),
            intent: Some(action.intent),
            detail: truncate_detail(detail),
            ..self.blank_receipt(name, kind, action.attempt, action.class, action.incarnation)
        };
        self.journal_entry(receipt, Some(&open.runbook.name), if is_undo { Event::UndoRan } else { Event::Ran });
        if outcome != Outcome::Aborted {
            self.runbooks.aborts.remove(runbook);
            self.forget_evidence(&open, action.incarnation, outcome);
            self.note_restart(name, action.class, action.intent);
            self.renew_case(name, true);
            let subject = name.clone();
            let took = self.now.saturating_since(action.started_at);
            let action = ActionKind::Run;
            let detection = Duration::ZERO;
            self.out.push(WardenEffect::Event(WardenEvent::Repaired { subject, action, outcome, took, detection }));
        } else if open.charged && !is_undo {
            // The runbook never ran, so refund its charge to the repair budget. Do so only after journaling the ABORT
            // receipt: a crash in between then loses the refund, but can never grant an extra repair.
            let charged_at = self.accumulated().saturating_sub(self.now.saturating_since(action.started_at));
            self.refund_runbook(&open.runbook, charged_at);
        }
    }

    fn end_undo(&mut self, action: &Action, open: &Transaction, outcome: Outcome, detail: &str) {
        let name = &open.runbook.name;
        if outcome == Outcome::Failed {
            return self.fail_undo(open, detail);
        }
        if action.is_ordered {
            self.runbooks.saved.marks.insert(name.clone(), Mark::Undone);
        }
        if outcome == Outcome::Unconfirmed {
            return self.runbooks.enter(name, Phase::UndoLost, open.failure.clone());
        }

        self.runbooks.saved.applied.retain(|applied| applied != name);
        self.runbooks.close(name);
        if !action.is_ordered {
            self.note_failure(open, Undo::Done);
        }
    }

    /// Discards what was seen of the subject before the action of `acted`, because it says nothing about the result.
    fn forget_evidence(&mut self, acted: &Transaction, run: Incarnation, outcome: Outcome) {
        let Runbook { name, subject, preventive, .. } = &acted.runbook;
        let is_unwinding = acted.phase == Phase::Undoing && outcome == Outcome::Ok && !preventive;
        let fresh = if is_unwinding { Verification::after_undo() } else { Verification::after_step(run) };
        self.runbooks.verifications.remove(name);
        for open in self.runbooks.saved.chain(subject) {
            self.runbooks.verifications.insert(open.runbook.name.clone(), fresh);
        }
        if let Some(downtime) = self.downtimes.get_mut(subject) {
            downtime.crash_loop.forget();
        }
    }

    /// Reverts the warden's runbook state after a runbook step or undo was aborted before it started. After
    /// [`MAX_ABORTS`] aborts in a row, it is no longer retried.
    fn take_back(&mut self, action: &Action, open: &Transaction, why: &str) {
        let runbook = &open.runbook.name;
        self.runbooks.restore(runbook, &action.saved_before);
        self.runbooks.retry_from = self.now + RETRY_DELAY;
        let aborts = self.runbooks.aborts.entry(runbook.clone()).or_default();
        *aborts += u32::from(!action.is_ordered);
        if *aborts < MAX_ABORTS {
            return;
        }

        self.runbooks.aborts.remove(runbook);
        if open.phase == Phase::Undoing {
            return self.fail_undo(open, why);
        }
        let why = format!("It was cancelled {MAX_ABORTS} times: {}", self.runbooks.quoted(why));
        self.decline(&open.runbook.subject, vec![open.runbook.name.clone()], why);
    }

    /// Handles a failed undo: ends the transaction, pages, and puts the subject on hold, because other repairs do not
    /// expect a partly undone step.
    pub(super) fn fail_undo(&mut self, open: &Transaction, why: &str) {
        let Runbook { name, subject, .. } = &open.runbook;
        self.runbooks.close(name);
        if self.holds.get(&Some(subject.clone())).is_none_or(|hold| hold.until.is_some()) {
            let reason = format!("the undo of runbook {name} failed");
            let wall = self.wall_ms / 1000;
            let order = OperatorOrder::Hold { subject: Some(subject.clone()), until: None };
            self.append(Record::Operator { uid: 0, order, reason: reason.clone(), wall, forgiveness: None });
            self.hold(0, Some(subject.clone()), None, reason);
        }
        self.note_failure(open, Undo::Failed(self.runbooks.quoted(why)));
    }

    pub(super) fn note_failure(&mut self, open: &Transaction, undo: Undo) {
        let Runbook { name, subject, .. } = &open.runbook;
        let why = open.failure.clone().unwrap_or_else(|| "its effect is unknown".to_owned());
        self.note_setback(subject, SetbackKind::RunbookFailed { name: name.clone(), why, undo });
    }
}
