//! Tests that the record of outages, which 0.7.0 began, is read without loss and continued.

use crate::V0_7;
use crate::node::{Node, json_lines};
use std::fs;
use testkit::whole::{assert_whole, contains, read_whole};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_outages::{OutageEndReason, OutageRecord};

const RECORD: &str = "state/warden/outages.json";

#[test]
fn the_released_record_is_read_whole_and_listed_as_its_release_listed_it() {
    let node = Node::with_outage(V0_7);
    let released = V0_7.read("files/outages.json");
    fs::write(node.path(RECORD), &released).unwrap();
    assert_whole(&zeta_bft_published::outages::read_stored(&Paths::below(&node.path(""))).unwrap(), &released);

    let today = json_lines(&node.stdout("history --outages --offline --json")).into();
    let listed = json_lines(&V0_7.read("files/outages.jsonl")).into();
    assert!(contains(&today, &listed), "released: {listed}\nnow: {today}");
}

#[test]
fn an_upgraded_node_keeps_its_past_outages_and_ends_the_open_one() {
    let mut node = Node::with_outage(V0_7);
    let paths = Paths::below(&node.path(""));
    let released = ending_now(read_whole(&V0_7.read("files/outages-open.json")));
    fs::write(node.path(RECORD), serde_json::to_string(&released).unwrap()).unwrap();
    let open = &released.subjects["vera"].outages[2];
    assert_eq!(open.end, None);

    node.start_agents();
    let end = || zeta_bft_published::outages::read_published(&paths)?.subjects["vera"].outages.get(2)?.end;
    node.wait_for("the end of vera's outage", |_| end().is_some_and(|end| end.by == OutageEndReason::Recovery));
    node.stop();

    let today = zeta_bft_published::outages::read_stored(&paths).unwrap();
    let ended = &today.subjects["vera"].outages[2];
    assert_eq!((ended.start_ms, &ended.cause, ended.paged), (open.start_ms, &open.cause, true));
    assert_eq!(today.subjects["otto"].outages[0], released.subjects["otto"].outages[0]);
    assert_eq!(today.subjects["otto"].repairs[0], released.subjects["otto"].repairs[0]);
}

/// Moves the record to today, because a warden keeps only 90 days.
fn ending_now(mut record: OutageRecord) -> OutageRecord {
    let delay_ms = clock::unix_ms().saturating_sub(record.alive_ms);
    let mut times = vec![&mut record.alive_ms];
    for subject in record.subjects.values_mut() {
        times.push(&mut subject.since_ms);
        times.extend(subject.spans.iter_mut().flat_map(|span| [&mut span.start_ms, &mut span.end_ms]));
        times.extend(subject.repairs.iter_mut().map(|repair| &mut repair.at_ms));
        for outage in &mut subject.outages {
            times.push(&mut outage.start_ms);
            times.extend(outage.end.as_mut().map(|end| &mut end.at_ms));
        }
    }

    times.into_iter().for_each(|time| *time += delay_ms);
    record
}
