//! Runs a runbook's step and its undo, which are its *commands*. Proposers judge the step in between.
//!
//! | phase | event | next |
//! |---|---|---|
//! | Running | the step did not start | ended; it does not count towards the daily limits |
//! | Running | the step succeeded, or its result was lost | Verifying |
//! | Running | the step failed or timed out | UndoDue |
//! | Verifying, UndoDue | a proposer says so | the other one, or ended |
//! | UndoDue | a proposer says so, or the operator | Undoing |
//! | Undoing | the undo did not start | as before; after `MAX_ABORTS` in a row, ended: the subject is held |
//! | Undoing | the undo succeeded | ended: undone |
//! | Undoing | the undo's result was lost | UndoLost, which a proposer can only end |
//! | Undoing | the undo failed or timed out | ended: the subject is held |
//!
//! A command runs only after its INTENT is on disk, and never twice (rule S2). The step's INTENT holds the undo command.
//! Just before the step, the executor checks that the unit has not restarted (rule S3) and that the precondition holds.
//!
//! The safety properties hold for runbooks as follows:
//!
//! * **S1, S4** Each voter signs a *ballot* with its fault class, its check results and its model's answer. The ballot
//!   names the episode, a nonce, the incarnation and the question's digest. It counts for 3 s, and only while that
//!   agent's latest heartbeat reports the same fault. A persona's own vendor has no ballot on a runbook that models
//!   choose. A preventive runbook needs no fault, and the operator's order needs no ballots.
//! * **S3** The executor checks the incarnation and the precondition before the step. A plain unit in a crash loop
//!   keeps changing its incarnation, so there the ballots and the step apply to any incarnation of that loop. The undo
//!   belongs to the same transaction, so it needs no new vote and applies to any incarnation.
//! * **S5** The step and the undo each take a repair slot. The safety kernel starts no ladder step while a command runs
//!   on the subject. The proposers also wait for the verification, except that of a preventive runbook, and except for
//!   the copy of a damaged datastore. The node keeps its fleet slot while an undo may follow.
//! * **S6** A runbook is charged to the daily limits, even if it helps.
//! * **S7** A request holds only a step number: 1000 plus twice the runbook's index, plus 1 for the undo. If the
//!   configured undo no longer equals the journaled one, the undo fails.
//! * **S9** Question, answers, ballots and verdict are in receipts.
//! * **S10** Time without a quorum's verdict does not count as healthy.

mod commands;
mod entries;

pub use commands::{CommandEnd, Sequel};

use super::{Denial, Kernel, Proposal, Subject, Trusted};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::entry::{Authority, Event, Mark, Order, Phase, Saved, Transaction};
use crate::protocol::runbook::{Runbook, fault_in};
use crate::protocol::statement::{Outcome, Receipt, ReceiptKind};
use crate::protocol::types::{SubjectName, Timestamp};
use commands::Command;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_policy::steps::RunbookStep;

const BY_OPERATOR: &str = "the operator ordered the undo";

/// The kernel never hands out a mutable reference to it, so the public fields can only be read.
#[derive(Clone, Debug, Default, Hash)]
pub struct Runbooks {
    pub list: Arc<[Runbook]>,
    pub saved: Saved,
    /// `saved` as it was last written to the journal.
    journaled: Saved,
    /// How many receipts have been written since the last one that recorded `saved`.
    pub(super) receipts_since: usize,
    /// The operator's request to run or undo a runbook, and when it was made.
    pub order: Option<(Order, Timestamp)>,
    command: Option<Command>,
    /// After an abort, the earliest time for an undo, or for a step that has no cool-down.
    pub retry_from: Timestamp,
    /// Until this time, a command whose result was lost keeps its slot, because it may still be starting.
    pub interrupted_until: Timestamp,
    /// How many times in a row each runbook's command was aborted before it started.
    aborts: BTreeMap<String, u32>,
}

impl Runbooks {
    /// A subject's runbooks, with their indexes.
    pub fn of(&self, subject: &SubjectName) -> impl Iterator<Item = (usize, &Runbook)> {
        self.list.iter().enumerate().filter(move |(_, runbook)| runbook.subject == *subject)
    }

    pub fn index_of(&self, name: &str) -> Option<usize> {
        self.list.iter().position(|runbook| runbook.name == name)
    }

    /// The runbook whose command is running for `subject`, or for any subject if that is `None`.
    pub fn running(&self, subject: Option<&SubjectName>) -> Option<&Runbook> {
        let open = self.saved.acting().filter(|_| self.command.is_some())?;
        subject.is_none_or(|subject| *subject == open.runbook.subject).then_some(&open.runbook)
    }

