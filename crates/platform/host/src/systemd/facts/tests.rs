use super::*;
use zeta_bft_policy::evidence::{ExitZero, Reason, UnitReading, classify_unit};

mod since_254;

const SYSTEMD_252: &str = include_str!("../../../../../../tests/fixtures/systemd/units-252.txt");
const SYSTEMD_257: &str = include_str!("../../../../../../tests/fixtures/systemd/units-257.txt");
const BOOT: BootId = BootId([1; 16]);

fn variant(value: &serde_json::Value) -> Variant<'static> {
    match value {
        serde_json::Value::Bool(met) => Variant::from(*met),
        serde_json::Value::String(text) => Variant::from(text.clone()),
        serde_json::Value::Array(items) if items.get(1).is_some_and(serde_json::Value::is_string) => {
            let id = u32::try_from(items[0].as_u64().unwrap()).unwrap();
            Variant::from(zbus::wire::Structure::from((id, items[1].as_str().unwrap().to_owned())))
        }
        serde_json::Value::Array(items) => {
            Variant::from(items.iter().map(|byte| u8::try_from(byte.as_u64().unwrap()).unwrap()).collect::<Vec<_>>())
        }
        other => panic!("{other}"),
    }
}

fn numbered(name: &str, value: u64) -> Variant<'static> {
    match name {
        "MainPID" | "NRestarts" | "RestartSteps" => Variant::from(u32::try_from(value).unwrap()),
        "ExecMainCode" | "ExecMainStatus" => Variant::from(i32::try_from(value).unwrap()),
        _ => Variant::from(value),
    }
}

fn recorded(situation: &str) -> UnitProperties {
    recorded_in(SYSTEMD_252, situation)
}

fn recorded_in(recordings: &str, situation: &str) -> UnitProperties {
    let section = recordings.split("\n[").find(|section| section.starts_with(&format!("{situation}]")));
    let mut facts = UnitProperties::default();
    for line in section.unwrap_or_else(|| panic!("no recording of {situation}")).lines().skip(1) {
        let Some((name, value)) = line.split_once('=') else { continue };
        let value: serde_json::Value = serde_json::from_str(value).unwrap();
        match value.as_u64() {
            Some(number) => facts.set_property(name, &numbered(name, number)),
            None if name == "JobType" => facts.set_job_type(facts.job_id, value.as_str().unwrap()),
            None => facts.set_property(name, &variant(&value)),
        }
    }
    facts
}

/// Clock readings from shortly after the properties were recorded, on a node that was suspended for a second.
fn clocks() -> ClockReadings {
    let monotonic = Timestamp::from_nanos(14_707_000_000_000);
    ClockReadings { boot: monotonic + Duration::from_secs(1), monotonic }
}

fn state(facts: &UnitProperties, memory: UnitMemory) -> UnitState {
    facts.unit_state(memory, BOOT, clocks()).expect("the properties are complete")
}

/// Clock readings from one second after the unit's last change of state.
fn soon_after(facts: &UnitProperties) -> ClockReadings {
    let now = Timestamp::from_nanos(facts.state_changed_at * 1000) + Duration::from_secs(1);
    ClockReadings { boot: now, monotonic: now }
}

/// Classifies recorded unit properties as if the unit were enabled. The unit recorded on systemd 252 was disabled, and
/// would otherwise always be classified as `Disabled`.
fn reading(recordings: &str, situation: &str, exit_zero: ExitZero) -> UnitReading {
    let mut facts = recorded_in(recordings, situation);
    facts.set_property("UnitFileState", &Variant::from("enabled"));
    let clocks = soon_after(&facts);
    classify_unit(&facts.unit_state(UnitMemory::default(), BOOT, clocks).unwrap(), exit_zero, clocks.boot)
}

