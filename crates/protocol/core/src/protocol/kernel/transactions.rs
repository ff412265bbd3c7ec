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
//! A command runs only after its INTENT is on disk, and never twice (rule S2). The step's INTENT holds the undo
//! command. Just before the step, the executor checks that the unit has not restarted (rule S3) and that the
//! precondition holds.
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

pub use commands::{RunbookCommandEnd, RunbookFate};

use super::{Kernel, ProposalDenial, RunbookProposal, SubjectRecord, TrustedInput};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::entry::{
    RunbookAuthority, RunbookEvent, RunbookMark, RunbookOrder, RunbookTransaction, SavedRunbookState, TransactionPhase,
};
use crate::protocol::runbook::{Runbook, reported_fault};
use crate::protocol::statement::{ActionOutcome, Receipt, ReceiptKind};
use crate::protocol::types::{SubjectName, Timestamp};
use commands::RunbookCommand;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_policy::steps::RunbookStep;

const ORDERED_UNDO_REASON: &str = "the operator ordered the undo";

/// The node's runbooks, their open transactions, and the command that is running.
///
/// The kernel never hands out a mutable reference to this type, so its public fields can only be read.
#[derive(Clone, Debug, Default, Hash)]
pub struct RunbookStore {
    pub configured: Arc<[Runbook]>,
    /// The state that survives a restart of the warden.
    pub saved: SavedRunbookState,
    /// `saved` as it was last written to the journal.
    journaled: SavedRunbookState,
    /// How many receipts have been written since the last one that recorded `saved`.
    pub(super) receipts_since_save: usize,
    /// The operator's request to run or undo a runbook, and when it was made.
    pub operator_order: Option<(RunbookOrder, Timestamp)>,
    command: Option<RunbookCommand>,
    /// After an abort, the earliest time for an undo, or for a step that has no cool-down.
    pub retry_from: Timestamp,
    /// Until this time, a command whose result was lost keeps its slot, because it may still be starting.
    pub interrupted_until: Timestamp,
    /// How many times in a row each runbook's command was aborted before it started.
    aborts_in_a_row: BTreeMap<String, u32>,
}

impl RunbookStore {
    /// A subject's runbooks, with their indexes.
    pub fn for_subject(&self, subject: &SubjectName) -> impl Iterator<Item = (usize, &Runbook)> {
        self.configured.iter().enumerate().filter(move |(_, runbook)| runbook.subject == *subject)
    }

    pub fn index_of(&self, name: &str) -> Option<usize> {
        self.configured.iter().position(|runbook| runbook.name == name)
    }

    /// The runbook whose command is running for `subject`, or for any subject if that is `None`.
    pub(crate) fn running_runbook(&self, subject: Option<&SubjectName>) -> Option<&Runbook> {
        let transaction = self.saved.running_transaction()?;
        let is_for_subject = subject.is_none_or(|subject| *subject == transaction.runbook.subject);
        if self.command.is_some() && is_for_subject { Some(&transaction.runbook) } else { None }
    }

    /// Whether a runbook's command occupies a repair slot, or may still do so after its result was lost.
    pub(super) fn holds_slot(&self, now: Timestamp, act_timeout: Duration) -> bool {
        now < self.interrupted_until
            || self.command.as_ref().is_some_and(|command| now < command.started_at + act_timeout)
    }

    fn set_phase(&mut self, runbook: &str, phase: TransactionPhase, failure: Option<String>) {
        if let Some(transaction) = self.saved.transaction_mut(runbook) {
            transaction.phase = phase;
            transaction.failure = failure;
        }
    }

    fn close_transaction(&mut self, runbook: &str) {
        self.saved.transactions.retain(|transaction| transaction.runbook.name != runbook);
    }

