mod acks;
pub(crate) mod incidents;
pub(super) mod released;
mod storms;

use super::heartbeat::{HeartbeatOutcome, HeartbeatSchedule};
use super::queue::{DeliveryQueue, MAX_ENDED};
use super::sent::SentAlerts;
use super::spool::Spool;
use crate::destination::Destination::{Alertmanager, Program, Webhook};
use crate::notice::{Attempt, DeliveryError, Notice, PageMessage, RetryAdvice, Topic};
use proptest::prelude::*;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::Timestamp;

const HOUR: Duration = Duration::from_secs(3600);
/// A sample spool file in format version 1. Every later release must be able to read it.
const SPOOL_V1: &str = r#"{"version":1,"alerts":[{"topic":{"cause":"environment","subject":"otto","reason":"quota"},"text":"t","started_ms":5,"ended_ms":null}],"queue":[{"notice":{"id":5,"destination":"webhook","topic":{"cause":"environment","subject":"otto","reason":"quota"},"text":"t","started_ms":5,"ended_ms":null},"queued_ms":5,"error":"HTTP 503"}]}"#;

pub(crate) fn at(seconds: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_secs(seconds)
}

impl DeliveryQueue {
    /// The next message, which must be of one notice.
    fn take_one(&mut self, now: Timestamp) -> Option<Notice> {
        let [notice] = self.take_due(now)?.try_into().unwrap();
        Some(notice)
    }

    fn record_one(&mut self, now: Timestamp, notice: &Notice, result: Result<(), DeliveryError>) {
        self.record_attempt(now, std::slice::from_ref(notice), Attempt { named: 1, result });
    }
}

pub(crate) fn pause_for(seconds: u64) -> DeliveryError {
    DeliveryError { reason: "HTTP 429".into(), retry: RetryAdvice::after(Duration::from_secs(seconds)) }
}

fn blocked(reason: Reason) -> Topic {
    Topic { cause: zeta_bft_causes::Cause::Environment, subject: Some("otto".into()), reason: Some(reason.to_string()) }
}

fn page(name: &str) -> PageMessage {
    let topic = Topic { reason: Some(name.into()), ..Topic::for_node(zeta_bft_causes::Cause::DiskLow) };
    PageMessage::new(topic, name.into(), 0)
}

fn resolved(name: &str) -> PageMessage {
    PageMessage { ended_ms: Some(1), ..page(name) }
}

#[test]
fn an_open_alert_is_repeated_to_alertmanager_without_counting_as_undelivered() {
    let mut sent = SentAlerts::default();
    let mut queue = DeliveryQueue::default();
    let raised = sent.record_page(at(0), PageMessage { started_ms: 7, ..page("a") });
    assert_eq!([299, 300, 301].map(|second| sent.take_refreshes(at(second))), [vec![], vec![raised.clone()], vec![]]);
    queue.push_refresh(0, &raised, Alertmanager(0));
    let notice = queue.take_one(at(300)).unwrap();
    assert_eq!((notice.destination, notice.started_ms, queue.deliveries_to_save().len()), (Alertmanager(0), 7, 0));
    queue.record_one(at(300), &notice, Err("down".into()));
    assert_eq!((queue.undelivered().count, queue.next_attempt_time()), (0, None));
}

#[test]
fn a_resolved_notice_is_retried_for_seven_days_and_only_where_it_has_failed() {
    let mut queue = DeliveryQueue::default();
    queue.push(0, &resolved("a"), &[Webhook, Program]);
    let mut webhook = Vec::new();
    let mut command = 0;
    while let Some(now) = queue.next_attempt_time() {
        let notice = queue.take_one(now).unwrap();
        let second = now.saturating_since(Timestamp::ZERO).as_secs();
        let dead = notice.destination == Webhook;
        if dead {
            webhook.push(second)
        } else {
            command += 1
        }
        queue.record_one(now, &notice, if dead { Err("down".into()) } else { Ok(()) });
    }
    assert_eq!((&webhook[..5], command), (&[0, 1, 3, 8, 18][..], 1));
    assert_eq!(webhook.last().unwrap() / 86_400, 7);
}

