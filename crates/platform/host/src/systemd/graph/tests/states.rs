//! Start limits, timers, long jobs, slow stops and unknown names.

use super::*;
use zbus::wire::Structure;
use zeta_bft_policy::evidence::{JobTrouble, PendingWork, RunLimit, RunResult, StopStage, UnitNote};

const TIMER: &str = "app.timer";
const MINUTE: u64 = 60_000_000;

impl Systemd {
    /// Runs the queued restart `job`, whose start the start limit refuses.
    fn refuse_restart(&mut self, unit: &str, job: u32) {
        self.leave_active(unit);
        self.exit(unit, 0);
        self.signal(unit, vec![("ActiveState", "failed".into()), ("Result", "start-limit-hit".into())]);
        self.finish(unit, job, "failed");
    }

    /// `app` is an idle oneshot job, and its timer is in this state.
    fn with_timer(sub_state: &str, setting: &str, calendar: Option<&str>) -> Self {
        let mut timer = UnitProperties::default();
        timer.set_property("ActiveState", &"active".into());
        timer.set_property("SubState", &sub_state.into());
        timer.set_property("Triggers", &vec![APP].into());
        match calendar {
            Some(calendar) => timer.set_property("TimersCalendar", &vec![(setting, calendar, 0_u64)].into()),
            None => timer.set_property("TimersMonotonic", &vec![(setting, MINUTE, 0_u64)].into()),
        }

        let mut systemd = Self::with("Wants");
        systemd.graph.set_properties(TIMER, timer);
        systemd.signal(APP, vec![("Type", "oneshot".into())]);
        systemd.exit(APP, 0);
        systemd
    }

    /// Whether `app` counts as working after this many microseconds, and its trouble.
    fn job_after(&mut self, time: u64) -> (bool, Option<JobTrouble>) {
        self.now += time;
        let JudgedUnit { state, context, .. } = self.judge();
        (state.is_running(), context.job_trouble)
    }
}

#[test]
fn the_stop_of_a_whole_that_is_at_its_start_limit_too_counts_until_the_part_is_started() {
    let mut systemd = Systemd::with("PartOf");
    let jobs = [DB, APP].map(|unit| systemd.queue(unit));
    systemd.refuse_restart(APP, jobs[1]);
    systemd.refuse_restart(DB, jobs[0]);
    assert_eq!(systemd.read().0, UnitReading::Crashed(Reason::StartLimit));

    let stop = systemd.queue(DB);
    systemd.finish(DB, stop, "done");
    assert_eq!(systemd.read().0, STOPPED);

    let start = systemd.queue(APP);
    systemd.finish(APP, start, "failed");
    assert_eq!(systemd.read().0, UnitReading::Crashed(Reason::StartLimit));
}

#[test]
fn a_dependency_at_its_start_limit_may_have_been_stopped_while_no_signal_was_seen() {
    let mut systemd = Systemd::with("Wants");
    let restart = systemd.queue(DB);
    systemd.refuse_restart(DB, restart);
    systemd.forget();
    systemd.exit(APP, 1);

    assert!(systemd.judge().context.would_start[0].is_stopped);
}

#[test]
fn a_restart_that_the_start_limit_refuses_is_a_crash_until_the_operator_stops_the_unit() {
    for (status, result) in [(0, "start-limit-hit"), (143, "exit-code")] {
        for forgets in [false, true] {
            let mut systemd = Systemd::with("Wants");
            let restart = systemd.queue(APP);
            systemd.leave_active(APP);
            systemd.exit(APP, status);
            let refused = vec![
                ("ActiveState", "failed".into()),
                ("Result", result.into()),
                ("ConditionResult", true.into()),
                ("ConditionTimestampMonotonic", systemd.now.into()),
            ];
            systemd.signal(APP, refused);
            systemd.finish(APP, restart, "failed");
            if forgets {
                systemd.forget();
            }
            assert_eq!(systemd.read(), (UnitReading::Crashed(Reason::StartLimit), None), "{result}");
            assert_eq!(systemd.judge().context.note, Some(UnitNote::Failed(RunResult::StartLimitHit)));

            let stop = systemd.queue(APP);
            systemd.finish(APP, stop, "done");
            assert_eq!(systemd.read(), (STOPPED, None), "{result}");
        }
    }
}

#[test]
fn an_elapsed_timer_is_trouble_only_if_it_is_meant_to_repeat() {
    for (sub_state, setting, calendar, is_trouble) in [
        ("elapsed", "OnUnitActiveUSec", None, true),
        ("elapsed", "OnUnitInactiveUSec", None, true),
        ("elapsed", "OnCalendar", Some("2026-*-* 03:00:00"), true),
        ("elapsed", "OnCalendar", Some("2026-12-24 03:00:00 Europe/Oslo"), false),
        ("elapsed", "OnBootUSec", None, false),
        ("waiting", "OnUnitActiveUSec", None, false),
    ] {
        let mut systemd = Systemd::with_timer(sub_state, setting, calendar);
        assert_eq!(systemd.job_after(0), (true, None), "its first run may be about to start");
        assert_eq!(systemd.judge().expires_at.is_some(), is_trouble);
        assert_eq!(systemd.judge().context.is_timer_in_doubt, is_trouble);

        let trouble = is_trouble.then(|| JobTrouble::TimerElapsed(TIMER.into()));
        assert_eq!(systemd.job_after(MINUTE), (true, trouble), "{setting} {calendar:?}");
    }
}

