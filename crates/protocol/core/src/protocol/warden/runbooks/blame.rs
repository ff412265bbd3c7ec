//! Decides whether a runbook's step harmed a subject that was healthy before it.
//!
//! A fault that begins soon after a step is blamed on it, and the step is undone. That also tests the blame: if the
//! other subject stays down without the step, the two faults only coincided, and the runbook may start again.

use super::super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::Attestation;
use crate::protocol::markers::CliReport as _;
use crate::protocol::policy::SubjectKind;
use crate::protocol::runbook::entry::RunbookTransaction;
use crate::protocol::runbook::verification::SampledHealth;
use crate::protocol::types::{SubjectName, Timestamp};
use std::time::Duration;

/// Another subject's fault is blamed on a step only if it begins this soon after it.
pub(super) const BLAME_WINDOW: Duration = Duration::from_secs(60);
/// How long the other subject gets to recover after the undo. By default that includes a restart or a tick.
const RECOVERY_TIME: Duration = Duration::from_secs(120);

/// A runbook's step that is suspected of having harmed another subject.
#[derive(Clone, Debug, Hash)]
pub(super) struct BlamedStep {
    harmed: SubjectName,
    undone_at: Option<Timestamp>,
}

impl<C: StatementCodec> Warden<C> {
    /// A subject that was healthy before the step and fails now.
    pub(super) fn newly_failing_subject(&self, transaction: &RunbookTransaction) -> Option<SubjectName> {
        // For a k3s runbook, ignore failing personas. They run outside k3s, so their failures must not undo a step that
        // fixed k3s.
        let is_for_k3s = self.subject(&transaction.runbook.subject).policy.kind == SubjectKind::K3s;
        let fails = |subject: &&Subject| {
            let is_excused = || {
                (is_for_k3s && subject.policy.kind.persona().is_some())
                    || self.kernel.is_held_or_stopped(subject)
                    || self.has_unrelated_cause(subject, transaction)
            };
            matches!(self.health_for_runbooks(subject), SampledHealth::Failing | SampledHealth::Dead) && !is_excused()
        };
        let mut failing = self.subjects().filter(fails).map(|subject| subject.name.clone());
        failing.find(|name| transaction.healthy_before.contains(&name.to_string()))
    }

    /// Whether a quorum has found another cause for a subject's fault than the step of `transaction`: a CLI update, or
    /// the precondition of one of its own runbooks.
    fn has_unrelated_cause(&self, subject: &Subject, transaction: &RunbookTransaction) -> bool {
        let has_runbook =
            || self.kernel.runbooks().for_subject(&subject.name).any(|(index, _)| self.runbook_applies(subject, index));
        subject.name != transaction.runbook.subject
            && (self.kernel.quorum_reports(subject, Attestation::blames_update) || has_runbook())
    }

    /// Removes the other subjects that are still healthy from the transaction's `healthy_before`, so that a later
    /// failure of theirs is not blamed on its step.
    pub(super) fn unwatch_healthy_subjects(&mut self, transaction: &RunbookTransaction) {
        let others = self.subjects().filter(|other| other.name != transaction.runbook.subject);
        let healthy = others.filter(|other| self.health_for_runbooks(other) == SampledHealth::Healthy);
        let healthy: Vec<_> = healthy.map(|other| other.name.to_string()).collect();
        if let Some(watched) = self.kernel.healthy_before_mut(&transaction.runbook.name) {
            watched.retain(|name| !healthy.contains(name));
        }
    }

    /// Records that the step of `transaction` may have harmed another subject, so that the blame can be
    /// checked after the undo. Only an automatic runbook for a fault is recorded, and only if it has an undo.
    pub(super) fn blame_step(&mut self, transaction: &RunbookTransaction, harmed: &SubjectName) {
        if transaction.charged && transaction.had_fault() && !transaction.runbook.undo.is_empty() {
            self.runbook_proposer
                .blamed
                .insert(transaction.runbook.name.clone(), BlamedStep { harmed: harmed.clone(), undone_at: None });
        }
    }

    /// Lets the undone runbooks of a subject start again, if the subject that they were blamed for harming still
    /// fails [`RECOVERY_TIME`] after the undo. The blame is also forgotten once that subject is healthy.
    pub(super) fn rearm_wrongly_blamed_runbooks(&mut self) {
        for (name, mut blame) in std::mem::take(&mut self.runbook_proposer.blamed) {
            let Some(index) = self.kernel.runbooks().index_of(&name) else { continue };
            let applied = self.kernel.runbooks().saved.applied.clone();
            if applied.contains(&name) {
                blame.undone_at = None;
            } else if blame.undone_at.is_none() {
                blame.undone_at = Some(self.now());
            }

            match self.health_for_runbooks(self.subject(&blame.harmed)) {
                SampledHealth::Healthy => {}
                SampledHealth::Failing | SampledHealth::Dead
                    if blame.undone_at.is_some_and(|at| self.now() >= at + RECOVERY_TIME) =>
                {
                    let subject = self.kernel.runbooks().configured[index].subject.clone();
                    self.rearm_runbooks(|other| {
                        other.subject == subject && !other.undo.is_empty() && !applied.contains(&other.name)
                    });
                }
                _ => {
                    self.runbook_proposer.blamed.insert(name, blame);
                }
            }
        }
    }
}
