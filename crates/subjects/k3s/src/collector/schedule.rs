//! Schedules the collector's file checks and journal queries.

use super::FILE_CHECK_INTERVAL;
use std::time::Duration;
use zeta_bft_core::protocol::types::{InvocationId, Timestamp};
use zeta_bft_host::backoff::exponential_delay;

/// After k3s starts or exits, systemd's journal is queried again after each of these delays, because journald can lag.
const REPEAT_QUERY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
/// Minimum time between journald queries. This limits the load when k3s is in a fast crash loop.
const MIN_QUERY_GAP: Duration = Duration::from_millis(500);
/// Maximum delay before a failed query is retried. The delay starts at [`FILE_CHECK_INTERVAL`] and doubles.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);

/// The checks that are due now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct DueChecks {
    pub(super) should_check_files: bool,
    pub(super) should_query_journal: bool,
}

/// When each check last ran.
#[derive(Debug, Default)]
pub(super) struct CheckSchedule {
    files_checked_at: Option<Timestamp>,
    journal_queried_at: Option<Timestamp>,
    /// The unit's invocation id when systemd's journal was last queried.
    queried_invocation: Option<InvocationId>,
    /// When k3s last started or exited, and how many repeated journal queries have run since.
    last_run_change: Option<(Timestamp, usize)>,
    /// The number of consecutive journald queries that failed.
    failed_queries: u32,
    /// Whether k3s may have started and exited, unnoticed, since systemd's journal was last queried.
    may_have_missed_run: bool,
}

impl CheckSchedule {
    /// Returns the checks that are due and records them as done. The journal is queried when k3s starts or exits, after
    /// each of the [`REPEAT_QUERY_DELAYS`] from then, and to retry a failed query. The files are checked with each
    /// query, and otherwise at their own interval.
    pub(super) fn take_due_checks(&mut self, now: Timestamp, running_invocation: Option<InvocationId>) -> DueChecks {
        let has_passed = |since: Option<Timestamp>, time| since.is_none_or(|since| now.saturating_since(since) >= time);
        let run_changed = self.journal_queried_at.is_none()
            || running_invocation != self.queried_invocation
            || self.may_have_missed_run;
        let is_repeat_due = self.is_repeat_due(now);
        let is_retry_due = self.retry_delay().is_some_and(|delay| has_passed(self.journal_queried_at, delay));

        let journal =
            (run_changed || is_repeat_due || is_retry_due) && has_passed(self.journal_queried_at, MIN_QUERY_GAP);
        if journal {
            self.journal_queried_at = Some(now);
            self.queried_invocation = running_invocation;
            self.may_have_missed_run = false;
            self.last_run_change = match self.last_run_change {
                Some((at, repeats)) if !run_changed => Some((at, if is_repeat_due { repeats + 1 } else { repeats })),
                _ => Some((now, 0)),
            };
        }

        // The report names the run that the query found, so its files must be equally new.
        let files = journal || has_passed(self.files_checked_at, FILE_CHECK_INTERVAL);
        if files {
            self.files_checked_at = Some(now);
        }
        DueChecks { should_check_files: files, should_query_journal: journal }
    }

    /// Whether the next of the [`REPEAT_QUERY_DELAYS`] has passed since k3s last started or exited.
    fn is_repeat_due(&self, now: Timestamp) -> bool {
        let Some((changed_at, repeats)) = self.last_run_change else { return false };
        REPEAT_QUERY_DELAYS.get(repeats).is_some_and(|delay| now.saturating_since(changed_at) >= *delay)
    }

    /// How long the collector may sleep before its next check of k3s's files. `None` if it is not idle, because a query
    /// of the systemd journal is still to be made or repeated.
    pub(super) fn idle_time(&self, now: Timestamp, running_invocation: Option<InvocationId>) -> Option<Duration> {
        let are_repeats_done = self.last_run_change.is_some_and(|(_, repeats)| repeats >= REPEAT_QUERY_DELAYS.len());
        let is_idle = are_repeats_done
            && running_invocation == self.queried_invocation
            && !self.may_have_missed_run
            && self.failed_queries == 0;
        if !is_idle {
            return None;
        }

        let since_last_check = now.saturating_since(self.files_checked_at?);
        Some(FILE_CHECK_INTERVAL.saturating_sub(since_last_check))
    }

    /// Schedules a read of systemd's journal, because k3s may have started and exited between two checks.
    pub(super) const fn note_possibly_missed_run(&mut self) {
        self.may_have_missed_run = true;
    }

    /// Records whether the last query succeeded. A failed one is retried.
    pub(super) fn note_query_result(&mut self, succeeded: bool) {
        self.failed_queries = if succeeded { 0 } else { self.failed_queries.saturating_add(1) };
    }

