//! Keeps the events of a repair that the subject's state does not show afterwards.

use super::super::{Subject, Warden};
use super::health::TrackedFacts;
use super::{RepairObstacle, Setback, SetbackKind, UndoResult};
use crate::protocol::codec::StatementCodec;
use crate::protocol::types::SubjectName;
use std::time::Duration;

/// A setback is published for at least this long, so that a reader who polls does not miss it.
const MIN_PUBLISH_TIME: Duration = Duration::from_secs(10);
/// Older setbacks are dropped. A chain of runbooks can fail several times in one step.
const MAX_SETBACKS: usize = 4;

impl<C: StatementCodec> Warden<C> {
    /// Records a repair event that the operator should hear of. Only the newest [`MAX_SETBACKS`] are kept.
    pub(in super::super) fn note_setback(&mut self, name: &SubjectName, kind: SetbackKind) {
        if !self.kernel.subjects().contains_key(name) {
            return;
        }

        let setback = Setback { serial: self.kernel.journal().head.seq, at: self.now(), kind };
        let tracked = self.tracked_facts_mut(name);
        tracked.setbacks.push(setback);
        if tracked.setbacks.len() > MAX_SETBACKS {
            tracked.setbacks.remove(0);
        }
    }

    pub(in super::super) fn note_page_step(&mut self, name: &SubjectName) {
        self.note_setback(name, SetbackKind::PageStep);
    }

    /// Records what has stopped an attempt at a repair. `None` clears the record, after an attempt that nothing
    /// stopped.
    pub(in super::super) fn note_obstacle(&mut self, name: &SubjectName, obstacle: Option<RepairObstacle>) {
        self.tracked_facts_mut(name).obstacle = obstacle;
    }

    pub(in super::super) fn forget_missing_executor(&mut self) {
        for proposer in self.kernel.proposer_states_mut() {
            proposer.tracked.obstacle.take_if(|obstacle| matches!(obstacle, RepairObstacle::NoExecutor(_)));
        }
    }

    /// Records that the operator has resumed or approved the subject's repairs.
    pub(in super::super) fn count_operator_order(&mut self, name: &SubjectName) {
        self.tracked_facts_mut(name).operator_order_count += 1;
    }

    /// Drops the obstacle of a subject that works, and those of its setbacks that no longer matter.
    pub(super) fn expire_setbacks(&self, subject: &Subject, tracked: &mut TrackedFacts) {
        tracked.obstacle = None;
        tracked.setbacks.retain(|setback| {
            let lasts = match setback.kind {
                SetbackKind::RunbookFailed { undo: UndoResult::Failed(_), .. } => self.kernel.is_held_locally(subject),
                SetbackKind::RunbookFailed { .. } => self.needs_preventive_runbook(&subject.name),
                _ => false,
            };
            lasts || self.now() < setback.at + MIN_PUBLISH_TIME
        });
    }
}
