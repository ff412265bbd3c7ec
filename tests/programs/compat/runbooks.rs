//! Tests that the third release's runbook receipts verify, and that its open transaction is carried to its end.

use crate::V0_2;
use crate::node::{JOURNAL, Node, subject};
use crate::state::new_history;
use std::fs;
use testkit::whole::contains;
use zeta_bft_core::protocol::runbook::entry::RunbookMark;
use zeta_bft_host::paths::Paths;

const PHASES: [&str; 2] = ["running", "verifying"];

/// Stops the node, and verifies the old and the new receipts together.
fn verify(mut node: Node) {
    fs::write(node.path("today.jsonl"), node.stdout("history --json")).unwrap();
    node.stop();
    node.stdout(&format!("verify {JOURNAL} today.jsonl"));
}

fn await_kept(node: &Node) {
    node.wait_for("the open runbook is kept", |view| {
        subject(view, "otto")["state"] == "healthy" && node.stdout("history otto").contains("was kept")
    });
}

#[test]
fn released_runbook_receipts_verify_offline() {
    for phase in PHASES {
        let node = Node::with_open_runbook(phase);
        fs::write(node.path("history.jsonl"), V0_2.read("history.jsonl")).unwrap();
        node.stdout(&format!("verify {JOURNAL} history.jsonl state/agent-vera/last.receipt"));
    }
}

#[test]
fn an_open_runbook_that_helped_is_kept_and_not_repeated() {
    for phase in PHASES {
        let mut node = Node::with_open_runbook(phase);
        node.start();
        await_kept(&node);
        assert_eq!(node.read("commands"), "", "{phase}");

        new_history(&node, V0_2);
        let view = node.quorum();
        let released = serde_json::from_str(&V0_2.read("quorum.json")).unwrap();
        assert!(contains(&view, &released), "released: {released}\nnow: {view}");
        verify(node);
    }
}

#[test]
fn an_open_runbook_that_did_not_help_is_undone() {
    let mut node = Node::with_open_runbook("verifying");
    fs::write(node.path("faults/otto.broken"), "").unwrap();
    node.start_agents();

    node.wait_for("the undo", |_| node.path("faults/otto.lock").exists());
    assert_eq!(node.read("commands"), "undo otto\n");
    verify(node);
}

#[test]
fn a_step_that_worked_is_kept_if_up_is_stopped_while_it_runs() {
    let mut node = Node::with_open_runbook("verifying");
    node.start();
    await_kept(&node);

    for file in ["wait", "faults/lior.lock"] {
        fs::write(node.path(file), "").unwrap();
    }
    let mut order = node.command("runbooks run unlock-lior --reason test").spawn().unwrap();
    node.wait_for("the step", |_| !node.path("faults/lior.lock").exists());
    node.stop();
    order.kill().unwrap();
    order.wait().unwrap();

    node.start();
    node.wait_for("it is kept again", |_| node.stdout("history lior").matches("was kept").count() == 2);
    assert_eq!(node.read("commands"), "run lior\n");
    verify(node);
}

#[test]
fn a_kept_runbook_can_still_be_undone_and_an_undone_one_stays_off() {
    let mut node = Node::with_open_runbook("verifying");
    node.start();
    await_kept(&node);

    let status = zeta_bft_published::runbooks::read(&Paths::below(&node.path(""))).unwrap();
    let undone = status.runbooks.iter().find(|it| it.runbook.name == "unlock-vera").unwrap();
    assert_eq!((undone.mark, undone.can_undo), (Some(RunbookMark::Undone), false));

    node.stdout("runbooks undo unlock-lior --reason upgraded");
    assert_eq!(node.read("commands"), "undo lior\n");
    verify(node);
}
