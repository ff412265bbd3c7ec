//! What pages, `history` and `explain` say about an outage: whether its repair helped, its cause, and its disk.

use super::safe_defaults::{PAGE, allow_probes, await_page, pages};
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;

super::tests! {
    a_restart_that_never_passes_its_probe_has_not_helped,
    a_service_that_keeps_crashing_gets_each_step_and_has_one_outage_across_a_reboot,
    a_page_keeps_the_evidence_of_its_cause,
}

fn a_restart_that_never_passes_its_probe_has_not_helped(stage: &'static Stage) -> Result<(), Unavailable> {
    let unit = "[Service]\nExecStart=/bin/sh -c 'until [ -e /run/broken ]; do sleep 0.2; done; sleep 12; exit 1'\n";
    let subject = "probe = { exec = ['/usr/bin/test', '!', '-e', '/run/broken'], interval = '1s' }
        ladder = [{ action = 'restart' }, { action = 'run', argv = ['/bin/rm', '/run/broken'] }, { action = 'restart' }]";
    let node = Node::with(stage, &Config::acting().service("shop", unit, subject))?;
    allow_probes(&node);

    node.sh("touch /run/broken; systemctl kill -s KILL shop").expect_ok();
    let results = || {
        let outages = node.ask(&["zeta-bft", "history", "--outages", "--json"]);
        let lines = outages.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        let repairs = lines.flat_map(|line| line["repairs"].as_array().cloned().unwrap_or_default());
        Vec::from_iter(repairs.map(|repair| repair["result"].as_str().unwrap().to_owned()))
    };
    let has_helped = || results().contains(&"helped".to_owned());
    assert!(testkit::system::lab::await_true(PATIENCE * 4, has_helped), "{:?}", results());

    assert_eq!(results()[0], "did_not_help");
    assert!(!node.exec(&["test", "-e", "/run/broken"]).ok(), "the second step has run");
    assert_eq!(node.ask(&["zeta-bft", "history"]).matches("ran and helped").count(), 1);
    Ok(())
}

fn a_service_that_keeps_crashing_gets_each_step_and_has_one_outage_across_a_reboot(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let unit = "[Service]\nExecStart=/bin/sh -c 'until [ -e /srv/broken ]; do sleep 0.2; done; sleep 8; exit 1'\n";
    let node = Node::healthy_with(stage, &Config::acting().service("shop", unit, ""))?;
    let is_acknowledged = || node.sh("zeta-bft explain shop").out.contains("the page about shop is acknowledged");

    node.ask(&["touch", "/srv/broken"]);
    node.await_lasting("step 3 runs", || node.ask(&["zeta-bft", "history", "shop"]).contains("step 3"));
    node.await_lasting("the ladder is spent", || node.state("shop") == "held");
    node.await_lasting("its page is open", || node.sh("zeta-bft ack shop").ok());
    let history = node.ask(&["zeta-bft", "history", "shop"]);
    assert!(history.contains("step 2") && !history.contains("and helped"), "{history}");
    node.await_until("explain shows it", is_acknowledged);

    node.off()?;
    node.boot()?;
    node.await_until("three vendors after the reboot", || node.quorum().view["vendors_live"] == 3);
    node.await_lasting("it crashes again", || node.quorum().subject("shop")["health"] == "failing");
    node.await_until("it is still acknowledged", is_acknowledged);
    let outages = || node.ask(&["zeta-bft", "history", "--outages", "shop"]);
    node.await_until("it is recorded", || outages().contains("still down"));
    assert!(outages().matches("shop down for").count() == 1 && !outages().contains(" outages"), "{}", outages());
    Ok(())
}

/// It checks its settings at a start and at a reload, as nginx does.
const CHECK: &str = "#!/bin/sh\ntest ! -e /run/typo || { echo '[emerg] unknown directive \"bogus\"'; exit 1; }\n";
const WEB: &str =
    "[Service]\nExecStartPre=/bin/sh /opt/check\nExecStart=/bin/sleep infinity\nExecReload=/bin/sh /opt/check\n";
/// Its log line is constructed after gunicorn's.
const WRITER: &str = "[Service]\nExecStart=/bin/sh -c 'exec 3>>/mnt/data/log; until [ -e /run/full ]; do sleep 1; done; \
    sleep 2; echo \"[CRITICAL] WORKER TIMEOUT\"; exec sleep infinity'\n";
const KILLED: &str = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestart=always\n\
    ExecStart=/bin/sh -c 'echo Warning: io_uring failed; exec sleep infinity'\n";

fn a_page_keeps_the_evidence_of_its_cause(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    machine.prepare("/opt/check", CHECK)?;
    machine.prepare("/etc/fstab", "data /mnt/data tmpfs size=1m 0 0\n")?;
    let probe = "probe = { exec = ['/bin/sh', '-c', 'test ! -e /run/full'], interval = '1s', grace = '0s' }";
    let config = Config::observing()
        .with(PAGE)
        .service("web", WEB, "")
        .service("writer", WRITER, probe)
        .service("db", KILLED, "");
    let node = Node::set_up(machine, &config)?;
    allow_probes(&node);

    node.sh("touch /run/typo; systemctl reload web; cat /dev/zero >/mnt/data/big; touch /run/full");
    for _ in 0..5 {
        let old = node.unit("db.service");
        node.signal("db.service", "KILL");
        node.await_replaced("db.service", &old);
        node.holds_for(PATIENCE / 5, "db runs", || node.unit("db.service").runs());
    }
    await_page(&node, "db", "killed by signal 9");
    assert!(node.sh("zeta-bft explain db").out.contains("db has crashed at least 5 times"));
    await_page(&node, "writer", "[CRITICAL] WORKER TIMEOUT");
    await_page(&node, "writer", "/mnt/data is full");
    assert!(!pages(&node).contains("systemctl restart writer"), "{}", pages(&node));

    node.sh("systemctl restart web");
    await_page(&node, "web", "[emerg] unknown directive");
    for command in ["zeta-bft status", "zeta-bft explain web"] {
        assert!(node.sh(command).out.contains("[emerg] unknown directive"), "{command}");
    }
    Ok(())
}
