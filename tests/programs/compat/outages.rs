//! Tests that what the fifth and later releases stored about outages opens without loss.

use crate::node::{JOURNAL, Node, items};
use crate::state::new_history;
use crate::{Release, V0_4, V0_5, V0_6, V0_7, V0_8, V0_9, V0_10};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use testkit::whole::{assert_whole, contains, read_whole};
use zeta_bft_host::paths::Paths;
use zeta_bft_host::systemd::RunEnding;
use zeta_bft_k3s::collector::report::fingerprint::Fingerprint;
use zeta_bft_k3s::settings::discovery::K3sSetup;
use zeta_bft_paging::notice::Notice;
use zeta_bft_status::problems::disk::growth::DiskGrowth;
use zeta_bft_status::problems::warden::{WardenExitError, WardenFault};

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// The JSON text of one field of a recorded file.
fn field(file: &str, name: &str) -> String {
    json(&V0_4.read(&format!("files/{file}.json")))[name].to_string()
}

#[test]
fn an_upgraded_node_delivers_the_page_about_an_outage_and_keeps_its_history() {
    for release in [V0_4, V0_5, V0_6, V0_7, V0_8, V0_9, V0_10] {
        assert_outage_is_kept(release);
    }
}

fn assert_outage_is_kept(release: Release) {
    let mut node = Node::with_outage(release);
    let spool = json(&node.read(node.pages_file()));
    let notice: Notice = read_whole(&spool["queue"][0]["notice"].to_string());
    let lior = |node: &Node| json(&node.read("state/posts/state.json"))["state"]["personas"]["lior"].clone();
    let released = lior(&node);

    fs::write(node.path("pager-up"), "").unwrap();
    node.start_agents();
    new_history(&node, release);
    assert!(contains(&node.quorum(), &json(&release.read("quorum.json"))));

    let started = jiff::Timestamp::from_millisecond(notice.started_ms.try_into().unwrap()).unwrap();
    let start = format!("firing ladder_spent {}", started.strftime("%FT%T"));
    // The advice after this sentence is chosen at delivery, and depends on whether lior's first tick has ended by then.
    let repair = notice.fields[0].text.split(". ").next().unwrap();
    // A page that is worded at delivery calls a spent ladder halted.
    let has_repair = |page: &str| page.replace("repairs halted", "repairs paused").contains(repair);
    let is_the_page = |page: &str| page.starts_with(&start) && has_repair(page);
    node.wait_for(&start, |_| node.read("pages").lines().any(is_the_page));

    // The posts write their whole state for each tick.
    let before = node.read("state/posts/state.json");
    node.wait_for("the posts save their state", |_| node.read("state/posts/state.json") != before);
    assert_eq!(lior(&node)["prompted_repair"].as_str().unwrap(), released["prompted_repair"]);

    node.stop();
    assert_eq!(node.read("pages").matches("firing ladder_spent").count(), 1);
    fs::write(node.path("history.jsonl"), release.read("history.jsonl")).unwrap();
    node.stdout(&format!("verify {JOURNAL} history.jsonl state/agent-vera/last.receipt"));
}

#[test]
fn an_upgraded_node_delivers_every_kind_of_queued_notice_and_resolves_the_open_pages() {
    let mut node = Node::with_news();
    let spool = json(&node.read(node.pages_file()));
    let notices = items(&spool["queue"]).iter().map(|queued| read_whole::<Notice>(&queued["notice"].to_string()));
    let notices: Vec<_> = notices.filter(|notice| notice.destination.config_key() == "command").collect();

    fs::write(node.path("pager-up"), "").unwrap();
    node.start_agents();
    let await_page = |status: &str, cause: &str, text: &str| {
        let notice = notices.iter().find(|notice| notice.topic.cause.as_str() == cause).unwrap();
        let start = format!("{status} {cause} {} ", zeta_bft_paging::notice::format_rfc3339(notice.started_ms));
        let is_the_page = |page: &str| page.starts_with(&start) && page.contains(text);
        node.wait_for(&format!("{start}{text}"), |_| node.read("pages").lines().any(is_the_page));
    };

    await_page("firing", "ladder_spent", "lior is failing");
    await_page("firing", "settings", "lost its run bit");
    await_page("firing", "environment", "ended before this page was delivered: otto is blocked: not logged in");
    await_page("resolved", "environment", "Still open: otto's settings");

    fs::remove_file(node.path("faults/lior.broken")).unwrap();
    await_page("resolved", "ladder_spent", "lior works again");
}

