//! Decides when a persona with `quiet_interval` runs its model. No I/O.

use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_published::recent_ticks::RECOVERY_TICKS;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::Severity;

/// The most ticks that changes of the node's problems cause within one `quiet_interval`.
const MAX_TICKS_FOR_CHANGES: usize = 6;

/// The kind and subject of each problem that degrades the node. Texts are left out, because they hold ages and counts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ProblemSet(Vec<(Cause, Option<String>)>);

impl ProblemSet {
    pub(crate) fn from_overview(overview: Option<&NodeOverview>) -> Self {
        let Some(overview) = overview else { return Self(vec![(Cause::WardenDown, None)]) };
        let degrading = overview.problems.iter().filter(|problem| problem.severity > Severity::Notice);

        let mut problems: Vec<_> = degrading.map(|problem| (problem.cause, problem.subject.clone())).collect();
        problems.sort();
        Self(problems)
    }
}

#[derive(Debug, Default)]
pub(super) struct QuietSchedule {
    /// When the last tick ended. `None` while a tick is due regardless of the time.
    last_tick: Option<Timestamp>,
    /// After a failure, the good ticks that are still needed to rule out frequent failures.
    good_ticks_needed: usize,
    /// The problems when the last tick began.
    reported: ProblemSet,
    /// Whether the last check found other problems than `reported`.
    was_outdated: bool,
    /// When a change of the problems recently caused a tick.
    updates: Vec<Timestamp>,
}

impl QuietSchedule {
    /// Whether the model must run: `interval` has passed, a recent tick has failed, or the node's problems have
    /// differed from the reported ones at two checks in a row. Each call counts as one check.
    pub fn is_due(&mut self, now: Timestamp, interval: Duration, problems: &ProblemSet) -> bool {
        let is_recent = |at: &Timestamp| now.saturating_since(*at) < interval;
        if self.good_ticks_needed > 0 || !self.last_tick.as_ref().is_some_and(is_recent) {
            return true;
        }

        // Wait for a second check, so that a fault that is repaired at once costs nothing.
        let is_outdated = *problems != self.reported;
        let stays_outdated = is_outdated && self.was_outdated;
        self.was_outdated = is_outdated;

        self.updates.retain(is_recent);
        let needs_update = stays_outdated && self.updates.len() < MAX_TICKS_FOR_CHANGES;
        if needs_update {
            self.updates.push(now);
            self.demand_tick();
        }
        needs_update
    }

    /// Makes a tick due until one has finished.
    pub(crate) fn demand_tick(&mut self) {
        self.last_tick = None;
    }

    /// Records a finished tick and the `problems` with which it began. After a failure, the next ticks are due until
    /// enough in a row are good.
    pub fn record_tick(&mut self, now: Timestamp, problems: ProblemSet, is_good: bool) {
        self.last_tick = Some(now);
        self.good_ticks_needed = if is_good { self.good_ticks_needed.saturating_sub(1) } else { RECOVERY_TICKS };
        self.reported = problems;
        self.was_outdated = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The minutes of one day in which the model runs, with a check each minute and `quiet_interval = "4h"`.
    fn day(has_fault: impl Fn(u64) -> bool, tick_fails: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut schedule = QuietSchedule::default();
        let mut runs = Vec::new();
        for minute in 0..24 * 60 {
            let now = Timestamp::ZERO + Duration::from_mins(minute);
            let problems = if has_fault(minute) { ProblemSet::from_overview(None) } else { ProblemSet::default() };
            if schedule.is_due(now, Duration::from_hours(4), &problems) {
                schedule.record_tick(now, problems, !tick_fails(minute));
                runs.push(minute);
            }
        }
        runs
    }

    #[test]
    fn a_healthy_day_has_six_ticks_and_a_brief_fault_adds_none() {
        assert_eq!(day(|_| false, |_| false), [0, 240, 480, 720, 960, 1200]);
        assert_eq!(day(|minute| minute == 10, |_| false).len(), 6);
    }

    #[test]
    fn a_lasting_fault_adds_a_tick_at_its_start_and_at_its_end() {
        assert_eq!(day(|minute| (10..1400).contains(&minute), |_| false), [0, 11, 251, 491, 731, 971, 1211, 1401]);
    }

    #[test]
    fn a_flapping_fault_causes_at_most_42_ticks_a_day() {
        for period in 1..300 {
            assert!(day(|minute| minute / period % 2 == 1, |_| false).len() <= 42, "{period}");
        }
    }

    #[test]
    fn after_a_failure_no_tick_is_skipped_until_five_in_a_row_are_good() {
        assert_eq!(day(|_| false, |minute| minute < 2)[..8], [0, 1, 2, 3, 4, 5, 6, 246]);
        assert_eq!(day(|_| false, |minute| minute % 2 == 0).len(), 24 * 60);
    }
}
