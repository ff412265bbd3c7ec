//! Tests the record of outages under systemd, where its readers cannot open the warden's state directory.

use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;

super::tests! {
    outages_of_services_are_recorded_across_an_apply_and_a_reboot,
}

const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";
const PROBE: &str = r#"probe = { exec = ["/usr/bin/test", "!", "-e", "/run/broken"], interval = "1s", grace = "0s", slow_start = "0s" }"#;

fn outages(node: &Node) -> Vec<String> {
    let listed = node.exec_as("zeta-otto", &["zeta-bft", "history", "--outages"]).out;
    listed.lines().filter(|line| line.contains(" down for ")).map(str::to_owned).collect()
}

#[track_caller]
fn await_outage(node: &Node, parts: &[&str]) {
    let is_listed = || outages(node).iter().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(testkit::system::lab::await_true(PATIENCE, is_listed), "expected {parts:?} in {:#?}", outages(node));
}

#[track_caller]
fn await_page(node: &Node, text: &str) {
    let document = || node.exec(&["curl", "-s", "http://127.0.0.1:9465/status.json"]).out;
    node.await_until(&format!("the status page has {text}"), || document().contains(text));
}

fn outages_of_services_are_recorded_across_an_apply_and_a_reboot(stage: &'static Stage) -> Result<(), Unavailable> {
    let config = Config::observing().service("worker", SLEEPER, "").service("shop", SLEEPER, PROBE);
    let node = Node::with(stage, &config)?;
    node.exec_within(PATIENCE * 3, &["zeta-bft", "apply"]).expect_ok();
    node.await_healthy();

    // The personas had no CLI when `init` ran.
    let earlier = outages(&node).len();

    node.signal("worker.service", "KILL");
    await_outage(&node, &["worker down", "the process exited; still down; paged; restart: not run (observe mode)"]);
    node.ask(&["systemctl", "start", "worker.service"]);
    await_outage(&node, &["worker down", "worked again"]);

    node.ask(&["touch", "/run/broken"]);
    await_outage(&node, &["shop down", "health checks fail; still down"]);
    await_page(&node, r#""cause":"health checks fail","command":"journalctl "#);
    node.ask(&["systemctl", "stop", "shop.service"]);
    await_outage(&node, &["shop down", "stopped at"]);

    node.ask(&["rm", "/run/broken"]);
    node.ask(&["systemctl", "start", "shop.service"]);
    node.await_healthy();
    let recorded = outages(&node);
    assert_eq!(recorded.len(), earlier + 2, "{recorded:#?}");

    node.exec_within(PATIENCE * 3, &["zeta-bft", "mode", "act"]).expect_ok();
    node.ask(&["systemctl", "stop", "zeta-bft-warden.service"]);
    await_page(&node, "the warden is not running, so nothing is repaired");
    await_page(&node, "systemctl start zeta-bft-warden.service");
    assert!(node.ask(&["zeta-bft", "history", "--outages", "--offline"]).contains(&recorded[earlier]));
    node.ask(&["systemctl", "start", "zeta-bft-warden.service"]);
    node.await_healthy();

    node.off()?;
    node.boot()?;
    node.await_healthy();
    assert_eq!(outages(&node), recorded);
    Ok(())
}
