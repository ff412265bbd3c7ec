//! The signals here are constructed, in the order in which systemd sends them. The outcome test has the real ones.

use super::*;
use crate::systemd::facts::{ClockReadings, UnitMemory};
use zeta_bft_policy::evidence::{Activity, DownCause, ExitZero, Reason, UnitReading, classify_with_stop_intent};
use zeta_bft_policy::types::{BootId, Timestamp};

mod states;

const APP: &str = "app.service";
const DB: &str = "db.service";
const STOPPED: UnitReading = UnitReading::Operator(Reason::Stopped);
const EXITED: UnitReading = UnitReading::Operator(Reason::Exited);
const BLOCKED: UnitReading = UnitReading::Operator(Reason::Dependency);

struct Systemd {
    graph: UnitGraph,
    /// Monotonic microseconds.
    now: u64,
    jobs: u32,
    exit_zero: Option<ExitZero>,
}

impl Systemd {
    /// Both units run, and `app` has this dependency on `db`.
    fn with(dependency: &str) -> Self {
        let mut systemd = Self { graph: UnitGraph::default(), now: 1_000_000, jobs: 0, exit_zero: None };
        systemd.graph.add_subject(APP, &SubjectName::new("app").unwrap(), None);
        for unit in [DB, APP] {
            let mut facts = UnitProperties::default();
            facts.set_property("LoadState", &"loaded".into());
            if unit == APP {
                facts.set_property(dependency, &vec![DB].into());
            }
            systemd.graph.set_properties(unit, facts);
            systemd.start(unit);
        }
        systemd
    }

    fn signal(&mut self, unit: &str, properties: Vec<(&str, Variant<'_>)>) {
        let mut changed: BTreeMap<_, _> = properties.into_iter().collect();
        changed.insert("StateChangeTimestampMonotonic", self.now.into());
        self.graph.apply_signal(unit, &changed, true);
        self.now += 1000;
    }

    fn set_job(&mut self, unit: &str, id: u32) {
        self.signal(unit, vec![("Job", zbus::wire::Structure::from((id, "/job")).into())]);
    }

    fn queue(&mut self, unit: &str) -> u32 {
        self.jobs += 1;
        self.set_job(unit, self.jobs);
        self.jobs
    }

    fn finish(&mut self, unit: &str, id: u32, result: &str) {
        self.graph.apply_job_removed(unit, id, result);
        self.set_job(unit, 0);
    }

    fn start(&mut self, unit: &str) {
        let job = self.queue(unit);
        let times =
            ["InactiveExitTimestampMonotonic", "ActiveEnterTimestampMonotonic"].map(|name| (name, self.now.into()));
        let state = vec![("ActiveState", "active".into()), ("Result", "success".into()), ("ExecMainCode", 0.into())];
        self.signal(unit, state.into_iter().chain(times).collect());
        self.finish(unit, job, "done");
    }

    fn leave_active(&mut self, unit: &str) {
        self.signal(
            unit,
            vec![("ActiveState", "deactivating".into()), ("ActiveExitTimestampMonotonic", self.now.into())],
        );
    }

    /// The main process exits with this status.
    fn exit(&mut self, unit: &str, status: i32) {
        let (state, result) = if status == 0 { ("inactive", "success") } else { ("failed", "exit-code") };
        let mut changed = vec![
            ("ActiveState", state.into()),
            ("Result", result.into()),
            ("ExecMainCode", 1.into()),
            ("ExecMainStatus", status.into()),
            ("ExecMainExitTimestampMonotonic", self.now.into()),
        ];
        if self.graph.units[unit].phase == UnitPhase::Up {
            changed.push(("ActiveExitTimestampMonotonic", self.now.into()));
        }
        self.signal(unit, changed);
    }

    fn run_stop(&mut self, unit: &str, job: u32) {
        self.leave_active(unit);
        self.exit(unit, 0);
        self.finish(unit, job, "done");
    }

    fn stop(&mut self, unit: &str) {
        let job = self.queue(unit);
        self.run_stop(unit, job);
    }

    /// A stop of `db` that reaches `app`, which is ordered to stop first.
    fn stop_db_and_app(&mut self) {
        let jobs = [DB, APP].map(|unit| self.queue(unit));
        self.run_stop(APP, jobs[1]);
        self.run_stop(DB, jobs[0]);
    }

    fn judge(&mut self) -> JudgedUnit {
        self.now += 10_000_000;
        let now = Timestamp::from_nanos(self.now * 1000);
        let clocks = ClockReadings { boot: now, monotonic: now };
        self.graph.guess_endings(clocks);
        let state =
            self.graph.units[APP].properties.unit_state(UnitMemory::default(), BootId::default(), clocks).unwrap();
        self.graph.judge_unit(APP, state, false, self.exit_zero, clocks)
    }

    fn read(&mut self) -> (UnitReading, Option<DownCause>) {
        let JudgedUnit { state, context, .. } = self.judge();
        (classify_with_stop_intent(&state, ExitZero::Operator, Timestamp::ZERO), context.cause)
    }

    /// Loses what the signals showed, as a restarted daemon does.
    fn forget(&mut self) {
        self.graph.units.values_mut().for_each(|unit| (unit.ending, unit.job) = (None, None));
    }
}

#[test]
fn only_a_stop_job_of_the_unit_itself_shows_the_operators_intent() {
    let mut systemd = Systemd::with("Wants");
    systemd.exit(APP, 0);
    assert_eq!(systemd.read(), (EXITED, Some(DownCause::CleanExit)));

    // `try-restart` of a unit that is down ends with `done`, but never shows as its job.
    systemd.graph.apply_job_removed(APP, 99, "done");
    assert_eq!(systemd.read().0, EXITED);
    let job = systemd.queue(APP);
    systemd.finish(APP, job, "done");
    assert_eq!(systemd.read(), (STOPPED, None));

    // STOPPING=1 has the timestamps of a stop, but no job.
    for (status, expected) in [(0, DownCause::CleanExit), (1, DownCause::AnnouncedStop)] {
        systemd.start(APP);
        systemd.leave_active(APP);
        systemd.exit(APP, status);
        assert!(!systemd.judge().state.stop_requested);
        assert_eq!(systemd.read().1, Some(expected));
    }
}

#[test]
fn a_unit_that_was_stopped_with_another_is_excused_only_while_that_one_stays_stopped() {
    for dependency in ["Requires", "BindsTo", "PartOf"] {
        for forgets in [false, true] {
            let mut systemd = Systemd::with(dependency);
            systemd.stop_db_and_app();
            if forgets {
                systemd.forget();
            }
            assert_eq!(systemd.read(), (STOPPED, None), "{dependency}");

            systemd.start(DB);
            assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::StoppedWith(DB.into()))), "{dependency}");
        }
    }
}

