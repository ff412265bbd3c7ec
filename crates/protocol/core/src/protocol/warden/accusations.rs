//! Remembers that a subject is reported down without a repair, and why its last quorums led to none.

use super::{State, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Accused;
use std::time::Duration;

/// After this long without a DOWN report, earlier reports are forgotten.
const FORGET_REPORTS_AFTER: Duration = Duration::from_secs(60);

impl<C: StatementCodec> Warden<C> {
    /// An accusation ends when the subject answers a challenge and a quorum reports it UP. Short healthy gaps, as in a
    /// crash loop, do not end it.
    pub(super) fn track_accusations(&mut self) {
        let now = self.now();
        let see = |subject: &Subject| {
            let has_answered = subject.plan.accused.is_some_and(|accused| accused.answered);
            // A wrapper that answers only its own agent must still be paged as unheard.
            let up = self.others_reporting(subject, |verdict| has_answered && verdict.counts_as_up());
            let up = self.kernel.all_voters().count(up);
            let is_suspect = matches!(subject.state, State::Suspect | State::Challenged(_) | State::Certified(_));
            (up, is_suspect && !self.is_frozen(subject))
        };
        let seen: Vec<_> = self.subjects().map(see).collect();

        for (plan, (up, is_accused)) in self.kernel.plans_mut().zip(seen) {
            plan.accused.take_if(|known| up.is_quorum() || now >= known.until + FORGET_REPORTS_AFTER);
            if let Some(accused) = plan.accused.as_mut().filter(|_| up.voted > 0) {
                accused.fruitless = None;
            }
            if is_accused {
                plan.accused = Some(Accused { until: now, ..plan.accused.unwrap_or_default() });
            }
        }
    }
}