#[test]
fn unit_properties_recorded_from_real_systemd_are_classified_correctly() {
    use UnitReading::{Crashed, Operator, Running};
    for (situation, expected) in [
        ("running", Running),
        ("frozen", Operator(Reason::FrozenUnit)),
        ("killed", Crashed(Reason::Killed)),
        ("exited_1", Crashed(Reason::Exited)),
        ("no_program", Crashed(Reason::Exited)),
        ("start_limit", Crashed(Reason::Exited)),
        ("watchdog_struck", Crashed(Reason::Killed)),
        ("long_auto_restart", Crashed(Reason::AutoRestart)),
        ("stop_timed_out", Operator(Reason::Stopped)),
        ("stopped_with_exit_3", Operator(Reason::Stopped)),
        ("stopped_by_term", Operator(Reason::Stopped)),
        ("stopped_in_auto_restart", Operator(Reason::Stopped)),
        ("killed_then_reset", Operator(Reason::Stopped)),
        ("condition_refused", Operator(Reason::Stopped)),
        ("dependency_failed", Operator(Reason::Stopped)),
        ("never_started", Operator(Reason::Stopped)),
        ("file_gone_running", Operator(Reason::NotFound)),
        ("file_gone_killed", Operator(Reason::NotFound)),
    ] {
        for exit_zero in [ExitZero::Operator, ExitZero::Fault] {
            assert_eq!(reading(SYSTEMD_252, situation, exit_zero), expected, "252: {situation}");
            let expected = match situation {
                // The result differs on systemd 257 because that recording used an enabled unit, which systemd kept
                // loaded. In the 252 recording, the unit had been unloaded.
                "condition_refused" => Operator(Reason::Dependency),
                // After `systemctl reset-failed`, the killed unit looks as if it exited with status 0, rather than as
                // if it was stopped. `ExitZero::Fault` counts that as a crash.
                "killed_then_reset" if exit_zero == ExitZero::Fault => Crashed(Reason::Exited),
                _ => expected,
            };
            assert_eq!(reading(SYSTEMD_257, situation, exit_zero), expected, "257: {situation}");
        }
    }

    let disabled = classify_unit(&state(&recorded("killed"), UnitMemory::default()), ExitZero::Operator, clocks().boot);
    assert_eq!(disabled, Operator(Reason::Disabled));
}

#[test]
fn stopping_an_already_failed_unit_is_detected_only_from_the_stop_jobs_result() {
    let mut facts = recorded("killed_then_stopped");
    facts.set_property("UnitFileState", &Variant::from("enabled"));
    let run = facts.invocation();
    let read = |memory| classify_unit(&state(&facts, memory), ExitZero::Operator, clocks().boot);
    assert_eq!(read(UnitMemory::default()), UnitReading::Crashed(Reason::Killed));
    let stopped = UnitMemory { stopped_invocation: Some(run), ..UnitMemory::default() };
    assert_eq!(read(stopped), UnitReading::Operator(Reason::Stopped));
    let of_another_run = UnitMemory { stopped_invocation: Some(InvocationId([7; 16])), ..UnitMemory::default() };
    assert_eq!(read(of_another_run), UnitReading::Crashed(Reason::Killed));
    let dependency = UnitMemory { blocked_invocation: Some(run), ..UnitMemory::default() };
    assert_eq!(read(dependency), UnitReading::Operator(Reason::Dependency));
}

#[test]
fn a_stopped_unit_whose_start_was_then_refused_is_reported_as_a_dependency_failure() {
    for situation in ["stopped_by_term", "dependency_failed"] {
        let mut facts = recorded(situation);
        facts.set_property("UnitFileState", &Variant::from("enabled"));
        let memory = UnitMemory { blocked_invocation: Some(facts.invocation()), ..UnitMemory::default() };
        let read = classify_unit(&state(&facts, memory), ExitZero::Operator, clocks().boot);
        assert_eq!(read, UnitReading::Operator(Reason::Dependency), "{situation}");
    }
}

#[test]
fn a_units_invocation_pid_and_start_time_come_from_systemd() {
    let running = state(&recorded("running"), UnitMemory::default());
    assert_eq!(running.incarnation.boot, BOOT);
    assert_eq!(running.incarnation.invocation.0[..3], [121, 77, 193]);
    assert_eq!((running.main_pid, running.restarts), (Some(612), 0));
    let since = running.active_since.expect("it is active");
    assert_eq!(since, Timestamp::from_nanos(14_693_121_445_000) + Duration::from_secs(1), "in boot time");
    assert_eq!(
        state(&recorded("never_started"), UnitMemory::default()).incarnation.invocation,
        InvocationId::default()
    );
}

