//! Crashes and hangs of wrappers, agents and ordinary services under systemd.

mod watchers;

use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, WATCH};
use testkit::system::stage::Stage;

super::tests! {
    killed_and_hung_wrappers_and_agents_are_restarted,
    a_service_that_hit_its_start_limit_is_repaired,
    exit_0_is_repaired_only_if_configured_as_a_fault,
    a_long_restart_delay_is_cut_short_and_a_short_one_is_left_to_systemd,
    a_unit_that_stays_activating_is_left_alone,
    an_auto_restart_that_a_dependency_refuses_is_reported_as_blocked,
    freezing_the_whole_node_causes_no_repair,
    a_boot_without_the_wardens_key_finishes_and_blames_no_agent,
    private_pause_records_are_an_error_that_resume_mends,
}

const SLEEPER: &str = "[Service]\nExecStart=/bin/sleep infinity\n";

fn assert_one_repair(node: &Node, subject: &str, class: &str) {
    let mine: Vec<_> = node.history().into_iter().filter(|entry| entry["subject"] == subject).collect();
    assert_eq!(mine.len(), 1, "{mine:?}");
    assert_eq!((&mine[0]["fault_class"], &mine[0]["outcome"]), (&class.into(), &"ok".into()), "{mine:?}");
    assert_eq!(node.intents(subject), 1);
}

fn killed_and_hung_wrappers_and_agents_are_restarted(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().with(watchers::CONFIG))?;
    // Kill an agent. Its unit has `RestartSec=100ms`, so the committee must leave the restart to systemd.
    let otto = node.unit("zeta-bft-agent@otto.service");
    node.signal("zeta-bft-agent@otto.service", "KILL");
    node.await_replaced("zeta-bft-agent@otto.service", &otto);
    node.await_healthy();
    assert_eq!(node.intents("otto/agent"), 0);

    for (subject, unit, signal, class) in [
        ("lior", "zeta-lior.service", "KILL", "CRASH"),
        ("vera", "zeta-vera.service", "STOP", "HANG"),
        ("vera/agent", "zeta-bft-agent@vera.service", "STOP", "HANG"),
    ] {
        let old = node.unit(unit);
        node.signal(unit, signal);
        node.await_replaced(unit, &old);
        node.await_healthy();
        assert_one_repair(&node, subject, class);
        assert_eq!(node.starts(unit), 2, "one fault of {subject} is one restart");
    }
    node.verify();

    watchers::lost_state_and_a_stopped_collector_page_and_the_advice_works(&node);
    watchers::an_executor_that_cannot_start_pages(&node);
    watchers::daemons_that_cannot_start_do_not_spin_and_the_warden_pages(&node);
    Ok(())
}

/// The service keeps failing until the test creates `/run/needed`, so the first repairs fail. Those repairs also count
/// towards systemd's start limit. With the default limit and the default ladder, a later repair must still start the
/// service.
fn a_service_that_hit_its_start_limit_is_repaired(stage: &'static Stage) -> Result<(), Unavailable> {
    let unit = "[Service]\nRestart=always\n\
                ExecStart=/bin/sh -c 'test -e /run/needed || exit 7; exec sleep infinity'\n";
    let node = Node::with(stage, &Config::acting().service("worker", unit, ""))?;
    let output = || node.ask(&["journalctl", "-u", "worker.service", "--no-pager", "-o", "cat"]);
    node.await_until("systemd gave up on it", || output().contains("Start request repeated too quickly"));
    node.holds_for(std::time::Duration::from_secs(12), "it is not given up", || node.state("worker") != "held");
    node.sh("touch /run/needed").expect_ok();
    node.await_until("the worker runs", || node.unit("worker.service").runs());
    node.await_healthy();
    node.verify();
    Ok(())
}

fn exit_0_is_repaired_only_if_configured_as_a_fault(stage: &'static Stage) -> Result<(), Unavailable> {
    let once = "[Service]\nRestart=on-failure\n\
                ExecStart=/bin/sh -c 'while ! test -e /run/end-%N; do sleep 0.1; done; rm /run/end-%N'\n";
    let config = Config::acting().service("theirs", once, "").service("ours", once, "exit0 = \"fault\"");
    let node = Node::healthy_with(stage, &config)?;
    let ours = node.unit("ours.service");
    node.sh("touch /run/end-theirs /run/end-ours").expect_ok();
    node.await_replaced("ours.service", &ours);
    node.await_state("ours", "healthy");
    assert_one_repair(&node, "ours", "CRASH");
    node.await_state("theirs", "operator");
    node.holds_for(WATCH, "the unit that exited 0 stays down", || !node.unit("theirs.service").runs());
    assert_eq!((node.starts("theirs.service"), node.intents("theirs")), (1, 0));
    Ok(())
}

