//! Tests the alerter on constructed facts. The core's tests and the simulator run it on a real warden's facts.

use std::time::Duration;
use zeta_bft_alerter::rules::AWAITS_APPLY;
use zeta_bft_alerter::{Alerter, ErrorDigest, Facts, Listed, NodeFacts, Notice, Now, OpenAlert, Page, Settings, Topic};
use zeta_bft_core::protocol::evidence::{Activity, Reason, UnitContext, UnitState};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::roster::fixture::{persona, subject};
use zeta_bft_core::protocol::statement::{ActionKind, Outcome};
use zeta_bft_core::protocol::types::{Incarnation, InvocationId, Timestamp};
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::{
    self as core, Blindness, Fault, Fleet, Health, JournalFault, Next, Obstacle, Outage, Outlook, Restarts, Runs,
    Setback, SetbackKind, SubjectFacts, Vote,
};
use zeta_bft_core::protocol::warden::gate::{Absence, FleetAlert};

const HOUR: u64 = 3600;
const EXIT_1: &str = "CRASH exited code 1";
const EXIT_2: &str = "CRASH exited code 2";
const RETRYING: Next = Next::Paused { by: HeldBy::Ladder, outlook: Outlook::Retry(Timestamp::ZERO) };
const GIVEN_UP: Next = Next::Paused { by: HeldBy::Ladder, outlook: Outlook::NeedsOperator };
const NOTHING: [&str; 0] = [];

/// An alerter with default timings, which gets the facts once a second.
struct Bench {
    alerter: Alerter,
    warden: core::Facts,
    node: NodeFacts,
    second: u64,
    /// Each notice as `SECOND CAUSE`, `SECOND diagnosis` or `SECOND end of CAUSES`.
    sent: Vec<String>,
    open: Vec<(Page, u64)>,
}

fn settings() -> Settings {
    Settings { fleet_wait: Duration::from_mins(5), may_need_approval: ["k3s".to_owned()].into(), ..Settings::default() }
}

fn at(second: u64) -> Now {
    Now { boot: Timestamp::ZERO + Duration::from_secs(second), unix_ms: second * 1000 }
}

fn working(name: &str, kind: SubjectKind) -> SubjectFacts {
    SubjectFacts {
        name: subject(name),
        vote: matches!(kind, SubjectKind::Agent(_)).then_some(Vote::Counts),
        kind,
        health: Health::Works,
        is_held: false,
        outage: None,
        recoveries: 0,
        fault: None,
        next: Next::Nothing,
        plan: None,
        setbacks: Vec::new(),
        orders: 0,
        restarts: None,
        runs: Runs::default(),
        start_grace: None,
        needs_runbook: false,
    }
}

fn blocked(reason: Reason) -> (String, Next) {
    let obstacle = Obstacle::Environment { reason: Some(reason), stays_down: false };
    (format!("ENVIRONMENT {reason}"), Next::NoRepair(obstacle))
}

fn listed(cause: &str, about: Option<&str>, key: Option<&str>) -> Listed {
    let is_node_warning = ["workload", "node_condition", "eviction_near"].contains(&cause);
    let subject = about.map(str::to_owned);
    let key = key.map(str::to_owned);
    Listed {
        topic: Topic {
            cause: cause.into(),
            subject: subject.clone().filter(|_| !is_node_warning),
            reason: key.clone(),
        },
        subject,
        key,
        part: None,
        is_error: false,
        since_ms: None,
        is_due_to_hold: false,
        is_normal_at_start: false,
    }
}

impl Bench {
    fn new() -> Self {
        let subjects = vec![
            working("db", SubjectKind::Unit),
            working("k3s", SubjectKind::K3s),
            working("otto", SubjectKind::Wrapper(persona("otto"))),
            working("otto/agent", SubjectKind::Agent(persona("otto"))),
            working("vera", SubjectKind::Wrapper(persona("vera"))),
        ];
        Self {
            alerter: Alerter::new(settings(), at(0)),
            warden: core::Facts { subjects, ..core::Facts::default() },
            node: NodeFacts::default(),
            second: 0,
            sent: Vec::new(),
            open: Vec::new(),
        }
    }

