//! Faults of zeta-bft's own daemons, on a node that another test has booted with [`CONFIG`].

use crate::cases::doctor::{problem, run_advice};
use std::time::Duration;
use testkit::system::node::Node;

/// A short page clock, and a runbook that needs the evidence service.
pub const CONFIG: &str = r#"
[policy]
page_interval = "8s"
[page]
command = ["/bin/sh", "-c", "echo \"$ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_CAUSE $ZETA_BFT_PAGE_TEXT\" | systemd-cat -t paged", "page"]
command_resolved = true
[runbooks.never]
subject = "otto"
description = "Never applies."
check = ["/bin/false"]
check_as_root = true
run = ["/bin/true"]
"#;

const WARDEN: &str = "zeta-bft-warden.service";
const AGENT: &str = "zeta-bft-agent@lior.service";

fn pages(node: &Node) -> String {
    node.ask(&["journalctl", "-q", "-t", "paged", "-o", "cat"])
}

/// Waits for a notice that begins with `start`, and returns it.
#[track_caller]
fn await_notice(node: &Node, start: &str) -> String {
    let find = || pages(node).lines().find(|line| line.starts_with(start)).map(str::to_owned);
    node.await_until(start, || find().is_some());
    find().unwrap_or_default()
}

#[track_caller]
fn advice(node: &Node, kind: &str) -> String {
    node.await_until(kind, || problem(node, kind, None).is_some());
    problem(node, kind, None).expect("a problem")["next_step"].as_str().expect("a next step").to_owned()
}

pub fn lost_state_and_a_stopped_collector_page_and_the_advice_works(node: &Node) {
    let repairs = node.history().len();
    node.sh("rm -r /var/lib/zeta-bft /run/zeta-bft/hand.sock && systemctl stop zeta-bft-checks").expect_ok();
    run_advice(node, &advice(node, "executor_down"));
    node.await_until("the executor is back", || problem(node, "executor_down", None).is_none());

    let checks = await_notice(node, "firing collector_down");
    assert!(checks.contains("runbooks cannot check as root"), "{checks}");
    run_advice(node, &checks);
    run_advice(node, &await_notice(node, "firing journal_lost"));

    node.await_healthy();
    assert_eq!(node.history().len(), repairs, "the journal was saved");
    node.verify();
    await_notice(node, "resolved journal_lost");
}

/// Its socket still listens, and systemd fails before the executor can say anything.
pub fn an_executor_that_cannot_start_pages(node: &Node) {
    let drop_in = "/run/systemd/system/zeta-bft-hand.service.d";
    node.sh(&format!(
        "mkdir {drop_in} && printf '[Service]\\nWorkingDirectory=/missing\\n' >{drop_in}/broken.conf &&
         systemctl daemon-reload && systemctl restart --no-block zeta-bft-hand.service"
    ))
    .expect_ok();
    let is_paged = |line: &str| line.starts_with("firing executor_down") && line.contains("cannot start");
    node.await_until("status lists it", || problem(node, "executor_down", None).is_some());
    node.await_until("the page", || pages(node).lines().any(is_paged));

    node.sh(&format!("rm -r {drop_in} && systemctl daemon-reload && systemctl restart zeta-bft-hand.service"))
        .expect_ok();
    node.await_healthy();
}

pub fn daemons_that_cannot_start_do_not_spin_and_the_warden_pages(node: &Node) {
    assert!(!pages(node).contains("warden_down"), "a restart paged: {}", pages(node));

    // The warden finds its fault itself. The agent's fault strikes before systemd runs it.
    node.sh(
        "cd /etc/zeta-bft/keys && mv warden.pem /root/ && cd /var/lib/zeta-bft && rm -r agent-lior && touch agent-lior",
    )
    .expect_ok();
    node.signal(WARDEN, "KILL");
    node.signal(AGENT, "KILL");

    let page = await_notice(node, "firing warden_down");
    for part in ["lior, otto, vera", "Error: \"/etc/zeta-bft/keys/warden.pem is not", "Next step: Restore /etc"] {
        assert!(page.contains(part), "{page}");
    }
    let restarts = |unit| node.unit(unit).get("NRestarts").parse::<u32>().expect("a count");
    let before = restarts(AGENT);
    assert!((4..15).contains(&before) && restarts(WARDEN) < 10, "{before} and {}", restarts(WARDEN));
    node.holds_for(Duration::from_secs(2), "the agent waits", || restarts(AGENT) <= before + 1);

    node.sh("mv /root/warden.pem /etc/zeta-bft/keys/ && rm -r /var/lib/zeta-bft").expect_ok();
    node.await_until("status names the journal", || advice(node, "warden_down").contains("zeta-bft init"));
    run_advice(node, &advice(node, "warden_down"));
    await_notice(node, "resolved warden_down");

    let lior = node.unit("zeta-lior.service");
    node.await_healthy();
    node.signal("zeta-lior.service", "KILL");
    node.await_until("a repair in the new journal", || node.intents("lior") == 1);
    node.await_replaced("zeta-lior.service", &lior);
}
