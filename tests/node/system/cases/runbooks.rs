//! Runbook steps and undos on real units.

mod crash_loops;
mod lost_results;

use super::executor::{order, send, untouched};
use crate::driver;
use crash_loops::a_unit_in_a_crash_loop_gets_its_runbook;
use lost_results::{
    a_ladder_starts_the_crashed_unit_if_dbus_restarts_during_its_step,
    a_run_that_began_after_the_step_is_not_restarted_by_a_late_executor,
    a_runbook_that_worked_is_kept_if_dbus_restarts_during_its_step,
    a_runbook_that_worked_is_kept_if_the_executor_restarts_during_its_step,
    a_runbook_that_worked_is_kept_if_the_node_reboots_during_its_step,
};
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;

super::tests! {
    a_unit_in_a_crash_loop_gets_its_runbook,
    a_steps_output_a_question_and_its_answers_reach_no_other_user,
    a_runbook_fixes_the_same_fault_twice_and_is_undone_when_it_does_not_help,
    the_executor_checks_a_runbook_again_runs_one_at_a_time_and_yields_to_the_operator,
    a_runbook_that_worked_is_kept_if_dbus_restarts_during_its_step,
    a_runbook_that_worked_is_kept_if_the_node_reboots_during_its_step,
    a_runbook_that_worked_is_kept_if_the_executor_restarts_during_its_step,
    a_ladder_starts_the_crashed_unit_if_dbus_restarts_during_its_step,
    a_run_that_began_after_the_step_is_not_restarted_by_a_late_executor,
}

const PAGE_ONLY: &str = "ladder = [{ action = \"page\" }]";
/// A service with its own user. It exits at once while a file `lock` or `broken` exists.
const TUNNEL: &str = "[Service]\nUser=daemon\nStateDirectory=tunnel\nWorkingDirectory=/var/lib/tunnel\n\
    ExecStart=/bin/sh -c 'test ! -e lock && test ! -e broken && exec sleep infinity'\n";
const CLEAR_LOCK: &str = r#"
[runbooks.clear-lock]
subject = "tunnel"
description = "Move a stale lock file aside."
check = ["/usr/bin/test", "-e", "/var/lib/tunnel/lock"]
run = ["/usr/bin/mv", "/var/lib/tunnel/lock", "/var/lib/tunnel/lock.old"]
undo = ["/usr/bin/mv", "/var/lib/tunnel/lock.old", "/var/lib/tunnel/lock"]
verify = "2s"
chosen_by = "check"
"#;

/// Adds runbooks with `apply`, which lets the agents' sandboxes run their checks.
fn add_runbooks(node: &Node, tables: &str) -> Result<(), Unavailable> {
    std::fs::write(node.file("/etc/zeta-bft/conf.d/60-runbook.toml"), tables)?;
    node.ask(&["zeta-bft", "apply"]);
    Ok(())
}

fn a_runbook_fixes_the_same_fault_twice_and_is_undone_when_it_does_not_help(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::drilling().service("tunnel", TUNNEL, PAGE_ONLY).with(CLEAR_LOCK))?;
    // The daemons have loaded the runbook at boot, so only the agents' sandbox is outdated.
    node.ask(&["zeta-bft", "apply"]);
    assert!(node.ask(&["zeta-bft", "apply"]).contains("nothing to do"));
    let files = || node.ask(&["ls", "-m", "/var/lib/tunnel"]);
    let crash_with = |files: &str| {
        node.exec_as("daemon", &["sh", "-c", &format!("cd /var/lib/tunnel && touch {files}")]).expect_ok();
        node.signal("tunnel.service", "KILL");
    };
    for _ in 0..2 {
        let old = node.unit("tunnel.service");
        crash_with("lock");
        node.await_replaced("tunnel.service", &old);
        node.await_state("tunnel", "healthy");
        assert_eq!(files(), "lock.old");
    }
    node.ask(&["zeta-bft", "check-config"]);

    crash_with("lock broken");
    node.await_until("the undo", || files() == "broken, lock");
    assert_eq!(node.intents("tunnel"), 4, "three steps and one undo");
    node.verify();
    Ok(())
}

/// Runbooks that the test requests directly from the executor. `a-slow` runs only if `/srv/fault` exists, and its step
/// blocks until `/srv/wait` is gone.
const BY_REQUEST: &str = r#"
[runbooks.a-slow]
subject = "worker"
description = "Log the step and the undo."
check = ["/usr/bin/test", "-e", "/srv/fault"]
run = ["/bin/sh", "-c", "echo begin >>/srv/log; while test -e /srv/wait; do sleep 0.1; done; systemctl daemon-reload; echo end >>/srv/log"]
undo = ["/bin/sh", "-c", "echo undo >>/srv/log"]
restart = true