    fn run(&mut self, seconds: u64) -> &mut Self {
        for second in self.second..self.second + seconds {
            self.warden.fleet.iter_mut().for_each(|fleet| fleet.reported_at = at(second).boot);
            for notice in self.alerter.step(at(second), Facts { warden: &self.warden, node: &self.node }) {
                let text = self.receive(notice, second);
                self.sent.push(format!("{second} {text}"));
            }
        }
        self.second += seconds;
        self
    }

    fn receive(&mut self, notice: Notice, second: u64) -> String {
        match notice {
            Notice::Page(page) => {
                self.open.retain(|(open, _)| open.topic != page.topic);
                self.open.push((page.clone(), second));
                page.topic.cause
            }
            Notice::Diagnosis(_) => "diagnosis".to_owned(),
            Notice::Resolved { topics, .. } => {
                self.open.retain(|(open, _)| !topics.contains(&open.topic));
                format!("end of {}", Vec::from_iter(topics.into_iter().map(|topic| topic.cause)).join(" and "))
            }
        }
    }

    fn with(&mut self, name: &str, change: impl FnOnce(&mut SubjectFacts)) -> &mut Self {
        change(self.warden.subjects.iter_mut().find(|subject| subject.name.as_str() == name).unwrap());
        self
    }

    fn fails(&mut self, name: &str, fault: &str, next: Next) -> &mut Self {
        let Now { boot: since, unix_ms: since_ms } = at(self.second);
        self.with(name, |subject| {
            subject.outage.get_or_insert(Outage { since, since_ms, is_inherited: false });
            subject.health = Health::Down;
            subject.fault = Some(Fault::parse(fault).unwrap());
            subject.next = next;
        })
    }

    fn is_blocked(&mut self, name: &str, reason: Reason) -> &mut Self {
        let (fault, next) = blocked(reason);
        self.fails(name, &fault, next)
    }

    fn recovers(&mut self, name: &str) -> &mut Self {
        self.with(name, |it| *it = SubjectFacts { recoveries: it.recoveries + 1, ..working(name, it.kind.clone()) })
    }

    fn list(&mut self, problems: impl IntoIterator<Item = Listed>) -> &mut Self {
        self.node.listed = problems.into_iter().collect();
        self
    }

    /// The new warden gets the memory through JSON, and dates every outage from its own start.
    fn restart_warden(&mut self) -> &mut Self {
        let now = at(self.second);
        let memory = serde_json::from_value(serde_json::json!(self.alerter.memory())).unwrap();
        let saved = |(page, second): &(Page, u64)| OpenAlert {
            topic: page.topic.clone(),
            severity: page.severity,
            paged_ms: second * 1000,
            since_ms: Some(page.since_ms),
            is_outage: true,
            needs_person: page.needs_person,
            diagnosis: self.node.diagnoses.get(&page.topic).copied(),
        };
        self.alerter = Alerter::resume(settings(), now, self.open.iter().map(saved).collect(), memory);

        for subject in &mut self.warden.subjects {
            let inherited = Outage { since: now.boot, since_ms: now.unix_ms, is_inherited: true };
            subject.outage = subject.outage.map(|_| inherited);
            subject.recoveries = 0;
        }
        self
    }

    fn last_since(&self) -> u64 {
        self.open.last().unwrap().0.since_ms / 1000
    }

    fn reads_line(&mut self, digest: u64) -> &mut Self {
        self.reads_line_of("db", digest)
    }

    fn reads_line_of(&mut self, name: &str, digest: u64) -> &mut Self {
        self.node.error_lines.insert(name.into(), ErrorDigest { digest, read_ns: at(self.second).boot.as_nanos() });
        self.run(15)
    }

