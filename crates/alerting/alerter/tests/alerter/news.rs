//! Tests what is worth a further page.

use super::*;

#[test]
fn a_repair_that_turns_into_a_need_for_a_person_is_one_update() {
    for halted in [RETRYING, GIVEN_UP] {
        let mut bench = Bench::new();
        bench.fails("db", EXIT_1, NextAction::Step).run(500).restart_warden();
        for _ in 0..5 {
            bench.fails("db", EXIT_1, halted.clone()).run(50).fails("db", EXIT_1, NextAction::Step).run(50);
        }
        assert_eq!(bench.last_since(), 0);

        bench.recovers("db").run(60);
        assert_eq!(bench.sent, ["300 still_down", "510 ladder_spent", "1010 end of still_down and ladder_spent"]);
    }
}

#[test]
fn a_lost_quorum_is_no_news_for_an_outage_that_has_paged() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).run(100).loses_quorum();
    bench.fails("db", EXIT_1, NextAction::Votes { delay: Duration::ZERO, lacks_voters: true }).run(600);
    assert_eq!(bench.sent, ["0 ladder_spent", "400 no_quorum"]);
}

#[test]
fn after_a_release_a_person_is_asked_again_only_if_the_ladder_is_spent_again() {
    for ((fault, next), pages) in [(blocked(Reason::Auth), 1), ((EXIT_1.to_owned(), GIVEN_UP), 2)] {
        let mut bench = Bench::new();
        bench.fails("otto", &fault, next).run(100).with("otto", |otto| otto.operator_order_count += 1).run(600);
        assert_eq!(bench.sent.len(), pages);
    }
}

#[test]
fn a_blocked_persona_stays_a_warning_while_no_quorum_reports_and_pages_again_if_it_gets_worse() {
    let mut bench = Bench::new();
    bench
        .is_blocked("otto", Reason::Quota)
        .run(400)
        .with("otto", |otto| otto.next_action = NextAction::Nothing)
        .run(100);
    bench.is_blocked("otto", Reason::Auth).run(100).recovers("otto").run(20);
    assert_eq!(bench.sent, ["0 environment", "503 environment", "610 end of environment and environment"]);
}

#[test]
fn a_new_error_line_pages_after_two_reads_in_a_row_and_three_times_at_most() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).run(1);
    for digest in [1, 1, 2, 3, 2, 1, 4, 4, 4, 1, 1, 4, 4] {
        bench.reads_line(digest);
    }
    assert_eq!(bench.sent, ["0 ladder_spent", "106 ladder_spent"]);

    for digest in [5, 5, 6, 6, 7, 7, 8, 8] {
        bench.reads_line(digest);
    }
    assert_eq!(bench.sent.len(), 4);
}

#[test]
fn a_line_that_was_quoted_before_a_restart_is_no_news() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).run(1).reads_line(1).restart_warden();
    bench.reads_line(2).reads_line(1).reads_line(1);
    assert_eq!(bench.sent, ["0 ladder_spent"]);
}

#[test]
fn a_line_that_the_page_about_a_changed_fault_has_quoted_is_no_news() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).run(1).reads_line(1).fails("db", EXIT_2, RETRYING).run(5);
    bench.reads_line(2).reads_line(2).reads_line(2);
    assert_eq!(bench.sent, ["0 ladder_spent", "19 ladder_spent"]);
}

#[test]
fn a_diagnosis_is_one_update_even_with_two_alerts_and_a_restart() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, NextAction::Step).run(301).fails("db", EXIT_1, GIVEN_UP).run(19);
    bench.node.diagnoses = bench.open.iter().map(|(page, _)| (page.topic.clone(), 7)).collect();
    bench.run(10).restart_warden().run(100);
    assert_eq!(bench.sent, ["300 still_down", "311 ladder_spent", "320 diagnosis"]);
}

#[test]
fn a_warning_that_becomes_an_error_pages_again_once() {
    let credential = |is_error| [ListedProblem { is_error, ..listed("credential", Some("k3s"), Some("token")) }];
    let mut bench = Bench::new();
    for _ in 0..3 {
        bench.list(credential(false)).run(100).list(credential(true)).run(100);
    }

    assert_eq!(bench.list([]).run(20).sent, ["60 credential", "100 credential", "610 end of credential"]);
}

#[test]
fn a_personas_other_error_line_is_news_after_a_recovery_or_about_its_settings() {
    let cases = [(Reason::Auth, 0, 2, 1), (Reason::Auth, 5, 2, 2), (Reason::Setup, 0, 2, 2), (Reason::Setup, 5, 1, 1)];
    for (reason, worked, line, pages) in cases {
        let mut bench = Bench::new();
        bench.is_blocked("otto", reason).run(6).reads_line_of("otto", 1);
        if worked > 0 {
            bench.recovers("otto").run(worked);
        }
        bench.is_blocked("otto", reason).reads_line_of("otto", line).reads_line_of("otto", line);
        assert_eq!(bench.sent.len(), pages, "{reason}, {worked} s, line {line}");
    }
}

#[test]
fn another_damaged_file_is_news_while_the_first_page_waits_to_resolve() {
    let damaged = |file: &str| {
        [ListedProblem { affected_items: vec![file.into()], ..listed("settings", Some("otto"), Some("damaged")) }]
    };
    let mut bench = Bench::new();
    bench.list(damaged("a")).run(100).list([]).run(5).list(damaged("b")).run(100);
    assert_eq!(bench.sent, ["10 settings", "109 settings"]);
}

fn failed(units: &[&str]) -> [ListedProblem; 1] {
    [ListedProblem {
        affected_items: units.iter().map(|&unit| unit.into()).collect(),
        ..listed("unit_failed", None, None)
    }]
}

#[test]
fn a_further_failed_unit_is_news_at_most_once_an_hour() {
    let mut bench = Bench::new();
    bench.list(failed(&["a"])).run(600).list(failed(&["a", "b"])).run(600).restart_warden();
    bench.list(failed(&["a", "b", "c"])).run(2 * HOUR).list(failed(&["a"])).run(2 * HOUR);
    assert_eq!(bench.pages("unit_failed"), [0, HOUR]);
}

#[test]
fn a_failed_unit_that_the_last_page_did_not_list_is_news_again() {
    let mut bench = Bench::new();
    bench.list(failed(&["a", "b"])).run(HOUR).list(failed(&["a"])).run(25 * HOUR).list(failed(&["a", "b"])).run(60);
    assert_eq!(bench.pages("unit_failed"), [0, 24 * HOUR, 26 * HOUR]);
}
