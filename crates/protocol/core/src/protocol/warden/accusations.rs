//! Remembers that a subject is reported down without a repair, and why its last quorums led to none.

use super::{EpisodeState, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::AccusationRecord;
use std::time::Duration;

/// After this long without a DOWN report, earlier reports are forgotten.
const FORGET_REPORTS_AFTER: Duration = Duration::from_secs(60);

impl<C: StatementCodec> Warden<C> {
    /// Updates each subject's record of being reported down without a repair.
    ///
    /// The record ends when the subject answers a challenge and a quorum reports it UP. Short healthy gaps, as in a
    /// crash loop, do not end it.
    pub(super) fn track_accusations(&mut self) {
        let now = self.now();
        let assess = |subject: &Subject| {
            let has_answered = subject.plan.accused.is_some_and(|accused| accused.answered);
            // A wrapper that answers only its own agent must still be paged as unheard.
            let up = self.other_vendors_reporting(subject, |verdict| has_answered && verdict.counts_as_up());
            let up = self.kernel.all_voters().count(up);
            let is_suspect = matches!(
                subject.state,
                EpisodeState::Suspect | EpisodeState::Challenged(_) | EpisodeState::Certified(_)
            );
            (up, is_suspect && !self.is_frozen(subject))
        };
        let assessed: Vec<_> = self.subjects().map(assess).collect();

        for (plan, (up, is_accused)) in self.kernel.plans_mut().zip(assessed) {
            plan.accused.take_if(|accused| up.is_quorum() || now >= accused.until + FORGET_REPORTS_AFTER);
            if up.voted > 0
                && let Some(accused) = &mut plan.accused
            {
                accused.fruitless = None;
            }
            if is_accused {
                plan.accused = Some(AccusationRecord { until: now, ..plan.accused.unwrap_or_default() });
            }
        }
    }
}
