//! Units that systemd itself keeps restarting.

use super::add_runbooks;
use crate::lab::Unavailable;
use crate::node::{Config, Node};
use crate::stage::Stage;

const PAGE: &str = "[page]\ncommand_resolved = true\n\
    command = ['/bin/sh', '-c', 'echo $ZETA_BFT_PAGE_STATUS $ZETA_BFT_PAGE_CAUSE $ZETA_BFT_PAGE_SUBJECT >&2']\n";

/// A unit that exits after `seconds` while `/opt/NAME` exists.
fn unit(seconds: u32) -> String {
    format!(
        "[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestart=always\n\
         ExecStart=/bin/sh -c 'test -e /opt/%N || exec sleep infinity; sleep {seconds}; exit 1'\n"
    )
}

fn runbook(name: &str) -> String {
    format!(
        "[runbooks.fix-{name}]\nsubject = '{name}'\ndescription = 'Remove the cause.'\nchosen_by = 'check'\nverify = '5s'\n\
         check = ['/usr/bin/test', '-e', '/opt/{name}']\nrun = ['/usr/bin/rm', '/opt/{name}']\n\
         undo = ['/usr/bin/touch', '/opt/{name}']\n"
    )
}

pub(super) fn a_unit_in_a_crash_loop_gets_its_runbook_or_a_page_that_resolves(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let mut config = Config::acting().with(PAGE).service("paged", &unit(3), "");
    for (name, seconds) in [("fast", 0), ("slow", 3)] {
        config = config.service(name, &unit(seconds), "");
    }
    let node = Node::healthy_with(stage, &config)?;
    add_runbooks(&node, &["fast", "slow"].map(runbook).concat())?;
    let has_paged = |line| node.sh("journalctl -o cat -u 'zeta-bft-page@*'").out.contains(line);
    let start_loop = |name: &str| {
        node.ask(&["touch", &format!("/opt/{name}")]);
        node.signal(name, "KILL");
    };

    // The page is due after a minute, during which the runbooks run.
    start_loop("paged");
    node.await_until("the loop is seen", || node.quorum().subject("paged")["health"] == "failing");
    for name in ["fast", "slow"] {
        start_loop(name);
        node.await_until("the step", || !node.file(&format!("/opt/{name}")).exists());
        node.await_until("it is kept", || node.ask(&["zeta-bft", "history", name]).contains("was kept"));
        assert!(node.unit(name).runs());
    }

    node.await_until("the page", || has_paged("firing crash_loop paged"));
    node.ask(&["rm", "/opt/paged"]);
    node.await_healthy();
    node.await_until("the page resolves", || has_paged("resolved crash_loop paged"));
    assert_eq!(node.intents("paged"), 0);
    node.verify();
    Ok(())
}