    /// The runbook's transaction, unless its command is running.
    fn idle_transaction(&self, runbook: &str) -> Option<&RunbookTransaction> {
        let is_running = self.running_runbook(None).is_some_and(|running| running.name == runbook);
        if is_running { None } else { self.saved.transaction(runbook) }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub fn runbooks(&self) -> &RunbookStore {
        &self.runbooks
    }

    pub(super) fn runbook_and_subject(&self, index: usize) -> Result<(&Runbook, &SubjectRecord<P>), ProposalDenial> {
        let runbook = self.runbooks.configured.get(index).ok_or(ProposalDenial::NoSuchRunbook)?;
        let subject = self.subjects.get(&runbook.subject).ok_or(ProposalDenial::NoSuchRunbook)?;
        Ok((runbook, subject))
    }

    /// Whether a runbook's step or undo must wait. The node runs one command at a time, so runbooks take at most one
    /// slot. A command whose result was lost counts too.
    pub(crate) fn is_busy_for_command(&self, subject: &SubjectRecord<P>) -> bool {
        self.is_busy(subject) || self.runbooks.command.is_some() || self.now < self.runbooks.interrupted_until
    }

    /// Checks the conditions that a runbook's step and its undo share. The executor's handling of the unit depends on
    /// `class`, so that must be UNKNOWN, or a fault that systemd or a quorum has shown.
    fn check_command_allowed(&self, subject: &SubjectRecord<P>, class: FaultClass) -> Result<(), ProposalDenial> {
        self.check_may_act(subject)?;
        if self.is_busy_for_command(subject) {
            return Err(ProposalDenial::Busy);
        }

        let is_shown = class == FaultClass::Unknown
            || (class == FaultClass::Crash && self.is_crash_looping_service(subject))
            || self.quorum_reports(subject, |verdict| reported_fault(verdict) == Some(class));
        if is_shown { Ok(()) } else { Err(ProposalDenial::NoFault) }
    }

    /// Checks that the step of the runbook at `index` may start, apart from ballots and budgets: that runbook is not
    /// open already, and the operator has not held or stopped its subject. Returns the runbook and its subject.
    fn check_runbook_step(
        &self,
        index: usize,
        class: FaultClass,
    ) -> Result<(&Runbook, &SubjectRecord<P>), ProposalDenial> {
        let (runbook, subject) = self.runbook_and_subject(index)?;
        self.check_command_allowed(subject, class)?;
        if self.runbooks.saved.transaction(&runbook.name).is_some() {
            Err(ProposalDenial::Busy)
        } else if self.is_held_or_stopped(subject) {
            Err(ProposalDenial::Operator)
        } else {
            Ok((runbook, subject))
        }
    }

    /// Starts a runbook if a quorum's ballots and the limits allow it. The kernel only stores `healthy_before`, for the
    /// proposers that judge the step.
    pub fn authorise_runbook(
        &mut self,
        proposal: &RunbookProposal,
        healthy_before: Vec<String>,
    ) -> Result<(), ProposalDenial> {
        let authority = self.check_ballot_quorum(proposal)?;
        let (runbook, subject) = self.check_runbook_step(proposal.index, proposal.class)?;
        self.check_runbook_budgets(subject, runbook)?;
        self.check_runbook_cool_down(subject, runbook)?;

        self.start_runbook_step(proposal.index, proposal.class, authority, healthy_before);
        Ok(())
    }

    /// Observe mode: records the runbook that would have run.
    pub fn record_would_run(&mut self, proposal: &RunbookProposal) -> Result<(), ProposalDenial> {
        let authority = self.check_ballot_quorum(proposal)?;
        if !self.journal.is_usable() {
            return Err(ProposalDenial::Journal);
        }
        if self.policy.mode != Mode::Observe {
            return Err(ProposalDenial::OtherMode);
        }

        let runbook = self.runbooks.configured[proposal.index].clone();
        self.runbooks.saved.marks.insert(runbook.name.clone(), RunbookMark::Observed);
        let step = RunbookStep { index: proposal.index, undo: false };
        let blank = self.blank_runbook_receipt(&runbook.subject, ReceiptKind::WouldAct, step, proposal.class);

        let name = runbook.name.clone();
        let event = RunbookEvent::Started { runbook: Box::new(runbook), authority };
        self.append_runbook_entry(Receipt { outcome: Some(ActionOutcome::WouldAct), ..blank }, Some(&name), event);
        Ok(())
    }

    /// Stores the operator's order until a proposer asks to carry it out or to drop it.
    pub(crate) fn store_runbook_order(&mut self, _: TrustedInput, order: RunbookOrder) {
        self.runbooks.operator_order = Some((order, self.now));
    }

    pub fn drop_runbook_order(&mut self) {
        self.runbooks.operator_order = None;
    }

    /// Carries out the operator's order. It needs no ballots, and costs no budget.
    pub fn authorise_runbook_order(
        &mut self,
        class: FaultClass,
        healthy_before: Vec<String>,
    ) -> Result<(), ProposalDenial> {
        let (order, _) = self.runbooks.operator_order.clone().ok_or(ProposalDenial::NoOrder)?;
        let index = self.runbooks.index_of(&order.runbook).ok_or(ProposalDenial::NoSuchRunbook)?;
        if order.undo {
            let (runbook, subject) = self.runbook_and_subject(index)?;
            self.check_command_allowed(subject, class)?;
            if runbook.undo.is_empty() || !self.runbooks.saved.applied.contains(&runbook.name) {
                return Err(ProposalDenial::NothingToUndo);
            }
            self.start_undo(index, class, Some(order));
        } else {
            self.check_runbook_step(index, class)?;
            self.start_runbook_step(index, class, RunbookAuthority::Operator(order), healthy_before);
        }

        self.runbooks.operator_order = None;
        Ok(())
    }

    /// Starts the undo of a step that has run, if the configuration still has the undo command of its INTENT.
    pub fn authorise_undo(&mut self, index: usize, class: FaultClass) -> Result<(), ProposalDenial> {
        let (runbook, subject) = self.runbook_and_subject(index)?;
        self.check_command_allowed(subject, class)?;

        let is_due = self.runbooks.saved.transaction(&runbook.name).is_some_and(|transaction| {
            transaction.phase == TransactionPhase::UndoDue
                && transaction.runbook.subject == runbook.subject
                && transaction.runbook.undo == runbook.undo
        });
        if !is_due || runbook.undo.is_empty() {
            return Err(ProposalDenial::NothingToUndo);
        }
        if self.now < self.runbooks.retry_from {
            return Err(ProposalDenial::CoolDown);
        }

        self.start_undo(index, class, None);
        Ok(())
    }

    /// Opens the runbook's transaction and appends the INTENT of its step. Only a run that a quorum authorised is
    /// charged.
    fn start_runbook_step(
        &mut self,
        index: usize,
        class: FaultClass,
        authority: RunbookAuthority,
        healthy_before: Vec<String>,
    ) {
        let runbook = self.runbooks.configured[index].clone();
        let saved_before = self.runbooks.saved.clone();
        let charged = matches!(authority, RunbookAuthority::Quorum { .. });
        if charged {
            self.charge_runbook(&runbook);
        }

        let event = RunbookEvent::Started { runbook: Box::new(runbook.clone()), authority };
        let saved = &mut self.runbooks.saved;
        saved.marks.insert(runbook.name.clone(), RunbookMark::Tried);
        if !runbook.undo.is_empty() && !saved.applied.contains(&runbook.name) {
            saved.applied.push(runbook.name.clone());
        }
        saved.transactions.push(RunbookTransaction {
            runbook,
            phase: TransactionPhase::Running,
            healthy_before,
            charged,
            failure: None,
        });
        self.start_command(RunbookStep { index, undo: false }, class, event, saved_before);
    }

    /// Appends the INTENT of a runbook's undo. Opens a new transaction if the step's own has already ended.
    fn start_undo(&mut self, index: usize, class: FaultClass, order: Option<RunbookOrder>) {
        let runbook = self.runbooks.configured[index].clone();
        let saved_before = self.runbooks.saved.clone();
        let phase = TransactionPhase::Undoing;
        let failure = order.as_ref().map(|_| ORDERED_UNDO_REASON.to_owned());

        match saved_before.transaction(&runbook.name) {
            Some(transaction) => self.runbooks.set_phase(&runbook.name, phase, failure.or(transaction.failure.clone())),
            None => {
                let transaction =
                    RunbookTransaction { runbook, phase, healthy_before: Vec::new(), charged: false, failure };
                self.runbooks.saved.transactions.push(transaction);
            }
        }
        self.start_command(RunbookStep { index, undo: true }, class, RunbookEvent::UndoStarted(order), saved_before);
    }

    /// Moves a runbook's transaction to `phase` and stores why its step failed, if it did. Does nothing while its
    /// command runs. The phase can change only to `Verifying` or `UndoDue`, and not once an undo may have run.
    pub fn record_runbook_judgement(&mut self, runbook: &str, phase: TransactionPhase, failure: Option<String>) {
        let Some(transaction) = self.runbooks.idle_transaction(runbook) else { return };
        let may_have_been_undone = matches!(transaction.phase, TransactionPhase::Undoing | TransactionPhase::UndoLost);
        let is_allowed_change =
            matches!(phase, TransactionPhase::Verifying | TransactionPhase::UndoDue) && !may_have_been_undone;
        if phase == transaction.phase || is_allowed_change {
            self.runbooks.set_phase(runbook, phase, failure);
        }
    }

    /// Ends a runbook's transaction, unless its command is running. Returns its subject.
    pub fn close_runbook(&mut self, runbook: &str) -> Option<SubjectName> {
        let subject = self.runbooks.idle_transaction(runbook)?.runbook.subject.clone();
        self.runbooks.close_transaction(runbook);
        Some(subject)
    }

    /// Ends a transaction whose undo has failed. Holds its subject, because other repairs do not expect a partly undone
    /// step.
    pub(crate) fn give_up_undo(&mut self, runbook: &str) {
        if let Some(subject) = self.close_runbook(runbook) {
            self.hold_until_released(&subject, format!("the undo of runbook {runbook} failed"));
        }
    }

    /// Each runbook's mark, by name. The kernel only stores the marks for the proposers, so they may change them.
    pub fn runbook_marks_mut(&mut self) -> &mut BTreeMap<String, RunbookMark> {
        &mut self.runbooks.saved.marks
    }

    /// The subjects that were healthy before this runbook's step. The kernel only stores the list for the proposers, so
    /// they may change it.
    pub fn healthy_before_mut(&mut self, runbook: &str) -> Option<&mut Vec<String>> {
        Some(&mut self.runbooks.saved.transaction_mut(runbook)?.healthy_before)
    }
}
