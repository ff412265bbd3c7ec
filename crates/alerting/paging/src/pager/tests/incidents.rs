//! The way from the alerter's notices to the destinations, and from the problem list to the alerter.

use super::*;
use crate::destination::Destination::{Ntfy, PagerDuty};
use crate::pager::dispatch::NoticeDispatcher;
use crate::settings::PageRoutes;
use zeta_bft_alerter::{self as alerter, Alerter, AlerterFacts, AlerterSettings, DuePage, NodeFacts, PageTrigger};
use zeta_bft_causes::Cause;
use zeta_bft_outages::ClockReading;
use zeta_bft_published::staffing::StaffingSummary;
use zeta_bft_status::outage::OutageHeadline;
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::problems::{Problem, Severity};

pub(super) fn now(second: u64) -> ClockReading {
    ClockReading { boot: at(second), unix_ms: second * 1000 }
}

pub(super) fn of_db(cause: &str) -> Topic {
    Topic { subject: Some("db".into()), ..Topic::for_node(zeta_bft_causes::Cause::from_word(cause).unwrap()) }
}

pub(super) struct Bench {
    pub(super) routes: PageRoutes,
    pub(super) sent: SentAlerts,
    pub(super) queue: DeliveryQueue,
}

impl Bench {
    pub(super) fn new() -> Self {
        let all = vec![Alertmanager(0), Webhook, Ntfy, PagerDuty, Program];
        let routes = PageRoutes { resolving: all.clone(), all, has_severities: true };
        Self { routes, sent: SentAlerts::default(), queue: DeliveryQueue::default() }
    }

    pub(super) fn at(&mut self, second: u64) -> NoticeDispatcher<'_> {
        NoticeDispatcher { now: now(second), routes: &self.routes, sent: &mut self.sent, queue: &mut self.queue }
    }

    pub(super) fn page(
        &mut self,
        second: u64,
        cause: &str,
        why: PageTrigger,
        severity: zeta_bft_causes::PageSeverity,
        since_ms: u64,
    ) {
        let outage =
            OutageHeadline { what: "db is down".into(), since_ms: Some(since_ms), ..OutageHeadline::default() };
        let text = PageText { outage: Some(outage), ..PageText::from("db is down") };
        self.at(second).queue_page(
            &DuePage {
                topic: of_db(cause),
                trigger: why,
                severity,
                span: zeta_bft_outages::OutageSpan::unbroken(since_ms),
                has_other_cause: false,
                problem_index: None,
                needs_person: false,
            },
            text,
        );
    }

    pub(super) fn deliver(&mut self) -> Vec<Notice> {
        let next = || {
            let notice = self.queue.take_one(at(0))?;
            self.queue.record_one(at(0), &notice, Ok(()));
            Some(notice)
        };
        std::iter::from_fn(next).collect()
    }
}

#[test]
fn a_repeat_is_a_reminder_only_where_its_page_has_arrived() {
    let mut bench = Bench::new();
    let mut send = |pages: &[PageTrigger]| {
        pages.iter().for_each(|why| bench.page(1, "still_down", *why, zeta_bft_causes::PageSeverity::Critical, 0));
        bench.deliver().into_iter().find(|notice| notice.destination == Ntfy).unwrap().is_reminder
    };

    assert!(!send(&[PageTrigger::First, PageTrigger::Repeat]));
    assert!(send(&[PageTrigger::Repeat, PageTrigger::Repeat]));
    assert!(!send(&[PageTrigger::Repeat, PageTrigger::Changed]));
}

#[test]
fn people_get_one_resolved_notice_and_each_alert_of_a_tracker_gets_its_own() {
    let mut bench = Bench::new();
    bench.page(1, "still_down", PageTrigger::First, zeta_bft_causes::PageSeverity::Critical, 0);
    bench.page(2, "ladder_spent", PageTrigger::Request, zeta_bft_causes::PageSeverity::Critical, 0);
    bench.at(9).queue_resolved(&["still_down", "ladder_spent"].map(of_db), 5000, None, &[]);

    let notices = bench.deliver();
    let count = |to| notices.iter().filter(|notice| notice.destination == to && notice.ended_ms.is_some()).count();
    assert_eq!([Alertmanager(0), Webhook, PagerDuty, Ntfy, Program].map(count), [2, 2, 2, 1, 1]);

    let mut late_pages = notices.iter().filter(|notice| notice.ended_ms.is_none());
    assert!(late_pages.all(|page| page.over_ms == Some(5000)), "a page that was still waiting says that it is over");
}

#[test]
fn an_alert_keeps_its_start_within_an_outage_and_only_its_repeat_has_the_diagnosis() {
    let mut bench = Bench::new();
    let mut page = |second, why, since_ms| {
        bench.page(second, "ladder_spent", why, zeta_bft_causes::PageSeverity::Critical, since_ms);
        bench.sent.set_diagnosis(&of_db("ladder_spent"), Some("d"));
        bench.deliver().pop().map(|notice| (notice.started_ms, notice.diagnosis.is_some())).unwrap()
    };

    assert_eq!(page(1, PageTrigger::First, 5), (1000, false));
    assert_eq!(page(60, PageTrigger::Changed, 5), (1000, false));
    assert_eq!(page(3660, PageTrigger::Repeat, 5), (1000, true));
    assert_eq!(page(4000, PageTrigger::Changed, 3_900_000), (4_000_000, false));
}