fn a_long_restart_delay_is_cut_short_and_a_short_one_is_left_to_systemd(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let waiting = |long: &str| format!("{SLEEPER}Restart=always\nRestartSec={long}\n");
    let config = Config::acting().service("long", &waiting("30"), "").service("short", &waiting("100ms"), "");
    let node = Node::healthy_with(stage, &config)?;
    let long = node.unit("long.service");
    let short = node.unit("short.service");
    node.signal("short.service", "KILL");
    node.await_replaced("short.service", &short);
    node.signal("long.service", "KILL");
    let new = node.await_replaced("long.service", &long);
    // `NRestarts` counts only systemd's own restarts, so 0 shows that the committee acted before the 30 s delay ended.
    assert_eq!(new.get("NRestarts"), "0", "systemd's own restart came first");
    node.await_healthy();
    assert_one_repair(&node, "long", "CRASH");
    assert_eq!(node.intents("short"), 0);
    node.holds_for(WATCH, "neither is started once more", || {
        node.starts("long.service") == 2 && node.starts("short.service") == 2
    });
    node.verify();
    Ok(())
}

fn a_unit_that_stays_activating_is_left_alone(stage: &'static Stage) -> Result<(), Unavailable> {
    let unit = "[Service]\nType=oneshot\nTimeoutStartSec=infinity\nExecStart=/bin/sleep infinity\n";
    let node = Node::with(stage, &Config::acting().service("slow", unit, ""))?;
    node.await_until("it activates", || node.unit("slow.service").get("ActiveState") == "activating");
    let run = node.unit("slow.service").run().to_owned();
    node.holds_for(WATCH, "it stays activating", || {
        let slow = node.unit("slow.service");
        slow.get("ActiveState") == "activating" && slow.run() == run
    });
    assert_eq!((node.starts("slow.service"), node.intents("slow")), (1, 0));
    let quorum = node.quorum();
    for output in quorum.subject("slow")["verdicts"].as_array().map_or(&[][..], Vec::as_slice) {
        assert_eq!(output["verdict"], "UNKNOWN", "a starting unit is neither up nor down: {output}");
    }
    Ok(())
}

/// Since systemd 254, a unit stays `activating (auto-restart-queued)` with no job if a failed dependency prevents its
/// automatic restart. `explain` must report such a unit as blocked.
fn an_auto_restart_that_a_dependency_refuses_is_reported_as_blocked(stage: &'static Stage) -> Result<(), Unavailable> {
    let machine = stage.with_committee()?;
    let needed = "[Service]\nType=oneshot\nExecStart=/bin/test ! -e /run/broken\n";
    machine.prepare("/etc/systemd/system/needed.service", needed)?;
    let unit = format!("[Unit]\nRequires=needed.service\nAfter=needed.service\n{SLEEPER}Restart=always\n");
    let node = Node::set_up(machine, &Config::acting().service("worker", &unit, ""))?;
    node.await_healthy();
    node.ask(&["touch", "/run/broken"]);
    node.signal("worker.service", "KILL");
    let blocked = "worker: blocked: a unit that it requires failed";
    node.await_until(blocked, || node.ask(&["zeta-bft", "explain", "worker"]).starts_with(blocked));
    node.sh("rm /run/broken; systemctl start worker.service").expect_ok();
    node.await_healthy();
    assert_eq!((node.starts("worker.service"), node.intents("worker")), (2, 0));
    Ok(())
}

fn freezing_the_whole_node_causes_no_repair(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().service("worker", SLEEPER, ""))?;
    for _ in 0..3 {
        node.freeze();
        std::thread::sleep(WATCH);
        node.thaw();
        node.await_healthy();
    }
    node.holds_for(WATCH, "nothing is restarted", || node.receipts().is_empty());
    // Check that repairs still work after the node is thawed.
    let lior = node.unit("zeta-lior.service");
    node.signal("zeta-lior.service", "KILL");
    node.await_replaced("zeta-lior.service", &lior);
    Ok(())
}

fn a_boot_without_the_wardens_key_finishes_and_blames_no_agent(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::observing())?;
    node.sh(": >/etc/zeta-bft/keys/warden.pem").expect_ok();
    node.off()?;
    node.boot_until(&["systemctl", "is-active", "multi-user.target"], &["active"])?;

    node.await_lasting("the boot finishes", || node.sh("systemctl is-system-running | grep -qv starting").ok());
    let status = node.sh("zeta-bft status || true").expect_ok().to_owned();
    assert!(status.contains("warden.pem is not") && !status.contains("/agent: failing"), "{status}");
    Ok(())
}

fn private_pause_records_are_an_error_that_resume_mends(stage: &'static Stage) -> Result<(), Unavailable> {
    const PAUSES: &str = "/var/lib/zeta-bft-config/pauses";
    let node = Node::healthy_with(stage, &Config::observing())?;
    node.ask(&["zeta-bft", "pause", "vera"]);
    node.ask(&["zeta-bft", "tick", "otto"]);

    for (path, stopped) in [(PAUSES.to_owned(), "lior, otto, vera"), (format!("{PAUSES}/otto.json"), "otto")] {
        node.ask(&["chmod", "go-rwx", &path]);
        let wanted = format!("the ticks of {stopped} have stopped: cannot read {path}: Permission denied");
        let status = || node.sh("zeta-bft status --json || true").expect_ok().to_owned();
        node.await_lasting(&wanted, || status().contains(&wanted));

        assert!(node.ask(&["zeta-bft", "resume", "otto"]).contains(&format!("can read {path} again")));
        let quorum = node.quorum();
        assert!(quorum.subject("vera")["health"] == "paused" && quorum.subject("lior")["health"] == "ok", "{quorum:?}");
        assert!(!status().contains("have stopped"));
    }
    Ok(())
}
