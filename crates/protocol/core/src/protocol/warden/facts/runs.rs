//! Keeps how a unit's recent runs have ended, which its health no longer shows once it runs again.

use crate::protocol::evidence::{Activity, LastExit, UnitContext, UnitState};
use crate::protocol::types::Timestamp;
use std::time::Duration;

/// Three crashes with runs of at most this length between them are a loop, whatever restarts the unit.
const MAX_LOOP_RUN: Duration = Duration::from_secs(150);
/// A run of this length shows that a loop is over.
const LOOP_ENDS_AFTER: Duration = MAX_LOOP_RUN.saturating_mul(2);
/// The crash of a shorter run is a failed start, and belongs to the crash before it.
const MIN_WORK: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub struct Runs {
    /// When the unit first ran after its last crash or stop.
    since: Option<Timestamp>,
    /// The lengths of the last runs that crashed, oldest first.
    crashed_after: [Option<Duration>; 3],
    /// The last crashes of a working unit that systemd has restarted, oldest first. A start by hand clears them.
    restarted: [Option<Timestamp>; Self::FREQUENT],
    restarts: u32,
    /// Whether the last finished run of a timer's job is known to have succeeded. `None` for other units.
    has_job_succeeded: Option<bool>,
}

impl Runs {
    /// This many crashes within [`Self::WINDOW`] are worth a warning.
    pub const FREQUENT: usize = 5;
    pub const WINDOW: Duration = Duration::from_hours(1);

    pub fn observe(&mut self, now: Timestamp, unit: &UnitState, context: &UnitContext) {
        let stays_good = self.has_job_succeeded == Some(true) && unit.activity != Activity::Failed;
        self.has_job_succeeded = context.is_job.then_some(context.has_succeeded || stays_good);

        if self.since.is_some_and(|since| now > since + LOOP_ENDS_AFTER) {
            self.crashed_after = Default::default();
        }
        if unit.restarts < std::mem::replace(&mut self.restarts, unit.restarts) {
            self.restarted = Default::default();
        }

        let is_planned = unit.last_exit == LastExit::Code(0) || context.ran_out_of_time;
        match unit.activity {
            _ if unit.stop_requested || context.is_job => self.since = None,
            Activity::Active => self.since = self.since.or(unit.active_since),
            Activity::AutoRestart { .. } | Activity::Failed if !is_planned => self.note_crash(now, unit.activity),
            _ => {}
        }
    }

    fn note_crash(&mut self, now: Timestamp, activity: Activity) {
        let Some(since) = self.since.take() else { return };
        let ran = now.saturating_since(since);

        push(&mut self.crashed_after, ran);
        if activity != Activity::Failed && ran >= MIN_WORK {
            push(&mut self.restarted, now);
        }
    }

    /// Since when the unit has run without a crash or a stop. `None` while it is down, and for a job.
    pub const fn since(&self) -> Option<Timestamp> {
        self.since
    }

    /// How long a run of the unit's last crash loop lasted.
    pub fn loop_run(&self) -> Option<Duration> {
        let [Some(_), Some(one), Some(other)] = self.crashed_after else { return None };
        Some(one.max(other)).filter(|run| *run <= MAX_LOOP_RUN)
    }

    pub fn crashes_often(&self, now: Timestamp) -> bool {
        self.restarted[0].is_some_and(|first| now < first + Self::WINDOW)
    }

    /// Whether this is a job that is not known to have succeeded, although it counts as working while it is idle.
    pub fn awaits_good_run(&self) -> bool {
        self.has_job_succeeded == Some(false)
    }
}

fn push<T, const N: usize>(latest: &mut [Option<T>; N], new: T) {
    latest.rotate_left(1);
    latest[N - 1] = Some(new);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::types::Incarnation;

    /// The first of nine exits, this many seconds apart, after which the unit crashes often.
    fn first_warning(seconds: u64, last_exit: LastExit, ran_out_of_time: bool) -> Option<u32> {
        let context = UnitContext { ran_out_of_time, ..UnitContext::default() };
        let mut runs = Runs::default();
        let mut now = Timestamp::ZERO;

        (1..=9).find(|&restarts| {
            let unit = UnitState { restarts, ..UnitState::never_started(Incarnation::default()) };
            let running = UnitState { activity: Activity::Active, active_since: Some(now), ..unit };
            runs.observe(now, &running, &UnitContext::default());

            now = now + Duration::from_secs(seconds);
            let activity = Activity::AutoRestart { due: now, wait: Duration::ZERO };
            runs.observe(now, &UnitState { activity, last_exit, ..unit }, &context);
            runs.crashes_often(now)
        })
    }

    #[test]
    fn a_long_run_ends_a_crash_loop() {
        let run = Some(Duration::from_secs(40));
        let mut runs = Runs { since: Some(Timestamp::ZERO), crashed_after: [run; 3], ..Runs::default() };
        let unit = UnitState { activity: Activity::Active, ..UnitState::never_started(Incarnation::default()) };

        for (seconds, expected) in [(300, run), (301, None)] {
            runs.observe(Timestamp::ZERO + Duration::from_secs(seconds), &unit, &UnitContext::default());
            assert_eq!(runs.loop_run(), expected);
        }
    }

    #[test]
    fn five_crashes_in_an_hour_are_frequent_but_planned_exits_and_failed_starts_are_not() {
        assert_eq!(first_warning(170, LastExit::Signal(9), false), Some(5));
        assert_eq!(first_warning(901, LastExit::Signal(9), false), None);
        assert_eq!(first_warning(170, LastExit::Code(0), false), None);
        assert_eq!(first_warning(170, LastExit::Signal(15), true), None);
        assert_eq!(first_warning(1, LastExit::Code(1), false), None);
    }
}
