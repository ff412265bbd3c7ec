//! What an acknowledgement keeps back, and what it lets through.

use super::incidents::{Bench, of_db};
use super::*;
use crate::destination::Destination::{self, Ntfy, PagerDuty};
use crate::notice::Ack;
use crate::pager::ack::{self, AckOrder};
use zeta_bft_alerter::{DuePage, PageTrigger};
use zeta_bft_causes::Cause;
use zeta_bft_causes::PageSeverity::{Critical, Warning};
use zeta_bft_outages::BadSpells;
use zeta_bft_status::outage::OutageHeadline;
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::problems::{Problem, Severity};

const ALL: [Destination; 5] = [Alertmanager(0), Webhook, Ntfy, PagerDuty, Program];
const WITH_OWN_ACK: [Destination; 2] = [Alertmanager(0), PagerDuty];

/// It lasts until second 100.
fn order(names: &[&str]) -> AckOrder {
    let ack = Some(Ack { at_ms: 0, until_ms: 100_000, uid: 0, reason: None });
    AckOrder { names: names.iter().map(|name| (*name).to_owned()).collect(), ack }
}

fn acknowledged() -> Bench {
    let mut bench = Bench::new();
    bench.page(1, "still_down", PageTrigger::First, Warning, 0);
    bench.deliver();
    assert_eq!(order(&["db"]).apply(&mut bench.sent, &[], 1000).unwrap(), ["db is down"]);
    bench
}

fn reached(bench: &mut Bench) -> Vec<Destination> {
    bench.deliver().into_iter().map(|notice| notice.destination).collect()
}

fn remind(bench: &mut Bench, second: u64) -> Vec<Destination> {
    bench.page(second, "still_down", PageTrigger::Repeat, Warning, 0);
    reached(bench)
}

#[test]
fn reminders_stop_until_the_acknowledgement_ends_even_across_a_restart() {
    let mut bench = acknowledged();
    assert_eq!(remind(&mut bench, 50), WITH_OWN_ACK);

    let saved = Spool::snapshot(&bench.sent, &bench.queue).to_bytes();
    let mut bench = Bench::new();
    Spool::parse(&saved).unwrap().restore(at(0), &mut bench.sent, &mut bench.queue);
    assert_eq!(remind(&mut bench, 99), WITH_OWN_ACK);
    assert_eq!([99_999, 100_000].map(|now_ms| ack::acknowledged_pages(&bench.sent, now_ms).len()), [1, 0]);
    assert_eq!(remind(&mut bench, 100), ALL);
}

#[test]
fn an_undo_brings_the_reminders_back() {
    let mut bench = acknowledged();
    let undo = AckOrder { ack: None, ..order(&[]) };
    assert_eq!(undo.apply(&mut bench.sent, &[], 2000).unwrap(), ["db is down"]);
    assert_eq!(undo.apply(&mut bench.sent, &[], 2000).unwrap_err(), "no page is acknowledged");
    assert_eq!(remind(&mut bench, 50), ALL);
}

#[test]
fn a_return_stays_acknowledged_only_with_the_same_cause() {
    for (has_other_cause, expected) in [(false, &WITH_OWN_ACK[..]), (true, &ALL)] {
        let mut bench = acknowledged();
        let page = zeta_bft_alerter::DuePage {
            topic: of_db("still_down"),
            trigger: PageTrigger::Repeat,
            severity: Warning,
            span: zeta_bft_outages::OutageSpan::unbroken(40_000),
            has_other_cause,
            problem_index: None,
            needs_person: false,
        };
        bench.at(50).queue_page(&page, "db is down".into());
        assert_eq!(reached(&mut bench), expected);
    }
}

