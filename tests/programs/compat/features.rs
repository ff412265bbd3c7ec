//! Tests that state written by the second release, with every optional feature in use, opens without loss.

use crate::V0_1_SECOND;
use crate::node::{JOURNAL, Node, items};
use crate::state::new_history;
use serde_json::Value;
use std::fs;
use testkit::whole::contains;

const NOTES: &str = "otto ran on anthropic\notto ran on openai\n";

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

#[test]
fn the_released_journal_and_its_archive_verify_as_one_chain() {
    let node = Node::with_features();
    fs::write(node.path("history.jsonl"), V0_1_SECOND.read("history.jsonl")).unwrap();
    let output = node.stdout("verify state/warden history.jsonl state/agent-vera/last.receipt");
    assert!(!output.contains("incomplete"), "{output}");

    let archived = fs::read_dir(node.path("state/warden/archive")).unwrap().next().unwrap().unwrap().path();
    let mut bytes = fs::read(&archived).unwrap();
    bytes[1000] ^= 1;
    fs::write(archived, bytes).unwrap();
    assert_eq!(node.run("verify state/warden").status.code(), Some(1), "a flipped bit must be detected");
}

#[test]
fn every_version_of_a_personas_memory_is_readable() {
    let node = Node::with_features();
    let versions = json(&node.stdout("posts memory otto --json"));
    assert!(contains(&versions, &json(&V0_1_SECOND.read("memory.json"))), "{versions}");
    let first = node.stdout("posts memory otto --show 1");
    assert!(first.contains("otto ran on anthropic") && !first.contains("otto ran on openai"), "{first}");
    assert!(node.stdout("posts memory otto --show 2").contains(NOTES));
}

#[test]
fn restore_cli_restores_a_cli_copy_that_an_earlier_release_saved() {
    let node = Node::with_features();
    let good = node.read("bin/lior-cli");
    fs::write(node.path("bin/lior-cli"), "#!/bin/sh\nexit 1\n").unwrap();
    node.stdout("restore-cli lior");
    assert_eq!(node.read("bin/lior-cli"), good);
}

#[test]
fn an_interrupted_key_rotation_is_completed_with_its_prepared_files() {
    let node = Node::with_features();
    let pending = json(&node.read("etc/keys/pending-change.json"));
    node.stdout("rotate-key vera");
    assert!(items(&pending["writes"]).len() >= 3, "{pending}");
    for write in items(&pending["writes"]) {
        let prepared = data_encoding::BASE64.decode(write["base64"].as_str().unwrap().as_bytes()).unwrap();
        assert!(fs::read(write["path"].as_str().unwrap()).unwrap() == prepared, "{}", write["path"]);
    }
    assert!(!node.path("etc/keys/pending-change.json").exists());
}

#[test]
fn personas_keep_their_metrics_ports_after_an_upgrade() {
    let node = Node::with_features();
    let ports = "[metrics]\nwarden = '127.0.0.1:9000'\nagents = '127.0.0.1:9100'\nwrappers = '127.0.0.1:9200'\n";
    fs::write(node.path("etc/conf.d/50-fleet.toml"), ports).unwrap();
    let targets = json(&node.stdout("targets"));
    let of_lior = items(&targets).iter().filter(|group| group["labels"]["member"] == "lior");
    // Expect 9101 instead of 9100, because 9100 was assigned to a member that has since been removed.
    assert_eq!(of_lior.map(|group| &group["targets"][0]).collect::<Vec<_>>(), ["127.0.0.1:9101", "127.0.0.1:9201"]);
}

#[test]
fn the_fleet_directory_keeps_its_keys_and_nodes_when_it_is_renewed() {
    let node = Node::with_features();
    assert_eq!(node.stdout("fleet key"), V0_1_SECOND.read("fleet-key.txt"));
    let kept = ["authority/ca.key", "authority/ca.crt", "nodes/node-2/status.pem", "nodes/node-2/client.key"];
    let read = || kept.map(|file| fs::read(node.path("fleet-init").join(file)).unwrap());
    let before = read();
    let enrolled = node.read("fleet-init/nodes/node-1/nodes");
    node.stdout("fleet init fleet-init");
    assert!(read() == before);
    node.stdout("fleet join fleet-init/nodes/node-1 --no-start");
    let installed = node.read("etc/fleet/nodes");
    assert!(enrolled.lines().all(|line| installed.contains(line)), "{enrolled}\n{installed}");
}

#[test]
fn an_upgraded_node_keeps_its_holds_pages_and_memory_and_continues_to_repair() {
    let mut node = Node::with_features();
    let spool = json(&node.read("state/warden/pages.json"));
    let fleet = node.read("state/fleet/state.json");
    fs::write(node.path("pager-up"), "").unwrap();
    node.start();
    new_history(&node, V0_1_SECOND);
    let view = node.quorum();
    let released = json(&V0_1_SECOND.read("quorum.json"));
    assert!(contains(&view, &released), "released: {released}\nnow: {view}");
    node.wait_for("the posts know both holds", |_| {
        let held = json(&String::from_utf8_lossy(&node.run("posts --json").stdout))["on_hold"].to_string();
        held.contains("nova") && held.contains("vera")
    });

    assert!(!items(&spool["queue"]).is_empty());
    for delivery in items(&spool["queue"]) {
        let started = jiff::Timestamp::from_millisecond(delivery["notice"]["started_ms"].as_i64().unwrap()).unwrap();
        let line = format!("firing {}", started.strftime("%FT%T"));
        node.wait_for(&line, |_| node.read("pages").contains(&line));
    }

    node.stop();
    assert!(contains(&json(&node.read("state/fleet/state.json")), &json(&fleet)));

    // The fixture's state includes a fleet hold, which would block the repair below. While etcd is down, the only way
    // to end that hold is to take the node out of the fleet.
    fs::remove_file(node.path("etc/conf.d/50-fleet.toml")).unwrap();
    fs::write(
        node.path("bin/remember"),
        "#!/bin/sh\ncat \"$ZETA_BFT_MEMORY/notes.md\" >\"seen-$ZETA_BFT_PERSONA\"; echo ok\n",
    )
    .unwrap();
    node.start();
    node.wait_for("a tick of otto gets its memory", |_| node.read("seen-otto") == NOTES);
    node.stdout("release vera --reason upgraded");
    node.kill_and_await_repair("vera");
    assert!(new_history(&node, V0_1_SECOND).iter().any(|entry| entry["subject"] == "vera" && entry["outcome"] == "ok"));
    node.stop();
    node.stdout(&format!("verify {JOURNAL}"));
    let state = fs::read_dir(node.path("state/posts")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(state.filter(|name| name.to_string_lossy().contains("damaged")).count(), 0);
}
