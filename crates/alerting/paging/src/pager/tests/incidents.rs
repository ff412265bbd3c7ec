//! One incident is one page: across a restart of the warden, for a full disk, and when it is delivered late.

use super::*;
use zeta_bft_status::outage::Outage;
use zeta_bft_status::page_text::PageText;

fn topic(cause: &str, subject: Option<&str>, reason: Option<&str>) -> Topic {
    Topic { cause: cause.into(), subject: subject.map(Into::into), reason: reason.map(Into::into) }
}

fn of_db(cause: &str) -> Topic {
    topic(cause, Some("db"), None)
}

fn down_since(since_ms: u64, needs_person: bool) -> PageText {
    let outage = Outage { what: "db is down".into(), since_ms: Some(since_ms), needs_person, ..Outage::default() };
    PageText::of_outage(outage, None)
}

/// The alerts of a warden that starts 1000 s after boot, and 600 s after the last one paged with `cause`.
fn after_restart(cause: &str) -> Alerts {
    let mut earlier = Alerts::new(HOUR);
    earlier.raise(at(400), 400_000, of_db(cause), down_since(5, false), false);
    let spool = Spool::parse(&Spool::new(earlier.saved(), Vec::new()).to_bytes()).unwrap();

    let mut alerts = Alerts::new(HOUR);
    alerts.restore(at(1000), 1_000_000, spool.alerts);
    alerts
}

#[test]
fn a_restarted_warden_repeats_a_page_only_when_that_is_due() {
    let mut alerts = after_restart("ladder_spent");
    assert!(alerts.hold_repeat(at(1001), &of_db("ladder_spent"), &down_since(5, false)));
    assert!(alerts.hold_repeat(at(1060), &of_db("still_down"), &down_since(5, false)));

    assert_eq!(alerts.take_held_repeats(at(3999)), []);
    assert_eq!(alerts.take_held_repeats(at(4000)), [of_db("ladder_spent"), of_db("still_down")]);
    assert!(!alerts.hold_repeat(at(4001), &of_db("ladder_spent"), &down_since(5, false)));

    let repeat = alerts.raise(at(4001), 4_001_000, of_db("ladder_spent"), down_since(5, false), false);
    assert_eq!(repeat.started_ms, 400_000);
}

#[test]
fn a_restarted_warden_continues_only_the_latest_outage_of_a_subject() {
    let open = [("crash_loop", 5), ("ladder_spent", 90), ("still_down", 40)];
    let open = open.map(|(cause, since_ms)| Message::new(of_db(cause), down_since(since_ms, false), 100));
    assert_eq!(Vec::from_iter(Spool::new(open.into(), Vec::new()).latest_outages()), [("db", 90)]);
}

#[test]
fn a_restarted_warden_sends_all_that_is_news() {
    let is_held = |sent, cause, text| after_restart(sent).hold_repeat(at(1001), &of_db(cause), &text);
    assert!(!is_held("ladder_spent", "budget_spent", down_since(5, false)), "another cause");
    assert!(!is_held("ladder_spent", "ladder_spent", down_since(1_000_500, false)), "another outage");
    assert!(!is_held("ladder_spent", "still_down", down_since(5, true)), "a person must act now");
    assert!(!is_held("approval_wanted", "approval_wanted", down_since(5, false)), "another episode");

    let mut alerts = after_restart("ladder_spent");
    let held = [1001, 1100].map(|second| alerts.hold_repeat(at(second), &of_db("ladder_spent"), &down_since(5, false)));
    assert_eq!(held, [true, false], "the core's second page reports a change");
}

#[test]
fn a_new_outage_on_an_open_topic_has_its_own_start_and_a_changed_cause_loses_its_diagnosis() {
    let mut alerts = Alerts::new(HOUR);
    let topic = of_db("ladder_spent");
    alerts.raise(at(1), 1000, topic.clone(), down_since(5, false), false);
    alerts.set_diagnosis(&[topic.clone()].into(), Some("d"));

    let changed = alerts.raise(at(60), 60_000, topic.clone(), down_since(5, false), false);
    assert_eq!((changed.started_ms, changed.diagnosis), (1000, None));
    assert_eq!(alerts.raise(at(90), 90_000, topic, down_since(80_000, false), false).started_ms, 90_000);
}

