//! Tests the fleet's repair slots, which limit how many nodes restart k3s at once. Uses real fleet processes, a real
//! etcd and stub wardens.

use crate::warden::K3sNode;
use rustix::process::Signal;
use testkit::etcd::Etcd;
use testkit::local::{stays_true, wait_until};
use testkit::process::kill;

const QUICK: &str = "interval = \"1s\"\npage_after = \"5s\"\n";

fn holds(node: &K3sNode, holders: &[&str]) -> bool {
    node.node.holders().is_some_and(|found| found == holders)
}

/// A node needs the fleet's repair slot in etcd to restart k3s. These two servers do not watch each other's status, so
/// only the slot stops them from restarting k3s together.
#[test]
fn a_dead_nodes_slot_stays_taken_until_unlocked() {
    let etcd = Etcd::started();
    let [mut a, b] = ["a", "b"].map(|name| K3sNode::start(name, "server", &etcd.table(QUICK)));
    a.set(true, true);
    wait_until("a restarts", || a.restarts() == 1);
    assert_eq!(b.node.view()["slots"][0]["episode"], "1.7");
    wait_until("a pages about its failed repair", || a.has_paged("fleet_slot_stuck", "a has held slot server/0 for"));

    a.node.process = None;
    b.set(true, true);
    wait_until("b pages with holder and age", || b.has_paged("fleet_slot_stuck", "a has held slot server/0 for"));
    assert!(b.restarts() == 0 && b.is_blocked_by("a has held slot server/0"));
    assert_eq!(b.node.run(&["fleet", "unlock"]).code, 2, "a reason is required");
    assert_eq!(b.node.run(&["fleet", "unlock", "c", "--reason", "x"]).code, 1);
    b.node.ask(&["fleet", "unlock", "--reason", "a lost its disk"]);
    wait_until("b restarts", || b.restarts() == 1);
    assert_eq!(b.node.view()["unlocks"][0]["reason"], "a lost its disk");

    a.node.start(&["fleet", "serve"]);
    b.set(false, false);
    wait_until("b releases the slot", || holds(&b, &[]));
    wait_until("a accepts the unlock", || b.node.sees("a")["k3s"]["restarting"] == false);
    stays_true(2, "a does not take the slot back", || holds(&b, &[]));
}

#[test]
fn a_slot_survives_restarts_an_unknown_outcome_compaction_and_a_restore() {
    let mut etcd = Etcd::started();
    let [mut a, b] = ["a", "b"].map(|name| K3sNode::start(name, "server", &etcd.table(QUICK)));
    wait_until("a reports", || a.node.run(&["fleet"]).code == 0);
    etcd.save_snapshot();

    // Send SIGSTOP to etcd, so that it accepts connections but answers no request.
    let pid = etcd.process.as_ref().unwrap().pid();
    kill(pid, Signal::STOP);
    a.set(true, true);
    wait_until("a pages", || a.has_paged("fleet_unreachable", "fleet override"));
    assert!(a.restarts() == 0 && a.is_blocked_by("etcd is unreachable"));
    kill(pid, Signal::CONT);
    wait_until("a restarts", || a.restarts() == 1);
    let slot = "/zeta-bft/zeta/shared/slots/server/0";
    let claim = etcd.ctl(&["get", "--print-value-only", slot]);

    b.set(true, true);
    a.node.start(&["fleet", "serve"]);
    let now: serde_json::Value = serde_json::from_str(&etcd.ctl(&["get", "x", "-w", "json"])).unwrap();
    etcd.ctl(&["compact", &now["header"]["revision"].to_string()]);
    stays_true(6, "a keeps the slot", || b.restarts() == 0);
    assert!(holds(&b, &["a"]));

    // Node a holds the fleet's repair slot, and must take it again after etcd is restored from an older snapshot. Pause
    // node b meanwhile. On a slow machine, b could otherwise reconnect long before a and take the slot.
    let waiting = b.node.process.as_ref().unwrap().pid();
    kill(waiting, Signal::STOP);
    etcd.restore_snapshot();
    kill(waiting, Signal::CONT);
    wait_until("a takes the slot back", || holds(&b, &["a"]));
    assert_eq!(b.restarts(), 0);
    a.set(false, false);
    wait_until("b restarts", || b.restarts() == 1);
    b.set(false, false);
    wait_until("the slot is free", || holds(&b, &[]));

    // Simulate a delayed write: node a's request for the slot reaches etcd long after the node gave up waiting.
    etcd.ctl(&["put", slot, claim.trim_end()]);
    wait_until("a releases it", || holds(&b, &[]));
    assert_eq!(a.restarts(), 1);
}

#[test]
fn the_breaker_stops_restarts_until_resume_and_workers_share_their_slots() {
    let etcd = Etcd::started();
    let table = etcd.table("interval = \"1s\"\nworker_slots = 2");
    let nodes = ["a", "b", "c"].map(|name| K3sNode::start(name, "agent", &table));
    for (node, other) in nodes.iter().flat_map(|node| nodes.iter().map(move |other| (node, other))) {
        node.node.enroll(&other.node);
    }
    let a = &nodes[0];
    let restarts = || nodes.iter().map(K3sNode::restarts).sum::<u64>();
    nodes.iter().for_each(|node| node.set(true, false));
    wait_until("the breaker pages", || a.has_paged("fleet_breaker", "of 3 nodes"));
    nodes.iter().for_each(|node| node.set(true, true));
    wait_until("all wait", || nodes.iter().all(|node| node.is_blocked_by("circuit breaker")));
    assert_eq!(restarts(), 0);

    wait_until("all three are acknowledged", || a.node.ask(&["fleet", "resume"]).contains("fails on a, b, c;"));
    wait_until("two restart", || restarts() == 2);
    stays_true(3, "the third waits", || restarts() == 2);
    assert_eq!((a.node.holders().unwrap().len(), a.node.view()["breaker"].is_null()), (2, true));
    nodes.iter().find(|node| node.restarts() == 1).unwrap().set(false, false);
    wait_until("the third restarts", || restarts() == 3);
}
