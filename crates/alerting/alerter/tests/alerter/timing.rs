//! Tests when a problem first pages, and when it is resolved.

use super::*;
use zeta_bft_core::protocol::evidence::DownCause;

#[test]
fn a_crash_loop_that_then_spends_the_ladder_is_one_page_with_one_repeat_and_one_end() {
    let looping = |second| Some(AutoRestarts { count: 20, latest: Some(at(second).boot), is_crash_loop: true });
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, NextAction::Nothing).run(61).with("db", |db| db.restarts = looping(61)).run(1);
    bench
        .fails("db", EXIT_1, NextAction::Step)
        .run(1)
        .fails("db", EXIT_1, RETRYING)
        .run(HOUR + 37)
        .recovers("db")
        .run(60);
    assert_eq!(bench.sent, ["61 crash_loop", "3661 crash_loop", "3710 end of crash_loop"]);
}

#[test]
fn a_fault_that_needs_a_person_from_the_start_is_one_page_whatever_the_ladder_does() {
    let mut bench = Bench::new();
    bench.is_blocked("k3s", Reason::Setup).run(30);
    let lacks_votes = NextAction::Votes { delay: Duration::ZERO, lacks_voters: false };
    for next in [NextAction::Step, lacks_votes, RETRYING, GIVEN_UP] {
        bench.with("k3s", |k3s| k3s.next_action = next).run(200);
    }
    assert_eq!(bench.sent, ["0 environment"]);
}

#[test]
fn a_blocked_subject_pages_once_the_agents_agree_on_the_cause_or_after_a_minute() {
    let disagree = |bench: &mut Bench| {
        let next = NextAction::NoRepair(RepairObstacle::Environment { reason: None, stays_down: false });
        bench.fails("k3s", EXIT_1, next).with("k3s", |k3s| k3s.fault = None);
    };

    let mut bench = Bench::new();
    disagree(&mut bench);
    bench.run(5).is_blocked("k3s", Reason::DiskFull).run(100);
    assert_eq!(bench.sent, ["5 environment"]);
    assert_eq!(bench.open[0].0.topic.reason.as_deref(), Some("disk_full"));

    let mut bench = Bench::new();
    disagree(&mut bench);
    assert_eq!(bench.run(100).sent, ["60 environment"]);
}

#[test]
fn a_planned_runbook_pages_only_after_five_minutes_or_once_it_is_off() {
    let planned = || {
        let plan = core::PlannedRepair::Runbook { name: "roll-back-config".into(), at: at(600).boot };
        let mut bench = Bench::new();
        bench.is_blocked("k3s", Reason::Setup).with("k3s", |k3s| k3s.planned_repair = Some(plan)).run(100);
        bench
    };

    assert_eq!(planned().recovers("k3s").run(HOUR).sent, NOTHING);
    assert_eq!(planned().run(400).sent, ["300 environment"]);
    assert_eq!(planned().with("k3s", |k3s| k3s.planned_repair = None).run(10).sent, ["100 environment"]);
}

#[test]
fn a_vendors_outage_pages_only_if_it_lasts_and_is_not_held() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::VendorDown).run(239).recovers("otto").run(241);
    bench.is_blocked("otto", Reason::VendorDown).run(241);
    assert_eq!((bench.last_since(), &bench.sent[..]), (480, &["720 environment".to_owned()][..]));

    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::VendorDown).run(100).with("otto", |otto| otto.is_held = true).run(HOUR);
    assert_eq!(bench.sent, NOTHING);
}

#[test]
fn ticks_that_keep_being_cut_short_are_a_warning() {
    for reason in [Reason::TickHollow, Reason::TickTimeout] {
        let mut bench = Bench::new();
        bench.is_blocked("otto", reason).run(300);

        assert_eq!(bench.sent, ["240 environment"]);
        assert_eq!(bench.open[0].0.severity, zeta_bft_causes::PageSeverity::Warning);
    }
}

#[test]
fn a_new_persona_that_waits_for_its_cli_is_a_daily_warning_that_asks_for_no_one() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::TickNotStarted).run(25 * HOUR);
    assert_eq!(bench.sent, ["120 environment", "86520 environment"]);

    let (page, _) = &bench.open[0];
    assert_eq!((page.severity, page.needs_person), (zeta_bft_causes::PageSeverity::Warning, false));
}

#[test]
fn a_missing_login_is_the_same_warning_until_the_persona_has_worked_once() {
    let mut bench = Bench::new();
    bench.fails("otto", "ENVIRONMENT auth first", blocked(Reason::Auth).1).run(25 * HOUR);
    assert_eq!(bench.sent, ["120 environment", "86520 environment"]);
    assert_eq!(bench.open[0].0.severity, zeta_bft_causes::PageSeverity::Warning);

    bench.recovers("otto").run(HOUR).is_blocked("otto", Reason::Auth).run(1);
    assert_eq!(bench.open[0].0.severity, zeta_bft_causes::PageSeverity::Critical);
}

