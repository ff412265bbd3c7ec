//! Interrupts a step whose fix has already taken effect.

use super::{PAGE_ONLY, TUNNEL, add_runbooks};
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, WATCH};
use testkit::system::stage::Stage;
use zeta_bft_core::protocol::statement::{ActionOutcome, ReceiptKind};

const UNIT: &str = "tunnel.service";
const RESTART_DBUS: [&str; 3] = ["systemctl", "restart", "dbus.service"];

/// A command that renames a file, blocks until `wait` is gone, and then fails if `FROM.fail` exists. The files are in
/// `/opt`, which a ladder's step may change too.
fn rename(from: &str, to: &str) -> String {
    let script = format!("cd /opt; mv {from} {to}; while test -e wait; do sleep 0.1; done; test ! -e {from}.fail");
    format!("['/bin/sh', '-ec', '{script}']")
}

fn config(ladder: &str) -> Config {
    Config::acting().service("tunnel", &TUNNEL.replace("/var/lib/tunnel", "/opt"), ladder)
}

/// A node on which the runbook's step has moved the lock aside and is still running.
fn during_a_runbook(stage: &'static Stage) -> Result<Node, Unavailable> {
    during_a_runbook_with(stage, "")
}

fn during_a_runbook_with(stage: &'static Stage, keys: &str) -> Result<Node, Unavailable> {
    let runbook = format!(
        "[runbooks.clear-lock]\nsubject = 'tunnel'\ndescription = 'Move a stale lock file aside.'\nchosen_by = 'check'\n\
         verify = '2s'\ncheck = ['/usr/bin/test', '-e', '/opt/lock']\nrun = {}\nundo = {}\n{keys}\n",
        rename("lock", "lock.old"),
        rename("lock.old", "lock"),
    );
    let node = Node::healthy_with(stage, &config(PAGE_ONLY))?;
    add_runbooks(&node, &runbook)?;
    crash_and_await_step(&node);
    Ok(node)
}

fn crash_and_await_step(node: &Node) {
    node.ask(&["touch", "/opt/lock", "/opt/wait"]);
    node.signal(UNIT, "KILL");
    node.await_until("the step", || node.file("/opt/lock.old").exists());
}

/// Lets the blocked command end, and returns the outcome that the warden records for it.
fn finish(node: &Node) -> Option<ActionOutcome> {
    let started = node.receipts_of("tunnel").into_iter().rfind(|receipt| receipt.kind == ReceiptKind::Intent);
    let started = started.expect("a command has started").seq;
    node.ask(&["rm", "/opt/wait"]);

    let end = || node.receipts_of("tunnel").into_iter().find(|receipt| receipt.intent == Some(started));
    node.await_until("the command's receipt", || end().is_some());
    end()?.outcome
}

fn assert_kept(node: &Node) {
    node.await_until("the verdict", || {
        assert_eq!(node.intents("tunnel"), 1, "the step was undone or repeated");
        node.sh("zeta-bft history tunnel").out.contains("was kept")
    });
    node.await_state("tunnel", "healthy");

    assert!(node.unit(UNIT).runs() && !node.file("/opt/lock").exists());
    assert_eq!(node.quorum().view["holds"], serde_json::json!([]));
    node.verify();
}

pub(super) fn a_runbook_that_worked_is_kept_if_dbus_restarts_during_its_step(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = during_a_runbook(stage)?;
    node.ask(&RESTART_DBUS);
    assert_eq!(finish(&node), Some(ActionOutcome::Ok));
    assert_kept(&node);

    // The executor also learns the result of an undo, and of a command that fails.
    node.ask(&["touch", "/opt/lock.fail"]);
    for (order, made, outcome) in
        [("undo", "/opt/lock", ActionOutcome::Ok), ("run", "/opt/lock.old", ActionOutcome::Failed)]
    {
        node.ask(&["touch", "/opt/wait"]);
        std::thread::scope(|threads| {
            threads.spawn(|| node.exec(&["zeta-bft", "runbooks", order, "clear-lock", "--reason", "test"]));
            node.await_until(order, || node.file(made).exists());
            node.ask(&RESTART_DBUS);
            assert_eq!(finish(&node), Some(outcome), "{order}");
        });
        node.await_state("tunnel", "healthy");
    }
    Ok(())
}

pub(super) fn a_runbook_that_worked_is_kept_if_the_node_reboots_during_its_step(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = during_a_runbook(stage)?;
    node.off()?;
    node.boot()?;
    assert_eq!(finish(&node), Some(ActionOutcome::Unconfirmed));
    assert_kept(&node);
    Ok(())
}

pub(super) fn a_runbook_that_worked_is_kept_if_the_executor_restarts_during_its_step(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = during_a_runbook(stage)?;
    node.ask(&["systemctl", "restart", "zeta-bft-hand.service"]);
    // Longer than a unit may stay down after a step.
    node.holds_for(WATCH * 2, "no undo starts while the step runs", || node.intents("tunnel") == 1);
    assert_eq!(finish(&node), Some(ActionOutcome::Unconfirmed));
    assert_kept(&node);
    Ok(())
}

pub(super) fn a_ladder_starts_the_crashed_unit_if_dbus_restarts_during_its_step(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let ladder = format!("ladder = [{{ action = 'run', argv = {} }}]", rename("lock", "lock.old"));
    let node = Node::healthy_with(stage, &config(&ladder))?;
    crash_and_await_step(&node);
    node.ask(&RESTART_DBUS);
    assert_eq!(finish(&node), Some(ActionOutcome::Ok));
    assert!(node.unit(UNIT).runs());
    Ok(())
}

pub(super) fn a_run_that_began_after_the_step_is_not_restarted_by_a_late_executor(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = during_a_runbook_with(stage, "restart = true")?;
    let step = "zeta-bft-runbook@clear-lock.run.service";
    node.signal("zeta-bft-hand.service", "STOP");
    node.ask(&["rm", "/opt/wait"]);
    node.await_until("the step's end", || node.unit(step).get("ActiveState") == "inactive");

    node.ask(&["systemctl", "start", UNIT]);
    let started = node.unit(UNIT);
    node.signal("zeta-bft-hand.service", "CONT");

    let has_ended = || node.receipts_of("tunnel").iter().any(|receipt| receipt.outcome == Some(ActionOutcome::Ok));
    node.await_until("the step's receipt", has_ended);
    assert_eq!(node.unit(UNIT).run(), started.run());
    Ok(())
}
