//! Runs a runbook's step, verifies its effect, and then keeps or undoes it.
//!
//! | phase | event | next |
//! |---|---|---|
//! | Running | the step did not start | ended; it does not count towards the daily limits |
//! | Running | the step succeeded, or the warden restarted | Verifying |
//! | Running | the step failed or timed out | UndoDue |
//! | Verifying | the subject recovered | ended: kept, or left in place if an undo had been due |
//! | Verifying | the subject did not recover, or another subject got worse | UndoDue |
//! | UndoDue | the limit on concurrent repairs allows it | Undoing; if there is no undo, ended: left in place |
//! | Verifying, UndoDue | the subject was held or stopped for an hour | ended: left in place |
//! | UndoDue | the operator holds or stops the subject | Verifying |
//! | Undoing | the undo did not start | UndoDue; after `MAX_ABORTS` in a row, ended: the subject is held |
//! | Undoing | the undo succeeded | ended: undone |
//! | Undoing | the undo failed or timed out, or the warden restarted | ended: the subject is held |
//!
//! The step and the undo each run only after their start receipt (INTENT) is on disk, and never twice (rule S2 in
//! docs/protocol.md). The step's INTENT holds the undo command. Just before the step, the executor checks that the unit
//! has not restarted (rule S3) and that the precondition still holds.