#[test]
fn pages_are_stuck_only_once_every_destination_has_failed_for_the_limit() {
    let mut queue = DeliveryQueue::default();
    queue.push(0, &page("a"), &[Webhook]);
    let notice = queue.take_one(at(0)).unwrap();
    queue.record_one(at(0), &notice, Err("down".into()));

    let limit = Duration::from_mins(10);
    let is_stuck = |minutes: u64, to: &[_]| queue.is_stuck(incidents::now(minutes * 60), to, limit);
    let set_back = zeta_bft_outages::ClockReading { boot: at(600), unix_ms: 0 };
    assert!(queue.is_stuck(set_back, &[Webhook], limit));
    assert!(is_stuck(10, &[Webhook]));
    assert!(!is_stuck(9, &[Webhook]) && !is_stuck(10, &[Webhook, Program]) && !is_stuck(10, &[]));
}

fn rejected() -> Result<(), DeliveryError> {
    Err(DeliveryError { reason: "HTTP 404".into(), retry: RetryAdvice::Rejected })
}

#[test]
fn a_rejected_page_that_is_raised_again_stays_queued_without_delaying_its_resolution() {
    let mut queue = DeliveryQueue::default();
    let mut reject = |message: PageMessage| {
        queue.push(0, &message, &[Webhook]);
        let notice = queue.take_one(at(0)).unwrap();
        queue.record_one(at(0), &notice, rejected());
        queue.deliveries_to_save().len()
    };
    assert!((0..20).all(|_| reject(page("a")) == 1));
    assert_eq!(reject(resolved("a")), 1);
    assert_eq!(queue.take_one(at(0)).unwrap().status(), "resolved");
}

#[test]
fn a_retry_after_header_pauses_all_notices_to_that_destination_only() {
    let mut queue = DeliveryQueue::default();
    queue.push(0, &page("a"), &[Webhook]);
    let notice = queue.take_one(at(0)).unwrap();
    queue.record_one(at(0), &notice, Err(pause_for(90)));
    queue.push(0, &page("b"), &[Webhook, Program]);
    assert_eq!(queue.take_one(at(1)).unwrap().destination, Program);
    assert_eq!((queue.take_one(at(89)), queue.next_attempt_time()), (None, Some(at(90))));
    queue.resume_destination(Webhook);
    assert!(queue.take_one(at(2)).is_some());
}

#[test]
fn a_resolved_notice_is_repeated_for_fifteen_minutes_or_until_the_cause_returns() {
    let mut sent = SentAlerts::default();
    let topic = sent.record_page(at(0), page("a")).topic;
    let end = sent.resolve(at(0), &topic, 5, None).unwrap();
    let repeats: Vec<_> =
        (0..2000).filter(|second| sent.take_refreshes(at(*second)) == std::slice::from_ref(&end)).collect();
    assert_eq!((&repeats[..7], repeats.last()), (&[2, 4, 8, 16, 32, 64, 124][..], Some(&844)));
    sent.record_page(at(2000), page("a"));
    sent.resolve(at(2001), &topic, 5, None);
    let again = sent.record_page(at(2002), page("a"));
    assert_eq!(Vec::from_iter((2002..2400).flat_map(|second| sent.take_refreshes(at(second)))), [again]);
}

#[test]
fn a_heartbeat_waits_for_its_interval_and_never_overlaps() {
    let mut heartbeat = HeartbeatSchedule::default();
    let interval = Some(Duration::from_secs(60));
    assert!(!heartbeat.try_start(at(0), None));
    let failed = |why: &str| HeartbeatOutcome::Failed(why.into());
    let outcomes = [
        HeartbeatOutcome::Withheld("w".into()),
        HeartbeatOutcome::Sent,
        failed("x"),
        failed("x"),
        HeartbeatOutcome::Failed(pause_for(100)),
        HeartbeatOutcome::Sent,
    ];
    let starts = outcomes.map(|outcome| {
        let now = heartbeat.next_due(interval).unwrap();
        assert!(heartbeat.try_start(now, interval) && !heartbeat.try_start(now + HOUR, interval));
        heartbeat.record_outcome(now, 0, outcome);
        (now, heartbeat.backlog().is_some())
    });
    assert_eq!(starts.map(|(now, _)| now), [0, 5, 65, 80, 110, 210].map(at));
    assert_eq!(starts.map(|(_, is_shown)| is_shown), [false, false, false, true, true, false]);
}

#[test]
fn notices_are_ordered_per_topic_and_repeated_pages_are_merged() {
    let mut queue = DeliveryQueue::default();
    queue.push(0, &page("a"), &[Webhook]);
    let first = queue.take_one(at(0)).unwrap();
    queue.record_one(at(0), &first, Err("down".into()));
    for message in [page("a"), resolved("a"), page("b")] {
        queue.push(0, &message, &[Webhook]);
    }
    assert_eq!(queue.undelivered().count, 3);
    let mut sent = Vec::new();
    while let Some(notice) = queue.take_one(at(0)) {
        queue.record_one(at(0), &notice, Ok(()));
        sent.push(format!("{} {}", notice.text, notice.status()));
    }
    assert_eq!(sent, ["b firing", "a firing", "a resolved"]);
}