[runbooks.b-persona]
subject = "lior"
description = "Print the user."
user = "persona"
check = ["/bin/sh", "-c", "test $(id -un) = zeta-lior"]
run = ["/bin/sh", "-c", "own-id -un"]

[runbooks.c-sandbox]
subject = "worker"
description = "Use the rights that the k3s runbooks need."
check = ["/bin/sh", "-c", "! cat /etc/zeta-bft/keys/warden.pem && ! cat /var/lib/zeta-bft/warden/warden.journal"]
run = ["/bin/sh", "-ec", """
    mkdir /etc/rancher /usr/local/bin/new /run/systemd/system/new.d
    ip link set lo alias changed
    readlink /proc/$(pgrep -ou zeta-bft-otto)/fd/0
    journalctl --vacuum-size=1G"""]
"#;
/// Installs a program that only the `PATH` of lior's unit leads to.
const PERSONAS_OWN_PROGRAM: &str = r"set -e
install -D /usr/bin/id /opt/lior/own-id
mkdir -p /etc/systemd/system/zeta-lior.service.d
printf '[Service]\nEnvironment=PATH=/opt/lior:/usr/bin\n' >/etc/systemd/system/zeta-lior.service.d/path.conf
systemctl daemon-reload";
/// The step numbers of the runbooks in `BY_REQUEST`. Add 1 to get the number of a runbook's undo.
const SLOW: u32 = 1000;
const PERSONA: u32 = 1002;
const SANDBOX: u32 = 1004;

fn the_executor_checks_a_runbook_again_runs_one_at_a_time_and_yields_to_the_operator(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let unit = "[Service]\nExecStart=/bin/sleep infinity\n\
        ExecStartPost=/bin/sh -c 'while test -e /srv/stuck; do sleep 0.1; done'\n";
    let node = Node::healthy_with(stage, &Config::acting().service("worker", unit, PAGE_ONLY).with(BY_REQUEST))?;
    driver::put(&node)?;
    node.sh(PERSONAS_OWN_PROGRAM).expect_ok();
    let worker = || node.unit("worker.service");
    let request = |number| order(&node, "worker", number, worker().run()).replace("CRASH", "ENVIRONMENT");
    let outdated = |number| order(&node, "worker", number, &"1".repeat(32));
    let done = |line: String| {
        let reply = send(&node, &line);
        assert!(reply.out.contains("{\"done\"") && !reply.out.contains("not started"), "{reply}");
        reply.out
    };
    let log = || node.sh("xargs </srv/log").out.trim().to_owned();

    untouched(&node, &request(SLOW), "the precondition does not hold");
    node.ask(&["touch", "/srv/fault"]);
    untouched(&node, &outdated(SLOW), "has restarted");
    untouched(&node, &request(PERSONA), "no runbook");
    assert!(done(order(&node, "lior", PERSONA, node.unit("zeta-lior.service").run())).contains("zeta-lior"));
    done(request(SANDBOX));
    assert_eq!((log(), node.starts("worker.service")), (String::new(), 1));

    // Hang worker.service, and make its next start get stuck. The runbook has `restart = true`, so running it must
    // replace the hung process. Its undo must then restart the stuck unit.
    node.ask(&["touch", "/srv/stuck"]);
    node.signal("worker.service", "STOP");
    done(order(&node, "worker", SLOW, worker().run()).replace("CRASH", "HANG"));
    node.await_until("a stuck start", || worker().get("SubState") == "start-post");
    done(outdated(SLOW + 1));
    node.ask(&["rm", "/srv/stuck", "/srv/log"]);
    node.await_until("the third run", || worker().runs() && node.starts("worker.service") == 3);

    // Restart the executor while a step is running. An undo sent to the new executor must wait for that step to finish.
    node.ask(&["touch", "/srv/wait"]);
    std::thread::scope(|threads| {
        threads.spawn(|| send(&node, &request(SLOW)));
        node.await_until("the step", || log() == "begin");
        node.ask(&["systemctl", "restart", "zeta-bft-hand.service"]);
        threads.spawn(|| done(outdated(SLOW + 1)));
        let has_opened_lock = "ls -l /proc/$(systemctl show -P MainPID zeta-bft-runbook@a-slow.undo.service)/fd";
        node.await_until("the undo waits", || node.sh(has_opened_lock).out.contains("runbook.lock"));
        node.ask(&["rm", "/srv/wait"]);
    });
    assert_eq!(log(), "begin end undo");
    node.await_until("the fourth run", || worker().runs() && node.starts("worker.service") == 4);

    // Stop the crashed unit during the step, as an operator would. Neither the step nor its undo may start the unit
    // again.
    node.sh("touch /srv/wait; rm /srv/log").expect_ok();
    node.signal("worker.service", "KILL");
    node.await_until("the crash", || worker().get("ActiveState") == "failed");
    std::thread::scope(|threads| {
        threads.spawn(|| done(request(SLOW)));
        node.await_until("the step", || log() == "begin");
        node.sh("systemctl stop worker.service; rm /srv/wait").expect_ok();
    });
    untouched(&node, &request(SLOW), "operator control");
    // Edit the configuration without applying it. The undo must still run.
    let undo = request(SLOW + 1);
    std::fs::write(node.file("/etc/zeta-bft/conf.d/60-edit.toml"), "[policy]\nnode_per_day = 7\n")?;
    done(undo);
    assert_eq!((log().as_str(), node.starts("worker.service")), ("begin end undo", 4));

    node.ask(&["chown", "daemon", "/usr/bin/test"]);
    let checked = node.exec(&["zeta-bft", "check-config"]);
    assert!(!checked.ok() && checked.err.contains("`check` of runbook a-slow would be refused"), "{checked}");
    assert!(!node.exec(&["systemctl", "start", "zeta-bft-runbook@a-slow.run.service"]).ok());
    assert!(node.ask(&["cat", "/run/zeta-bft/rung/a-slow.run"]).starts_with("nothing ran: refusing to run"));
    Ok(())
}