    /// Reports these nodes of the fleet as missing, each with the second of its last report and its count.
    fn misses(&mut self, nodes: &[(&str, u64, u32)]) -> &mut Self {
        let absence = |&(node, since, count): &(&str, u64, u32)| Absence {
            node: node.into(),
            since_ms: since * 1000,
            first_ms: 0,
            count,
        };
        let absences = nodes.iter().map(absence).collect();
        let alert = FleetAlert { cause: PageCause::FleetStale, text: String::new(), since_ms: None, absences };

        let (alerts, cleared) = if nodes.is_empty() { (vec![], vec![alert.cause]) } else { (vec![alert], vec![]) };
        self.warden.fleet = Some(Fleet { alerts, cleared: Some(cleared), ..Fleet::default() });
        self
    }
}

#[test]
fn a_crash_loop_that_then_spends_the_ladder_is_one_page_with_one_repeat_and_one_end() {
    let looping = |second| Some(Restarts { count: 20, latest: Some(at(second).boot), is_crash_loop: true });
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, Next::Nothing).run(61).with("db", |db| db.restarts = looping(61)).run(1);
    bench.fails("db", EXIT_1, Next::Step).run(1).fails("db", EXIT_1, RETRYING).run(HOUR + 37).recovers("db").run(60);
    assert_eq!(bench.sent, ["61 crash_loop", "3661 crash_loop", "3710 end of crash_loop"]);
}

#[test]
fn a_crash_loop_waits_for_the_result_of_its_step_and_keeps_its_wait_across_a_restart() {
    let looping = Some(Restarts { count: 20, latest: Some(at(61).boot), is_crash_loop: true });
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, Next::Step).run(61).with("db", |db| db.restarts = looping).run(9).restart_warden();
    assert_eq!(bench.fails("db", EXIT_1, RETRYING).run(600).sent, ["80 ladder_spent"]);
}

#[test]
fn a_repair_that_turns_into_a_need_for_a_person_is_one_update() {
    for halted in [RETRYING, GIVEN_UP] {
        let mut bench = Bench::new();
        bench.fails("db", EXIT_1, Next::Step).run(500).restart_warden();
        for _ in 0..5 {
            bench.fails("db", EXIT_1, halted.clone()).run(50).fails("db", EXIT_1, Next::Step).run(50);
        }
        assert_eq!(bench.last_since(), 0);

        bench.recovers("db").run(60);
        assert_eq!(bench.sent, ["300 still_down", "510 ladder_spent", "1010 end of still_down and ladder_spent"]);
    }
}

#[test]
fn a_lost_quorum_is_no_news_for_an_outage_that_has_paged() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).run(100).warden.blindness = Some(Blindness::TooFewVoters);
    bench.fails("db", EXIT_1, Next::Votes { delay: Duration::ZERO, lacks_voters: true }).run(600);
    assert_eq!(bench.sent, ["0 ladder_spent", "400 no_quorum"]);
}

#[test]
fn a_fault_that_needs_a_person_from_the_start_is_one_page_whatever_the_ladder_does() {
    let mut bench = Bench::new();
    bench.is_blocked("k3s", Reason::Setup).run(30);
    let lacks_votes = Next::Votes { delay: Duration::ZERO, lacks_voters: false };
    for next in [Next::Step, lacks_votes, RETRYING, GIVEN_UP] {
        bench.with("k3s", |k3s| k3s.next = next).run(200);
    }
    assert_eq!(bench.sent, ["0 environment"]);
}

#[test]
fn after_a_release_a_person_is_asked_again_only_if_the_ladder_is_spent_again() {
    for ((fault, next), pages) in [(blocked(Reason::Auth), 1), ((EXIT_1.to_owned(), GIVEN_UP), 2)] {
        let mut bench = Bench::new();
        bench.fails("otto", &fault, next).run(100).with("otto", |otto| otto.orders += 1).run(600);
        assert_eq!(bench.sent.len(), pages);
    }
}

