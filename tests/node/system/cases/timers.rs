//! Tests when the pages about a timer's job resolve, and that a timer's daemon is no job.

use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;

super::tests! {
    a_timers_page_stays_open_until_the_timer_repeats_and_its_job_succeeds,
    a_jobs_warning_and_page_end_when_its_condition_skips_its_runs,
    a_declared_daemon_is_restarted_although_a_repeating_timer_starts_it,
    a_daemon_that_a_one_time_timer_starts_is_restarted_when_its_probe_fails,
    guard_says_that_a_hang_of_a_one_time_timers_daemon_goes_unnoticed,
}

const PAGES: &str = r#"[page]
command = ["/bin/sh", "-c", 'printf "%s\n" "$ZETA_BFT_PAGE_TEXT" >>/var/lib/zeta-bft-page/sent']
command_resolved = true
"#;
/// Three times as long as a problem must be over before it is resolved.
const STAYS_OPEN: Duration = Duration::from_secs(30);

fn set_timer(node: &Node, name: &str, entries: &str) {
    let write = format!("printf '[Timer]\nAccuracySec=1\n{entries}\n' >/etc/systemd/system/{name}.timer");
    node.sh(&format!("{write} && systemctl daemon-reload && systemctl restart {name}.timer")).expect_ok();
}

fn guard(node: &Node, name: &str, unit: &str, timer: &str) {
    node.sh(&format!("printf '[Service]\n{unit}\n' >/etc/systemd/system/{name}.service")).expect_ok();
    set_timer(node, name, timer);
    let guarded = node.exec_within(PATIENCE * 3, &["zeta-bft", "guard", name]);
    assert!(guarded.expect_ok().contains("You are paged if a run fails"));
}

fn messages(node: &Node, part: &str) -> usize {
    node.sh("cat /var/lib/zeta-bft-page/sent").out.lines().filter(|line| line.contains(part)).count()
}

#[track_caller]
fn await_message(node: &Node, part: &str) {
    let has_arrived = await_true(PATIENCE * 3, || messages(node, part) > 0);
    assert!(has_arrived, "no message has {part:?}:\n{}", node.sh("cat /var/lib/zeta-bft-page/sent").out);
}

fn a_timers_page_stays_open_until_the_timer_repeats_and_its_job_succeeds(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = Node::with(stage, &Config::acting().with_rare_ticks().with(PAGES))?;
    let expired = "OnCalendar=2020-*-* 03:00";
    guard(&node, "report", "Type=oneshot\nExecStart=true", expired);
    guard(&node, "backup", "ExecStart=sh /srv/backup", "OnCalendar=yearly");

    node.sh("echo 'sleep 2; exit 3' >/srv/backup; systemctl start report backup").expect_ok();
    await_message(&node, "backup is down");
    await_message(&node, "report.timer has elapsed");

    set_timer(&node, "report", &format!("{expired}\nOnActiveSec=1h"));
    std::fs::write(node.file("/srv/backup"), "trap 'exit 0' TERM\nuntil test -e /srv/go; do sleep 1; done\n")?;
    node.sh("systemctl start backup && sleep 2 && systemctl restart backup").expect_ok();
    node.holds_for(STAYS_OPEN, "both pages stay open", || messages(&node, "resolved: ") == 0);
    assert!(node.sh("zeta-bft status").out.contains("report's job hung or no longer ran"));
    let outages = node.ask(&["zeta-bft", "history", "--outages"]);
    assert!(outages.lines().any(|line| line.contains("backup") && line.contains("still down")), "{outages}");

    set_timer(&node, "report", "OnCalendar=yearly");
    node.sh("touch /srv/go").expect_ok();
    await_message(&node, "resolved: backup works again");
    await_message(&node, "Was: report's job no longer runs");
    assert_eq!([node.intents("report"), node.intents("backup")], [0, 0]);
    Ok(())
}

fn a_jobs_warning_and_page_end_when_its_condition_skips_its_runs(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::with(stage, &Config::acting().with_rare_ticks().with(PAGES))?;
    let with_condition = |command| format!("Type=oneshot\nExecStart={command}\n[Unit]\nConditionPathExists=/srv/work");
    guard(&node, "report", &with_condition("true"), "OnCalendar=2020-*-* 03:00");
    guard(&node, "backup", &with_condition("false"), "OnCalendar=yearly");

    node.sh("touch /srv/work && ! systemctl start backup").expect_ok();
    await_message(&node, "backup is down");
    await_message(&node, "report.timer has elapsed");

    node.sh("rm /srv/work").expect_ok();
    set_timer(&node, "backup", "OnCalendar=*:*:0/5");
    set_timer(&node, "report", "OnActiveSec=1\nOnUnitActiveSec=5");
    await_message(&node, "Was: report's job no longer runs");
    node.holds_for(STAYS_OPEN, "the failed job's page stays open", || messages(&node, "resolved: backup") == 0);

    node.ask(&["systemctl", "reset-failed", "backup"]);
    await_message(&node, "resolved: backup");
    node.await_healthy();
    Ok(())
}

fn a_declared_daemon_is_restarted_although_a_repeating_timer_starts_it(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/systemd/system/shop.service", "[Service]\nExecStart=sleep infinity\n")?;
    let subject = "[subjects.shop]\nkind = 'unit'\nunit = 'shop.service'\nexit0 = 'fault'\n";
    let node = Node::set_up(machine, &Config::acting().with(subject))?;
    set_timer(&node, "shop", "OnCalendar=yearly");
    node.ask(&["systemctl", "start", "shop"]);
    node.await_healthy();

    let guarded = node.exec_within(PATIENCE * 3, &["zeta-bft", "guard", "shop"]);
    let said = guarded.expect_ok();
    assert!(said.contains("a hang goes unnoticed"), "{said}");

    let running = node.unit("shop.service");
    node.signal("shop.service", "KILL");
    node.await_replaced("shop.service", &running);
    Ok(())
}

fn a_daemon_that_a_one_time_timer_starts_is_restarted_when_its_probe_fails(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    let unit = "[Service]\nExecStartPre=touch /run/shop-works\nExecStart=sleep infinity\n";
    machine.prepare("/etc/systemd/system/shop.service", unit)?;
    let subject = "[subjects.shop]\nkind = 'unit'\nunit = 'shop.service'\n\
        probe = { exec = ['/usr/bin/test', '-e', '/run/shop-works'], interval = '1s', failures = 3, grace = '0s', slow_start = '0s' }\n";
    let node = Node::set_up(machine, &Config::acting().with(subject))?;
    set_timer(&node, "shop", "OnActiveSec=1");
    node.await_until("the timer starts it", || node.unit("shop.service").runs());
    node.exec_within(PATIENCE * 3, &["zeta-bft", "apply"]).expect_ok();
    node.await_healthy();

    let running = node.unit("shop.service");
    node.ask(&["rm", "/run/shop-works"]);
    node.await_replaced("shop.service", &running);
    node.await_healthy();
    Ok(())
}

fn guard_says_that_a_hang_of_a_one_time_timers_daemon_goes_unnoticed(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/etc/systemd/system/shop.service", "[Service]\nExecStart=sleep infinity\n")?;
    let node = Node::set_up(machine, &Config::acting())?;
    set_timer(&node, "shop", "OnActiveSec=1");
    node.await_until("the timer starts it", || node.unit("shop.service").runs());

    let guarded = node.exec_within(PATIENCE * 3, &["zeta-bft", "guard", "shop"]);
    let said = guarded.expect_ok();
    assert!(said.contains("a hang goes unnoticed"), "{said}");
    Ok(())
}
