//! Tests what outlasts a restart of the warden.

use super::*;

#[test]
fn a_crash_loop_waits_for_the_result_of_its_step_and_keeps_its_wait_across_a_restart() {
    let looping = Some(AutoRestarts { count: 20, latest: Some(at(61).boot), is_crash_loop: true });
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, NextAction::Step).run(61).with("db", |db| db.restarts = looping).run(9).restart_warden();
    assert_eq!(bench.fails("db", EXIT_1, RETRYING).run(600).sent, ["80 ladder_spent"]);
}

#[test]
fn neither_a_hold_nor_a_restart_resolves_or_repeats_a_page() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::Quota).run(10).with("otto", |otto| otto.is_held = true);
    bench.run(10).restart_warden().run(80).restart_warden().run(100);
    assert_eq!(bench.sent, ["0 environment"]);

    bench.recovers("otto").run(20);
    assert_eq!(bench.sent, ["0 environment", "210 end of environment"]);
}

#[test]
fn a_restarted_warden_continues_the_wait_and_repeats_a_page_only_when_that_is_due() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, NextAction::Step).run(200).restart_warden().run(200);
    bench.restart_warden().run(HOUR);
    assert_eq!(bench.sent, ["300 still_down", "3900 still_down"]);
    assert_eq!(bench.last_since(), 0);
}

#[test]
fn a_restarted_warden_pages_for_what_has_changed_meanwhile() {
    let changes = [(EXIT_1, RETRYING, None), (EXIT_2, RETRYING, Some(103)), (EXIT_1, GIVEN_UP, Some(110))];
    for (fault, next, second) in changes {
        let mut bench = Bench::new();
        bench.fails("db", EXIT_1, RETRYING).run(100).restart_warden().fails("db", fault, next).run(600);
        let expected = [Some(0), second].into_iter().flatten().map(|second| format!("{second} ladder_spent"));
        assert_eq!(bench.sent, Vec::from_iter(expected));
    }
}

#[test]
fn a_listed_problems_wait_outlasts_a_restart_but_leaves_a_minute() {
    for (restart_at, paged_at) in [(100, 600), (590, 650)] {
        let mut bench = Bench::new();
        bench.list([listed("config_invalid", None, Some(AWAITS_APPLY))]).run(restart_at).restart_warden().run(700);
        assert_eq!(bench.sent, [format!("{paged_at} config_invalid")]);
    }
}

#[test]
fn a_crash_without_a_quorum_is_dated_from_the_crash_whenever_the_warden_restarts() {
    let lacks_voters = NextAction::Votes { delay: Duration::ZERO, lacks_voters: true };
    let unseen = |db: &mut SubjectFacts| db.health = SubjectHealth::Unseen;
    let mut bench = Bench::new();
    bench.warden.blindness = Some(Blindness::TooFewVoters);
    bench.with("db", |db| {
        db.outage = Some(Outage { since: Timestamp::ZERO, since_ms: 0, is_inherited: false, is_only_noticed: false })
    });
    bench.with("db", unseen).run(100).restart_warden().run(100).restart_warden().run(70);

    bench.fails("db", EXIT_1, lacks_voters.clone()).with("db", |db| db.outage.as_mut().unwrap().since_ms = 270_000);
    assert_eq!(bench.run(1).outages.downtimes()["db"].span.unwrap().since_ms, 270_000);

    bench.restart_warden().with("db", unseen).run(1).fails("db", EXIT_1, lacks_voters).run(29);
    let (page, second) = bench.open.iter().find(|(page, _)| page.topic.subject.is_some()).unwrap();
    assert_eq!((page.span.since_ms, *second), (270_000, 300), "the page's wait goes on");
}

#[test]
fn a_crash_that_has_not_paged_keeps_its_start_while_the_next_warden_waits_for_its_agents() {
    let mut bench = Bench::new();
    bench.run(50).fails("db", EXIT_1, NextAction::Step).run(100).restart_warden();
    bench.warden.blindness = Some(Blindness::Starting);
    bench.with("db", |db| db.health = SubjectHealth::Unseen).run(2).fails("db", EXIT_1, NextAction::Step).run(2);
    assert_eq!(bench.outages.downtimes()["db"].span.unwrap().since_ms, 50_000);
}

#[test]
fn the_wait_runs_backwards_in_a_good_spell_and_the_end_must_outlast_it_although_the_warden_restarts() {
    let mut bench = Bench::new();
    for _ in 0..5 {
        bench.fails("db", EXIT_1, NextAction::Step).run(150).recovers("db").run(5).restart_warden().run(25);
    }
    assert_eq!(bench.run(600).sent, ["450 still_down", "955 end of still_down"]);
}

#[test]
fn a_failing_executor_is_not_resolved_while_the_next_warden_takes_its_samples() {
    let failing = || [ListedProblem { is_error: true, ..listed("executor_down", None, None) }];
    let mut bench = Bench::new();
    bench.list(failing()).run(200).restart_warden().list([]).run(40).list(failing()).run(600);
    assert_eq!(bench.sent, ["120 executor_down"]);
}

#[test]
fn a_personas_page_outlasts_its_stop_but_ends_when_it_is_turned_off() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::Quota).run(100);
    bench.with("otto", |otto| {
        otto.health = SubjectHealth::Stopped { is_own_stop: false };
        (otto.outage, otto.fault, otto.next_action) = (None, None, NextAction::Nothing);
    });
    assert_eq!(bench.run(100).sent, ["0 environment"]);

    bench.node.turned_off_personas.insert("otto".to_owned());
    assert_eq!(bench.run(100).sent, ["0 environment", "210 end of environment"]);
}
