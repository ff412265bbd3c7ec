//! Proposes a runbook's step or its undo to the kernel, and follows up on the result.

use super::super::facts::{SetbackKind, Undo};
use super::super::{State, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::FaultClass;
use crate::protocol::kernel::{CommandEnd, Proposal, Sequel};
use crate::protocol::policy::Mode;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{Order, Phase, Transaction};
use crate::protocol::runbook::verification::{Health, Verification};
use crate::protocol::statement::Outcome;
use crate::protocol::types::{Incarnation, SubjectName};
use crate::protocol::why::Why;

impl<C: StatementCodec> Warden<C> {
    pub(super) fn propose_runbook(&mut self, name: &SubjectName, proposal: &Proposal) {
        if self.policy.mode == Mode::Observe {
            if self.kernel.record_would_run(proposal).is_ok() {
                self.note_fault(name, proposal.class);
                self.renew_case(name, true);
            }
        } else if self.kernel.authorise_runbook(proposal, self.healthy_before(name)).is_ok() {
            self.command_started(name, proposal.class, false);
        }
    }

    pub(super) fn propose_order(&mut self, name: &SubjectName, order: &Order) {
        let class = self.class_of(self.subject(name));
        if self.kernel.authorise_order(class, self.healthy_before(name)).is_ok() {
            self.command_started(name, class, order.undo);
        }
    }

    pub(super) fn propose_undo(&mut self, name: &SubjectName, index: usize) {
        let class = self.class_of(self.subject(name));
        if self.kernel.authorise_undo(index, class).is_ok() {
            self.command_started(name, class, true);
        }
    }

    /// The subjects that a step on `name` may be blamed for.
    fn healthy_before(&self, name: &SubjectName) -> Vec<String> {
        let is_healthy = |subject: &&Subject| {
            self.health(subject) == Health::Healthy && (subject.name == *name || !self.is_unsteady(subject))
        };
        self.subjects().filter(is_healthy).map(|subject| subject.name.to_string()).collect()
    }

    fn command_started(&mut self, name: &SubjectName, class: FaultClass, is_undo: bool) {
        if !is_undo && self.agreed_fault(self.subject(name)).is_some() {
            self.note_repair(name);
        }
        self.note_fault(name, class);
        if !matches!(self.subject(name).state, State::Held(_) | State::Operator(_)) {
            self.enter(name, State::Healthy, Why::Runbook);
        }
    }

    /// Notes what a command has done, if one has ended.
    pub(in super::super) fn command_ended(&mut self, end: Option<CommandEnd>) {
        let Some(CommandEnd { open, outcome, detail, sequel, class, run, intent }) = end else { return };
        let Runbook { name: runbook, subject: name, .. } = &open.runbook;
        self.note_fault(name, class);
        if self.kernel.runbooks().saved.open(runbook).is_none() {
            self.runbooks.verifications.remove(runbook);
        }

        match sequel {
            Some(Sequel::Undone) => self.note_failure(&open, Undo::Done),
            Some(Sequel::UndoFailed) => self.note_failure(&open, Undo::Failed(self.runbooks.quoted(&detail))),
            Some(Sequel::Declined(times)) => {
                let why = format!("It was cancelled {times} times: {}", self.runbooks.quoted(&detail));
                self.decline(name, vec![runbook.clone()], why);
            }
            None => {}
        }

        if outcome != Outcome::Aborted {
            self.forget_evidence(&open, run, outcome);
            self.note_restart(name, class, intent);
            self.reset_case(name, true);
        }
    }

    /// Discards what was seen of the subject before the command of `acted`, because it says nothing about the result.
    fn forget_evidence(&mut self, acted: &Transaction, run: Incarnation, outcome: Outcome) {
        let Runbook { name, subject, preventive, .. } = &acted.runbook;
        let is_unwinding = acted.phase == Phase::Undoing && outcome == Outcome::Ok && !preventive;
        let fresh = if is_unwinding { Verification::after_undo() } else { Verification::after_step(run) };
        self.runbooks.verifications.remove(name);
        for open in self.kernel.runbooks().saved.chain(subject) {
            self.runbooks.verifications.insert(open.runbook.name.clone(), fresh);
        }
    }

    pub(super) fn note_failure(&mut self, open: &Transaction, undo: Undo) {
        let Runbook { name, subject, .. } = &open.runbook;
        let why = open.failure.clone().unwrap_or_else(|| "its effect is unknown".to_owned());
        self.note_setback(subject, SetbackKind::RunbookFailed { name: name.clone(), why, undo });
    }
}