#[test]
fn a_repeat_is_no_news_of_an_outage_and_an_ended_one_has_no_page_to_send_again() {
    let mut alerts = Alerts::new(HOUR);
    let topic = of_db("ladder_spent");
    for (second, news_second) in [(1, 1), (3601, 1), (3700, 3700)] {
        alerts.raise(at(second), second * 1000, topic.clone(), down_since(5, false), false);
        assert_eq!(alerts.of_outage("db").map(|(_, paged)| paged.news_at), Some(at(news_second)));
    }
    assert!(alerts.of_outage("web").is_none());

    alerts.observe(at(3701), 0, &topic, Ended, Duration::ZERO);
    assert!(alerts.of_outage("db").is_none());
}

/// Raises a page as the pager does, and returns whether it is sent.
fn is_sent(alerts: &mut Alerts, second: u64, topic: &Topic, is_disk_listed: bool) -> bool {
    let is_covered = alerts.is_covered(at(second), second * 1000, topic, is_disk_listed);
    alerts.raise(at(second), second * 1000, topic.clone(), "t", false);
    if is_covered {
        alerts.cover(topic);
    }
    !is_covered
}

fn disk() -> Topic {
    topic("disk_full", None, Some("/"))
}

fn blocked_by_disk(subject: &str) -> Topic {
    topic("environment", Some(subject), Some("disk_full"))
}

#[test]
fn a_full_disk_is_one_page_whichever_report_comes_first() {
    let mut reports = [disk(), blocked_by_disk("k3s"), blocked_by_disk("otto"), topic("journal", None, None)];
    let pressure =
        [topic("eviction_near", None, Some("/var bytes low")), topic("node_condition", None, Some("DiskPressure"))];

    for _ in 0..reports.len() {
        reports.rotate_left(1);
        let mut alerts = Alerts::new(HOUR);
        for second in [0, 3600] {
            let all = reports.iter().chain(&pressure);
            assert_eq!(Vec::from_iter(all.filter(|it| is_sent(&mut alerts, second, it, true))), [&reports[0]]);
        }
        assert_eq!(alerts.upkeep(at(4000)).len(), 1, "Alertmanager hears of no other");
    }
}

#[test]
fn a_full_disk_hides_no_other_fault() {
    let mut alerts = Alerts::new(HOUR);
    assert!(is_sent(&mut alerts, 0, &blocked_by_disk("otto"), false));
    assert!(is_sent(&mut alerts, 1, &blocked_by_disk("vera"), false), "each may have its own disk");

    let mut alerts = Alerts::new(HOUR);
    let memory = topic("node_condition", None, Some("MemoryPressure"));
    for other in [disk(), topic("disk_full", None, Some("/tmp")), blocked(Reason::Auth), memory] {
        assert!(is_sent(&mut alerts, 0, &other, true), "{other:?}");
    }
    assert!(is_sent(&mut alerts, 600, &blocked_by_disk("k3s"), true), "it failed long after the page");
}

#[test]
fn the_page_about_a_full_disk_waits_for_what_it_covers_and_a_lasting_fault_then_gets_its_own() {
    for (recovers_at, resolved_at, uncovered) in [(100, 101, 0), (u64::MAX, 620, 1)] {
        let mut alerts = Alerts::new(HOUR);
        let k3s = blocked_by_disk("k3s");
        assert!(is_sent(&mut alerts, 0, &disk(), true) && !is_sent(&mut alerts, 1, &k3s, true));

        let is_resolved = |second: &u64| {
            assert_eq!(alerts.take_uncovered(), []);
            let end = alerts.observe(at(*second), 0, &disk(), Ended, Duration::ZERO);
            let state = if *second < recovers_at { Unknown } else { Ended };
            alerts.observe(at(*second), 0, &k3s, state, Duration::ZERO);
            end.is_some()
        };
        assert_eq!((20..1000).find(is_resolved), Some(resolved_at));
        assert_eq!(alerts.take_uncovered().len(), uncovered);
    }
}

#[test]
fn a_page_that_waits_behind_its_resolution_knows_when_its_cause_ended() {
    let mut queue = Queue::default();
    queue.push(0, &page("a"), &[Webhook]);
    let first = queue.take_due(at(0)).unwrap();
    queue.finish(at(0), 0, &first, Err("down".into()));
    queue.push(0, &resolved("a"), &[Webhook]);

    let late = queue.take_due(at(9)).unwrap();
    assert_eq!((first.over_ms, late.over_ms, late.status()), (None, Some(1), "firing"));
}
