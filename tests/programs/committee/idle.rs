//! Tests an idle committee. Instead of sending every heartbeat, each process shows that it is alive by rewriting a
//! small file, its pulse.

use prost::Message as _;
use rustix::process::Signal;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::time::Duration;
use testkit::committee::{Config, Frozen, Node, PATIENCE, TestDir, tick};
use testkit::process::kill;
use zeta_bft_net::v1;

/// An agent counts as idle if its last heartbeat is older than this. An agent that is not idle sends one every 250 ms.
const IDLE_AGE_MS: u64 = 300;

/// Waits until the committee is healthy and each agent has looked idle (see [`IDLE_AGE_MS`]) in at least ten polls.
fn wait_idle(node: &Node) {
    node.wait_healthy();
    let mut skipped = [0; 3];
    node.wait_until(PATIENCE, "every agent skips heartbeats", || {
        let view = node.quorum().view;
        for (count, persona) in skipped.iter_mut().zip(view["personas"].as_array().unwrap()) {
            *count += usize::from(persona["heartbeat_age_ms"].as_u64().is_some_and(|age| age > IDLE_AGE_MS));
        }
        skipped.iter().all(|count| *count >= 10)
    });
}

#[test]
fn an_idle_committee_stays_healthy_and_repairs_a_hung_wrapper_and_a_hung_agent() {
    let node = TestDir::new().up(&Config::default().all_personas(&tick("date", "1h")), &["--drill"]);
    wait_idle(&node);
    // Check that idle agents are not mistaken for hung. They send fewer heartbeats and rely on their pulse in between.
    // Peers trust a pulse only for a limited time after a heartbeat, so watch for longer than that.
    node.holds_for(Duration::from_secs(5), "no repair", || node.receipts().is_empty());
    for subject in ["lior", "otto/agent"] {
        wait_idle(&node);
        let old = node.unit(subject);
        let _frozen = Frozen::new(&[node.pid(subject)]);
        node.wait_replaced(subject, &old);
    }
    assert_eq!(node.history().len(), 2);
}

#[test]
fn agents_close_the_liveness_files_of_processes_that_have_exited() {
    let node = TestDir::new().up(&Config::default().all_personas(&tick("date", "1h")), &["--drill"]);
    wait_idle(&node);
    let inode = |path: &std::path::Path| std::fs::metadata(path).map(|file| (file.dev(), file.ino())).ok();
    // Keep lior's liveness file (`pulse`) open, so that its inode number is not reused.
    let path = node.file("run/wrap-lior/pulse");
    let _file = std::fs::File::open(&path).unwrap();
    let pulse = inode(path.as_ref());
    let files = format!("/proc/{}/fd", node.pid("otto/agent"));
    let is_open = || std::fs::read_dir(&files).unwrap().flatten().any(|file| inode(&file.path()) == pulse);
    node.wait_until(PATIENCE, "the agent reads lior's pulse", is_open);
    // A wrapper that exits cleanly after SIGTERM is not restarted.
    kill(node.pid("lior"), Signal::TERM);
    node.wait_until(PATIENCE, "the agent closes lior's pulse", || !is_open());
}

#[test]
fn an_idle_agent_fetches_a_statement_if_a_peers_liveness_file_lists_another_version() {
    const CHANGES_OFFSET: u64 = 24;
    const HEADS_OFFSET: usize = 152;
    let directory = TestDir::new().logging("info,zeta_bft_agent::event_loop=debug");
    let node = directory.up(&Config::default().all_personas(&tick("date", "1h")), &["--drill"]);
    wait_idle(&node);
    let fetches = || node.log().contains("a peer names a different statement");
    assert!(!fetches());
    let mut changes = u64::from(u32::MAX);
    node.wait_until(PATIENCE, "an agent fetches", || {
        for persona in ["lior", "otto", "vera"] {
            let path = node.file(&format!("run/agent-{persona}/pulse"));
            let pulse = std::fs::read(&path).unwrap();
            let Ok(mut message) = v1::Heartbeat::decode_length_delimited(&pulse[HEADS_OFFSET..]) else { continue };
            message.heads.iter_mut().for_each(|head| head.digest = vec![7; 32]);
            let file = std::fs::File::options().write(true).open(&path).unwrap();
            file.write_all_at(&message.encode_length_delimited_to_vec(), HEADS_OFFSET as u64).unwrap();
            changes += 1;
            file.write_all_at(&changes.to_le_bytes(), CHANGES_OFFSET).unwrap();
        }
        fetches()
    });
    node.wait_healthy();
    assert!(node.receipts().is_empty());
}

#[test]
fn a_forged_pulse_does_not_hide_a_hung_wrapper() {
    let node = TestDir::new().up(&Config::default().all_personas(&tick("date", "1h")), &["--drill"]);
    wait_idle(&node);
    let pulse = std::fs::File::options().write(true).open(node.file("run/wrap-lior/pulse")).unwrap();
    let old = node.unit("lior");
    let _frozen = Frozen::new(&[node.pid("lior")]);
    node.wait_until(PATIENCE, "lior is replaced", || {
        let now = zeta_bft_host::clock::now().as_nanos().to_le_bytes();
        pulse.write_all_at(&now, 16).unwrap();
        node.unit("lior").incarnation != old.incarnation
    });
}

#[test]
fn an_agent_whose_liveness_file_is_replaced_by_a_stale_copy_is_not_reported_hung() {
    let node = TestDir::new().up(&Config::default().all_personas(&tick("date", "1h")), &["--drill"]);
    wait_idle(&node);
    let path = node.file("run/agent-lior/pulse");
    let copy = tempfile::NamedTempFile::new_in("/dev/shm").unwrap();
    let original = std::fs::File::options().write(true).open(&path).unwrap();
    std::fs::write(&copy, std::fs::read(&path).unwrap()).unwrap();
    std::fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(&copy, &path).unwrap();
    node.holds_for(Duration::from_secs(5), "lior's agent is not challenged", || {
        // Truncate the original pulse file, which the other agents still have open. They then reopen the path and find
        // the stale copy.
        original.set_len(0).unwrap();
        !node.log().contains("subject=lior/agent from=suspect to=challenged")
    });
}