#[test]
fn a_blocked_persona_stays_a_warning_while_no_quorum_reports_and_pages_again_if_it_gets_worse() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::Quota).run(400).with("otto", |otto| otto.next = Next::Nothing).run(100);
    bench.is_blocked("otto", Reason::Auth).run(100).recovers("otto").run(20);
    assert_eq!(bench.sent, ["0 environment", "503 environment", "610 end of environment and environment"]);
}

#[test]
fn a_blocked_subject_pages_once_the_agents_agree_on_the_cause_or_after_a_minute() {
    let disagree = |bench: &mut Bench| {
        let next = Next::NoRepair(Obstacle::Environment { reason: None, stays_down: false });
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
fn a_new_persona_that_waits_for_its_cli_is_a_daily_warning_that_asks_for_no_one() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::TickNotStarted).run(25 * HOUR);
    assert_eq!(bench.sent, ["120 environment", "86520 environment"]);

    let (page, _) = &bench.open[0];
    assert_eq!((page.severity, page.needs_person), (zeta_bft_alerter::Severity::Warning, false));
}

#[test]
fn a_persona_whose_tool_calls_all_fail_pages_only_after_two_minutes() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::TickFailed).run(119).recovers("otto").run(1);
    bench.is_blocked("otto", Reason::TickFailed).run(200);
    assert_eq!(bench.sent, ["240 environment"]);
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
    bench.fails("db", EXIT_1, Next::Step).run(200).restart_warden().run(200);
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
fn an_alert_stays_open_through_a_hold_and_a_stop_and_keeps_its_start() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).run(10);
    let stopped = Health::Stopped { is_own_stop: false };
    bench.with("db", |db| (db.health, db.outage, db.next) = (stopped, None, Next::Nothing)).run(2 * HOUR);
    bench.fails("db", EXIT_1, RETRYING).run(1);
    assert_eq!((bench.last_since(), bench.sent.len()), (0, 2));
}

#[test]
fn a_subject_that_works_has_its_outage_resolved_although_it_still_needs_attention() {
    let mut bench = Bench::new();
    bench.fails("k3s", EXIT_1, RETRYING).run(100).recovers("k3s").with("k3s", |k3s| {
        k3s.fault = Fault::parse("- wants_human");
        k3s.next = Next::NoRepair(Obstacle::NoStep(Reason::WantsHuman));
    });
    bench.run(100).recovers("k3s").run(20);
    assert_eq!(bench.sent, ["0 ladder_spent", "103 wants_human", "110 end of ladder_spent", "210 end of wants_human"]);
}

#[test]
fn a_copy_of_the_datastore_is_one_page_and_no_warning_about_a_stop_follows() {
    let kind = SetbackKind::Copied { outcome: Outcome::Ok, detail: "/copy".into() };
    let mut bench = Bench::new();
    bench.with("k3s", |k3s| {
        k3s.health = Health::Stopped { is_own_stop: true };
        k3s.next = Next::NoRepair(Obstacle::StoppedByStep(ActionKind::CopyAside));
        k3s.setbacks.push(Setback { serial: 7, at: Timestamp::ZERO, kind });
    });
    bench.run(100).restart_warden().with("k3s", |k3s| k3s.setbacks.clear()).run(HOUR);
    assert_eq!(bench.sent, ["0 copied_aside", "3600 copied_aside"]);
}