fn a_steps_output_a_question_and_its_answers_reach_no_other_user(stage: &'static Stage) -> Result<(), Unavailable> {
    // Each text is spelt backwards in the configuration, which every user can read.
    let machine = stage.with_committee()?;
    let model = r#"test -n "$ZETA_BFT_QUESTION" || exec date
        until test -e /run/answer; do sleep 0.2; done
        echo "{\"runbook\": \"mend\", \"why\": \"$(grep -o $(echo yralas | rev) "$ZETA_BFT_QUESTION" | head -1) $(echo sunob | rev)\"}""#;
    let command = serde_json::json!(["/bin/sh", "-c", model]);
    let personas = ["otto", "lior", "vera"].map(|name| format!("[personas.{name}]\ncommand = {command}\n"));
    machine.prepare("/etc/zeta-bft/conf.d/90-personas.toml", &personas.concat())?;
    let shop = "[Service]\nExecStart=/bin/sh -c \
        'until [ -e /run/broken ]; do sleep 0.2; done; echo yralas :rorrE | rev; sleep 0.2; exit 1'\n";
    let ladder = r#"ladder = [{ action = "run", argv = ["/bin/sh", "-c", "echo regrem | rev; exit 1"] }]"#;
    let runbook = r#"[runbooks.mend]
        subject = "shop"
        description = "Mend it."
        check = ["/bin/true"]
        run = ["/bin/true"]
        undo = ["/bin/sh", "-c", "echo ffoyal | rev; exit 1"]
        verify = "2s"
        chosen_by = "models"
    "#;
    let node = Node::set_up(machine, &Config::drilling().service("shop", shop, ladder).with(runbook))?;
    node.ask(&["zeta-bft", "apply"]);

    let read_all = "for flag in '' --json; do for command in status quorum history runbooks 'explain shop'; do
            zeta-bft $command $flag; done; done; zeta-bft explain shop --verbose
        zeta-bft history --json | grep -Eo '\"(receipt|intent)\":\"[^\"]*' | cut -d'\"' -f4 |
            while read -r receipt; do echo $receipt | base64 -d | tr -cd '[:print:]'; done
        curl -s http://127.0.0.1:9465/status.json; grep -rs '' /run/zeta-bft --include='*.json*'";
    let sees = |user: &str| {
        let text = node.exec_as(user, &["sh", "-c", read_all]).out;
        assert!(text.contains("the models were asked"), "{text}");
        ["merger", "salary", "bonus", "layoff"].map(|word| text.contains(word))
    };

    node.ask(&["touch", "/run/broken"]);
    node.await_until("the question", || node.sh("grep -qs salary /run/zeta-bft/warden/runbooks.json*").code == 0);
    assert_eq!([sees("root"), sees("daemon")], [[true, true, false, false], [false; 4]]);

    node.ask(&["touch", "/run/answer"]);
    node.await_until("the undo fails", || node.exec(&["zeta-bft", "status"]).out.contains("layoff"));
    assert!(node.ask(&["zeta-bft", "history"]).contains("salary bonus"), "the models get the whole question");
    assert_eq!([sees("root"), sees("daemon"), sees("zeta-otto")], [[true; 4], [false; 4], [false; 4]]);

    let verify = "zeta-bft history --json >/run/history.jsonl && zeta-bft verify /run/history.jsonl";
    node.sh(verify).expect_ok();
    let refused = node.sh(&format!("runuser -u daemon -- {verify}"));
    assert!(refused.code != 0 && refused.out.contains("export the history as root"), "{refused}");
    Ok(())
}