#[test]
fn a_unit_that_a_crash_took_down_counts_as_crashed_once_its_dependency_runs() {
    for forgets in [false, true] {
        let mut systemd = Systemd::with("BindsTo");
        systemd.exit(DB, 1);
        systemd.stop(APP);
        if forgets {
            systemd.forget();
        }
        assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::FailureOf(DB.into()))));

        systemd.start(DB);
        assert_eq!(systemd.read().0, UnitReading::Crashed(Reason::Exited));

        let job = systemd.queue(APP);
        systemd.finish(APP, job, "done");
        assert_eq!(systemd.read(), (STOPPED, None), "the operator has stopped it since");
    }
}

#[test]
fn a_crash_that_is_signalled_after_the_stop_that_it_caused_still_explains_it() {
    let mut systemd = Systemd::with("BindsTo");
    let crashed_at = systemd.now;
    systemd.stop(APP);
    let stopped_at = std::mem::replace(&mut systemd.now, crashed_at);
    systemd.exit(DB, 1);
    systemd.now = stopped_at;
    assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::FailureOf(DB.into()))));
}

#[test]
fn a_full_read_that_is_ahead_of_the_signals_changes_no_cause() {
    let crash = |systemd: &mut Systemd| {
        systemd.exit(DB, 1);
        systemd.jobs += 1;
        let job = zbus::wire::Structure::from((systemd.jobs, "/job"));
        systemd.signal(APP, vec![("ActiveState", "active".into()), ("Job", job.into())]);
        systemd.run_stop(APP, systemd.jobs);
    };
    assert_eq!(read_ahead_of_signals(crash), (BLOCKED, Some(DownCause::FailureOf(DB.into()))));

    let announce_stop = |systemd: &mut Systemd| {
        systemd.leave_active(APP);
        systemd.exit(APP, 0);
    };
    assert_eq!(read_ahead_of_signals(announce_stop), (EXITED, Some(DownCause::CleanExit)));
    assert_eq!(read_ahead_of_signals(|systemd| systemd.stop(APP)), (STOPPED, None));
}