#[test]
fn the_time_of_an_automatic_restart_is_computed() {
    let waiting = state(&recorded("long_auto_restart"), UnitMemory::default());
    let Activity::AutoRestart { due, wait } = waiting.activity else { panic!("{waiting:?}") };
    assert_eq!(wait, Duration::from_secs(30));
    assert_eq!(due, Timestamp::from_nanos(14_727_121_268_000) + Duration::from_secs(1));
    let mut unknown = recorded("long_auto_restart");
    unknown.restart_delay_us = None;
    assert_eq!(unknown.unit_state(UnitMemory::default(), BOOT, clocks()), None, "an unknown delay gives no state");
    let mut never = recorded("long_auto_restart");
    never.set_property("RestartUSec", &Variant::from(u64::MAX));
    assert!(matches!(state(&never, UnitMemory::default()).activity, Activity::AutoRestart { .. }));
}

#[test]
fn a_running_repair_step_counts_as_a_pending_job_of_the_unit() {
    let facts = recorded("running");
    assert!(!state(&facts, UnitMemory::default()).job_pending);
    assert!(state(&facts, UnitMemory { is_repair_step_running: true, ..UnitMemory::default() }).job_pending);
    let mut queued = facts;
    queued.set_property("Job", &Variant::from(zbus::wire::Structure::from((7u32, "/job/7"))));
    assert!(state(&queued, UnitMemory::default()).job_pending);
}

#[test]
fn unknown_or_mistyped_properties_are_ignored() {
    let before = recorded("running");
    let mut after = before.clone();
    after.set_property("MainPID", &Variant::from("612"));
    after.set_property("ActiveState", &Variant::from(3u32));
    after.set_property("InvocationID", &Variant::from("xyz"));
    after.set_property("NoSuchThing", &Variant::from(1u8));
    assert_eq!(after, before);
    assert_eq!(
        UnitProperties::default().unit_state(UnitMemory::default(), BOOT, clocks()),
        None,
        "no properties give no state"
    );
    after.set_property("ActiveState", &Variant::from("dancing"));
    assert_eq!(after.unit_state(UnitMemory::default(), BOOT, clocks()), None);
}

#[test]
fn an_inactive_unit_with_a_pending_job_does_not_count_as_stopped() {
    let mut facts = recorded("killed");
    facts.set_property("UnitFileState", &Variant::from("enabled"));
    facts.set_property("ActiveState", &Variant::from("inactive"));
    let read =
        |facts: &UnitProperties| classify_unit(&state(facts, UnitMemory::default()), ExitZero::Operator, clocks().boot);
    assert_eq!(read(&facts), UnitReading::Operator(Reason::Stopped));
    facts.set_property("Job", &Variant::from(zbus::wire::Structure::from((7u32, "/job/7"))));
    assert_eq!(read(&facts), UnitReading::Unknown(Reason::JobPending));
}

#[test]
fn a_brief_failed_state_before_an_automatic_restart_is_not_a_crash() {
    let mut facts = recorded("killed");
    facts.set_property("UnitFileState", &Variant::from("enabled"));
    let died = Timestamp::from_nanos(14_693_488_815_000);
    let read = |facts: &UnitProperties, after: Duration| {
        let clocks = ClockReadings { boot: died + after, monotonic: died + after };
        let state = facts.unit_state(UnitMemory::default(), BOOT, clocks).unwrap();
        (classify_unit(&state, ExitZero::Operator, clocks.boot), facts.restart_grace_left(clocks))
    };
    let soon = Duration::from_millis(10);
    let later = AUTO_RESTART_GRACE;
    assert_eq!(read(&facts, soon), (UnitReading::Crashed(Reason::Killed), None), "it has no Restart=");
    facts.set_property("Restart", &Variant::from("always"));
    assert_eq!(read(&facts, soon), (UnitReading::Unknown(Reason::Stopping), Some(AUTO_RESTART_GRACE - soon)));
    assert_eq!(read(&facts, later), (UnitReading::Crashed(Reason::Killed), None), "systemd gave up on it");
    facts.set_property("SubState", &Variant::from("failed-before-auto-restart"));
    assert_eq!(read(&facts, later).0, UnitReading::Unknown(Reason::Stopping));
}