#[test]
fn a_timer_that_waits_only_for_a_one_time_entry_is_still_in_doubt() {
    let state =
        |name: &'static str, date: u64| vec![("SubState", name.into()), ("NextElapseUSecRealtime", date.into())];
    let mut systemd = Systemd::with_timer("elapsed", "OnCalendar", Some("2026-*-* 03:00:00"));
    for (case, signal, is_in_doubt) in [
        ("OnActiveSec= was added", state("waiting", 0), true),
        ("that run", state("running", u64::MAX), true),
        ("the dates were extended", state("waiting", MINUTE), false),
        ("a run by the calendar", state("running", u64::MAX), false),
        ("no date is left", state("elapsed", u64::MAX), true),
    ] {
        systemd.signal(TIMER, signal);
        assert_eq!(systemd.judge().context.is_timer_in_doubt, is_in_doubt, "{case}");
    }

    let mut systemd = Systemd::with_timer("waiting", "OnUnitActiveUSec", None);
    for (last_start, is_in_doubt) in [(0, true), (MINUTE, false)] {
        systemd.signal(APP, vec![("InactiveExitTimestampMonotonic", last_start.into())]);
        assert_eq!(systemd.judge().context.is_timer_in_doubt, is_in_doubt);
    }
}

#[test]
fn a_declared_daemon_leaves_its_timer_in_no_doubt() {
    let mut systemd = Systemd::with_timer("running", "OnCalendar", Some("*-*-* *:*:00"));
    systemd.signal(APP, vec![("Type", "simple".into())]);
    systemd.start(APP);
    assert!(systemd.judge().context.is_timer_in_doubt, "no date has been seen");

    systemd.exit_zero = Some(ExitZero::Fault);
    assert!(!systemd.judge().context.is_timer_in_doubt);
}

#[test]
fn a_job_that_remains_active_blocks_its_repeating_timer() {
    let mut systemd = Systemd::with_timer("running", "OnCalendar", Some("*-*-* 03:00:00"));
    systemd.signal(APP, vec![("RemainAfterExit", true.into())]);
    assert!(systemd.judge().context.is_timer_in_doubt, "it will block again after a reboot");

    systemd.start(APP);
    assert_eq!(systemd.job_after(MINUTE), (true, Some(JobTrouble::TimerBlocked(TIMER.into()))));
    assert!(systemd.judge().context.has_succeeded, "a page about a failed run can end");
}

#[test]
fn a_running_job_works_and_is_trouble_after_an_hour_unless_it_has_a_time_limit() {
    for (limit, trouble) in [(u64::MAX, Some(JobTrouble::LongRun(RunLimit::Start))), (120 * MINUTE, None)] {
        let mut systemd = Systemd::with_timer("running", "OnCalendar", Some("*-*-* 03:00:00"));
        let running = vec![
            ("ActiveState", "activating".into()),
            ("SubState", "start".into()),
            ("Job", Structure::from((9_u32, "/job")).into()),
            ("InactiveExitTimestampMonotonic", systemd.now.into()),
            ("TimeoutStartUSec", limit.into()),
        ];
        systemd.signal(APP, running);
        let began = trouble.as_ref().map(|_| Timestamp::from_nanos(systemd.now / 1_000_000 * 1_000_000_000));

        assert_eq!(systemd.job_after(59 * MINUTE), (true, None));
        assert_eq!(systemd.job_after(MINUTE), (true, trouble));
        assert_eq!(systemd.judge().context.trouble_since, began);
    }
}

#[test]
fn a_simple_job_is_trouble_after_an_hour_unless_it_has_a_time_limit_or_may_be_a_daemon() {
    for (case, limit, exit_zero, is_trouble) in [
        ("no limit", u64::MAX, None, true),
        ("RuntimeMaxSec=", 120 * MINUTE, None, false),
        ("exit0 = fault", u64::MAX, Some(ExitZero::Fault), false),
    ] {
        let mut systemd = Systemd::with_timer("running", "OnUnitActiveUSec", None);
        systemd.exit_zero = exit_zero;
        let limits = [("RuntimeMaxUSec", limit.into()), ("TimeoutStartUSec", MINUTE.into())];
        systemd.signal(APP, limits.into_iter().chain([("Type", "simple".into())]).collect());
        systemd.start(APP);

        assert_eq!(systemd.judge().context.is_job, exit_zero.is_none(), "{case}");
        assert_eq!(systemd.job_after(59 * MINUTE), (true, None), "{case}");
        assert_eq!(systemd.judge().expires_at.is_some(), is_trouble, "{case}");
        let trouble = is_trouble.then_some(JobTrouble::LongRun(RunLimit::Runtime));
        assert_eq!(systemd.job_after(MINUTE), (true, trouble), "{case}");
    }
}

