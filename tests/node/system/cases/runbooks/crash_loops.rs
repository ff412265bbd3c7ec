//! Units that systemd itself keeps restarting.

use super::add_runbooks;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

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

pub(super) fn a_unit_in_a_crash_loop_gets_its_runbook(stage: &'static Stage) -> Result<(), Unavailable> {
    let mut config = Config::acting();
    for (name, seconds) in [("fast", 0), ("slow", 3)] {
        config = config.service(name, &unit(seconds), "");
    }
    let node = Node::healthy_with(stage, &config)?;
    add_runbooks(&node, &["fast", "slow"].map(runbook).concat())?;

    for name in ["fast", "slow"] {
        node.ask(&["touch", &format!("/opt/{name}")]);
        node.signal(name, "KILL");
        node.await_until("the step", || !node.file(&format!("/opt/{name}")).exists());
        node.await_lasting("it is kept", || node.ask(&["zeta-bft", "history", name]).contains("was kept"));
        assert!(node.unit(name).runs());
    }
    node.verify();
    Ok(())
}
