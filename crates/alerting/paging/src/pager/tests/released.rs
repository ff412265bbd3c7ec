//! Reads the pager's files as releases 0.4.0 to 0.10.0 wrote them; see `tests/fixtures/released/README.md`.

use super::incidents::{Bench, now};
use crate::destination::Destination;
use crate::notice::PageMessage;
use crate::pager::sent::SentAlerts;
use crate::pager::spool::Spool;
use std::collections::BTreeSet;
use std::fs;
use testkit::whole::assert_whole;
use zeta_bft_alerter::{Alerter, AlerterFacts, AlerterSettings, Notice};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::paths::Paths;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/fixtures");

/// Reads the file from the first release that has a recording of this name.
pub(in crate::pager) fn recorded(name: &str) -> String {
    let read = |version| fs::read_to_string(format!("{FIXTURES}/released/{version}/files/{name}.json"));
    ["0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0", "0.9.0", "0.10.0"]
        .into_iter()
        .find_map(|version| read(version).ok())
        .unwrap()
}

#[test]
fn a_spool_with_outages_and_a_covered_page_is_read_whole() {
    let spool = Spool::parse(recorded("pages").as_bytes()).unwrap();
    assert_whole(&spool, &recorded("pages"));

    let covered = spool.alerts.iter().filter(|page| page.is_covered);
    assert_eq!(covered.map(|page| page.topic.subject_or_node()).collect::<Vec<_>>(), ["otto"]);
}

#[test]
fn the_open_alerts_of_that_spool_keep_their_start_and_are_all_resolved() {
    let spool = Spool::parse(recorded("pages").as_bytes()).unwrap();
    let was_sent = spool.alerts.iter().filter(|page| !page.is_covered);
    let mut open: BTreeSet<_> = was_sent.map(|page| page.topic.clone()).collect();
    let start = spool.alerts.iter().filter_map(|page| page.raised_ms).max().unwrap() / 1000 + 1;

    let mut sent = SentAlerts::default();
    let memory = spool.memory_to_resume();
    sent.restore(Timestamp::ZERO, spool.alerts);
    let mut alerter =
        Alerter::resume(AlerterSettings::default(), now(start), sent.to_open_alerts(start * 1000), memory);
    let crasher = open.iter().find(|topic| topic.outage_subject() == Some("crasher")).unwrap();
    assert!(alerter.paged_start_ms(crasher).unwrap() < start * 1000);

    let ends = open.iter().map(|topic| (topic.clone(), start * 1000)).collect();
    let node = zeta_bft_alerter::NodeFacts { ends, ..Default::default() };
    for second in start..start + 200 {
        for notice in alerter.step(
            now(second),
            AlerterFacts { warden: &Default::default(), downtimes: &Default::default(), node: &node },
        ) {
            let Notice::Resolved { topics, .. } = notice else { panic!("{notice:?}") };
            assert!(topics.iter().all(|topic| open.remove(topic)), "{topics:?}");
        }
    }
    assert_eq!(open, BTreeSet::new());
}

/// The groups in order, without the subjects that only wait for their first page.
fn alerters_groups(mut memory: serde_json::Value) -> serde_json::Value {
    let groups = memory.as_array_mut().unwrap();
    groups.retain(|group| {
        group["group"].get("subject").is_none() || !group["told"].is_null() || group.get("resolutions").is_some()
    });
    groups.sort_by_key(|group| group["group"].to_string());
    memory
}

/// The warden moves these into its log of outages, and tests that. `tally` only added up that log's outages.
fn remove_imported_waits(memory: &mut serde_json::Value) {
    let groups = memory.as_array_mut().unwrap().iter_mut().filter(|group| group["group"].get("subject").is_some());
    for group in groups.map(|group| group.as_object_mut().unwrap()) {
        group.retain(|key, _| !["was_only_unseen", "waiting_since_ms", "spells", "tally"].contains(&key.as_str()));
    }
}

#[test]
fn an_alerter_resumes_with_all_that_the_operator_was_told_and_every_wait() {
    for name in [
        "pages-told",
        "pages-unseen",
        "pages-waiting",
        "pages-spells",
        "pages-news",
        "pages-tally",
        "pages-undelivered",
        "pages-acknowledged",
        "pages-request",
    ] {
        let released = recorded(name);
        let spool = Spool::parse(released.as_bytes()).unwrap();
        let mut kept: serde_json::Value = serde_json::from_str(&released).unwrap();
        remove_imported_waits(&mut kept["memory"]);
        assert_whole(&spool, &kept.to_string());

        // The memory is taken as it is, because the recording is of another boot.
        let mut memory = serde_json::from_str::<serde_json::Value>(&released).unwrap()["memory"].take();
        let start = spool.alerts.iter().filter_map(|page| page.raised_ms).max().unwrap() / 1000 + 600;
        let mut sent = SentAlerts::default();
        sent.restore(Timestamp::ZERO, spool.alerts);
        let saved = serde_json::from_value(memory.clone()).unwrap();
        let alerter = Alerter::resume(AlerterSettings::default(), now(start), sent.to_open_alerts(start * 1000), saved);

        remove_imported_waits(&mut memory);
        assert_whole(&alerters_groups(serde_json::json!(alerter.memory())), &alerters_groups(memory).to_string());
    }
}

#[test]
fn a_released_alert_keeps_its_labels_when_it_pages_again() {
    let spool = Spool::parse(recorded("pages-news").as_bytes()).unwrap();
    let page = PageMessage::new(spool.alerts[0].topic.clone(), "again".into(), 0);
    assert!(SentAlerts::default().record_page(Timestamp::ZERO, page.clone()).has_service_labels);

    let mut sent = SentAlerts::default();
    sent.restore(Timestamp::ZERO, spool.alerts);
    assert!(!sent.record_page(Timestamp::ZERO, page).has_service_labels);
}

#[test]
fn an_open_page_of_a_release_is_sent_only_to_the_destinations_that_come_later() {
    let mut bench = Bench::new();
    Spool::parse(recorded("pages-request").as_bytes()).unwrap().restore(
        Timestamp::ZERO,
        &mut bench.sent,
        &mut bench.queue,
    );
    bench.queue = Default::default();
    bench.at(0).queue_owed_pages(|_| false);
    assert_eq!(bench.deliver(), []);

    bench.routes.all.push(Destination::Slack);
    bench.at(0).queue_owed_pages(|_| false);
    assert_eq!(Vec::from_iter(bench.deliver().iter().map(|notice| notice.destination)), [Destination::Slack]);
}

#[tokio::test]
async fn a_released_page_about_the_warden_becomes_an_ordinary_alert() {
    let dir = tempfile::tempdir().unwrap();
    let released = recorded("warden-down");
    fs::write(dir.path().join("warden-down.json"), &released).unwrap();

    let (loaded, spool) = tokio::sync::oneshot::channel();
    let (_, closed) = tokio::sync::watch::channel(Vec::new());
    crate::pager::spool::load_and_keep_saved(Paths::below(dir.path()), loaded, closed).await;

    let spool = spool.await.unwrap();
    let released: serde_json::Value = serde_json::from_str(&released).unwrap();
    assert_whole(&spool.alerts[0], &released["page"].to_string());
    assert_whole(&spool.queue, &released["queue"].to_string());
    assert!(!dir.path().join("warden-down.json").exists());
}
