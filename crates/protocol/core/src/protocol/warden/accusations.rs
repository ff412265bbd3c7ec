//! Remembers that a subject is reported down without a repair, and why its last quorums led to none.

use super::{State, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Accused;
use crate::protocol::evidence::Attestation;
use std::time::Duration;

/// After this long without a DOWN report, earlier reports are forgotten.
const FORGET_REPORTS_AFTER: Duration = Duration::from_secs(60);

impl<C: StatementCodec> Warden<C> {
    /// An accusation ends when the subject answers a challenge and a quorum reports it UP. Short healthy gaps, as in a
    /// crash loop, do not end it.
    pub(super) fn track_accusations(&mut self) {
        let now = self.now;
        let up_vendors = |subject: &Subject| {
            let answered = subject.accused.is_some_and(|accused| accused.answered);
            if answered { self.vendors_reporting(subject, Attestation::counts_as_up).len() } else { 0 }
        };
        let is_accused = |subject: &Subject| {
            matches!(subject.state, State::Suspect | State::Challenged(_) | State::Certified(_))
                && !self.is_frozen(subject)
        };
        let seen: Vec<_> = self.subjects.values().map(|subject| (up_vendors(subject), is_accused(subject))).collect();

        let q = self.roster.q();
        for (subject, (up_vendors, is_accused)) in self.subjects.values_mut().zip(seen) {
            subject.accused.take_if(|known| up_vendors >= q || now >= known.until + FORGET_REPORTS_AFTER);
            if let Some(accused) = subject.accused.as_mut().filter(|_| up_vendors > 0) {
                accused.fruitless = None;
            }
            if is_accused {
                subject.accused = Some(Accused { until: now, ..subject.accused.unwrap_or_default() });
            }
        }
    }
}
