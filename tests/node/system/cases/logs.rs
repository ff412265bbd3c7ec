//! Tests log priorities and fields in systemd's journal, the `Status:` line of each daemon, and `status` and `explain`
//! across a reboot.

use serde_json::Value;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

super::tests! {
    daemons_log_with_priorities_and_show_a_status_line,
}

const WARDEN: &str = "zeta-bft-warden.service";
const LADDER: &str =
    "[[subjects.worker.ladder]]\naction = \"restart\"\n[[subjects.worker.ladder]]\naction = \"page\"\n";

/// A unit's journal entries that pass `filter`.
fn entries(node: &Node, unit: &str, filter: &[&str]) -> Vec<Value> {
    let log =
        node.exec(&[&["journalctl", "-q", "-b", "-o", "json", &format!("_SYSTEMD_UNIT={unit}")], filter].concat());
    log.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[track_caller]
fn await_status(node: &Node, unit: &str, text: &str) {
    let shown = || node.exec(&["systemctl", "status", "--lines=0", "--full", unit]).out;
    node.await_until(&format!("{unit} has the status `{text}`"), || shown().contains(&format!("Status: \"{text}")));
}

fn restart_with(node: &Node, unit: &str, setting: &str) {
    let dir = format!("/run/systemd/system/{unit}.d");
    node.sh(&format!("mkdir -p {dir} && printf '[Service]\\n{setting}\\n' >{dir}/log.conf")).expect_ok();
    node.sh(&format!("systemctl daemon-reload && systemctl restart {unit}")).expect_ok();
}

fn daemons_log_with_priorities_and_show_a_status_line(stage: &'static Stage) -> Result<(), Unavailable> {
    let config = Config::drilling().service("worker", "[Service]\nExecStart=/bin/sleep infinity\n", LADDER);
    let node = Node::healthy_with(stage, &config)?;
    await_status(&node, WARDEN, "healthy: 7 of 7 subjects ok, 3 of 3 vendors can vote");
    await_status(&node, "zeta-bft-agent@otto.service", "voting; 2 peers connected");
    await_status(&node, "zeta-otto.service", "the last tick succeeded");

    let worker = node.unit("worker.service");
    node.signal("worker.service", "KILL");
    node.await_replaced("worker.service", &worker);
    await_status(&node, "zeta-bft-hand.service", "ready; last action: step 1 of worker, done");
    let page = || entries(&node, WARDEN, &["-p", "warning", "ZETA_SUBJECT=worker", "PRIORITY=3"]).pop();
    // Crash worker.service again before the warden decides that the repair helped. That uses up the repair steps and
    // causes a page. A single kill may come too late, so keep killing.
    node.await_until("a page with the priority of an error", || {
        node.exec(&["systemctl", "kill", "--signal=KILL", "worker.service"]);
        page().is_some()
    });
    let page = page().unwrap();
    let message = page["MESSAGE"].as_str().unwrap();
    let cause = page["ZETA_CAUSE"].as_str().unwrap();
    assert!(message.starts_with("page: ") && message.contains(&format!("cause=\"{cause}\"")), "{page}");
    assert!(entries(&node, WARDEN, &["-p", "warning", "-g", "warden ready"]).is_empty());
    await_status(&node, WARDEN, "degraded: 6 of 7 subjects ok, 3 of 3 vendors can vote; worker: failing");
    let status = node.exec_as("zeta-otto", &["zeta-bft", "status", "worker.service"]);
    assert!(status.code == 1 && status.out.contains("worker: failing") && status.out.contains("Since:"), "{status}");

    // Hide journald's socket from otto's agent, so that it logs to standard error. Its messages must still reach
    // systemd's journal with the right priority.
    let otto = "zeta-bft-agent@otto.service";
    let vera = "zeta-bft-agent@vera.service";
    restart_with(&node, otto, "InaccessiblePaths=/run/systemd/journal/socket");
    restart_with(&node, vera, "Environment=ZETA_BFT_LOG_FORMAT=json");
    node.ask(&["systemctl", "stop", WARDEN]);
    await_status(&node, otto, "not voting: no session with the warden");
    let status = node.exec(&["zeta-bft", "status"]);
    assert!(status.code == 3 && status.out.contains("is not running, so nothing is repaired"), "{status}");
    node.await_until("a warning through standard error", || {
        !entries(&node, otto, &["PRIORITY=4", "_TRANSPORT=stdout"]).is_empty()
    });
    node.await_until("a warning in JSON", || {
        let json = |entry: &Value| serde_json::from_str::<Value>(entry["MESSAGE"].as_str()?).ok();
        entries(&node, vera, &["PRIORITY=4"]).iter().filter_map(json).any(|event| event["level"] == "WARN")
    });

    node.sh("echo '= x' >/etc/zeta-bft/conf.d/99-bad.toml && rm -f /var/lib/zeta-bft-config/*").expect_ok();
    node.ask(&["systemctl", "start", "--no-block", WARDEN]);
    node.await_until("a fatal error", || !entries(&node, WARDEN, &["PRIORITY=3", "-g", "^error: .*99-bad"]).is_empty());
    node.sh("rm /etc/zeta-bft/conf.d/99-bad.toml").expect_ok();

    node.off()?;
    node.boot()?;
    node.await_until("the warden is back", || node.quorum().code < 3);
    let episode = node.history()[0]["episode"].as_str().unwrap().to_owned();
    let explained = node.exec_as("zeta-otto", &["zeta-bft", "explain", "--verbose", &episode]);
    for part in ["votes APPROVE: CRASH", "allow step 1 for CRASH", "restart started", "restart: ran"] {
        assert!(explained.out.contains(part), "{explained}");
    }
    Ok(())
}
