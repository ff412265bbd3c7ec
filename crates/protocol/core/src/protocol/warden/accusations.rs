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
            let has_answered = subject.proposer.accusation.is_some_and(|accused| accused.answered);
            // A wrapper that answers only its own agent must still be paged as unheard.
            let vendors_up = self.other_vendors_reporting(subject, |verdict| has_answered && verdict.counts_as_up());
            let up_count = self.kernel.all_voters().count(vendors_up);
            let is_suspect = matches!(
                subject.state,
                EpisodeState::Suspect | EpisodeState::Challenged(_) | EpisodeState::Certified(_)
            );
            let is_accused = is_suspect && !self.is_frozen(subject);
            (up_count, is_accused)
        };
        let assessed: Vec<_> = self.subjects().map(assess).collect();

        for (proposer, (up_count, is_accused)) in self.kernel.proposer_states_mut().zip(assessed) {
            proposer.accusation.take_if(|accused| up_count.is_quorum() || now >= accused.until + FORGET_REPORTS_AFTER);
            // Once any other vendor sees it up again, the count of quorums that led to no repair starts over.
            if up_count.voted > 0
                && let Some(accused) = &mut proposer.accusation
            {
                accused.fruitless = None;
            }
            if is_accused {
                proposer.accusation = Some(AccusationRecord { until: now, ..proposer.accusation.unwrap_or_default() });
            }
        }
    }
}
