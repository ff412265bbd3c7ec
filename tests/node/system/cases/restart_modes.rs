//! Tests units with `RestartSteps=` or `RestartMode=direct`, which need systemd 254 or newer.

use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, WATCH};
use testkit::system::stage::Stage;

super::tests! {
    a_repair_skips_a_long_restart_backoff,
    a_direct_mode_crash_during_startup_is_repaired_and_a_stop_is_respected,
    a_direct_mode_unit_that_hit_its_start_limit_is_repaired,
}

/// A unit that crashes during start-up: once after `/run/crash` is created, or always while `/run/broken` exists.
const DIRECT: &str = "[Service]\nType=notify\nNotifyAccess=all\nRestart=always\nRestartMode=direct\n\
    ExecStart=/bin/sh -c 'rm /run/crash 2>/dev/null && exit 3; test -e /run/broken && echo error: it is broken && exit 4; systemd-notify --ready; exec sleep infinity'\n";

fn a_repair_skips_a_long_restart_backoff(stage: &'static Stage) -> Result<(), Unavailable> {
    let unit = "[Service]\nExecStart=/bin/sleep infinity\nRestart=always\nRestartSec=100ms\nRestartSteps=1\n\
                RestartMaxDelaySec=1h\n";
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", unit, ""))?;
    // `repairs` is the committee's running total. systemd restarts the unit 100 ms after one crash, but would wait an
    // hour after the next, so the committee repairs that one. The repair resets the backoff, and the pattern repeats.
    for repairs in [0, 1, 1, 2] {
        let old = node.unit("worker.service");
        node.signal("worker.service", "KILL");
        node.await_replaced("worker.service", &old);
        node.await_state("worker", "healthy");
        assert_eq!(node.intents("worker"), repairs);
    }
    Ok(())
}

fn a_direct_mode_crash_during_startup_is_repaired_and_a_stop_is_respected(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let unit = format!("{DIRECT}RestartSec=1h\n");
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", &unit, ""))?;
    let crash = || {
        node.sh("zeta-bft hold worker --reason test; touch /run/crash; systemctl restart --no-block worker.service")
            .expect_ok();
        node.await_until("the crash", || node.unit("worker.service").get("SubState") == "auto-restart");
        assert_ne!(node.unit("worker.service").get("Job"), "", "the start job outlives the crash");
    };
    let release = || node.ask(&["zeta-bft", "release", "worker", "--reason", "test"]);
    crash();
    release();
    node.await_until("the repair", || node.unit("worker.service").runs());
    node.await_healthy();
    assert_eq!((node.starts("worker.service"), node.intents("worker")), (3, 1));

    crash();
    node.ask(&["systemctl", "stop", "worker.service"]);
    release();
    node.await_state("worker", "operator");
    node.holds_for(WATCH, "it stays stopped", || node.starts("worker.service") == 4);
    Ok(())
}

/// With `RestartMode=direct`, systemd can report a mix of timestamps from two invocations. That mix must not be
/// mistaken for an operator's stop.
fn a_direct_mode_unit_that_hit_its_start_limit_is_repaired(stage: &'static Stage) -> Result<(), Unavailable> {
    let unit = format!("[Unit]\nStartLimitIntervalSec=1h\nStartLimitBurst=3\n{DIRECT}");
    let ladder = "ladder = [{ action = \"reset-failed\" }]";
    let node = Node::healthy_with(stage, &Config::acting().service("worker", &unit, ladder))?;
    node.sh("zeta-bft hold worker --reason test; touch /run/broken").expect_ok();
    node.signal("worker.service", "KILL");
    node.await_until("the start limit", || node.unit("worker.service").get("SubState") == "failed");
    let explained = || node.exec(&["zeta-bft", "explain", "worker"]).out;
    node.await_until("the last run's error line", || explained().contains("\"error: it is broken\""));
    node.sh("rm /run/broken; zeta-bft release worker --reason test").expect_ok();
    node.await_until("the repair", || node.unit("worker.service").runs());
    assert_eq!(node.intents("worker"), 1);
    Ok(())
}