/// A new connection reads both units before and after `events`, and only then do the signals of those events arrive.
fn read_ahead_of_signals(events: impl Fn(&mut Systemd)) -> (UnitReading, Option<DownCause>) {
    let [mut systemd, mut ahead] = [(); 2].map(|()| Systemd::with("BindsTo"));
    events(&mut ahead);
    systemd.graph = systemd.graph.for_new_connection();
    for unit in [APP, DB] {
        systemd.graph.set_properties(unit, systemd.graph.units[unit].properties.clone());
        systemd.graph.set_properties(unit, ahead.graph.units[unit].properties.clone());
    }
    systemd.graph.guess_endings(ClockReadings { boot: Timestamp::ZERO, monotonic: Timestamp::ZERO });

    events(&mut systemd);
    systemd.read()
}

#[test]
fn the_start_of_a_rival_that_was_not_known_explains_a_stop() {
    let mut systemd = Systemd::with("Wants");
    systemd.stop(APP);
    assert_eq!(systemd.graph.take_unexplained_stop().as_deref(), Some(APP));

    let mut rival = UnitProperties::default();
    rival.set_property("ActiveState", &"active".into());
    rival.set_property("InactiveExitTimestampMonotonic", &systemd.now.into());
    systemd.graph.set_properties("rival.service", rival);
    systemd.graph.add_conflict(APP, "rival.service");
    assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::DisplacedBy("rival.service".into()))));
}

#[test]
fn a_service_whose_job_overlapped_a_stop_is_suspected_of_causing_it() {
    let mut systemd = Systemd::with("Wants");
    for unit in ["earlier.service", "rival.service", "pod.scope"] {
        systemd.jobs += 1;
        systemd.graph.apply_job_new(unit, systemd.jobs);
    }
    systemd.graph.apply_job_removed("earlier.service", systemd.jobs - 2, "done");
    let stop = systemd.queue(APP);
    systemd.graph.apply_job_new("later.service", stop + 1);
    systemd.graph.apply_job_removed("rival.service", stop - 2, "done");
    systemd.run_stop(APP, stop);
    assert_eq!(systemd.graph.stop_suspects(APP), ["rival.service"]);

    let mut rival = UnitProperties::default();
    assert!(!systemd.graph.try_blame_stop_on(APP, "rival.service", &rival));
    assert_eq!(systemd.read(), (STOPPED, None));

    rival.set_property("Conflicts", &vec![APP].into());
    assert!(systemd.graph.try_blame_stop_on(APP, "rival.service", &rival));
    assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::DisplacedBy("rival.service".into()))));
}

#[test]
fn a_rival_that_was_first_read_after_its_job_is_still_suspected() {
    let mut systemd = Systemd::with("Wants");
    systemd.graph.set_properties("rival.service", UnitProperties::default());

    for unit in ["rival.service", DB] {
        systemd.jobs += 1;
        systemd.graph.apply_job_new(unit, systemd.jobs);
    }
    systemd.stop(APP);
    assert_eq!(systemd.graph.stop_suspects(APP), ["rival.service"]);
}

#[test]
fn a_stop_beside_a_vanished_transient_unit_is_paged_and_not_undone() {
    let mut gone = UnitProperties::default();
    gone.set_property("LoadState", &"not-found".into());

    let mut systemd = Systemd::with("Wants");
    systemd.stop(APP);
    systemd.graph.try_blame_stop_on(APP, "run-1.service", &gone);
    assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::MaybeDisplacedBy("run-1.service".into()))));

    let mut systemd = Systemd::with("Wants");
    systemd.stop(DB);
    systemd.graph.try_blame_stop_on(DB, "run-1.service", &gone);
    systemd.exit(APP, 1);
    assert!(systemd.judge().context.start_side_effect().is_some_and(|why| why.contains(DB)));
}

#[test]
fn the_exit_of_a_service_is_a_fault_once_its_timer_will_not_fire_again() {
    const TIMER: &str = "app.timer";
    let mut systemd = Systemd::with("Wants");
    let mut timer = UnitProperties::default();
    timer.set_property("ActiveState", &"active".into());
    timer.set_property("SubState", &"waiting".into());
    timer.set_property("Triggers", &vec![APP].into());
    systemd.graph.set_properties(TIMER, timer);

    systemd.exit(APP, 0);
    assert_eq!(systemd.judge().state.activity, Activity::Active, "an idle job");
    systemd.signal(TIMER, vec![("SubState", "elapsed".into())]);
    assert_eq!(systemd.read(), (EXITED, Some(DownCause::CleanExit)));

    systemd.signal(APP, vec![("Type", "oneshot".into())]);
    assert_eq!(systemd.judge().state.activity, Activity::Active, "a finished job");
}

#[test]
fn a_crashed_unit_is_left_down_once_the_operator_has_stopped_what_it_is_part_of() {
    let mut systemd = Systemd::with("PartOf");
    systemd.exit(APP, 1);
    systemd.stop(DB);
    assert_eq!(systemd.read(), (STOPPED, None));
    systemd.start(DB);
    assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::StoppedWith(DB.into()))));
}

