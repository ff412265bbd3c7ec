//! Keeps how a unit's recent runs have ended, which its health no longer shows once it runs again.
//!
//! On a busy host, a crash may show as `failed` before systemd's restart does, or only in the count of restarts.

use super::excuse::ExcusedWait;
use crate::protocol::evidence::{Activity, JobTrouble, LastExit, UnitContext, UnitNote, UnitState};
use crate::protocol::types::{InvocationId, Timestamp};
use std::time::Duration;

/// A run of this length shows that a loop is over.
const LOOP_ENDS_AFTER: Duration = RunHistory::MAX_LOOP_RUN.saturating_mul(2);
/// The crash of a shorter run is a failed start, and belongs to the crash before it.
const MIN_WORKING_RUN: Duration = Duration::from_secs(10);

/// How one unit's recent runs have ended.
#[derive(Clone, Debug, Default, serde::Serialize, serde::Deserialize)]
pub struct RunHistory {
    /// When the unit first ran after its last crash or stop.
    running_since: Option<Timestamp>,
    /// The lengths of the last runs that crashed, oldest first.
    crashed_run_lengths: [Option<Duration>; 3],
    /// The last crashes of a working unit that systemd has restarted, oldest first. A start by hand clears them.
    restarted_crash_times: [Option<Timestamp>; Self::FREQUENT_CRASHES],
    systemd_restart_count: u32,
    /// When a working unit crashed, until it is known whether systemd restarts it.
    last_crash: Option<Timestamp>,
    /// Whether the last exit that was seen was planned. An exit that was not seen is taken to be of the same kind.
    was_exit_planned: bool,
    /// Whether a timer's job has succeeded, or was skipped, since it last failed or hung. `None` for other units.
    has_job_succeeded: Option<bool>,
    good_run: Option<InvocationId>,
    is_skipped: bool,
    note: Option<UnitNote>,
    job_trouble: Option<JobTrouble>,
    trouble_since: Option<Timestamp>,
    /// Whether [`Self::observe`] has run at least once.
    is_sampled: bool,
    is_triggered: bool,
    excused_wait: Option<ExcusedWait>,
    is_timer_in_doubt: bool,
}

impl RunHistory {
    /// Three crashes with runs of at most this length between them are a loop, whatever restarts the unit.
    pub(crate) const MAX_LOOP_RUN: Duration = Duration::from_secs(150);
    /// This many crashes within [`Self::CRASH_WINDOW`] are worth a warning.
    pub const FREQUENT_CRASHES: usize = 5;
    pub const CRASH_WINDOW: Duration = Duration::from_hours(1);

    /// Copies the context's facts about the latest run. This works even if the unit's state is unknown.
    pub fn update_from_context(&mut self, context: &UnitContext) {
        self.note.clone_from(&context.note);
        self.job_trouble.clone_from(&context.job_trouble);
        self.trouble_since = context.trouble_since;
        self.is_triggered = context.is_triggered;
        self.is_timer_in_doubt = context.is_timer_in_doubt;
        self.is_skipped = context.skipped_at.is_some();
    }

    /// Updates the history from a sample of the unit's state: any pending reload or systemd job, whether a timer's job
    /// has succeeded, and for a service its crashes and systemd's restarts.
    pub fn observe(&mut self, now: Timestamp, unit: &UnitState, context: &UnitContext) {
        self.excused_wait = ExcusedWait::observe(now, unit, context, self.excused_wait, !self.is_sampled);
        self.is_sampled = true;

        // A job that is stopped mid-run may exit with 0, and systemd reports that exit before the stop has finished.
        let has_succeeded = context.has_succeeded && !unit.stop_requested && !unit.job_pending;
        let is_bad = unit.activity == Activity::Failed || matches!(context.job_trouble, Some(JobTrouble::LongRun(_)));
        let stays_good = self.has_job_succeeded == Some(true) && !is_bad;
        self.has_job_succeeded = context.is_job.then_some(has_succeeded || context.skipped_at.is_some() || stays_good);
        if self.has_job_succeeded != Some(true) {
            self.good_run = None;
        } else if has_succeeded {
            self.good_run = Some(unit.incarnation.invocation);
        }

        if self.running_since.is_some_and(|since| now > since + LOOP_ENDS_AFTER) {
            self.crashed_run_lengths = Default::default();
        }
        let earlier_restarts = std::mem::replace(&mut self.systemd_restart_count, unit.restarts);
        if unit.restarts < earlier_restarts {
            self.restarted_crash_times = Default::default();
        }

        if unit.stop_requested || context.is_job {
            self.running_since = None;
            self.last_crash = None;
            return;
        }

        let was_restarted = unit.restarts > earlier_restarts;
        let is_waiting = matches!(unit.activity, Activity::AutoRestart { .. });
        let is_down = is_waiting || unit.activity == Activity::Failed;
        if is_down {
            self.was_exit_planned = unit.last_exit == LastExit::Code(0) || context.ran_out_of_time;
        }
        if (is_down || was_restarted) && !self.was_exit_planned {
            self.note_crash(now);
        }
        if (is_waiting || was_restarted)
            && let Some(crash) = self.last_crash.take()
        {
            push_newest(&mut self.restarted_crash_times, crash);
        }

        if unit.is_running() {
            self.running_since = self.running_since.or(unit.active_since);
            self.last_crash = None;
        }
    }

