//! Remembers when each subject's present outage began. An outage lasts until a quorum has seen the subject work, so
//! its start is the same across repairs, crash loops and changes of cause.

use crate::problems::{Kind, Problem};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// How long a subject must work to end an earlier warden's outage. After a boot, a broken unit may run for a moment.
const RECOVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct OutageStarts {
    /// In Unix milliseconds, by subject.
    since_ms: BTreeMap<String, u64>,
    /// The subjects that this warden has seen work. What an earlier warden recorded about them is over.
    have_worked: BTreeSet<String>,
    /// Since when each subject with such an earlier outage has looked healthy.
    healthy_since: BTreeMap<String, Timestamp>,
}

impl OutageStarts {
    /// The start of the subject's outage. If it had none, that is `since_ms`.
    pub(crate) fn begin(&mut self, subject: &str, since_ms: u64) -> u64 {
        *self.since_ms.entry(subject.to_owned()).or_insert(since_ms)
    }

    /// Continues an outage that an earlier warden has recorded.
    pub(crate) fn resume(&mut self, subject: &str, since_ms: u64) {
        if !self.have_worked.contains(subject) {
            let earliest = self.begin(subject, since_ms).min(since_ms);
            self.since_ms.insert(subject.to_owned(), earliest);
        }
    }

    /// Whether it matters if the subject works now.
    pub(crate) fn may_last(&self, subject: &str) -> bool {
        self.since_ms.contains_key(subject) || !self.have_worked.contains(subject)
    }

    /// Ends the subject's outage if it `works`, and has done so for long enough.
    pub(crate) fn observe(&mut self, subject: &str, now: Timestamp, works: bool) {
        if !works {
            self.healthy_since.remove(subject);
            return;
        }

        let is_inherited = self.since_ms.contains_key(subject) && !self.have_worked.contains(subject);
        if !is_inherited || now >= *self.healthy_since.entry(subject.to_owned()).or_insert(now) + RECOVERY {
            self.end(subject);
        }
    }

    pub(crate) fn end(&mut self, subject: &str) {
        self.healthy_since.remove(subject);
        self.since_ms.remove(subject);
        self.have_worked.insert(subject.to_owned());
    }

    /// Sets a problem's start time: that of its subject's outage, or else when it was first seen.
    pub(crate) fn date(&mut self, problem: Problem, first_seen_ms: u64) -> Problem {
        let is_of_outage = problem.kind.is_health() || matches!(problem.kind, Kind::Repair | Kind::Starting);
        let Some(subject) = problem.subject.as_deref().filter(|_| is_of_outage) else {
            return problem.since(Some(first_seen_ms));
        };

        if matches!(problem.kind, Kind::Failing | Kind::NoGoodTick | Kind::Blocked) {
            self.begin(subject, first_seen_ms);
            // The problem's own time is that of the last repair.
            if let Some(repaired_ms) = problem.since_ms {
                self.resume(subject, repaired_ms);
            }
        }
        let since_ms = self.since_ms.get(subject).copied().unwrap_or(first_seen_ms);
        Problem { since_ms: Some(since_ms), ..problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::Severity;

    fn since(starts: &mut OutageStarts, kind: Kind, repaired_ms: Option<u64>, now_ms: u64) -> u64 {
        let problem = Problem::new(kind, Severity::Error, "text", "").about("db").since(repaired_ms);
        starts.date(problem, now_ms).since_ms.unwrap()
    }

    #[test]
    fn an_outage_keeps_its_start_until_the_subject_has_worked() {
        let mut starts = OutageStarts::default();
        let states = [(Kind::Failing, 10), (Kind::Repair, 20), (Kind::Unknown, 30), (Kind::Blocked, 40)];
        assert_eq!(states.map(|(kind, now_ms)| since(&mut starts, kind, None, now_ms)), [10; 4]);

        starts.end("db");
        assert_eq!(since(&mut starts, Kind::Failing, Some(20), 50), 50, "the last repair was for another fault");
    }

    #[test]
    fn a_short_run_after_a_reboot_does_not_end_an_outage() {
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        let mut starts = OutageStarts::default();
        starts.resume("db", 10);
        for (seconds, works) in [(1, true), (4, false), (5, true), (14, true)] {
            starts.observe("db", at(seconds), works);
        }
        assert_eq!(since(&mut starts, Kind::Failing, None, 90), 10);

        starts.observe("db", at(15), true);
        assert_eq!(since(&mut starts, Kind::Failing, None, 100), 100);
    }

    #[test]
    fn an_earlier_wardens_outage_continues_only_if_the_subject_has_not_worked_since() {
        let mut starts = OutageStarts::default();
        assert_eq!(since(&mut starts, Kind::Failing, Some(20), 90), 20);
        starts.resume("db", 10);
        assert_eq!(since(&mut starts, Kind::Failing, Some(95), 100), 10);

        starts.end("db");
        starts.resume("db", 10);
        assert_eq!(since(&mut starts, Kind::Failing, None, 200), 200);
    }
}