/// The notices of an outage that gets worse, is repeated, asks for a person and ends.
pub(crate) fn outage_with_news() -> Vec<Notice> {
    let mut bench = Bench::new();
    bench.page(1, "environment", PageTrigger::First, zeta_bft_causes::PageSeverity::Warning, 0);
    let mut notices = bench.deliver();
    for why in [PageTrigger::Worse, PageTrigger::Repeat, PageTrigger::Request] {
        bench.page(2, "environment", why, zeta_bft_causes::PageSeverity::Critical, 0);
        notices.extend(bench.deliver());
    }
    assert!(notices.iter().all(|notice| notice.ended_ms.is_none()));

    bench.at(9).queue_resolved(&[of_db("environment")], 5000, None, &[]);
    notices.extend(bench.deliver());
    notices
}

#[test]
fn the_last_message_about_a_subject_is_the_newest_although_its_destination_was_down() {
    for failure in [Err("down".into()), rejected()] {
        let mut bench = Bench::new();
        bench.page(1, "ladder_spent", PageTrigger::First, zeta_bft_causes::PageSeverity::Critical, 0);
        bench.deliver();
        bench.at(2).queue_resolved(&[of_db("ladder_spent")], 2000, None, &[]);
        while let Some(notice) = bench.queue.take_one(at(0)) {
            bench.queue.record_one(at(0), &notice, failure.clone());
        }

        bench.page(3, "budget_spent", PageTrigger::First, zeta_bft_causes::PageSeverity::Critical, 3000);
        let last = bench.deliver().into_iter().rfind(|notice| notice.destination == Ntfy).unwrap();
        assert_eq!((last.topic, last.over_ms, bench.queue.next_attempt_time()), (of_db("budget_spent"), None, None));
    }
}

#[test]
fn a_resolved_notice_tells_a_person_of_the_subjects_page_that_stays_open() {
    let mut bench = Bench::new();
    bench.page(1, "ladder_spent", PageTrigger::First, zeta_bft_causes::PageSeverity::Critical, 0);
    bench.page(2, "still_stopped", PageTrigger::First, zeta_bft_causes::PageSeverity::Warning, 0);

    for (cause, expected) in [("still_stopped", Some("db is down")), ("ladder_spent", None)] {
        bench.at(3).queue_resolved(&[of_db(cause)], 3000, None, &[]);
        let last = bench.deliver().into_iter().rfind(|notice| notice.destination == Ntfy).unwrap();
        assert_eq!(last.still_open.as_deref(), expected);
    }
}

#[test]
fn a_page_that_waits_behind_its_resolution_knows_when_its_cause_ended() {
    let mut queue = DeliveryQueue::default();
    queue.push(0, &page("a"), &[Webhook]);
    let first = queue.take_one(at(0)).unwrap();
    queue.record_one(at(0), &first, Err("down".into()));
    queue.push(0, &resolved("a"), &[Webhook]);

    let late = queue.take_one(at(9)).unwrap();
    assert_eq!((first.over_ms, late.over_ms, late.status()), (None, Some(1), "firing"));
}

/// Lists each problem for its number of seconds. Returns each page as `SECOND CAUSE`, and each resolution as `SECOND end`.
fn notices_for(list: &[(u64, Option<Problem>)]) -> Vec<String> {
    let mut alerter =
        Alerter::new(AlerterSettings { boot_time: Duration::from_secs(120), ..AlerterSettings::default() }, now(0));
    let each_second = list.iter().flat_map(|(seconds, problem)| (0..*seconds).map(move |_| problem));

    let mut sent = Vec::new();
    for (second, problem) in (0..).zip(each_second) {
        let listed_problems = zeta_bft_status::problems::listed_for_alerter(problem.as_slice());
        let node = NodeFacts { listed_problems, ..NodeFacts::default() };
        for notice in alerter.step(
            now(second),
            AlerterFacts { warden: &Default::default(), downtimes: &Default::default(), node: &node },
        ) {
            let what =
                if let alerter::Notice::Page(page) = notice { page.topic.cause.to_string() } else { "end".to_owned() };
            sent.push(format!("{second} {what}"));
        }
    }
    sent
}

/// A subject's health pages from the protocol core's facts, which the simulator checks.
#[test]
fn any_other_error_pages_after_five_minutes_at_most_and_is_repeated() {
    for &kind in Cause::ALL.iter().filter(|kind| !kind.is_health() && **kind != Cause::UncleanBoot) {
        let error = Problem::new(kind, Severity::Error, "text", "next step");
        let about_subject = (kind != Cause::NoQuorum).then(|| error.clone().with_subject("otto"));
        for error in about_subject.into_iter().chain([error]) {
            assert_eq!(notices_for(&[(301, Some(error.clone()))]).len(), 1, "{error:?}");
            assert_eq!(notices_for(&[(3901, Some(error.clone()))]).len(), 2, "{error:?}");
        }
    }
}

fn posts(staffed: u32, vendors_working: u32, held: u32, failed_over: u32) -> Option<Problem> {
    zeta_bft_status::problems::posts::shortage_problem(StaffingSummary {
        count: 3,
        staffed,
        vendors_working,
        held,
        failed_over,
    })
}

#[test]
fn a_slow_boot_a_hold_a_shared_vendor_and_a_brief_vendor_outage_send_no_page_about_posts() {
    let boot = [(100, posts(0, 0, 0, 0)), (3600, posts(2, 2, 1, 0)), (3600, posts(3, 2, 0, 0))];
    assert_eq!(notices_for(&[&boot[..], &[(70, posts(2, 2, 0, 0)), (660, posts(3, 2, 0, 1))]].concat()), [""; 0]);
}

#[test]
fn each_shortage_of_posts_has_its_own_wait() {
    let list = [(1000, posts(3, 2, 0, 1)), (500, posts(0, 0, 0, 0)), (500, posts(0, 0, 3, 0))];
    assert_eq!(notices_for(&list), ["900 few_vendors", "1010 posts_unstaffed"]);
}
