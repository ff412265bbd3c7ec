//! States of systemd that are easy to misread. The units are constructed, and budgets and timings are the defaults.

use std::time::Duration;
use testkit::system::lab::{Unavailable, await_lasting};
use testkit::system::node::{Config, Node, PATIENCE, WATCH};
use testkit::system::stage::Stage;

super::tests! {
    a_start_limit_a_stuck_stop_an_elapsed_timer_and_late_crashes_are_read_correctly,
}

const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";
/// Its stop leaves it failed, and systemd 252 keeps that result at the start limit.
const JAVA: &str = "[Service]\nExecStart=/bin/sh -c 'trap \"exit 143\" TERM; sleep infinity & wait'\n";
/// systemd's default is five starts in 10 s, which a loaded host may not reach.
const LIMIT: &str = "[Unit]\nStartLimitIntervalSec=10min\n";
const PAGE: &str = "[page]\ncommand = ['/bin/sh', '-c', 'echo $ZETA_BFT_PAGE_TEXT | systemd-cat -t paged', 'page']\n";

fn a_start_limit_a_stuck_stop_an_elapsed_timer_and_late_crashes_are_read_correctly(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let config = Config::acting()
        .with_rare_ticks()
        .service("sshd", &format!("{LIMIT}{SLEEPER}"), "")
        .service("java", &format!("{LIMIT}{JAVA}"), "")
        .service("stuck", &format!("{SLEEPER}ExecStop=/bin/sleep infinity\nTimeoutStopSec=1h\n"), "")
        .service("cache", &format!("{SLEEPER}Restart=always\n"), "");
    let node = Node::healthy_with(stage, &config.with(PAGE))?;
    add_job(&node, "backup", "OnUnitActiveSec=1h")?;
    add_job(&node, "once", "OnActiveSec=1s\nAccuracySec=1s")?;
    node.sh("systemctl enable --now backup.timer once.timer && zeta-bft apply").expect_ok();

    quick_restarts_are_repaired_unless_a_stop_follows(&node);
    a_stuck_stop_is_explained(&node);
    crashes_count_although_the_warden_hears_of_them_late(&node);

    await_page(&node, "backup.timer has elapsed");
    assert!(!pages(&node).contains("once") && !pages(&node).contains("STOPPING"), "{}", pages(&node));
    node.sh("systemctl start backup.service").expect_ok();
    node.await_lasting("the timer has a next run", || !status(&node).contains("backup.timer"));

    println!("{}{}", pages(&node), node.ask(&["zeta-bft", "history"]));
    Ok(())
}

fn quick_restarts_are_repaired_unless_a_stop_follows(node: &Node) {
    let restart_until_refused = |name: &str| node.sh(&format!("while systemctl restart {name}; do sleep 0.3; done"));
    for name in ["sshd", "java"] {
        restart_until_refused(name);
        node.await_lasting("it runs again", || node.unit(name).runs());
        assert!(node.intents(name) > 0);
    }

    let outages = || node.ask(&["zeta-bft", "history", "--outages", "--subject", "sshd"]);
    assert!(await_lasting(PATIENCE, || outages().contains("start limit")), "{}", outages());

    node.await_healthy();
    node.ask(&["zeta-bft", "hold", "java", "--reason", "test"]);
    restart_until_refused("java");
    await_status(node, "hit its start limit (StartLimitBurst=)");

    node.sh("systemctl stop java && zeta-bft release java").expect_ok();
    node.holds_for(WATCH, "the stop wins", || !node.unit("java").runs());
    node.sh("systemctl start java");
    node.await_lasting("a refused start is repaired", || node.unit("java").runs());
}

fn a_stuck_stop_is_explained(node: &Node) {
    node.sh("systemctl stop --no-block stuck").expect_ok();
    await_status(node, "its ExecStop= command");
    await_status(node, "TimeoutStopSec= ends in 59 min");

    let advice = "systemctl kill --signal=KILL stuck.service";
    await_status(node, advice);
    node.sh(advice).expect_ok();
    node.await_lasting("the stop has ended", || node.unit("stuck").get("ActiveState") != "deactivating");
    node.holds_for(WATCH, "it stays stopped", || !node.unit("stuck").runs());
}

fn crashes_count_although_the_warden_hears_of_them_late(node: &Node) {
    let warden = node.unit("zeta-bft-warden.service");
    for _ in 0..5 {
        // The crash of a shorter run would be a failed start.
        node.holds_for(Duration::from_secs(11), "no warning yet", || !pages(node).contains("crashed at least"));
        let old = node.unit("cache");
        node.sh(&format!("kill -STOP {0}; kill -KILL {1}; sleep 0.5; kill -CONT {0}", warden.pid(), old.pid()));
        node.await_replaced("cache", &old);
    }
    await_page(node, "cache has crashed at least 5 times");
}

fn add_job(node: &Node, name: &str, schedule: &str) -> Result<(), Unavailable> {
    let unit = |kind: &str| node.file(&format!("/etc/systemd/system/{name}.{kind}"));
    std::fs::write(unit("service"), "[Service]\nType=oneshot\nExecStart=/bin/true\n")?;
    std::fs::write(unit("timer"), format!("[Timer]\n{schedule}\n[Install]\nWantedBy=timers.target\n"))?;

    let subject = format!("[subjects.{name}]\nkind = 'unit'\nunit = '{name}.service'\n");
    Ok(std::fs::write(node.file(&format!("/etc/zeta-bft/conf.d/{name}.toml")), subject)?)
}

fn status(node: &Node) -> String {
    node.exec(&["zeta-bft", "status"]).out
}

fn pages(node: &Node) -> String {
    node.ask(&["journalctl", "-t", "paged", "--no-pager", "-o", "cat"])
}

#[track_caller]
fn await_status(node: &Node, text: &str) {
    node.await_lasting(text, || status(node).contains(text));
    println!("{}", status(node));
}

#[track_caller]
fn await_page(node: &Node, text: &str) {
    node.await_lasting(text, || pages(node).contains(text));
}
