//! Finds the ladder steps that cannot change anything. They are skipped, and cost no budget.
//!
//! Only systemd's state or a quorum's votes make a step futile, so no single vendor can skip one (rule S7).

use super::{Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::kernel::vote_keeper::VoteTally;
use crate::protocol::markers::CliReport as _;
use crate::protocol::policy::Action;
use crate::protocol::types::Rung;

impl Subject {
    /// Whether the last action that ran before `step` was a plain restart.
    fn follows_a_restart(&self, step: Rung) -> bool {
        let earlier = (0..step.0).map(Rung).zip(&self.policy.ladder);
        let mut ran = earlier.filter(|(number, step)| self.ledger.has_tried(*number) && step.action != Action::Page);
        ran.next_back().is_some_and(|(_, last)| last.action.kind().is_restart())
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Whether this step cannot change anything, judging by the unit's state and the votes in `tally`.
    pub(super) fn is_step_futile(&self, subject: &Subject, step: Rung, tally: &VoteTally<'_>) -> bool {
        match subject.policy.ladder.get(step.0 as usize).map(|step| &step.action) {
            // With nothing to reset, it would only repeat the restart that did not help.
            Some(Action::ResetFailed) => !subject.is_unit_failed() && subject.follows_a_restart(step),
            // Votes blame an update whenever a copy exists and the failing CLI differs from it.
            Some(Action::Rollback { .. }) => {
                !self.quorum_votes_match(tally, |verdict| verdict.blames_update())
                    && self.quorum_votes_match(tally, |verdict| !verdict.blames_update())
            }
            _ => false,
        }
    }
}