#[test]
fn a_full_queue_drops_resolved_notices_first_and_never_an_open_page() {
    let mut queue = DeliveryQueue::default();
    queue.push(0, &page("open"), &[Webhook]);
    queue.push(0, &page("ended"), &[Webhook]);
    queue.mark_problem_ended(&page("ended").topic, 1);
    queue.push(0, &resolved("first"), &[Webhook, Program]);
    (1..MAX_ENDED).for_each(|n| queue.push(0, &resolved(&n.to_string()), &[Webhook]));

    let saved = queue.deliveries_to_save();
    let kept: Vec<_> = saved.iter().take(4).map(|it| (it.notice.text.as_str(), it.notice.destination)).collect();
    assert_eq!(kept, [("open", Webhook), ("ended", Webhook), ("first", Program), ("1", Webhook)]);
    assert_eq!(saved.len(), MAX_ENDED + 2);
}

#[test]
fn a_saved_page_queue_of_version_1_is_read_and_another_version_is_refused() {
    let spool = Spool::parse(SPOOL_V1.as_bytes()).unwrap();
    assert_eq!(spool.to_bytes(), SPOOL_V1.as_bytes());
    let mut queue = DeliveryQueue::default();
    queue.restore(spool.queue);
    assert_eq!(queue.undelivered().destinations[0].error, "HTTP 503");
    assert_eq!(queue.take_one(at(0)).unwrap().topic, blocked(Reason::Quota));
    assert!(Spool::parse(br#"{"version":2}"#).unwrap_err().to_string().contains("version 2"));
}

proptest! {
    #[test]
    fn loading_a_damaged_page_queue_file_never_panics(position in 0..SPOOL_V1.len(), damage in "[0-9]{1,20}|.{0,3}") {
        let text = format!("{}{damage}{}", &SPOOL_V1[..position], &SPOOL_V1[position + 1..]);
        if let Ok(spool) = Spool::parse(text.as_bytes()) {
            let mut queue = DeliveryQueue::default();
            queue.restore(spool.queue);
            queue.push(1, &page("a"), &[Program]);
            prop_assert!(queue.undelivered().count <= 2 && queue.take_one(at(0)).is_some());
        }
    }
}

#[test]
fn an_update_waits_for_its_page_and_gives_way_to_the_resolved_notice() {
    let mut queue = DeliveryQueue::default();
    queue.push(0, &page("a"), &[Webhook]);
    queue.push_update(0, &PageMessage { diagnosis: Some("d".into()), ..page("a") }, &[Webhook]);

    let first = queue.take_one(at(0)).unwrap();
    assert_eq!((first.is_update, &first.diagnosis), (false, &None));
    queue.record_one(at(0), &first, Err(DeliveryError { reason: "404".into(), retry: RetryAdvice::Rejected }));
    assert_eq!(queue.take_one(at(1)), None);
    assert_eq!(queue.take_one(at(10)).unwrap(), first);
    queue.record_one(at(10), &first, Ok(()));

    let update = queue.take_one(at(10)).unwrap();
    assert!(update.is_update && update.id != first.id);
    queue.record_one(at(10), &update, Err("503".into()));
    queue.push(0, &resolved("a"), &[Webhook]);
    assert_eq!(queue.take_one(at(10)).unwrap().status(), "resolved");
}

#[test]
fn a_hand_over_drops_only_the_delivery_failures_of_the_upgrade_itself() {
    let failure = |name: &str, started_ms| {
        let topic = Topic { reason: Some(name.into()), ..Topic::for_node(zeta_bft_causes::Cause::PagesUndelivered) };
        PageMessage::new(topic, name.into(), started_ms)
    };
    let alerts = vec![failure("webhook", 5), failure("heartbeat", 20), PageMessage { started_ms: 20, ..page("a") }];
    let mut queue = DeliveryQueue::default();
    alerts.iter().for_each(|alert| queue.push(0, alert, &[Program]));

    let spool = Spool::new(alerts.clone(), queue.deliveries_to_save()).without_delivery_failures(10);
    assert_eq!((spool.alerts, spool.queue.len()), (vec![alerts[0].clone(), alerts[2].clone()], 2));
}
