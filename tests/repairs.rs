//! A real committee under `zeta-bft up` repairs a kill and a hang. tests/programs has the other tests of the programs.

use rustix::process::Signal;
use serde_json::json;
use testkit::committee::{Config, Frozen, Node, TestDir, tick};
use testkit::process::kill;

fn committee() -> Node {
    TestDir::new().up(&Config::default().all_personas(&tick("date", "10m")), &[])
}

fn assert_one_repair_of_lior(node: &Node, fault_class: &str) {
    node.wait_healthy();

    let history = node.history();
    let repairs: Vec<_> = history.iter().map(|it| json!([it["subject"], it["fault_class"], it["outcome"]])).collect();
    assert_eq!(repairs, [json!(["lior", fault_class, "ok"])]);
    node.verify();
}

#[test]
fn a_killed_wrapper_is_restarted() {
    let node = committee();
    let old = node.unit("lior");

    kill(node.pid("lior"), Signal::KILL);
    node.wait_replaced("lior", &old);

    assert_one_repair_of_lior(&node, "CRASH");
}

#[test]
fn a_hung_wrapper_is_challenged_and_replaced() {
    let node = committee();
    let old = node.unit("lior");

    let _frozen = Frozen::new(&[node.pid("lior")]);
    node.wait_replaced("lior", &old);

    assert_one_repair_of_lior(&node, "HANG");
}