#[test]
fn a_unit_that_systemd_has_unloaded_keeps_its_cause() {
    let mut systemd = Systemd::with("Wants");
    systemd.exit(APP, 0);
    let mut blank = UnitProperties::default();
    for (name, value) in [("LoadState", "loaded"), ("ActiveState", "inactive"), ("Result", "success")] {
        blank.set_property(name, &value.into());
    }
    systemd.graph.set_properties(APP, blank);
    assert_eq!(systemd.read(), (EXITED, Some(DownCause::CleanExit)));
}

#[test]
fn the_operators_stop_is_not_blamed_on_a_dependency_that_is_down_or_is_stopped_later() {
    let mut systemd = Systemd::with("Requires");
    systemd.exit(DB, 1);
    systemd.stop(APP);
    systemd.start(DB);
    assert_eq!(systemd.read(), (STOPPED, None));

    systemd.start(APP);
    let jobs = [APP, DB].map(|unit| systemd.queue(unit));
    systemd.run_stop(APP, jobs[0]);
    systemd.run_stop(DB, jobs[1]);
    systemd.start(DB);
    assert_eq!(systemd.read(), (STOPPED, None));
}

#[test]
fn a_start_that_would_undo_a_stop_or_stop_a_rival_has_a_side_effect() {
    let mut systemd = Systemd::with("Wants");
    systemd.exit(DB, 1);
    assert_eq!(systemd.judge().context.start_side_effect(), None, "a crashed unit may be started");
    systemd.start(DB);
    systemd.stop(DB);
    assert!(systemd.judge().context.start_side_effect().unwrap().contains("would start db.service"));

    let mut systemd = Systemd::with("ConflictedBy");
    systemd.exit(APP, 1);
    assert_eq!(systemd.judge().context.start_side_effect().unwrap(), "it would stop db.service");
}

#[test]
fn a_unit_that_stops_when_it_is_unneeded_does_not_hold_back_the_repair_of_its_user() {
    let mut systemd = Systemd::with("Wants");
    systemd.signal(DB, vec![("StopWhenUnneeded", true.into())]);
    systemd.exit(APP, 1);
    systemd.stop(DB);
    assert_eq!(systemd.judge().context.start_side_effect(), None);
}

#[test]
fn a_restart_spreads_to_running_dependants_and_a_start_does_not() {
    const WEB: &str = "web.service";
    for dependant in ["RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf"] {
        // `web` depends on `app`, and wants `db`, which the operator stops.
        let mut systemd = Systemd::with("Documentation");
        systemd.signal(APP, vec![(dependant, vec![WEB].into())]);
        assert!(systemd.graph.related_units().contains(WEB));
        let mut web = UnitProperties::default();
        web.set_property("Wants", &vec![DB].into());
        systemd.graph.set_properties(WEB, web);
        systemd.start(WEB);
        systemd.stop(DB);
        assert!(systemd.graph.related_units().contains(DB));
        assert!(systemd.judge().context.start_side_effect().unwrap().contains("would start db.service"), "{dependant}");

        systemd.exit(APP, 1);
        assert_eq!(
            systemd.judge().context.start_side_effect(),
            None,
            "{dependant}: a unit that is down is only started"
        );
        systemd.start(APP);
        systemd.stop(WEB);
        assert_eq!(systemd.judge().context.start_side_effect(), None, "{dependant}: a stopped dependant stays stopped");
    }
}

#[test]
fn a_clean_exit_is_no_crash_although_the_stop_command_then_fails() {
    let crashed = (UnitReading::Crashed(Reason::Exited), None);
    for (code, status, expected) in [
        (1, 0, (EXITED, Some(DownCause::CleanExit))),
        (1, 143, (EXITED, Some(DownCause::CleanExit))),
        (2, 15, (EXITED, Some(DownCause::Signal(15)))),
        (1, 1, crashed),
        (2, 9, (UnitReading::Crashed(Reason::Killed), None)),
    ] {
        let mut systemd = Systemd::with("Wants");
        let successes = zbus::wire::Structure::from((vec![143], Vec::<i32>::new()));
        let exit = vec![
            ("SuccessExitStatus", successes.into()),
            ("ExecMainCode", code.into()),
            ("ExecMainStatus", status.into()),
            ("ExecMainExitTimestampMonotonic", systemd.now.into()),
        ];
        systemd.signal(APP, exit);
        systemd.leave_active(APP);
        systemd.signal(APP, vec![("ActiveState", "failed".into()), ("Result", "exit-code".into())]);
        assert_eq!(systemd.read(), expected, "{status}");
        systemd.forget();
        assert_eq!(systemd.read(), expected, "{status}");
    }
}