#[test]
fn an_upgraded_node_still_knows_which_repairs_helped() {
    let mut node = Node::with_outage(V0_5);
    let assert_results = |node: &Node, option: &str| {
        for (subject, result) in [("vera", "ran and helped"), ("lior", "ran but did not help")] {
            let history = node.stdout(&format!("history {subject}{option}"));
            assert!(history.contains(result), "{history}");
        }
    };
    assert_results(&node, " --offline");

    node.start_agents();
    node.wait_for("the import is stored", |_| {
        node.read("state/warden/outages.json").contains(r#""has_imported":true"#)
    });
    fs::remove_file(node.path("state/warden/repair-results.json")).unwrap();
    assert_results(&node, "");
}

#[test]
fn an_upgraded_node_keeps_the_start_of_an_outage_that_has_paged() {
    for release in [V0_4, V0_5, V0_6, V0_7, V0_8, V0_9] {
        let mut node = Node::with_outage(release);
        let paged_ms = json(&node.read(node.pages_file()))["alerts"][0]["outage"]["since_ms"].as_u64().unwrap();

        node.start_agents();
        let record = || zeta_bft_published::outages::read(&Paths::below(&node.path(""))).unwrap_or_default();
        node.wait_for("the import", |_| record().has_imported);
        let start_ms = record().subjects["lior"].outages.last().unwrap().start_ms;
        assert!(start_ms.abs_diff(paged_ms) < 2000, "{start_ms}, but the page said {paged_ms}");
    }
}

#[test]
fn an_upgraded_node_keeps_the_start_that_its_log_has() {
    let mut node = Node::with_outage(V0_10);
    let paths = Paths::below(&node.path(""));
    let record = || zeta_bft_published::outages::read(&paths).unwrap_or_default();
    let released = record();

    node.start_agents();
    node.wait_for("the log is written", |_| record().alive_ms > released.alive_ms);
    assert_eq!(record().subjects["lior"].outages[0].start_ms, released.subjects["lior"].outages[0].start_ms);
}

#[test]
fn the_endings_of_units_are_read_whole() {
    let endings: BTreeMap<String, RunEnding> = read_whole(&field("unit-endings", "subjects"));
    let read: Vec<_> = endings.values().map(|ending| format!("{} {:?}", ending.origin, ending.event)).collect();
    assert_eq!(read, ["db.service Failed", "new.service Started", "quitter.service Ended", "worker.service Stopped"]);
}

#[test]
fn the_last_stable_run_of_k3s_and_its_probe_settings_are_read_whole() {
    let stable: Fingerprint = read_whole(&field("k3s-stable", "stable"));
    assert!(stable.files.unwrap()["/etc/rancher/k3s/config.yaml"].content.is_some());

    let setup: K3sSetup = read_whole(&field("k3s-setup", "setup"));
    assert_eq!(setup.kubelet.unwrap().to_string(), "127.0.0.1:10248");
}

#[test]
fn the_hosts_of_an_external_datastore_are_read_whole() {
    let released = json(&V0_5.read("files/k3s-setup.json"))["setup"].to_string();
    let setup: K3sSetup = read_whole(&released);
    assert_eq!(serde_json::json!(setup)["etcd"]["external_hosts"], "127.0.0.1:5432");
}

#[test]
fn the_wardens_last_error_is_read_whole() {
    let dir = tempfile::tempdir().unwrap();
    let paths = Paths::below(dir.path());
    let released = V0_4.read("files/last-error.json");
    fs::create_dir_all(paths.run().join("warden")).unwrap();
    fs::write(paths.run().join("warden/last-error.json"), &released).unwrap();

    let error = WardenExitError::read(&paths).unwrap();
    assert_whole(&error, &released);
    assert_eq!(error.fault, WardenFault::Key);
}

#[test]
fn the_growth_of_a_personas_files_is_read_whole() {
    let growth: DiskGrowth = read_whole(&V0_4.read("files/disk-growth.json"));
    assert_eq!((growth.bytes, growth.mostly_in.as_str()), (32 << 20, "/var/tmp/dump"));
}