#[test]
fn a_stop_explains_a_subject_for_an_hour_and_is_then_a_daily_warning_until_the_unit_is_held_or_disabled() {
    let answers: [fn(&mut SubjectFacts); 2] =
        [|db| db.is_held = true, |db| db.health = Health::Stopped { is_own_stop: false }];
    for answer in answers {
        let stop = |db: &mut SubjectFacts| db.health = Health::Stopped { is_own_stop: true };
        let mut bench = Bench::new();
        bench.with("db", stop).run(HOUR - 1).recovers("db").run(1).with("db", stop).run(26 * HOUR);
        assert_eq!(bench.last_since(), HOUR);

        bench.with("db", answer).run(HOUR);
        assert_eq!(bench.sent, ["7200 still_stopped", "93600 still_stopped", "97210 end of still_stopped"]);
    }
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
    bench.fails("db", EXIT_1, Next::Step).run(301).fails("db", EXIT_1, GIVEN_UP).run(19);
    bench.node.diagnoses = bench.open.iter().map(|(page, _)| (page.topic.clone(), 7)).collect();
    bench.run(10).restart_warden().run(100);
    assert_eq!(bench.sent, ["300 still_down", "311 ladder_spent", "320 diagnosis"]);
}

#[test]
fn a_listed_problem_is_repeated_with_its_first_start_and_a_recurrence_gets_its_whole_wait() {
    let stopped = || [Listed { is_error: true, ..listed("executor_down", None, None) }];
    let mut bench = Bench::new();
    bench.list(stopped()).run(200).restart_warden().run(HOUR);
    assert_eq!(bench.last_since(), 0);

    bench.list([]).run(20).list(stopped()).run(200);
    assert_eq!(
        bench.sent,
        ["120 executor_down", "3720 executor_down", "3810 end of executor_down", "3940 executor_down"]
    );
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
fn a_warning_that_becomes_an_error_pages_again_once_and_ends_only_when_the_agents_have_checked() {
    let credential = |is_error| [Listed { is_error, ..listed("credential", Some("k3s"), Some("token")) }];
    let mut bench = Bench::new();
    for _ in 0..3 {
        bench.list(credential(false)).run(100).list(credential(true)).run(100);
    }

    bench.node.unchecked.insert(credential(false)[0].topic.clone());
    bench.list([]).run(100).node.unchecked.clear();
    assert_eq!(bench.run(20).sent, ["60 credential", "100 credential", "710 end of credential"]);
}

#[test]
fn an_outage_of_k3s_stands_for_its_warnings_unless_they_outlast_it() {
    let pods = |name| listed("workload", Some("k3s"), Some(name));
    let mut bench = Bench::new();
    bench.is_blocked("k3s", Reason::Setup).run(5).list([pods("a"), pods("b")]).run(595).recovers("k3s").run(60);
    bench.list([pods("b")]).run(600);
    assert_eq!(bench.sent, ["0 environment", "610 end of environment", "774 workload"]);
}

#[test]
fn a_request_to_approve_a_runbook_stands_only_for_the_warnings_before_it() {
    let offer =
        |k3s: &mut SubjectFacts| k3s.next = Next::RunbookApproval { names: vec!["prune".into()], because: None };
    let disk = |since_ms| [Listed { since_ms: Some(since_ms), ..listed("eviction_near", Some("k3s"), Some("/")) }];
    assert_eq!(Bench::new().list(disk(0)).run(20).with("k3s", offer).run(600).sent, ["30 runbook_approval"]);

    let late = ["10 runbook_approval", "65 eviction_near"];
    assert_eq!(Bench::new().with("k3s", offer).run(20).list(disk(20_000)).run(600).sent, late);
}

#[test]
fn a_full_disk_is_one_page_whichever_report_comes_first() {
    type Report = fn(&mut Bench);
    let mut reports: [(&str, Report); 3] = [
        ("disk_full", |_| {}),
        ("environment", |bench| _ = bench.is_blocked("k3s", Reason::DiskFull)),
        ("journal", |bench| bench.warden.journal = Some(JournalFault::Damaged("no space".into()))),
    ];

    for _ in 0..reports.len() {
        reports.rotate_left(1);
        let mut bench = Bench::new();
        bench.list([listed("disk_full", None, Some("/"))]);
        for (_, report) in reports {
            report(&mut bench);
            bench.run(20);
        }

        bench.is_blocked("otto", Reason::DiskFull).node.listed.push(listed(
            "node_condition",
            Some("k3s"),
            Some("DiskPressure"),
        ));
        bench.run(HOUR);
        assert_eq!(Vec::from_iter(bench.sent.iter().map(|it| it.split_once(' ').unwrap().1)), [reports[0].0; 2]);
    }
}

/// The disk is full until second 100, and the Node has `DiskPressure` until second 400.
fn after_disk_pressure() -> Bench {
    let evictions = Listed { since_ms: Some(10_000), ..listed("workload", Some("k3s"), Some("evictions")) };
    let mut bench = Bench::new();

    bench.is_blocked("k3s", Reason::DiskFull).run(10);
    bench.list([listed("node_condition", Some("k3s"), Some("DiskPressure")), evictions.clone()]).run(90);
    bench.recovers("k3s").run(300).list([evictions]);
    bench
}

#[test]
fn a_full_disk_is_resolved_two_minutes_after_disk_pressure_and_its_evictions_never_page() {
    let mut bench = after_disk_pressure();
    bench.run(HOUR / 2).list([]).run(HOUR);
    assert_eq!(bench.sent, ["0 environment", "520 end of environment"]);
}

#[test]
fn a_pause_image_that_the_full_disk_has_cost_pages_before_any_all_clear() {
    let mut bench = after_disk_pressure();
    bench.run(60).fails("k3s", "UNKNOWN wants_human", Next::NoRepair(Obstacle::NoStep(Reason::WantsHuman))).run(600);
    assert_eq!(bench.sent, ["0 environment", "463 wants_human"]);
}

#[test]
fn a_full_disk_hides_no_other_fault_and_a_subject_that_stays_blocked_gets_its_own_page() {
    let mut bench = Bench::new();
    bench.is_blocked("otto", Reason::DiskFull).is_blocked("vera", Reason::DiskFull).run(20);
    assert_eq!(bench.sent.len(), 2, "each may have its own disk");

    let mut bench = Bench::new();
    bench.list(["/", "/tmp"].map(|path| listed("disk_full", None, Some(path)))).run(20);
    bench.is_blocked("otto", Reason::Auth).is_blocked("k3s", Reason::DiskFull).run(80).list([]).run(700);
    let expected = ["10 disk_full", "10 disk_full", "20 environment", "110 end of disk_full", "110 end of disk_full"];
    assert_eq!(
        (&bench.sent[..5], &bench.sent[5..]),
        (&expected.map(String::from)[..], &["710 environment".to_owned()][..])
    );
}

#[test]
fn a_lost_quorum_is_one_page_for_its_agents_and_for_the_subjects_that_they_cannot_see() {
    let mut bench = Bench::new();
    bench.warden.blindness = Some(Blindness::TooFewVoters);
    for subject in &mut bench.warden.subjects {
        subject.health = Health::Unseen;
        subject.outage = Some(Outage { since: Timestamp::ZERO, since_ms: 0, is_inherited: false });
        subject.vote = subject.vote.map(|_| Vote::Missing);
    }
    assert_eq!(bench.run(HOUR).sent, ["300 no_quorum"]);
}

#[test]
fn a_crash_without_a_quorum_is_dated_from_the_crash_whenever_the_warden_restarts() {
    let lacks_voters = Next::Votes { delay: Duration::ZERO, lacks_voters: true };
    let unseen = |db: &mut SubjectFacts| db.health = Health::Unseen;
    let mut bench = Bench::new();
    bench.warden.blindness = Some(Blindness::TooFewVoters);
    bench.with("db", |db| db.outage = Some(Outage { since: Timestamp::ZERO, since_ms: 0, is_inherited: false }));
    bench.with("db", unseen).run(100).restart_warden().run(100).restart_warden().run(70);

    bench.fails("db", EXIT_1, lacks_voters.clone()).with("db", |db| db.outage.as_mut().unwrap().since_ms = 270_000);
    assert_eq!(bench.run(1).alerter.outage_starts()["db"], 270_000);

    bench.restart_warden().with("db", unseen).run(1).fails("db", EXIT_1, lacks_voters).run(29);
    let (page, second) = bench.open.iter().find(|(page, _)| page.topic.subject.is_some()).unwrap();
    assert_eq!((page.since_ms, *second), (270_000, 300), "the page's wait goes on");
}

#[test]
fn a_crash_that_has_not_paged_keeps_its_start_while_the_next_warden_waits_for_its_agents() {
    let mut bench = Bench::new();
    bench.run(50).fails("db", EXIT_1, Next::Step).run(100).restart_warden();
    bench.warden.blindness = Some(Blindness::Starting);
    bench.with("db", |db| db.health = Health::Unseen).run(2).fails("db", EXIT_1, Next::Step).run(2);
    assert_eq!(bench.alerter.outage_starts()["db"], 50_000);
}

#[test]
fn a_problem_of_the_node_keeps_its_start_across_a_restart_until_it_is_over() {
    let stopped = [Listed { is_error: true, ..listed("executor_down", None, None) }];
    let mut bench = Bench::new();
    bench.run(50).list(stopped).run(200).restart_warden().run(5);
    assert_eq!(bench.alerter.problem_starts(), [(Topic::of_node("executor_down"), 50_000)].into());

    bench.list([]).run(1);
    assert_eq!((bench.open.len(), bench.alerter.problem_starts().len()), (1, 0));
}

#[test]
fn agents_that_fail_one_after_the_other_are_one_page_unless_the_first_has_paged() {
    let expected = [
        (1, &["300 no_quorum"][..]),
        (200, &["300 no_quorum"]),
        (289, &["300 no_quorum"]),
        (400, &["300 no_vote", "700 no_quorum"]),
    ];
    for (gap, pages) in expected {
        let mut bench = Bench::new();
        bench.fails("otto/agent", EXIT_1, Next::Nothing).run(1);
        bench.with("otto/agent", |agent| agent.vote = Some(Vote::Missing)).run(gap - 1);

        bench.warden.blindness = Some(Blindness::TooFewVoters);
        assert_eq!(bench.run(1000).sent, pages, "{gap} s apart");
        assert_eq!(bench.last_since(), gap);
    }
}

#[test]
fn settings_that_block_a_persona_are_one_page() {
    let damaged = || [listed("settings", Some("otto"), Some("damaged"))];
    assert_eq!(Bench::new().list(damaged()).run(600).sent, ["10 settings"]);
    assert_eq!(Bench::new().list(damaged()).run(2).is_blocked("otto", Reason::Setup).run(600).sent.len(), 1);
}

#[test]
fn a_damaged_datastore_is_one_page_whether_or_not_k3s_exits() {
    let mut bench = Bench::new();
    assert_eq!(bench.is_blocked("k3s", Reason::Datastore).run(600).sent, ["30 environment"]);

    let kind = SetbackKind::Copied { outcome: Outcome::Ok, detail: "/copy".into() };
    let mut bench = Bench::new();
    bench.is_blocked("k3s", Reason::Datastore).run(3).fails("k3s", "CRASH datastore", Next::Step).run(2);
    bench.with("k3s", |k3s| {
        k3s.health = Health::Stopped { is_own_stop: true };
        k3s.outage = None;
        k3s.next = Next::NoRepair(Obstacle::StoppedByStep(ActionKind::CopyAside));
        k3s.setbacks.push(Setback { serial: 7, at: Timestamp::ZERO, kind });
    });
    assert_eq!(bench.run(600).sent, ["5 copied_aside"]);
    assert_eq!(bench.last_since(), 0);
}

#[test]
fn a_stop_keeps_its_start_across_a_restart() {
    let mut bench = Bench::new();
    bench.run(50).with("db", |db| db.health = Health::Stopped { is_own_stop: true }).run(100).restart_warden().run(5);
    assert_eq!(bench.alerter.outage_starts()["db"], 50_000);
}

#[test]
fn a_node_of_the_fleet_that_is_back_soon_pages_only_if_that_keeps_happening() {
    let mut bench = Bench::new();
    bench.misses(&[("a", 0, 1)]).run(290).misses(&[("b", 280, 1)]).run(280).misses(&[("a", 560, 2)]).run(200);
    assert_eq!(bench.misses(&[]).run(230).sent, NOTHING);

    bench.misses(&[("a", 980, 3)]).run(60);
    assert_eq!(bench.last_since(), 980);
    assert_eq!(bench.misses(&[]).run(20).sent, ["1000 fleet_stale", "1070 end of fleet_stale"]);
}

#[test]
fn a_further_node_of_the_fleet_pages_once_it_has_been_missing_as_long() {
    let mut bench = Bench::new();
    bench.misses(&[("a", 0, 1)]).run(400).misses(&[("a", 0, 1), ("b", 400, 1)]).run(100);
    bench.misses(&[("a", 0, 1), ("c", 500, 1)]).run(400).restart_warden().run(400);
    assert_eq!(bench.sent, ["300 fleet_stale", "800 fleet_stale"]);
}

#[test]
fn the_wait_runs_backwards_in_a_good_spell_and_the_end_must_outlast_it_although_the_warden_restarts() {
    let mut bench = Bench::new();
    for _ in 0..5 {
        bench.fails("db", EXIT_1, Next::Step).run(150).recovers("db").run(5).restart_warden().run(25);
    }
    assert_eq!(bench.run(600).sent, ["450 still_down", "955 end of still_down"]);
}

#[test]
fn after_a_long_outage_a_restart_does_not_page_but_a_relapse_soon_does() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, Next::Step).run(1000).recovers("db").run(100);
    bench.fails("db", EXIT_1, Next::Step).run(15).recovers("db").run(85).fails("db", EXIT_2, Next::Step).run(100);
    bench.recovers("db").run(20);
    assert_eq!(bench.sent, ["300 still_down", "1010 end of still_down", "1290 still_down", "1310 end of still_down"]);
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

    bench.with("db", run(2, Activity::Active, true)).run(20);
    assert_eq!(bench.sent, ["0 ladder_spent", "310 end of ladder_spent"]);
}