    pub(super) fn holds_slot(&self, now: Timestamp, act_timeout: Duration) -> bool {
        now < self.interrupted_until || self.command.as_ref().is_some_and(|it| now < it.started_at + act_timeout)
    }

    fn enter(&mut self, runbook: &str, phase: Phase, failure: Option<String>) {
        if let Some(open) = self.saved.open_mut(runbook) {
            open.phase = phase;
            open.failure = failure;
        }
    }

    fn close(&mut self, runbook: &str) {
        self.saved.transactions.retain(|open| open.runbook.name != runbook);
    }

    /// The runbook's transaction, unless its command is running.
    fn idle(&self, runbook: &str) -> Option<&Transaction> {
        self.saved.open(runbook).filter(|_| self.running(None).is_none_or(|running| running.name != runbook))
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub fn runbooks(&self) -> &Runbooks {
        &self.runbooks
    }

    pub(super) fn runbook(&self, index: usize) -> Result<(&Runbook, &Subject<P>), Denial> {
        let runbook = self.runbooks.list.get(index).ok_or(Denial::NoSuchRunbook)?;
        Ok((runbook, self.subjects.get(&runbook.subject).ok_or(Denial::NoSuchRunbook)?))
    }

    /// The node runs one command at a time, so runbooks take at most one slot. One whose result was lost counts too.
    pub fn is_busy_for_command(&self, subject: &Subject<P>) -> bool {
        self.is_busy(subject) || self.runbooks.command.is_some() || self.now < self.runbooks.interrupted_until
    }

    /// The executor's handling of the unit depends on `class`, so that must be UNKNOWN or a fault that was shown.
    fn check_command(&self, subject: &Subject<P>, class: FaultClass) -> Result<(), Denial> {
        self.check_may_act(subject)?;
        if self.is_busy_for_command(subject) {
            return Err(Denial::Busy);
        }

        let is_shown = class == FaultClass::Unknown
            || (class == FaultClass::Crash && self.is_looping_service(subject))
            || self.quorum_reports(subject, |verdict| fault_in(verdict) == Some(class));
        if is_shown { Ok(()) } else { Err(Denial::NoFault) }
    }

    fn check_run(&self, index: usize, class: FaultClass) -> Result<(&Runbook, &Subject<P>), Denial> {
        let (runbook, subject) = self.runbook(index)?;
        self.check_command(subject, class)?;
        if self.runbooks.saved.open(&runbook.name).is_some() {
            Err(Denial::Busy)
        } else if self.is_with_operator(subject) {
            Err(Denial::Operator)
        } else {
            Ok((runbook, subject))
        }
    }

    /// Starts a runbook that a quorum wants. `healthy_before` is only stored, for the judgement of its step.
    pub fn authorise_runbook(&mut self, proposal: &Proposal, healthy_before: Vec<String>) -> Result<(), Denial> {
        let authority = self.quorum_for(proposal)?;
        let (runbook, subject) = self.check_run(proposal.index, proposal.class)?;
        self.can_pay_runbook(subject, runbook)?;
        self.check_runbook_cool_down(subject, runbook)?;

        self.start_run(proposal.index, proposal.class, authority, healthy_before);
        Ok(())
    }

    /// Observe mode: records the runbook that would have run.
    pub fn record_would_run(&mut self, proposal: &Proposal) -> Result<(), Denial> {
        let authority = self.quorum_for(proposal)?;
        if !self.journal.is_usable() {
            return Err(Denial::Journal);
        }
        if self.policy.mode != Mode::Observe {
            return Err(Denial::OtherMode);
        }

        let runbook = self.runbooks.list[proposal.index].clone();
        self.runbooks.saved.marks.insert(runbook.name.clone(), Mark::Observed);
        let step = RunbookStep { index: proposal.index, undo: false };
        let blank = self.runbook_receipt(&runbook.subject, ReceiptKind::WouldAct, step, proposal.class);

        let name = runbook.name.clone();
        let event = Event::Started { runbook: Box::new(runbook), authority };
        self.append_entry(Receipt { outcome: Some(Outcome::WouldAct), ..blank }, Some(&name), event);
        Ok(())
    }

    /// Stores the operator's order until a proposer has it carried out or dropped.
    pub fn take_runbook_order(&mut self, _: Trusted, order: Order) {
        self.runbooks.order = Some((order, self.now));
    }

    pub fn drop_runbook_order(&mut self) {
        self.runbooks.order = None;
    }

    /// Carries out the operator's order. It needs no ballots, and costs no budget.
    pub fn authorise_order(&mut self, class: FaultClass, healthy_before: Vec<String>) -> Result<(), Denial> {
        let (order, _) = self.runbooks.order.clone().ok_or(Denial::NoOrder)?;
        let index = self.runbooks.index_of(&order.runbook).ok_or(Denial::NoSuchRunbook)?;
        if order.undo {
            let (runbook, subject) = self.runbook(index)?;
            self.check_command(subject, class)?;
            if runbook.undo.is_empty() || !self.runbooks.saved.applied.contains(&runbook.name) {
                return Err(Denial::NothingToUndo);
            }
            self.start_undo(index, class, Some(order));
        } else {
            self.check_run(index, class)?;
            self.start_run(index, class, Authority::Operator(order), healthy_before);
        }

        self.runbooks.order = None;
        Ok(())
    }

    /// Starts the undo of a step that has run, if the configuration still has the undo command of its INTENT.
    pub fn authorise_undo(&mut self, index: usize, class: FaultClass) -> Result<(), Denial> {
        let (runbook, subject) = self.runbook(index)?;
        self.check_command(subject, class)?;

        let is_due = self.runbooks.saved.open(&runbook.name).is_some_and(|open| {
            open.phase == Phase::UndoDue && open.runbook.subject == runbook.subject && open.runbook.undo == runbook.undo
        });
        if !is_due || runbook.undo.is_empty() {
            return Err(Denial::NothingToUndo);
        }
        if self.now < self.runbooks.retry_from {
            return Err(Denial::CoolDown);
        }

        self.start_undo(index, class, None);
        Ok(())
    }

    fn start_run(&mut self, index: usize, class: FaultClass, authority: Authority, healthy_before: Vec<String>) {
        let runbook = self.runbooks.list[index].clone();
        let saved_before = self.runbooks.saved.clone();
        let charged = matches!(authority, Authority::Quorum { .. });
        if charged {
            self.charge_runbook(&runbook);
        }

        let event = Event::Started { runbook: Box::new(runbook.clone()), authority };
        let saved = &mut self.runbooks.saved;
        saved.marks.insert(runbook.name.clone(), Mark::Tried);
        if !runbook.undo.is_empty() && !saved.applied.contains(&runbook.name) {
            saved.applied.push(runbook.name.clone());
        }
        saved.transactions.push(Transaction { runbook, phase: Phase::Running, healthy_before, charged, failure: None });
        self.start_command(RunbookStep { index, undo: false }, class, event, saved_before);
    }

    fn start_undo(&mut self, index: usize, class: FaultClass, order: Option<Order>) {
        let runbook = self.runbooks.list[index].clone();
        let saved_before = self.runbooks.saved.clone();
        let phase = Phase::Undoing;
        let failure = order.as_ref().map(|_| BY_OPERATOR.to_owned());

        match saved_before.open(&runbook.name) {
            Some(open) => self.runbooks.enter(&runbook.name, phase, failure.or(open.failure.clone())),
            None => {
                let open = Transaction { runbook, phase, healthy_before: Vec::new(), charged: false, failure };
                self.runbooks.saved.transactions.push(open);
            }
        }
        self.start_command(RunbookStep { index, undo: true }, class, Event::UndoStarted(order), saved_before);
    }

    /// Records a proposer's judgement of a step. An undo that may have run never becomes due again.
    pub fn judge_runbook(&mut self, runbook: &str, phase: Phase, failure: Option<String>) {
        let Some(open) = self.runbooks.idle(runbook) else { return };
        let may_have_been_undone = matches!(open.phase, Phase::Undoing | Phase::UndoLost);
        if phase == open.phase || (matches!(phase, Phase::Verifying | Phase::UndoDue) && !may_have_been_undone) {
            self.runbooks.enter(runbook, phase, failure);
        }
    }

    /// Ends a runbook's transaction, unless its command is running. Returns its subject.
    pub fn close_runbook(&mut self, runbook: &str) -> Option<SubjectName> {
        let subject = self.runbooks.idle(runbook)?.runbook.subject.clone();
        self.runbooks.close(runbook);
        Some(subject)
    }

    /// Ends a transaction whose undo has failed. Holds its subject, because other repairs do not expect a partly undone
    /// step.
    pub fn give_up_undo(&mut self, runbook: &str) {
        if let Some(subject) = self.close_runbook(runbook) {
            self.hold_until_released(&subject, format!("the undo of runbook {runbook} failed"));
        }
    }

    /// The kernel only stores the marks, for the proposers.
    pub fn marks_mut(&mut self) -> &mut BTreeMap<String, Mark> {
        &mut self.runbooks.saved.marks
    }

    /// The same holds for the subjects that were healthy before a step.
    pub fn healthy_before_mut(&mut self, runbook: &str) -> Option<&mut Vec<String>> {
        Some(&mut self.runbooks.saved.open_mut(runbook)?.healthy_before)
    }
}