    /// The delay before retrying, if the last query failed.
    fn retry_delay(&self) -> Option<Duration> {
        Some(exponential_delay(FILE_CHECK_INTERVAL, self.failed_queries.checked_sub(1)?, MAX_RETRY_DELAY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Option<InvocationId> = Some(InvocationId([1; 16]));
    const TWO: Option<InvocationId> = Some(InvocationId([2; 16]));

    /// Polls the schedule every 100 ms, with `run` supplying the invocation id. Returns the times (ms) of file checks
    /// and journal queries.
    fn times(
        schedule: &mut CheckSchedule,
        from: u64,
        until: u64,
        run: impl Fn(u64) -> Option<InvocationId>,
    ) -> [Vec<u64>; 2] {
        let mut due = [Vec::new(), Vec::new()];
        for ms in (from..until).step_by(100) {
            let now = schedule.take_due_checks(Timestamp::from_nanos(ms * 1_000_000), run(ms));
            if now.should_check_files {
                due[0].push(ms);
            }
            if now.should_query_journal {
                due[1].push(ms);
            }
        }
        due
    }

    #[test]
    fn a_stable_unit_gets_file_checks_every_5_seconds_but_no_more_journal_queries() {
        let [files, journal] = times(&mut CheckSchedule::default(), 0, 60_000, |_| ONE);
        assert_eq!(files, [0, 1000].into_iter().chain((5000..60_000).step_by(5000)).collect::<Vec<_>>());
        assert_eq!(journal, [0, 1000, 5000]);
    }

    #[test]
    fn the_collector_may_sleep_until_the_next_file_check_unless_a_query_is_outstanding() {
        let mut schedule = CheckSchedule::default();
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        times(&mut schedule, 0, 2000, |_| ONE);
        assert_eq!(schedule.idle_time(at(2), ONE), None);
        times(&mut schedule, 2000, 6000, |_| ONE);
        assert_eq!([ONE, TWO].map(|run| schedule.idle_time(at(6), run)), [Some(Duration::from_secs(4)), None]);
    }

    #[test]
    fn a_change_of_run_triggers_an_immediate_journal_query_and_two_repeats() {
        let mut schedule = CheckSchedule::default();
        times(&mut schedule, 0, 20_000, |_| ONE);
        let [_, journal] = times(&mut schedule, 20_000, 60_000, |ms| match ms {
            0..30_000 => ONE,
            30_000..40_000 => None,
            _ => TWO,
        });
        assert_eq!(journal, [30_000, 31_000, 35_000, 40_000, 41_000, 45_000]);
    }

    #[test]
    fn an_exit_gets_the_two_file_checks_that_confirm_an_empty_key_within_a_second() {
        let mut schedule = CheckSchedule::default();
        times(&mut schedule, 0, 21_000, |_| ONE);
        assert_eq!(times(&mut schedule, 21_000, 32_000, |_| None)[0], [21_000, 22_000, 26_000, 31_000]);
    }

    #[test]
    fn a_new_run_is_never_reported_with_the_files_of_the_last_one() {
        let mut schedule = CheckSchedule::default();
        times(&mut schedule, 0, 21_000, |_| ONE);
        assert_eq!(times(&mut schedule, 21_000, 32_000, |_| TWO)[0], [21_000, 22_000, 26_000, 31_000]);
    }

    #[test]
    fn a_run_that_was_never_seen_triggers_the_same_queries() {
        let mut schedule = CheckSchedule::default();
        times(&mut schedule, 0, 20_000, |_| None);
        schedule.note_possibly_missed_run();
        assert_eq!(times(&mut schedule, 20_000, 60_000, |_| None)[1], [20_000, 21_000, 25_000]);
    }

    #[test]
    fn a_crash_loop_causes_at_most_two_queries_a_second() {
        let [_, journal] = times(&mut CheckSchedule::default(), 0, 10_000, |ms| if ms % 200 == 0 { ONE } else { TWO });
        assert!((10..=20).contains(&journal.len()), "{journal:?}");
        assert!(journal.windows(2).all(|pair| pair[1] - pair[0] >= 500), "{journal:?}");
    }

    #[test]
    fn a_failed_query_is_retried_with_backoff_until_it_succeeds() {
        let mut schedule = CheckSchedule::default();
        times(&mut schedule, 0, 20_000, |_| ONE);
        schedule.note_query_result(false);
        let mut asked = Vec::new();
        for ms in (20_000..300_000).step_by(100) {
            let journal = times(&mut schedule, ms, ms + 100, |_| ONE)[1].len();
            asked.extend((journal > 0).then(|| schedule.note_query_result(false)).map(|()| ms / 1000));
        }
        assert_eq!(asked, [20, 30, 50, 90, 150, 210, 270]);
        schedule.note_query_result(true);
        assert!(times(&mut schedule, 300_000, 400_000, |_| ONE)[1].is_empty());
        schedule.note_query_result(false);
        assert_eq!(times(&mut schedule, 400_000, 400_100, |_| TWO)[1], [400_000], "another run is asked about at once");
    }
}
