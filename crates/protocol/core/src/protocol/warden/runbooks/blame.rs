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
    pub(super) fn newly_failing_subject(&self, open: &RunbookTransaction) -> Option<SubjectName> {
        // For a k3s runbook, ignore failing personas. They run outside k3s, so their failures must not undo a step that
        // fixed k3s.
        let is_for_k3s = self.subject(&open.runbook.subject).policy.kind == SubjectKind::K3s;
        let fails = |subject: &&Subject| {
            let is_excused = || {
                (is_for_k3s && subject.policy.kind.persona().is_some())
                    || self.kernel.is_held_or_stopped(subject)
                    || self.has_own_cause(subject, open)
            };
            matches!(self.runbook_health(subject), SampledHealth::Failing | SampledHealth::Dead) && !is_excused()
        };
        let mut failing = self.subjects().filter(fails).map(|subject| subject.name.clone());
        failing.find(|name| open.healthy_before.contains(&name.to_string()))
    }

    /// Whether a quorum has found another cause for a subject's fault than the step of `open`: a CLI update, or the
    /// precondition of one of its own runbooks.
    fn has_own_cause(&self, subject: &Subject, open: &RunbookTransaction) -> bool {
        let has_runbook =
            || self.kernel.runbooks().for_subject(&subject.name).any(|(index, _)| self.runbook_applies(subject, index));
        subject.name != open.runbook.subject
            && (self.kernel.quorum_reports(subject, Attestation::blames_update) || has_runbook())
    }

    /// Stops watching the other subjects that the step has not harmed.
    pub(super) fn unwatch_healthy_subjects(&mut self, open: &RunbookTransaction) {
        let others = self.subjects().filter(|other| other.name != open.runbook.subject);
        let healthy = others.filter(|other| self.runbook_health(other) == SampledHealth::Healthy);
        let healthy: Vec<_> = healthy.map(|other| other.name.to_string()).collect();
        if let Some(watched) = self.kernel.healthy_before_mut(&open.runbook.name) {
            watched.retain(|name| !healthy.contains(name));
        }
    }

    /// Records that the step of `open` may have harmed another subject, so that [`Self::review_blame`] can check that
    /// after the undo. Only an automatic runbook for a fault is recorded, and only if it has an undo.
    pub(super) fn blame_step(&mut self, open: &RunbookTransaction, harmed: &SubjectName) {
        if open.charged && open.had_fault() && !open.runbook.undo.is_empty() {
            self.runbooks
                .blamed
                .insert(open.runbook.name.clone(), BlamedStep { harmed: harmed.clone(), undone_at: None });
        }
    }

    /// Lets the undone runbooks of a subject start again, if their undo has not helped the other subject.
    pub(super) fn review_blame(&mut self) {
        for (name, mut blame) in std::mem::take(&mut self.runbooks.blamed) {
            let Some(index) = self.kernel.runbooks().index_of(&name) else { continue };
            let applied = self.kernel.runbooks().saved.applied.clone();
            if applied.contains(&name) {
                blame.undone_at = None;
            } else if blame.undone_at.is_none() {
                blame.undone_at = Some(self.now());
            }

            match self.runbook_health(self.subject(&blame.harmed)) {
                SampledHealth::Healthy => {}
                SampledHealth::Failing | SampledHealth::Dead
                    if blame.undone_at.is_some_and(|at| self.now() >= at + RECOVERY_TIME) =>
                {
                    let subject = self.kernel.runbooks().list[index].subject.clone();
                    self.rearm_runbooks(|other| {
                        other.subject == subject && !other.undo.is_empty() && !applied.contains(&other.name)
                    });
                }
                _ => {
                    self.runbooks.blamed.insert(name, blame);
                }
            }
        }
    }
}