#[test]
fn a_simple_service_is_no_job_once_its_one_time_timer_has_started_it() {
    for (case, timer_state, runs, is_job) in [
        ("it waits for the timer", "waiting", false, true),
        ("it was started by hand", "waiting", true, true),
        ("its start is queued", "running", false, true),
        ("the timer has started it", "running", true, false),
        ("it has been restarted", "elapsed", true, false),
    ] {
        let mut systemd = Systemd::with_timer(timer_state, "OnBootUSec", None);
        systemd.signal(APP, vec![("Type", "simple".into()), ("RuntimeMaxUSec", u64::MAX.into())]);
        if runs {
            systemd.start(APP);
        }

        assert_eq!(systemd.judge().context.is_job, is_job, "{case}");
        assert_eq!(systemd.job_after(60 * MINUTE), (true, None), "{case}");
    }
}

#[test]
fn a_job_that_is_stopping_is_trouble_after_an_hour_unless_its_stop_has_a_time_limit() {
    for (limit, trouble) in [(u64::MAX, Some(JobTrouble::LongRun(RunLimit::Stop))), (120 * MINUTE, None)] {
        let mut systemd = Systemd::with_timer("running", "OnUnitActiveUSec", None);
        systemd.now += 120 * MINUTE;
        let stopping = vec![
            ("ActiveState", "deactivating".into()),
            ("SubState", "stop-post".into()),
            ("TimeoutStopUSec", limit.into()),
        ];
        systemd.signal(APP, stopping);

        assert_eq!(systemd.job_after(59 * MINUTE), (true, None));
        assert_eq!(systemd.job_after(MINUTE), (true, trouble));
    }
}

#[test]
fn a_reload_or_a_queued_job_is_pending_but_a_start_or_stop_that_has_begun_is_not() {
    for (state, job, pending) in [
        ("active", 0, None),
        ("reloading", 9, Some(PendingWork::Reload)),
        ("reloading", 0, Some(PendingWork::Reload)),
        ("active", 9, Some(PendingWork::QueuedJob)),
        ("inactive", 9, Some(PendingWork::QueuedJob)),
        ("activating", 9, None),
        ("deactivating", 9, None),
    ] {
        let mut systemd = Systemd::with_timer("running", "OnUnitActiveUSec", None);
        systemd.set_job(APP, job);
        systemd.signal(APP, vec![("ActiveState", state.into())]);
        assert_eq!(systemd.judge().context.pending, pending, "{state} {job}");
    }
}

#[test]
fn a_slow_stop_is_noted_with_its_stage_and_the_end_of_that_stages_timeout() {
    let at = |seconds| Some(Timestamp::ZERO + std::time::Duration::from_secs(seconds));
    for (sub_state, limit, stage, until) in [
        ("stop", 60 * MINUTE, StopStage::ExecStop, at(3601)),
        ("stop-sigterm", u64::MAX, StopStage::Signalled, None),
        ("stop-watchdog", u64::MAX, StopStage::Aborted, at(61)),
        ("final-sigkill", 2 * MINUTE, StopStage::Killed, at(121)),
    ] {
        let mut systemd = Systemd::with("Wants");
        systemd.leave_active(APP);
        let limits = [("TimeoutStopUSec", limit.into()), ("TimeoutAbortUSec", MINUTE.into())];
        systemd.signal(APP, limits.into_iter().chain([("SubState", sub_state.into())]).collect());
        assert_eq!(systemd.judge().context.note, Some(UnitNote::SlowStop { stage, until }), "{sub_state}");
    }
}

#[test]
fn every_failure_is_noted_by_its_result_and_an_unknown_value_by_its_own_name() {
    let note = |properties: &[(&str, &str)]| {
        let mut facts = UnitProperties::default();
        properties.iter().for_each(|(name, value)| facts.set_property(name, &(*value).into()));
        facts.status_note(ClockReadings { boot: Timestamp::ZERO, monotonic: Timestamp::ZERO })
    };
    for &result in RunResult::ALL {
        let is_failure = !matches!(result, RunResult::Success | RunResult::ExecCondition);
        let noted = note(&[("ActiveState", "failed"), ("Result", result.as_str())]);
        assert_eq!(noted, is_failure.then_some(UnitNote::Failed(result)));
    }

    let unknown = |text: &str| Some(UnitNote::Unknown(text.into()));
    assert_eq!(note(&[("ActiveState", "failed"), ("Result", "new")]), unknown("Result=new"));
    assert_eq!(note(&[("ActiveState", "deactivating"), ("SubState", "new")]), unknown("SubState=new"));
    assert_eq!(note(&[("ActiveState", "new")]), unknown("ActiveState=new"));
    assert_eq!(note(&[("ActiveState", "refreshing"), ("SubState", "new")]), None);
}