use super::super::action::truncate_detail;
use super::super::{ActionPermit, Attempt, NotDone, State, Subject, Warden, WardenEffect, WardenEvent};
use super::Runbooks;
use super::reporting::{FAILED, UNDO_FAILED};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Activity, FaultClass};
use crate::protocol::policy::{Mode, SubjectKind};
use crate::protocol::record::{OperatorOrder, Record};
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{Authority, Event, Mark, Order, Phase, Saved, Transaction};
use crate::protocol::runbook::verification::{Decision, Health, MAX_PAUSE, Sample, Verification};
use crate::protocol::statement::{ActionKind, JournalHead, Outcome, Receipt, ReceiptKind, StateName};
use crate::protocol::types::{Incarnation, Rung, SubjectName, Timestamp};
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
    /// The state to go back to if the action does not start.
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
        self.saved.transaction.as_ref().is_some_and(|open| open.runbook.subject == *subject)
    }

    /// Whether a runbook's step or undo is running on the subject, or an undo may still follow. While this is true, the
    /// node keeps its fleet slot (its permission to restart k3s).
    pub(in super::super) fn may_act_on(&self, subject: &SubjectName) -> bool {
        let may_undo = self.saved.transaction.as_ref().is_some_and(|open| !open.runbook.undo.is_empty());
        self.is_working_on(subject) && (may_undo || self.action.is_some())
    }

    /// The state to display for a subject whose runbook has started but has not yet been kept or undone.
    pub(in super::super) fn state_of(&self, subject: &SubjectName) -> Option<StateName> {
        let state = if self.action.is_some() { StateName::Acting } else { StateName::Settling };
        self.is_working_on(subject).then_some(state)
    }

    /// Whether a runbook action currently counts against the limit on concurrent repairs (rule S5 in docs/protocol.md).
    pub(in super::super) fn holds_slot(&self, now: Timestamp, act_timeout: Duration) -> bool {
        now < self.interrupted_until || self.action.as_ref().is_some_and(|action| now < action.started_at + act_timeout)
    }

    fn enter(&mut self, phase: Phase, failure: Option<String>) {
        if let Some(open) = &mut self.saved.transaction {
            (open.phase, open.failure) = (phase, failure);
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn start_runbook(&mut self, index: usize, authority: Authority) {
        let (runbook, saved_before) = (self.runbooks.list[index].clone(), self.runbooks.saved.clone());
        let (name, step) = (&runbook.subject.clone(), RunbookStep { index, undo: false });
        let charged = matches!(authority, Authority::Quorum { .. });
        let event = Event::Started { runbook: Box::new(runbook.clone()), authority };
        if self.policy.mode == Mode::Observe {
            self.runbooks.saved.marks.insert(runbook.name.clone(), Mark::Observed);
            let blank = self.runbook_receipt(name, ReceiptKind::WouldAct, step, self.class_of(&self.subjects[name]));
            self.journal_entry(Receipt { outcome: Some(Outcome::WouldAct), ..blank }, Some(&runbook.name), event);
            return self.renew_case(name, true);
        }
        if charged {
            self.charge_runbook(name);
        }
        let healthy = self.subjects.values().filter(|subject| self.health(subject) == Health::Healthy);
        let healthy_before = healthy.map(|subject| subject.name.to_string()).collect();
        let saved = &mut self.runbooks.saved;
        saved.marks.insert(runbook.name.clone(), Mark::Tried);
        if !runbook.undo.is_empty() && !saved.applied.contains(&runbook.name) {
            saved.applied.push(runbook.name.clone());
        }
        saved.transaction =
            Some(Transaction { runbook, phase: Phase::Running, healthy_before, charged, failure: None });
        self.write_runbook_intent(step, event, !charged, saved_before);
    }

    /// Counts a runbook against the daily limits and starts the cool-down. `charge` also takes a token from the
    /// subject's repair budget. A runbook should not cost one, so a token is added first.
    fn charge_runbook(&mut self, name: &SubjectName) {
        self.subjects.get_mut(name).expect("callers pass a configured subject").ledger.tokens += 1;
        self.charge(name);
    }

    fn refund_runbook(&mut self, name: &SubjectName, charged_at: Duration) {
        let ledger = &mut self.subjects.get_mut(name).expect("callers pass a configured subject").ledger;
        ledger.tokens = ledger.tokens.saturating_sub(1);
        // Retry within `RETRY_DELAY`. Aborts are common here, because a unit in a crash loop often restarts before the
        // runbook can start. Pass half of the delay, because `refund` doubles the cool-down.
        ledger.limit_cool_down(RETRY_DELAY / 2);
        self.refund(name, charged_at);
    }

    pub(super) fn start_undo(&mut self, index: usize, order: Option<Order>) {
        let (runbook, saved_before) = (self.runbooks.list[index].clone(), self.runbooks.saved.clone());
        let (saved, is_ordered, phase) = (&mut self.runbooks.saved, order.is_some(), Phase::Undoing);
        if is_ordered {
            let failure = Some(BY_OPERATOR.to_owned());
            saved.transaction =
                Some(Transaction { runbook, phase, healthy_before: Vec::new(), charged: false, failure });
        } else if let Some(open) = &mut saved.transaction {
            open.phase = phase;
        }
        self.write_runbook_intent(
            RunbookStep { index, undo: true },
            Event::UndoStarted(order),
            is_ordered,
            saved_before,
        );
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
        let Some((action, open)) = action.zip(self.runbooks.saved.transaction.as_ref()) else { return };
        let (subject, is_undo) = (&self.subjects[&open.runbook.subject], open.phase == Phase::Undoing);
        let obstacles = [
            (self.damage.is_some(), "the journal is unusable"),
            (self.stopping, "the system is shutting down"),
            (self.is_with_operator(subject) && !(is_undo && action.is_ordered), "the operator took the subject over"),
            (!is_undo && subject.episode.incarnation != action.incarnation, "the unit has restarted since the vote"),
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
        if self.runbooks.action.as_ref().is_some_and(|action| action.is_sent && action.attempt == attempt) {
            match result {
                Ok(()) => self.end_action(Outcome::Ok, output),
                Err(NotDone::Untouched(why) | NotDone::NotAsked(why)) => self.end_action(Outcome::Aborted, why),
                Err(NotDone::Failed(why)) => self.end_action(Outcome::Failed, why),
            }
        }
    }

    /// Records the outcome "unconfirmed" for a step or undo that was interrupted by a warden restart. The action is
    /// never repeated, because it may already have run.
    pub(in super::super) fn reconcile_runbook(&mut self, intent: &Receipt) {
        self.runbooks.action = Some(Action::new(intent, intent.seq, false, Saved::default()));
        self.runbooks.interrupted_until = self.now + self.policy.timing.act_timeout;
        self.runbooks.undo_from = self.runbooks.interrupted_until;
        self.end_action(Outcome::Unconfirmed, "the warden was restarted before it learned the result");
    }

    /// Ends the runbook's running command or undo. Advances the transaction to its next phase, and writes the end
    /// receipt (OUTCOME or ABORT).
    fn end_action(&mut self, outcome: Outcome, detail: &str) {
        let action = self.runbooks.action.take().filter(|_| self.damage.is_none());
        let Some((action, open)) = action.zip(self.runbooks.saved.transaction.clone()) else { return };
        let (name, is_undo) = (&open.runbook.subject, open.phase == Phase::Undoing);
        match outcome {
            Outcome::Aborted => self.take_back(&action, &open, detail),
            Outcome::Ok if is_undo => {
                self.runbooks.saved.applied.retain(|applied| *applied != open.runbook.name);
                self.runbooks.saved.transaction = None;
                if action.is_ordered {
                    self.runbooks.saved.marks.insert(open.runbook.name.clone(), Mark::Undone);
                } else {
                    self.page_failure(FAILED, &open, "It was undone");
                }
            }
            _ if is_undo => self.fail_undo(&open, detail),
            Outcome::Failed => self.runbooks.enter(Phase::UndoDue, Some("its command failed".to_owned())),
            _ => self.runbooks.enter(Phase::Verifying, None),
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
            (self.runbooks.aborts, self.runbooks.verification) = (0, Verification::default());
            self.note_restart(name, action.class, action.intent);
            self.renew_case(name, true);
            let (subject, took) = (name.clone(), self.now.saturating_since(action.started_at));
            let (action, detection) = (ActionKind::Run, Duration::ZERO);
            self.out.push(WardenEffect::Event(WardenEvent::Repaired { subject, action, outcome, took, detection }));
        } else if open.charged && !is_undo {
            // The runbook never ran, so refund its charge to the repair budget. Do so only after journaling the ABORT
            // receipt: a crash in between then loses the refund, but can never grant an extra repair.
            let charged_at = self.accumulated().saturating_sub(self.now.saturating_since(action.started_at));
            self.refund_runbook(name, charged_at);
        }
    }

    /// Reverts the warden's runbook state after a runbook step or undo was aborted before it started. After
    /// [`MAX_ABORTS`] aborts in a row, it is no longer retried.
    fn take_back(&mut self, action: &Action, open: &Transaction, why: &str) {
        self.runbooks.saved = action.saved_before.clone();
        self.runbooks.undo_from = self.now + RETRY_DELAY;
        self.runbooks.aborts += u32::from(!action.is_ordered);
        if self.runbooks.aborts < MAX_ABORTS {
            return;
        }
        self.runbooks.aborts = 0;
        if open.phase == Phase::Undoing {
            return self.fail_undo(open, why);
        }
        let why = format!("It was cancelled {MAX_ABORTS} times: {}", self.runbooks.quoted(why));
        self.decline(&open.runbook.subject, vec![open.runbook.name.clone()], why);
    }

    /// Handles a failed undo: ends the transaction, pages, and puts the subject on hold, because other repairs do not
    /// expect a partly undone step.
    fn fail_undo(&mut self, open: &Transaction, why: &str) {
        let Runbook { name, subject, .. } = &open.runbook;
        self.runbooks.saved.transaction = None;
        if self.holds.get(&Some(subject.clone())).is_none_or(|hold| hold.until.is_some()) {
            let (reason, wall) = (format!("the undo of runbook {name} failed"), self.wall_ms / 1000);
            let order = OperatorOrder::Hold { subject: Some(subject.clone()), until: None };
            self.append(Record::Operator { uid: 0, order, reason: reason.clone(), wall, forgiveness: None });
            self.hold(0, Some(subject.clone()), None, reason);
        }
        let why = self.runbooks.quoted(why);
        let text = format!(
            "Its undo failed, so {subject} is held. Undo the step by hand or with `zeta-bft runbooks undo {name}`, then \
             run `zeta-bft release {subject}`. Error: {why}"
        );
        self.page_failure(UNDO_FAILED, open, &text);
    }

    fn page_failure(&mut self, cause: &'static str, open: &Transaction, result: &str) {
        let Runbook { name, subject, .. } = &open.runbook;
        let why = open.failure.as_deref().unwrap_or("its effect is unknown");
        self.lift_page_limit(cause, Some(subject));
        self.page(cause, Some(subject), &format!("runbook {name} of {subject}: {why}. {result}"));
    }

    pub(super) fn advance_transaction(&mut self) {
        let Some(open) = self.runbooks.saved.transaction.clone() else { return };
        if let Some(action) = &self.runbooks.action {
            // Allow twice the runbook's time limit. A command sent before the warden restarted may still be running,
            // and this one then has to wait for it.
            if action.is_sent && self.now >= action.started_at + open.runbook.limit * 2 + EXECUTOR_TIME {
                self.end_action(Outcome::Failed, "the executor did not reply in time");
            }
            return;
        }
        let name = &open.runbook.subject;
        let Some(subject) = self.subjects.get(name) else {
            return self.leave(&open, "its subject is no longer configured");
        };
        let worse = self.worse_subject(&open);
        let sample = self.sample(subject, &open.runbook, worse.is_some());
        let timing = &self.policy.timing;
        let has_ticks = matches!(subject.policy.kind, SubjectKind::Wrapper(_));
        let patience = timing.unconfirmed_max + if has_ticks { timing.tick_limit } else { Duration::ZERO };
        let may_undo = !sample.is_paused && !self.is_busy(subject) && self.now >= self.runbooks.undo_from;
        let decision = self.runbooks.verification.step(self.now, sample, open.runbook.verify, patience);
        let failure = match decision {
            _ if self.runbooks.verification.paused >= MAX_PAUSE => {
                return self.leave(&open, "the subject has been held or stopped for an hour");
            }
            // The subject is held or stopped, so the operator may be fixing it by hand. Check its health again before
            // undoing the runbook.
            _ if open.phase == Phase::UndoDue && sample.is_paused => {
                self.runbooks.verification = Verification::default();
                return self.runbooks.enter(Phase::Verifying, open.failure);
            }
            _ if open.phase == Phase::UndoDue && may_undo => return self.undo(&open),
            _ if open.phase == Phase::UndoDue => return,
            None => return,
            Some(Decision::Keep) if open.failure.is_some() => {
                return self.leave(&open, "the subject has recovered since");
            }
            Some(Decision::Keep) => return self.keep(&open),
            Some(Decision::NotHelped) => format!("{name} did not recover"),
            Some(Decision::Worse) => format!("{} began to fail after it", worse.unwrap_or_default()),
            Some(Decision::Unconfirmed) => "no quorum confirmed that it helped".to_owned(),
        };
        self.runbooks.enter(Phase::UndoDue, Some(failure));
        self.advance_transaction();
    }

    fn sample(&self, subject: &Subject, runbook: &Runbook, is_worse: bool) -> Sample {
        let is_solved = || self.runbooks.index_of(&runbook.name).is_none_or(|index| self.is_solved(subject, index));
        let health = match self.health(subject) {
            Health::Healthy if !is_solved() => Health::Unknown,
            // Do not count a starting unit as failing. While k3s starts, the agents still report its crash loop from
            // before the step.
            Health::Failing if subject.unit.is_some_and(|unit| unit.activity == Activity::Activating) => {
                Health::Unknown
            }
            health => health,
        };
        let is_paused = self.stopping || self.is_with_operator(subject);
        Sample { health, restarts: subject.unit.map(|unit| unit.restarts), is_worse, is_paused }
    }

    /// A subject that was healthy before the step and fails now.
    fn worse_subject(&self, open: &Transaction) -> Option<String> {
        // For a k3s runbook, ignore failing personas. They run outside k3s, so their failures must not undo a step that
        // fixed k3s.
        let is_for_k3s = self.subjects[&open.runbook.subject].policy.kind == SubjectKind::K3s;
        let fails = |subject: &&Subject| {
            !(is_for_k3s && subject.policy.kind.persona().is_some())
                && matches!(self.health(subject), Health::Failing | Health::Dead)
                && !self.is_with_operator(subject)
        };
        let mut failing = self.subjects.values().filter(fails).map(|subject| subject.name.to_string());
        failing.find(|name| open.healthy_before.contains(name))
    }

    fn undo(&mut self, open: &Transaction) {
        let Runbook { name, subject, undo, .. } = &open.runbook;
        let is_same = |runbook: &Runbook| (&runbook.name, &runbook.subject, &runbook.undo) == (name, subject, undo);
        match self.runbooks.list.iter().position(is_same) {
            _ if undo.is_empty() => self.leave(open, "it has no undo"),
            _ if self.policy.mode == Mode::Observe => self.leave(open, "the node is now in observe mode"),
            Some(index) => self.start_undo(index, None),
            None => {
                let why = format!("the configuration no longer has its undo command: {}", undo.join(" "));
                self.fail_undo(open, &why);
                self.journal_event(subject, Some(name), Event::UndoRan, Outcome::Failed, &why);
            }
        }
    }

    /// Ends a runbook's run without undoing its step, and pages. The step is not known to have helped.
    fn leave(&mut self, open: &Transaction, because: &str) {
        let Runbook { name, subject, .. } = &open.runbook;
        self.runbooks.saved.transaction = None;
        let outcome = if open.failure.is_some() { Outcome::Failed } else { Outcome::Unconfirmed };
        let why = open.failure.as_ref().map_or(because.to_owned(), |failure| format!("{failure}, and {because}"));
        self.journal_event(subject, Some(name), Event::Left, outcome, &why);
        self.page_failure(FAILED, open, &format!("It was not undone, because {because}"));
    }

    /// Keeps the change of a runbook that helped, and ends the transaction and its episode. The ladder steps that
    /// failed earlier are refunded to the subject's repair budget. Otherwise, if the fault returned, the ladder would
    /// use up the budget before the runbook could run again. Those steps still count towards the daily limits.
    fn keep(&mut self, open: &Transaction) {
        let name = &open.runbook.subject;
        let had_fault = !open.healthy_before.contains(&name.to_string());
        self.runbooks.saved.transaction = None;
        self.runbooks.start_over(|other| {
            other.name == open.runbook.name || (had_fault && other.subject == *name && !other.preventive)
        });
        self.journal_event(name, Some(&open.runbook.name), Event::Kept, Outcome::Ok, "");
        self.renew_case(name, false);
        let subject = self.subjects.get_mut(name).expect("the subject was just verified");
        if had_fault {
            let steps = (0..).zip(&subject.policy.ladder).filter(|(_, step)| step.action.kind() != ActionKind::Page);
            let failed: u32 = steps.map(|(number, _)| u32::from(subject.ledger.has_tried(Rung(number)))).sum();
            subject.ledger.tokens = (subject.ledger.tokens + failed).min(subject.policy.budget.capacity);
            subject.ledger.reset_ladder();
            subject.unjudged = None;
            self.enter(name, State::Healthy, "runbook_helped");
        }
        self.journal_ledger(name);
        self.new_episode(name);
    }
}