#[test]
fn a_persona_whose_tool_calls_all_fail_pages_only_after_two_minutes() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::TickFailed).run(119).recovers("otto").run(1);
    bench.is_blocked("otto", Reason::TickFailed).run(200);
    assert_eq!(bench.sent, ["240 environment"]);
}

#[test]
fn a_flapping_fault_pages_five_times_and_then_hourly_but_another_fault_is_resolved_at_once() {
    let mut bench = Bench::new();
    while bench.second < 3 * HOUR {
        bench.fails("db", EXIT_1, RETRYING).run(1).recovers("db");
        while !bench.open.is_empty() {
            bench.run(1);
        }
    }
    let pages = bench.sent.iter().filter_map(|notice| notice.strip_suffix(" ladder_spent")?.parse().ok());
    assert_eq!(Vec::<u64>::from_iter(pages), [0, 12, 74, 436, 2598, 6200, 9802]);

    bench.sent.clear();
    let began = bench.second;
    bench.fails("db", EXIT_2, RETRYING).run(1).recovers("db").run(20);
    assert_eq!(bench.sent, [format!("{began} ladder_spent"), format!("{} end of ladder_spent", began + 11)]);
}

#[test]
fn an_alert_stays_open_through_a_stop_and_the_next_failure_has_its_own_start() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).run(10);
    let stopped = SubjectHealth::Stopped { is_own_stop: false };
    bench.with("db", |db| (db.health, db.outage, db.next_action) = (stopped, None, NextAction::Nothing)).run(2 * HOUR);
    bench.fails("db", EXIT_1, RETRYING).run(1);
    assert_eq!((bench.last_since(), bench.sent.len()), (10 + 2 * HOUR, 2));
}

#[test]
fn a_subject_that_works_has_its_outage_resolved_although_it_still_needs_attention() {
    let mut bench = Bench::new();
    bench.fails("k3s", EXIT_1, RETRYING).run(100).recovers("k3s").with("k3s", |k3s| {
        k3s.fault = Fault::parse("- wants_human");
        k3s.next_action = NextAction::NoRepair(RepairObstacle::NoStep(Reason::WantsHuman));
    });
    bench.run(100).recovers("k3s").run(20);
    assert_eq!(bench.sent, ["0 ladder_spent", "103 wants_human", "110 end of ladder_spent", "210 end of wants_human"]);
}

#[test]
fn a_copy_of_the_datastore_is_one_page_and_no_warning_about_a_stop_follows() {
    let kind = SetbackKind::Copied { outcome: ActionOutcome::Ok, detail: "/copy".into() };
    let mut bench = Bench::new();
    bench.with("k3s", |k3s| {
        k3s.health = SubjectHealth::Stopped { is_own_stop: true };
        k3s.next_action = NextAction::NoRepair(RepairObstacle::StoppedByStep(ActionKind::CopyAside));
        k3s.setbacks.push(Setback { serial: 7, at: Timestamp::ZERO, kind });
    });
    bench.run(100).restart_warden().with("k3s", |k3s| k3s.setbacks.clear()).run(HOUR);
    assert_eq!(bench.sent, ["0 copied_aside", "3600 copied_aside"]);
}

#[test]
fn a_listed_problem_is_repeated_with_its_first_start_and_a_recurrence_gets_its_whole_wait() {
    let stopped = || [ListedProblem { is_error: true, ..listed("executor_down", None, None) }];
    let mut bench = Bench::new();
    bench.list(stopped()).run(200).restart_warden().run(HOUR);
    assert_eq!(bench.last_since(), 0);

    bench.list([]).run(70).list(stopped()).run(200);
    assert_eq!(
        bench.sent,
        ["120 executor_down", "3720 executor_down", "3860 end of executor_down", "3990 executor_down"]
    );
}

#[test]
fn a_problem_that_comes_and_goes_pages_only_if_it_is_there_most_of_the_time() {
    for (slow, pages) in [(20, 0), (45, 1)] {
        let mut bench = Bench::new();
        for _ in 0..60 {
            bench.list([listed("too_slow", None, None)]).run(slow).list([]).run(60 - slow);
        }
        assert_eq!(bench.sent.len(), pages);
    }
}