    /// Records the length of the run that has just crashed. Does nothing if that crash is already recorded.
    fn note_crash(&mut self, now: Timestamp) {
        let Some(since) = self.running_since.take() else { return };
        let ran = now.saturating_since(since);

        push_newest(&mut self.crashed_run_lengths, ran);
        self.last_crash = (ran >= MIN_WORKING_RUN).then_some(now);
    }

    /// Since when the unit has run without a crash or a stop. `None` while it is down, and for a job.
    pub const fn running_since(&self) -> Option<Timestamp> {
        self.running_since
    }

    pub const fn note(&self) -> Option<&UnitNote> {
        self.note.as_ref()
    }

    /// Why a timer's job, which counts as working, does not start or does not end.
    pub const fn job_trouble(&self) -> Option<&JobTrouble> {
        self.job_trouble.as_ref()
    }

    /// The latest [`UnitContext::trouble_since`].
    pub const fn trouble_since(&self) -> Option<Timestamp> {
        self.trouble_since
    }

    /// Whether this is a job that has yet to show that it runs again and succeeds. Its [`JobTrouble`] may return.
    pub fn is_job_in_doubt(&self) -> bool {
        self.is_timer_in_doubt || self.awaits_good_run()
    }

    /// Whether a timer, socket or path unit starts each run.
    pub const fn is_triggered(&self) -> bool {
        self.is_triggered
    }

    pub const fn excused_wait(&self) -> Option<ExcusedWait> {
        self.excused_wait
    }

    /// The longer of the unit's last two crashed runs, if its last three crashes form a loop.
    pub fn crash_loop_run_time(&self) -> Option<Duration> {
        let [Some(_), Some(one), Some(other)] = self.crashed_run_lengths else { return None };
        let longest = one.max(other);
        (longest <= Self::MAX_LOOP_RUN).then_some(longest)
    }

    /// Whether systemd has restarted the unit after [`Self::FREQUENT_CRASHES`] crashes within [`Self::CRASH_WINDOW`].
    pub fn crashes_often(&self, now: Timestamp) -> bool {
        self.restarted_crash_times[0].is_some_and(|first| now < first + Self::CRASH_WINDOW)
    }

    /// Whether the unit is a timer's job. Only a job has a success to track.
    pub const fn is_job(&self) -> bool {
        self.has_job_succeeded.is_some()
    }

    /// Whether the unit's own condition skipped its last start. It may then never run again.
    pub const fn is_skipped(&self) -> bool {
        self.is_skipped
    }

    /// A job's last finished run, if that is known to have succeeded.
    pub const fn last_good_run(&self) -> Option<InvocationId> {
        self.good_run
    }

    /// Whether this is a job that is not known to have succeeded, although it counts as working while it is idle.
    pub fn awaits_good_run(&self) -> bool {
        self.has_job_succeeded == Some(false)
    }
}

