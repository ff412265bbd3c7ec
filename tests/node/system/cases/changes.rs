//! Tests the commands `mode`, `apply`, `member` and `rotate-key` on a systemd node.

mod going_back;
mod invalid;

use going_back::an_earlier_configuration_boots_with_the_newest_roster;
use invalid::a_config_typo_stops_no_daemon_and_failures_do_not_block_the_boot;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, PATIENCE};
use testkit::system::stage::Stage;

super::tests! {
    an_earlier_configuration_boots_with_the_newest_roster,
    a_config_typo_stops_no_daemon_and_failures_do_not_block_the_boot,
    reconfiguring_a_running_node_causes_no_repair_or_page,
    apply_fails_while_the_executor_cannot_start,
}

const FRAGMENT: &str = "/etc/zeta-bft/conf.d/60-edit.toml";

#[track_caller]
fn change(node: &Node, line: &str) -> String {
    node.exec_within(PATIENCE * 3, &["sh", "-c", &format!("zeta-bft {line}")]).expect_ok().to_owned()
}

#[track_caller]
fn assert_refused(node: &Node, line: &str, reason: &str) {
    let done = node.sh(&format!("zeta-bft {line}"));
    assert!(done.code == 1 && done.err.contains(reason), "{done}");
}

fn apply_fails_while_the_executor_cannot_start(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting())?;
    let drop_ins = "/etc/systemd/system/zeta-bft-hand.service.d";
    node.sh(&format!(
        "mkdir -p {drop_ins} && printf '[Service]\\nExecStart=\\nExecStart=/usr/bin/zeta-bft hand\\n' >{drop_ins}/old.conf &&
         systemctl daemon-reload && systemctl restart --no-block zeta-bft-hand.service"
    ))
    .expect_ok();
    node.await_until("the executor has failed", || node.unit("zeta-bft-hand.service").get("NRestarts") != "0");

    let done = node.exec_within(PATIENCE * 6, &["zeta-bft", "apply"]);
    assert!(done.code == 1 && done.err.contains("journalctl -u zeta-bft-hand.service"), "{done}");
    change(&node, "mode observe");

    node.ask(&["rm", &format!("{drop_ins}/old.conf")]);
    change(&node, "apply");
    assert!(node.unit("zeta-bft-hand.service").runs());
    Ok(())
}

fn reconfiguring_a_running_node_causes_no_repair_or_page(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::observing())?;
    let run = |unit: &str| node.unit(unit).run().to_owned();
    let live = || node.quorum().view["vendors_live"].as_u64();
    node.sh("mv /etc/zeta-bft/keys/operator.pem /root/").expect_ok();
    assert!(change(&node, "apply").contains("nothing to do"));

    // Hold and stop vera as an operator would. No command below may undo that.
    node.ask(&["zeta-bft", "hold", "vera", "--reason", "mine"]);
    node.ask(&["systemctl", "stop", "zeta-vera.service"]);
    let otto = run("zeta-otto.service");
    let lior = run("zeta-lior.service");

    node.sh("touch /etc/NIXOS").expect_ok();
    assert_refused(&node, "mode act", "set zeta.bft.mode = \"act\";");
    node.sh("rm /etc/NIXOS").expect_ok();
    let progress = change(&node, "mode act");
    assert!(progress.contains("restart the executor\nrestart the warden"), "{progress}");
    assert_eq!((change(&node, "mode").trim(), live()), ("act", Some(3)));
    assert_eq!(run("zeta-otto.service"), otto);

    let edit = "[personas.otto]\\ntick_limit = \"5m\"\\nbudget.capacity = 4\\n";
    node.sh(&format!("umask 077; printf '{edit}' > {FRAGMENT}")).expect_ok();
    assert_refused(&node, "apply", "is not world-readable");
    node.ask(&["chmod", "644", FRAGMENT]);
    change(&node, "apply");
    assert!(run("zeta-otto.service") != otto && run("zeta-lior.service") == lior);

    node.ask(&["systemctl", "stop", "zeta-bft-hand.socket"]);

    // Add a persona, nova, for which the Debian package provides no users or unit. Kill the first `member add` while it
    // starts the new units, and expect a second `member add` to finish the job.
    let add = "member add nova --vendor mistral --operator-key /root/operator.pem -- /bin/date";
    assert!(change(&node, &add.replace(" -- ", " --dry-run -- ")).contains("create the users zeta-nova"));
    assert!(!node.exec(&["id", "zeta-nova"]).ok());
    let killed = format!(
        "mkfifo /tmp/out; zeta-bft {add} >/tmp/out & exec 3</tmp/out; grep -qm1 '^start zeta-bft-agent@nova' <&3; kill -9 $!; wait $!"
    );
    assert_eq!(node.sh(&killed).code, 137);
    assert!(change(&node, add).contains("did not finish; continuing it"));
    assert_eq!(live(), Some(4));
    for unit in ["zeta-nova.service", "zeta-bft-agent@nova.service"] {
        assert!(node.unit(unit).runs() && node.unit(unit).get("UnitFileState") == "enabled", "{unit}");
    }

    node.ask(&["systemctl", "stop", "zeta-bft-agent@lior.service"]);
    node.await_until("lior's agent is missed", || live() == Some(3));
    assert_refused(&node, "rotate-key otto --operator-key /root/operator.pem", "lior's agent is stopped");
    change(&node, "rotate-key otto --operator-key /root/operator.pem --force");
    assert!(!node.unit("zeta-bft-agent@lior.service").runs());
    node.ask(&["systemctl", "start", "zeta-bft-agent@lior.service"]);

    change(&node, "member remove nova --operator-key /root/operator.pem");
    for unit in ["zeta-nova.service", "zeta-bft-agent@nova.service"] {
        assert!(!node.unit(unit).runs() && node.unit(unit).get("UnitFileState") == "disabled", "{unit}");
    }
    node.ask(&["test", "-d", "/var/lib/zeta/nova"]);

    let progress = change(&node, "member add riven --vendor xai-grok --operator-key /root/operator.pem");
    assert!(progress.contains("riven is not started, because `grok` is not installed"), "{progress}");
    assert!(!node.unit("zeta-riven.service").runs() && live() == Some(4));

    assert_eq!(node.receipts().len(), 0);
    assert_eq!(node.quorum().view["holds"][0]["reason"], "mine");
    assert!(!node.unit("zeta-vera.service").runs());
    assert_eq!(node.unit("zeta-bft-hand.socket").get("ActiveState"), "inactive");

    // Check that the executor uses the new configuration, and that a receipt still verifies after its signing key is
    // rotated.
    node.ask(&["systemctl", "restart", "zeta-bft-hand.service"]);
    let lior = node.unit("zeta-lior.service");
    node.await_state("lior", "healthy");
    node.signal("zeta-lior.service", "KILL");
    node.await_replaced("zeta-lior.service", &lior);
    change(&node, "rotate-key warden --operator-key /root/operator.pem");
    assert_eq!((node.intents("lior"), node.history().len(), live()), (1, 1, Some(4)));
    node.verify();
    let log = node.ask(&["journalctl", "-u", "zeta-bft-warden.service", "-o", "cat"]);
    assert!(log.contains("switched to a new roster") && !log.contains("page: "), "{log}");
    Ok(())
}