#[test]
fn all_but_a_reminder_is_sent_and_ends_the_acknowledgement() {
    for (case, cause, why, severity, since_ms) in [
        ("another fault", "still_down", PageTrigger::Changed, Warning, 0),
        ("another error", "still_down", PageTrigger::ErrorLine, Warning, 0),
        ("another cause", "ladder_spent", PageTrigger::Request, Warning, 0),
        ("a higher severity", "still_down", PageTrigger::Repeat, Critical, 0),
    ] {
        let mut bench = acknowledged();
        bench.page(50, cause, why, severity, since_ms);
        assert_eq!(reached(&mut bench), ALL, "{case}");
        assert_eq!(ack::acknowledged_pages(&bench.sent, 50_000), [], "{case}");
    }

    let mut bench = acknowledged();
    bench.at(50).queue_resolved(&[of_db("still_down")], 50_000, None, &[]);
    assert_eq!(reached(&mut bench), ALL);
    bench.page(60, "still_down", PageTrigger::First, Warning, 0);
    bench.deliver();
    assert_eq!(remind(&mut bench, 70), ALL);
}

fn page_on(topic: Topic, why: PageTrigger) -> DuePage {
    DuePage {
        topic,
        trigger: why,
        severity: Warning,
        span: zeta_bft_outages::OutageSpan::unbroken(0),
        has_other_cause: false,
        problem_index: None,
        needs_person: false,
    }
}

#[test]
fn a_fault_that_comes_and_goes_stays_acknowledged() {
    let mut bench = acknowledged();
    let earlier = Some(BadSpells { since_ms: 0, down_ms: 20_000 });
    let page = DuePage {
        span: zeta_bft_outages::OutageSpan { since_ms: 40_000, earlier_spells: earlier, ..Default::default() },
        ..page_on(of_db("still_down"), PageTrigger::Repeat)
    };
    bench.at(50).queue_page(&page, "db is down".into());
    assert_eq!(reached(&mut bench), WITH_OWN_ACK);
}

#[test]
fn a_repeat_before_the_agents_have_voted_stays_acknowledged() {
    let mut bench = acknowledged();

    for (second, needs_person) in [(50, true), (60, false)] {
        let outage = OutageHeadline { since_ms: Some(0), needs_person, ..OutageHeadline::default() };
        let text = PageText { outage: Some(outage), ..PageText::from("db is not shown to work") };
        bench.at(second).queue_page(&page_on(of_db("still_down"), PageTrigger::Repeat), text);
        assert_eq!(reached(&mut bench), WITH_OWN_ACK);
    }
}

#[test]
fn a_page_is_found_by_its_disk_its_unit_or_its_cause() {
    let problem = |kind| Problem::new(kind, Severity::Error, "", "");
    let disk = Problem { key: Some("/srv".into()), ..problem(Cause::Disk) };
    let units = Problem { affected_items: vec!["a.service".into(), "b.service".into()], ..problem(Cause::UnitFailed) };
    let listed = zeta_bft_status::problems::listed_for_alerter(&[disk, units]);

    let mut bench = Bench::new();
    for topic in listed.iter().map(|it| &it.topic) {
        bench.at(1).queue_page(&page_on(topic.clone(), PageTrigger::First), topic.cause.as_str().into());
    }

    let mut take = |names: &[&str]| order(names).apply(&mut bench.sent, &listed, 0);
    assert_eq!(take(&["/srv"]).unwrap(), ["disk_full"]);
    assert_eq!(take(&["b.service"]).unwrap(), ["unit_failed"]);
    assert_eq!(take(&["unit_failed"]).unwrap(), ["unit_failed"]);
    assert_eq!(take(&[]).unwrap(), ["disk_full", "unit_failed"]);
    assert_eq!(take(&["/"]).unwrap_err(), "no open page names `/`; open: /srv, unit_failed");
}

#[test]
fn only_the_first_reminder_after_news_is_marked() {
    let mut bench = Bench::new();
    let marks =
        [PageTrigger::First, PageTrigger::Repeat, PageTrigger::Repeat, PageTrigger::Changed, PageTrigger::Repeat].map(
            |why| {
                bench.page(1, "still_down", why, Critical, 0);
                bench.deliver()[0].is_first_reminder
            },
        );
    assert_eq!(marks, [false, true, false, false, true]);
}