#[test]
fn a_personas_other_error_line_is_news_after_a_recovery_or_about_its_settings() {
    let cases = [(Reason::Auth, 0, 2, 1), (Reason::Auth, 5, 2, 2), (Reason::Setup, 0, 2, 2), (Reason::Setup, 5, 1, 1)];
    for (reason, worked, line, pages) in cases {
        let mut bench = Bench::new();
        bench.is_blocked("otto", reason).run(1).reads_line_of("otto", 1).recovers("otto").run(worked);
        bench.is_blocked("otto", reason).reads_line_of("otto", line).reads_line_of("otto", line);
        assert_eq!(bench.sent.len(), pages, "{reason}, {worked} s, line {line}");
    }
}

#[test]
fn another_damaged_file_is_news_while_the_first_page_waits_to_resolve() {
    let damaged =
        |file: &str| [Listed { part: Some(file.into()), ..listed("settings", Some("otto"), Some("damaged")) }];
    let mut bench = Bench::new();
    bench.list(damaged("a")).run(100).list([]).run(5).list(damaged("b")).run(100);
    assert_eq!(bench.sent, ["10 settings", "109 settings"]);
}

#[test]
fn frequent_crashes_are_no_second_page_for_an_outage() {
    let mut bench = Bench::new();
    bench.fails("db", EXIT_1, RETRYING).list([listed("crashes_often", Some("db"), None)]).run(100).recovers("db");
    assert_eq!(bench.run(HOUR).sent, ["0 ladder_spent", "110 end of ladder_spent"]);
}
