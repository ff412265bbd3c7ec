//! Tests what the fourth release can store but its recording lacks. These fixtures are constructed from its source.

use crate::V0_3;
use crate::node::{JOURNAL, Node, copy_private, json_lines};
use data_encoding::BASE64;
use serde_json::json;
use std::fs;
use std::process::Command;
use testkit::repository;
use zeta_bft_core::protocol::record::{OperatorOrder, Record};
use zeta_bft_core::protocol::runbook::entry::RunbookEntry;
use zeta_bft_core::protocol::statement::Codec as _;
use zeta_bft_core::wire::{Proto, decode_envelope};
use zeta_bft_journal::Journal;

fn append(node: &Node, record: &[u8]) {
    let mut journal = Journal::open(&node.path(JOURNAL)).unwrap().journal;
    journal.append(journal.head().seq + 1, journal.head().hash, record).unwrap();
    journal.sync().unwrap();
}

/// The recorded node, after a runbook has failed on the crash loop of `worker`. That unit is no longer configured.
fn node() -> Node {
    let node = Node::with_diagnosis();
    for line in V0_3.read("constructed/records.txt").lines() {
        append(&node, &BASE64.decode(line.as_bytes()).unwrap());
    }
    node
}

#[test]
fn ballots_on_different_runs_of_a_crash_loop_verify() {
    let node = node();
    let export = node.stdout("history worker --offline --json");
    assert_eq!(json_lines(&export)[0]["voters"], json!(["otto", "lior"]));

    fs::write(node.path("history.jsonl"), export).unwrap();
    node.stdout(&format!("verify {JOURNAL} history.jsonl"));
}

#[test]
fn the_counts_of_preventive_runs_are_carried_into_the_next_receipt() {
    let mut node = node();
    let k3s = "[subjects.k3s]\nkind = 'k3s'\n[runbooks.prune-images]\n[runbooks.vacuum-journal]\n";
    fs::write(node.path("etc/conf.d/60-k3s.toml"), k3s).unwrap();
    let newest = |node: &Node| json_lines(&node.stdout("history --offline --json")).pop().unwrap();
    let released = newest(&node);

    node.spawn("warden");
    node.wait_for("a new receipt", |_| newest(&node)["seq"] != released["seq"]);

    let receipt = BASE64.decode(newest(&node)["receipt"].as_str().unwrap().as_bytes()).unwrap();
    let runs = RunbookEntry::from_receipt(&decode_envelope(&receipt).unwrap()).unwrap().saved.preventive_runs;
    assert_eq!(json!(runs.counts), json!({ "prune-images": 1, "vacuum-journal": 3 }));
    assert_eq!(runs.day_began.as_secs(), 2);
}

#[test]
fn secrets_in_a_stored_receipt_and_hold_are_masked_when_shown() {
    let mut node = node();
    let order = OperatorOrder::Hold { subject: None, until: None };
    let reason = "rotating token=swordfish".to_owned();
    append(&node, &Proto.encode(&Record::Operator { uid: 0, order, reason, wall: 1, forgiveness: None }));
    node.spawn("warden");
    node.wait_for("the warden answers", |_| true);

    assert!(node.stdout("history").contains("password: [masked] was refused"));
    for command in ["history --operator", "status", "status --json", "quorum --json"] {
        let shown = String::from_utf8(node.run(command).stdout).unwrap();
        assert!(shown.contains("token=[masked]") && !shown.contains("swordfish"), "{command}: {shown}");
    }
}

/// The scripts run with their absolute paths moved into a temporary directory, and with a stub for `systemctl`.
#[test]
fn an_override_of_a_nixos_unit_still_applies_and_can_be_removed() {
    let root = tempfile::tempdir().unwrap();
    copy_private(&V0_3.path("constructed/nixos"), root.path());
    let run = |script: &str, unit: &str, command: &str| {
        let text = fs::read_to_string(repository().join("deploy/k3s/runbooks").join(script)).unwrap();
        let text = text.replace("/run/zeta-bft-", "run/zeta-bft-").replace("\"$directory/", "\".$directory/");
        let mut bash = Command::new("bash");
        bash.args(["-c", &(text + command), script, "generated"]).env("unit", unit).current_dir(&root);
        assert!(bash.status().unwrap().success(), "{script}");
    };

    for (unit, name) in [("k3s.service", "roll-back"), ("k3s-agent.service", "roll-back-config")] {
        let overrides = format!("run/zeta-bft-overrides/{unit}");
        let released = V0_3.read(&format!("constructed/nixos/{overrides}/zz-zeta-bft-{name}.conf"));
        run("override-generator.sh", unit, "");
        let drop_in = root.path().join(format!("generated/{unit}.d/zz-zeta-bft-{name}.conf"));
        assert_eq!(fs::read_to_string(drop_in).unwrap(), released);

        run("override.sh", unit, &format!("systemctl() {{ :; }}; remove_override {name}"));
        assert_eq!(fs::read_dir(root.path().join(overrides)).unwrap().count(), 0);
    }
}