/// Appends `new` to a fixed-size history, and drops the oldest entry.
fn push_newest<T, const N: usize>(latest: &mut [Option<T>; N], new: T) {
    latest.rotate_left(1);
    latest[N - 1] = Some(new);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::evidence::RunLimit;
    use crate::protocol::types::Incarnation;

    const WAITING: Activity = Activity::AutoRestart { due: Timestamp::ZERO, wait: Duration::ZERO };

    /// The first of nine exits, this many seconds apart, after which the unit crashes often.
    fn first_warning(seconds: u64, last_exit: LastExit, ran_out_of_time: bool) -> Option<u32> {
        first_warning_seeing(|_| &[WAITING], seconds, last_exit, ran_out_of_time)
    }

    /// `seen` gives the states that show between the run with this number and the next.
    fn first_warning_seeing(
        seen: fn(u32) -> &'static [Activity],
        seconds: u64,
        last_exit: LastExit,
        ran_out_of_time: bool,
    ) -> Option<u32> {
        let context = UnitContext { ran_out_of_time, ..UnitContext::default() };
        let idle = UnitState::never_started(Incarnation::default());
        let running =
            |restarts, now| UnitState { activity: Activity::Active, active_since: Some(now), restarts, ..idle };
        let mut runs = RunHistory::default();
        let mut now = Timestamp::ZERO;
        runs.observe(now, &running(0, now), &UnitContext::default());

        (1..=9).find(|&exits| {
            now = now + Duration::from_secs(seconds);
            for &activity in seen(exits) {
                runs.observe(now, &UnitState { activity, last_exit, restarts: exits - 1, ..idle }, &context);
            }
            runs.observe(now, &running(exits, now), &UnitContext::default());
            runs.crashes_often(now)
        })
    }

    #[test]
    fn a_crash_counts_once_whichever_of_its_states_are_seen() {
        let cases: [fn(u32) -> &'static [Activity]; 4] =
            [|_| &[Activity::Failed, WAITING], |_| &[Activity::Failed], |_| &[Activity::Deactivating], |_| &[]];
        for seen in cases {
            assert_eq!(first_warning_seeing(seen, 170, LastExit::Signal(9), false), Some(5));
            assert_eq!(first_warning_seeing(seen, 1, LastExit::Code(1), false), None);
        }
    }

    #[test]
    fn the_unseen_exits_of_a_unit_that_exits_on_purpose_are_no_crashes() {
        let seen: fn(u32) -> &'static [Activity] = |exits| if exits == 2 { &[WAITING] } else { &[] };
        assert_eq!(first_warning_seeing(seen, 170, LastExit::Code(0), false), None);
    }

    #[test]
    fn a_job_that_hung_awaits_a_run_that_ends_by_itself() {
        let unit = UnitState { activity: Activity::Active, ..UnitState::never_started(Incarnation::default()) };
        let stopping = UnitState { activity: Activity::Inactive, job_pending: true, ..unit };
        let stopped = UnitState { activity: Activity::Inactive, stop_requested: true, ..unit };
        let running = UnitContext { is_job: true, ..UnitContext::default() };
        let ended = UnitContext { has_succeeded: true, ..running.clone() };
        let hung = UnitContext { job_trouble: Some(JobTrouble::LongRun(RunLimit::Runtime)), ..running.clone() };

        let mut runs = RunHistory::default();
        for (case, unit, context, awaits_good_run) in [
            ("a good run", &unit, &ended, false),
            ("the next run", &unit, &running, false),
            ("it hangs", &unit, &hung, true),
            ("it exits with 0 on a stop", &stopping, &ended, true),
            ("the stop is done", &stopped, &ended, true),
            ("the run after that", &unit, &running, true),
            ("that run ends", &unit, &ended, false),
        ] {
            runs.observe(Timestamp::ZERO, unit, context);
            assert_eq!(runs.awaits_good_run(), awaits_good_run, "{case}");
        }
    }

    #[test]
    fn a_long_run_ends_a_crash_loop() {
        let run = Some(Duration::from_secs(40));
        let mut runs =
            RunHistory { running_since: Some(Timestamp::ZERO), crashed_run_lengths: [run; 3], ..RunHistory::default() };
        let unit = UnitState { activity: Activity::Active, ..UnitState::never_started(Incarnation::default()) };

        for (seconds, expected) in [(300, run), (301, None)] {
            runs.observe(Timestamp::ZERO + Duration::from_secs(seconds), &unit, &UnitContext::default());
            assert_eq!(runs.crash_loop_run_time(), expected);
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
