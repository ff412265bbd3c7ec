//! Behaviour new in systemd 254, tested with recordings from systemd 257.

use super::*;

fn of_257(situation: &str) -> UnitProperties {
    recorded_in(SYSTEMD_257, situation)
}

fn state_soon_after(facts: &UnitProperties) -> UnitState {
    facts.unit_state(UnitMemory::default(), BOOT, soon_after(facts)).unwrap()
}

fn read(facts: &UnitProperties) -> UnitReading {
    classify_unit(&state_soon_after(facts), ExitZero::Operator, soon_after(facts).boot)
}

fn job(id: u32) -> BTreeMap<&'static str, Variant<'static>> {
    [("Job", Variant::from(zbus::wire::Structure::from((id, "/job"))))].into()
}

#[test]
fn a_queued_automatic_restart_without_a_job_is_reported_as_a_dependency_failure() {
    let mut facts = of_257("dependency_failed_on_restart");
    assert_eq!(read(&facts), UnitReading::Operator(Reason::Dependency));
    facts.apply_signal(&job(7));
    assert_eq!(read(&facts), UnitReading::Unknown(Reason::JobPending), "it still waits for the dependency");
}

#[test]
fn a_unit_with_a_growing_restart_delay_is_unknown_until_the_delay_is_read_again() {
    let waits = [("ActiveState", Variant::from("activating")), ("SubState", Variant::from("auto-restart"))].into();
    let mut signalled = of_257("steps_first_run");
    signalled.apply_signal(&waits);
    assert!(signalled.needs_read());
    assert!(matches!(read(&signalled), UnitReading::Unknown(_)));

    let fresh = of_257("steps_second_wait");
    assert!(!fresh.needs_read());
    let Activity::AutoRestart { wait, .. } = state_soon_after(&fresh).activity else { panic!("{fresh:?}") };
    assert_eq!(wait, Duration::from_secs(3600));

    let mut fixed = of_257("running");
    fixed.apply_signal(&waits);
    assert!(!fixed.needs_read(), "a fixed delay costs no call");
}

#[test]
fn each_run_in_direct_restart_mode_has_its_own_start_time() {
    for situation in ["direct_second_start_pre", "direct_second_start"] {
        let facts = of_257(situation);
        let began = state_soon_after(&facts).began_at.unwrap();
        let crashed = Timestamp::from_nanos(facts.active_exit_at * 1000);
        assert!(began >= crashed + Duration::from_secs(5), "{situation}: it began after RestartSec");
    }
}

#[test]
fn a_pending_job_is_ignored_only_if_it_is_left_over_from_a_start_that_crashed() {
    let crashed = of_257("direct_crashed_in_start");
    assert_eq!(read(&crashed), UnitReading::Crashed(Reason::AutoRestart));
    assert!(state_soon_after(&of_257("direct_second_start")).job_pending);

    let mut replaced = crashed.clone();
    replaced.apply_signal(&job(crashed.job_id + 1));
    assert!(replaced.needs_read());
    assert_eq!(read(&replaced), UnitReading::Unknown(Reason::JobPending));
    for job_type in ["stop", "restart"] {
        let mut requested = crashed.clone();
        requested.set_job_type(crashed.job_id, job_type);
        assert_eq!(read(&requested), UnitReading::Unknown(Reason::JobPending), "{job_type}");
    }
}

#[test]
fn reaching_the_start_limit_in_direct_restart_mode_is_a_crash_and_not_an_operator_stop() {
    assert_eq!(read(&of_257("direct_start_limit")), UnitReading::Crashed(Reason::Exited));
}

/// The result is constructed. In systemd 262, `service_enter_dead` lets it replace that of the last run.
#[test]
fn a_crash_loop_keeps_its_exit_status_if_its_result_is_the_start_limit() {
    for mut facts in [recorded("start_limit"), of_257("direct_start_limit")] {
        let exit = facts.last_exit();
        assert!(matches!(exit, LastExit::Code(1..)), "{exit:?}");

        facts.set_property("Result", &"start-limit-hit".into());
        assert_eq!(facts.last_exit(), exit);
        assert!(facts.hit_start_limit() && !state_soon_after(&facts).stop_requested);

        facts.set_property("ExecMainStatus", &0.into());
        assert_eq!(facts.last_exit(), LastExit::StartLimit, "nothing but the limit has failed");
    }
}