#[test]
fn after_a_long_outage_a_restart_does_not_page_but_a_relapse_soon_does() {
    for (fault, later_notices) in [(EXIT_1, &["1290 still_down"][..]), (EXIT_2, &[])] {
        let mut bench = Bench::new();
        bench.fails("db", EXIT_1, NextAction::Step).run(1000).recovers("db").run(100);
        bench.fails("db", EXIT_1, NextAction::Step).run(15).recovers("db").run(85);
        bench.fails("db", fault, NextAction::Step).run(100).recovers("db").run(20);

        assert_eq!(bench.sent[..2], ["300 still_down", "1010 end of still_down"]);
        assert_eq!(bench.sent[2..], *later_notices, "{fault}");
    }
}

#[test]
fn a_failed_job_works_again_only_after_a_good_run() {
    let run = |number, activity, has_succeeded| {
        let incarnation = Incarnation { invocation: InvocationId([number; 16]), ..Incarnation::default() };
        let unit = UnitState { activity, ..UnitState::never_started(incarnation) };
        let context = UnitContext { is_job: true, has_succeeded, ..UnitContext::default() };
        move |db: &mut SubjectFacts| db.runs.observe(Timestamp::ZERO, &unit, &context)
    };

    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, GIVEN_UP).run(100).recovers("db");
    // A reboot, and then a failure that is reset.
    bench.restart_warden().with("db", run(0, Activity::Active, false)).run(100);
    bench.with("db", run(1, Activity::Failed, false)).with("db", run(1, Activity::Active, false)).run(100);
    assert_eq!(bench.outages.downtimes()["db"].span.unwrap().since_ms, 0);

    bench.with("db", run(2, Activity::Active, true)).run(20);
    assert_eq!(bench.sent, ["0 ladder_spent", "310 end of ladder_spent"]);
}

#[test]
fn a_page_about_a_personas_ticks_or_settings_waits_until_its_wrappers_notes_have_been_read() {
    let observed = || NextAction::NoRepair(RepairObstacle::ObserveMode { is_confirmed: true });
    assert_eq!(Bench::new().fails("otto", "BROKEN tick_failed", observed()).run(60).sent, ["5 failing"]);
    assert_eq!(Bench::new().is_blocked("otto", Reason::Setup).run(60).sent, ["5 environment"]);

    assert_eq!(Bench::new().fails("otto", EXIT_1, observed()).run(60).sent, ["0 failing"]);
    assert_eq!(Bench::new().is_blocked("k3s", Reason::Setup).run(60).sent, ["0 environment"]);
}

#[test]
fn a_silent_agent_that_gets_no_repair_pages_only_if_it_does_not_restart() {
    let cases = [
        (RepairObstacle::CpuTimeUnknown, "cpu_time_unknown"),
        (RepairObstacle::ConnectionRefused, "kept_from_answering"),
        (RepairObstacle::NoExecutor("the policy differs".into()), "not_asked"),
    ];
    for (obstacle, cause) in cases {
        let next = NextAction::NoRepair(obstacle);
        let mut bench = Bench::new();
        bench.fails("otto/agent", "HANG ping_silent", next.clone()).run(40).recovers("otto/agent").run(60);
        assert_eq!(bench.sent, NOTHING);

        bench.fails("otto/agent", "HANG ping_silent", next).run(100);
        assert_eq!(bench.sent, [format!("160 {cause}")]);
    }
}

#[test]
fn a_k3s_that_exits_with_zero_pages_once_although_an_earlier_page_is_open() {
    let fault = "UNKNOWN wants_human";
    let left_down = RepairObstacle::LeftDown { cause: Some(DownCause::CleanExit), is_job: false, is_forgotten: false };
    let mut bench = Bench::new();

    bench.fails("k3s", fault, NextAction::NoRepair(RepairObstacle::NoStep(Reason::WantsHuman))).run(400);
    bench.fails("k3s", fault, NextAction::NoRepair(left_down)).with("k3s", |k3s| k3s.fault = None).run(900);
    assert_eq!(bench.sent.len(), 2, "{:?}", bench.sent);
}

#[test]
fn an_agent_that_keeps_failing_to_start_pages_as_soon_as_a_crash_loop_does() {
    for (last_restart, expected) in [(60, "60 no_vote"), (1, "300 no_vote")] {
        let restarts = Some(AutoRestarts { count: 20, latest: Some(at(last_restart).boot), is_crash_loop: false });
        let mut bench = Bench::new();
        bench.fails("otto/agent", EXIT_1, NextAction::Nothing).with("otto/agent", |agent| {
            agent.health = SubjectHealth::Unproven;
            agent.fault = None;
            agent.vote = Some(VoteStatus::Missing);
        });

        bench.run(60).with("otto/agent", |agent| agent.restarts = restarts).run(600);
        assert_eq!(bench.sent, [expected]);
    }
}