#[test]
fn a_reload_is_no_stop() {
    for (has_begun, result) in [(true, "done"), (false, "invalid")] {
        let mut systemd = Systemd::with("Wants");
        let reload = systemd.queue(APP);
        if has_begun {
            systemd.signal(APP, vec![("ActiveState", "reloading".into())]);
        }
        systemd.leave_active(APP);
        systemd.exit(APP, 0);
        systemd.finish(APP, reload, result);
        assert_eq!(systemd.read(), (EXITED, Some(DownCause::CleanExit)), "{result}");
    }

    let mut systemd = Systemd::with("Wants");
    systemd.queue(APP);
    systemd.signal(APP, vec![("ActiveState", "reloading".into())]);
    systemd.stop(APP);
    assert_eq!(systemd.read(), (STOPPED, None), "a stop replaced the reload");

    let reload = systemd.queue(APP);
    systemd.finish(APP, reload, "invalid");
    assert_eq!(systemd.read(), (STOPPED, None), "logrotate tried to reload the stopped unit");
}

#[test]
fn a_restart_whose_assertion_fails_is_no_stop() {
    let mut systemd = Systemd::with("Wants");
    let restart = systemd.queue(APP);
    systemd.leave_active(APP);
    systemd.exit(APP, 0);
    let times = ["ConditionTimestampMonotonic", "AssertTimestampMonotonic"].map(|name| (name, systemd.now.into()));
    let results = [("ConditionResult", true.into()), ("AssertResult", false.into())];
    systemd.signal(APP, times.into_iter().chain(results).collect());
    systemd.finish(APP, restart, "assert");
    assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::Condition)));
    systemd.forget();
    assert_eq!(systemd.read(), (BLOCKED, Some(DownCause::Condition)));

    let stop = systemd.queue(APP);
    systemd.finish(APP, stop, "done");
    assert_eq!(systemd.read(), (STOPPED, None));
}

#[test]
fn a_run_that_exceeds_its_time_limit_has_crashed() {
    let mut systemd = Systemd::with("Wants");
    systemd.signal(APP, vec![("RuntimeMaxUSec", 5_000_000_u64.into())]);
    systemd.now += 5_000_000;
    systemd.signal(APP, vec![("Result", "timeout".into())]);
    systemd.leave_active(APP);
    let end = vec![
        ("ActiveState", "failed".into()),
        ("ExecMainCode", 2.into()),
        ("ExecMainStatus", 15.into()),
        ("ExecMainExitTimestampMonotonic", systemd.now.into()),
    ];
    systemd.signal(APP, end);
    assert_eq!(systemd.read(), (UnitReading::Crashed(Reason::Killed), None));
    systemd.forget();
    assert_eq!(systemd.read(), (UnitReading::Crashed(Reason::Killed), None));

    let earlier = &systemd.graph.units[APP].properties;
    let mut raised = earlier.clone();
    raised.set_property("RuntimeMaxUSec", &u64::MAX.into());
    raised.remember_runtime_timeout(earlier);
    systemd.graph.set_properties(APP, raised);
    assert_eq!(systemd.read(), (UnitReading::Crashed(Reason::Killed), None));
}

#[test]
fn a_repair_does_not_start_a_daemon_that_shut_itself_down() {
    for (kind, status, is_left_down) in
        [("forking", 0, true), ("notify", 0, true), ("forking", 1, false), ("oneshot", 0, false), ("simple", 0, false)]
    {
        let mut systemd = Systemd::with("Wants");
        systemd.signal(DB, vec![("Type", kind.into())]);
        systemd.exit(DB, status);
        systemd.exit(APP, 1);
        assert_eq!(systemd.judge().context.start_side_effect().is_some(), is_left_down, "{kind} {status}");
    }
}

#[test]
fn the_stop_of_an_umbrella_stands_for_its_part_only_if_it_is_a_subject_or_disabled() {
    for (is_subject, file_state, is_own_stop) in
        [(false, "enabled", true), (true, "enabled", false), (false, "disabled", false)]
    {
        let mut systemd = Systemd::with("PartOf");
        systemd.signal(APP, vec![("WantedBy", vec![DB].into())]);
        systemd.signal(DB, vec![("UnitFileState", file_state.into())]);
        systemd.graph.units.get_mut(DB).unwrap().subject = is_subject.then(|| SubjectName::new("db").unwrap());

        systemd.stop_db_and_app();
        assert_eq!((systemd.read().0, systemd.judge().context.is_own_stop), (STOPPED, is_own_stop));
    }
}
