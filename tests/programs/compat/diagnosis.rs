//! Tests that the fourth release's diagnosis, its pages and its counts open without loss, and that its open runbooks are
//! carried to their end.

use crate::V0_3;
use crate::node::{JOURNAL, Node, items, subject};
use crate::state::new_history;
use serde_json::{Value, json};
use std::fs;
use testkit::whole::contains;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_paging::notice::Notice;
use zeta_bft_published::tick_log::TickLog;

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

#[track_caller]
fn assert_contains(today: &Value, released: &Value) {
    assert!(!released.is_null() && contains(today, released), "released: {released}\nnow: {today}");
}

/// Removes the `fields` of `object`, whose values depend on when it is read.
fn without(mut object: Value, fields: &[&str]) -> Value {
    for field in fields {
        object.as_object_mut().unwrap().remove(*field).unwrap();
    }
    object
}

/// Stops the node, and verifies the old and the new receipts together.
fn verify(mut node: Node) {
    new_history(&node, V0_3);
    fs::write(node.path("today.jsonl"), node.stdout("history --json")).unwrap();
    node.stop();
    node.stdout(&format!("verify {JOURNAL} today.jsonl"));
}

#[test]
fn released_receipts_of_several_runbooks_verify_offline() {
    let node = Node::with_diagnosis();
    fs::write(node.path("history.jsonl"), V0_3.read("history.jsonl")).unwrap();
    node.stdout(&format!("verify {JOURNAL} history.jsonl state/agent-vera/last.receipt"));
}

#[test]
fn a_personas_last_ticks_are_read_whole() {
    let node = Node::with_diagnosis();
    for name in ["lior", "vera"] {
        let persona = PersonaId::new(name).unwrap();
        let log = TickLog::locate(&Paths::below(&node.path("")), &persona, None, &persona).unwrap();
        let released = node.read(&format!("state/wrap-{name}/last-ticks/{name}.json"));
        let mut ticks: Vec<_> = log.read().unwrap().collect();
        ticks.reverse();
        assert_contains(&json!(ticks), &json(&released));
    }
}

#[test]
fn an_upgraded_node_keeps_its_diagnosis_its_counts_and_its_undelivered_update() {
    testkit::day::avoid_midnight();
    let mut node = Node::with_diagnosis();
    let [ledger, spool, posts, fleet] =
        ["warden/diagnosis-ledger.json", "warden/pages.json", "posts/state.json", "fleet/state.json"]
            .map(|file| json(&node.read(&format!("state/{file}"))));
    fs::write(node.path("pager-up"), "").unwrap();
    node.start_agents();
    assert_contains(&node.quorum(), &json(&V0_3.read("quorum.json")));

    assert_ledger_is_kept(&node, &ledger);
    assert_notices_are_delivered(&node, &spool);
    assert_questions_are_counted(&node, &posts["state"]["usage"]);
    assert_eq!(node.read("asked"), "", "the models were asked again");

    node.stop();
    assert_contains(&json(&node.read("state/fleet/state.json")), &fleet);
}

fn assert_ledger_is_kept(node: &Node, released: &Value) {
    // This copy is what the running warden has loaded.
    let published = || json(&node.read("run/warden/diagnosis-ledger.json"));
    node.wait_for("the ledger is published", |_| !published().is_null());
    let ledger = published();
    assert_contains(&ledger["usage"], &released["usage"]);

    // A restarted warden pages again, which the inquiry takes for the same fault.
    let inquiry = without(released["inquiries"][0].clone(), &["episode", "pages", "seen_ms", "has_recurred"]);
    assert_contains(&ledger["inquiries"][0], &inquiry);

    let explained = json(&String::from_utf8_lossy(&node.run("explain lior --json").stdout));
    let answers = &json(&V0_3.read("diagnoses.json"))[0]["answers"];
    assert!(items(&explained["diagnoses"]).iter().any(|it| contains(&it["answers"], answers)), "{explained}");
}

fn assert_notices_are_delivered(node: &Node, spool: &Value) {
    let notices: Vec<_> = items(&spool["queue"]).iter().map(|delivery| &delivery["notice"]).collect();
    assert!(["is_update", "is_warning"].iter().all(|flag| notices.iter().any(|notice| notice[flag] == true)));

    for notice in notices {
        assert_contains(&json!(serde_json::from_value::<Notice>(notice.clone()).unwrap()), notice);

        // The update may arrive as part of the page that a restarted warden repeats.
        let severity = if notice["is_warning"] == true { "warning" } else { "critical" };
        let start = format!("{} {severity} ", notice["topic"]["cause"].as_str().unwrap());
        let diagnosis = notice["diagnosis"].as_str().unwrap_or_default();
        node.wait_for(&start, |_| {
            node.read("pages").lines().any(|page| page.starts_with(&start) && page.contains(diagnosis))
        });
    }
}

fn assert_questions_are_counted(node: &Node, released: &Value) {
    for persona in ["otto", "vera"] {
        let published = || json(&node.read(&format!("run/wrap-{persona}/questions.json")));
        node.wait_for("the wrapper's count", |_| !published().is_null());
        assert_contains(&published(), &json(&node.read(&format!("state/wrap-{persona}/work.questions.json"))));
    }

    let usage = || json(&node.read("state/posts/state.json"))["state"]["usage"].clone();
    let ticks = |usage: &Value| usage["personas"]["vera"]["ticks"].as_u64().unwrap_or_default();
    node.wait_for("the posts count another tick", |_| ticks(&usage()) != ticks(released));
    assert!(ticks(&usage()) > ticks(released));
    assert_contains(&usage()["questions"], &released["questions"]);
}

#[test]
fn two_open_runbooks_that_helped_are_both_kept() {
    let mut node = Node::with_diagnosis();
    fs::remove_file(node.path("faults/lior.broken")).unwrap();
    node.start_agents();

    node.wait_for("both are kept", |view| {
        let kept = node.stdout("history otto --json").matches(r#""event":"kept""#).count();
        subject(view, "otto")["state"] == "healthy" && kept == 2
    });
    assert_eq!(node.read("commands"), "");
    verify(node);
}

#[test]
fn two_open_runbooks_that_did_not_help_are_undone_newest_first() {
    let mut node = Node::with_diagnosis();
    fs::rename(node.path("faults/lior.broken"), node.path("faults/otto.broken")).unwrap();
    node.start_agents();

    node.wait_for("both are undone", |_| node.path("faults/otto.cache").exists());
    assert_eq!(node.read("commands"), "undo lock\nundo cache\n");
    verify(node);
}
