//! The two k3s steps that have limits of their own (rule S6 in docs/protocol.md).
//!
//! * Copying a damaged datastore also stops k3s. It repairs nothing, but keeps further starts from doing more damage.
//!   It therefore costs no budget, and runs even if the ladder is spent or a runbook is being verified. It runs once,
//!   and again only after k3s has recovered. Holds, observe mode and the cool-down apply as to any step.
//!   After a release it waits for systemd's next start, because the operator may have restored the datastore.
//! * A k3s that has long been broken for an unknown reason gets a restart only as the first step of an incident, and
//!   is retried only after a release. Without that restart, it is left to its page and its runbooks.

use super::facts::RestartBlocker;
use super::moves::EpisodeMove;
use super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{Attestation, FaultClass, Reason, Remedy};
use crate::protocol::meaning::VerdictMeaning;
use crate::protocol::policy::{Action, Mode, SubjectKind};
use crate::protocol::types::{Rung, SubjectName};
use crate::protocol::why::StateReason;

impl Subject {
    fn datastore_copy_steps(&self) -> impl Iterator<Item = Rung> {
        self.step_numbers().filter(|step| self.is_datastore_copy(*step))
    }

    /// Whether the next step for a fault that a restart may fix is a plain restart. With `assume_steps_renewed`, steps
    /// that were already tried count as available.
    fn has_restart_left(&self, assume_steps_renewed: bool) -> bool {
        let is_unused = |number: Rung| assume_steps_renewed || !self.ledger.has_tried(number);
        let mut steps = (0..).map(Rung).zip(&self.policy.ladder);
        let next = steps.find(|(number, step)| step.action.provides_remedy(Remedy::Restart) && is_unused(*number));
        next.is_some_and(|(_, step)| step.action == Action::Restart)
    }
}

impl<C: StatementCodec> Warden<C> {
    /// The copy step, if a quorum reports that k3s has exited on a damaged datastore which has not been copied yet.
    pub(super) fn due_datastore_copy(&self, subject: &Subject) -> Option<Rung> {
        let step = subject.datastore_copy_steps().find(|step| !subject.ledger.has_tried(*step))?;
        let is_damaged = |verdict: &Attestation| {
            verdict.repairable_fault() == Some(FaultClass::Crash) && verdict.reason == Reason::Datastore
        };
        let is_due = self.policy.mode == Mode::Act
            && self.kernel.quorum_reports(subject, is_damaged)
            && self.kernel.has_crashed(subject)
            && !self.kernel.is_held_or_stopped(subject)
            && self.kernel.runbooks().running_runbook(Some(&subject.name)).is_none();
        is_due.then_some(step)
    }

    /// Asks for votes on the copy, although the ladder or the budget is spent.
    pub(super) fn datastore_copy_move(&self, subject: &Subject) -> Option<EpisodeMove> {
        self.due_datastore_copy(subject)
            .map(|step| EpisodeMove::GoToStep(step.0 as usize, StateReason::DatastoreDamaged))
    }

    /// Remembers at a release which run of k3s has already exited, so that its exit triggers no copy of the datastore.
    pub(super) fn note_released_run(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let has_exited = subject.policy.kind == SubjectKind::K3s && subject.auto_restart_at().is_some();
        let run = if has_exited { subject.unit.map(|unit| unit.incarnation) } else { None };
        self.proposer_state_mut(name).downtime.released_run = run;
    }

    /// Whether the next step is the copy for an exit from before a release, and systemd is about to start k3s again.
    pub(super) fn copy_awaits_next_run(&self, subject: &Subject) -> bool {
        subject.is_datastore_copy(subject.episode.rung)
            && subject.auto_restart_at().is_some()
            && subject.proposer.downtime.released_run == subject.unit.map(|unit| unit.incarnation)
    }

    /// Allows another copy. Call this when k3s has recovered, because any later damage is new.
    pub(super) fn allow_new_datastore_copy(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let used: Vec<_> = subject.datastore_copy_steps().filter(|step| subject.ledger.has_tried(*step)).collect();
        if !used.is_empty() {
            self.kernel.mark_steps_untried(name, &used);
        }
    }

    pub(super) fn quorum_reports_unexplained(&self, subject: &Subject) -> bool {
        self.quorum_reports_meaning(subject, |meaning| meaning == VerdictMeaning::Unexplained)
    }

    /// Whether the subject's fault gets no ladder step, because that would do harm or has no prospect of helping.
    pub(super) fn is_ladder_step_withheld(&self, subject: &Subject) -> bool {
        self.repair_restraint(subject).is_some()
            || (self.quorum_reports_unexplained(subject) && self.check_trial_restart(subject, false).is_err())
    }

    /// Whether k3s may get the one restart for an unexplained fault. With `assume_steps_renewed`, steps that were
    /// already tried count as available.
    pub(super) fn check_trial_restart(
        &self,
        subject: &Subject,
        assume_steps_renewed: bool,
    ) -> Result<(), RestartBlocker> {
        if !subject.has_restart_left(true) {
            return Err(RestartBlocker::Ladder);
        }
        if subject.proposer.incidents.repairs.has_run_step {
            return Err(RestartBlocker::StepAlreadyRan);
        }
        if !subject.has_restart_left(assume_steps_renewed) {
            return Err(RestartBlocker::RestartUsed);
        }
        self.check_ladder_budgets(subject).map_err(RestartBlocker::Budget)
    }

    /// Whether k3s has a fault that only the trial restart can repair, and has used that restart. A release renews it.
    pub(super) fn has_used_trial_restart(&self, subject: &Subject) -> bool {
        let has_no_rule = |meaning| matches!(meaning, VerdictMeaning::NeedsOperator | VerdictMeaning::Unexplained);
        let blocker = self.check_trial_restart(subject, false).err();

        subject.policy.kind == SubjectKind::K3s
            && !subject.state.is_committed()
            && self.quorum_reports_meaning(subject, has_no_rule)
            && matches!(blocker, Some(RestartBlocker::StepAlreadyRan | RestartBlocker::RestartUsed))
    }
}
