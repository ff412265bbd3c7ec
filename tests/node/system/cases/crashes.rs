//! Recovery from killed daemons, power loss, restarts of D-Bus and systemd, and a full disk.

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::node::{Config, Node, PERSONAS, WATCH};
use testkit::system::stage::Stage;
use zeta_bft_core::protocol::statement::{ActionOutcome, ReceiptKind};

super::tests! {
    a_warden_killed_in_any_phase_executes_nothing_twice,
    a_warden_restarted_alone_with_a_changed_configuration_still_repairs,
    an_agent_killed_in_any_phase_stops_no_repair,
    power_losses_during_50_repairs_never_run_an_action_twice,
    a_reboot_in_the_middle_of_an_episode_ends_in_a_healthy_node,
    repairs_work_after_dbus_polkit_and_systemd_restart,
    daemons_stay_connected_to_a_slow_systemd,
    crashes_are_repaired_on_a_full_disk,
    a_unit_that_starts_instantly_is_recorded_as_repaired,
    stopping_and_killing_k3s_restarts_no_zeta_unit,
}

const SLEEPER: &str = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sleep infinity\n";
/// A unit that starts slowly, so that its repair stays in the state `acting` long enough to observe.
const SLOW: &str =
    "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStartPre=/bin/sleep 2\nExecStart=/bin/sleep infinity\n";
const PHASES: [&str; 5] = ["suspect", "challenged", "certified", "acting", "settling"];

/// Asserts that each repair attempt has at most one start record (INTENT) and at most one definite outcome in the
/// journal.
fn nothing_was_executed_twice(node: &Node) {
    let mut intents = BTreeSet::new();
    let mut ends: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for receipt in node.receipts() {
        let attempt = (receipt.episode, receipt.rung, receipt.round);
        match receipt.kind {
            ReceiptKind::Intent => assert!(intents.insert(attempt), "{attempt:?} has two INTENTs"),
            ReceiptKind::Outcome => {
                let inferred =
                    [Some(ActionOutcome::Inferred), Some(ActionOutcome::Abandoned), Some(ActionOutcome::Unconfirmed)];
                if !inferred.contains(&receipt.outcome) {
                    ends.entry(attempt).or_default().push(receipt.outcome);
                }
            }
            _ => {}
        }
    }
    for (attempt, outcomes) in ends {
        assert!(outcomes.len() <= 1, "{attempt:?} ended with {outcomes:?}");
    }
}

fn a_warden_killed_in_any_phase_executes_nothing_twice(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", SLOW, ""))?;

    let mut seen = BTreeSet::new();
    for phase in PHASES {
        // Make up to three attempts per phase, because a phase can end before the test sees it. For the phase
        // `challenged`, inject a hang instead of a crash, because the warden never challenges a crashed process.
        for attempt in 0..3 {
            let is_hang = phase == "challenged";
            let (subject, unit, signal) =
                if is_hang { ("lior", "zeta-lior.service", "STOP") } else { ("worker", "worker.service", "KILL") };
            let old = node.unit(unit);
            node.signal(unit, signal);

            let caught = testkit::system::lab::await_true(Duration::from_secs(3), || {
                let state = node.state(subject);
                state == phase || (attempt == 2 && state != "healthy")
            });
            if caught {
                let warden = node.unit("zeta-bft-warden.service");
                node.signal("zeta-bft-warden.service", "KILL");
                node.await_replaced("zeta-bft-warden.service", &warden);
            }

            node.await_replaced(unit, &old);
            node.await_healthy();
            nothing_was_executed_twice(&node);
            if caught {
                seen.insert(phase);
                break;
            }
        }
    }

    println!("the warden was killed in (or after a try at) {seen:?}");
    assert!(seen.contains("acting") && seen.contains("settling"), "{seen:?}");
    assert!(node.starts("worker.service") <= 1 + node.intents("worker"), "a start that no INTENT allows");
    node.verify();
    Ok(())
}

/// The configuration is edited, and only the warden restarts. The agents and the executor must then switch to the new
/// configuration too.
fn a_warden_restarted_alone_with_a_changed_configuration_still_repairs(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting())?;
    node.sh("umask 022; printf '[personas.lior.budget]\\ncapacity = 4\\n' >> /etc/zeta-bft/node.toml").expect_ok();
    let warden = node.unit("zeta-bft-warden.service");
    node.signal("zeta-bft-warden.service", "KILL");
    node.await_replaced("zeta-bft-warden.service", &warden);
    node.await_healthy();
    let lior = node.unit("zeta-lior.service");
    node.signal("zeta-lior.service", "KILL");
    node.await_until("the repair succeeds", || {
        node.receipts().iter().any(|receipt| receipt.outcome == Some(ActionOutcome::Ok))
    });
    node.await_replaced("zeta-lior.service", &lior);
    node.await_healthy();
    Ok(())
}

fn an_agent_killed_in_any_phase_stops_no_repair(stage: &'static Stage) -> Result<(), Unavailable> {
    // Each kill comes so soon that it takes the next step.
    let ladder = "ladder = [{ action = 'restart' }, { action = 'restart' }, { action = 'restart' }]";
    let node = Node::healthy_with(stage, &Config::acting().service("worker", SLOW, ladder))?;
    for phase in ["suspect", "acting", "settling"] {
        let old = node.unit("worker.service");
        let agents = ["otto", "vera"].map(|persona| format!("zeta-bft-agent@{persona}.service"));
        if phase == "suspect" {
            // The `suspect` phase is too short to observe, so kill the agents together with the worker, before they
            // vote.
            let [otto, vera] = agents.map(|agent| node.unit(&agent).pid().to_owned());
            node.ask(&["kill", "-s", "KILL", &otto, &vera, old.pid()]);
        } else {
            node.signal("worker.service", "KILL");
            node.await_state("worker", phase);
            agents.iter().for_each(|agent| node.signal(agent, "KILL"));
        }
        node.await_replaced("worker.service", &old);
        node.await_healthy();
    }
    nothing_was_executed_twice(&node);
    let equivocations = node.ask(&["curl", "-s", "http://127.0.0.1:9464/metrics"]);
    let accused = |line: &&str| line.starts_with("zeta_bft_equivocations_total{") && !line.ends_with(" 0");
    assert_eq!(equivocations.lines().find(accused), None);
    node.verify();
    Ok(())
}

fn power_losses_during_50_repairs_never_run_an_action_twice(stage: &'static Stage) -> Result<(), Unavailable> {
    let seed = std::env::var("ZETA_BFT_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or_else(rand_seed);
    println!("seed of the power losses: ZETA_BFT_SEED={seed}");
    let mut random = ChaCha8Rng::seed_from_u64(seed);

    let config = Config::drilling().service("worker", SLEEPER, "");
    let node = Node::healthy_with(stage, &config)?;

    let mut repairs = 0;
    let mut deaths = 0;
    while repairs < 50 {
        let (subject, unit) =
            [("worker", "worker.service"), ("lior", "zeta-lior.service"), ("vera", "zeta-vera.service")]
                [random.next_u32() as usize % 3];
        let old = node.unit(unit);
        node.signal(unit, "KILL");
        repairs += 1;

        if random.next_u32() % 10 == 0 {
            std::thread::sleep(Duration::from_millis(u64::from(random.next_u32() % 120)));
            node.kill();
            node.boot()?;
            deaths += 1;
            nothing_was_executed_twice(&node);
            node.await_until("three vendors after a power loss", || node.quorum().view["vendors_live"] == 3);
            node.await_healthy();
        } else {
            node.await_replaced(unit, &old);
            node.await_state(subject, "healthy");
        }
    }

    println!("{deaths} power losses in {repairs} repairs");
    nothing_was_executed_twice(&node);
    node.verify();
    Ok(())
}

fn rand_seed() -> u64 {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/uuid").unwrap_or_default();
    u64::from_str_radix(text.split('-').next().unwrap_or_default(), 16).unwrap_or(1)
}

fn a_reboot_in_the_middle_of_an_episode_ends_in_a_healthy_node(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().service("worker", SLOW, ""))?;
    let budget = |node: &Node| node.quorum().subject("worker")["budget"].as_u64();
    let full = budget(&node);
    node.signal("worker.service", "KILL");
    // Wait until `worker.service` is starting before shutting the machine down. An earlier shutdown could abort the
    // repair, which would refund the repair budget.
    node.await_until("its start is under way", || node.unit("worker.service").get("ActiveState") == "activating");
    node.off()?;
    node.boot()?;
    node.await_until("three vendors after the reboot", || node.quorum().view["vendors_live"] == 3);
    node.await_healthy();
    nothing_was_executed_twice(&node);
    assert_eq!(node.intents("worker"), 1);
    assert!(budget(&node) < full, "the reboot gave the repair back: {:?} of {full:?}", budget(&node));
    // The shutdown stopped the personas. That counts as an operator's stop, so it must not have caused a repair.
    for persona in PERSONAS {
        assert_eq!(node.intents(persona), 0, "{persona}");
    }
    node.verify();
    Ok(())
}

fn repairs_work_after_dbus_polkit_and_systemd_restart(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", SLEEPER, ""))?;
    let repairs = |node: &Node, after: &str| {
        node.await_until(&format!("everything is healthy after {after}"), || node.quorum().code == 0);
        let old = node.unit("worker.service");
        node.signal("worker.service", "KILL");
        node.await_replaced("worker.service", &old);
        node.await_healthy();
    };

    let done = [
        ("systemctl daemon-reload", "daemon-reload"),
        ("systemctl daemon-reexec", "daemon-reexec"),
        ("systemctl restart dbus.service", "a restart of the bus"),
        ("systemctl kill -s KILL dbus.service", "the bus was killed"),
        ("systemctl restart polkit.service", "a restart of polkit"),
    ];
    for (number, (lines, after)) in done.into_iter().enumerate() {
        node.sh(lines);
        node.await_until("systemd answers", || node.exec(&["systemctl", "show", "-P", "Version"]).ok());
        repairs(&node, after);

        // Ignore aborted actions. If D-Bus does not answer the executor's last check in time, the action is aborted and
        // retried.
        let history = node.history();
        let acts = history.iter().filter(|entry| entry["outcome"] != "aborted").count();
        assert_eq!(acts, number + 1, "{after}: {history:?}");
        assert!(history.iter().all(|entry| entry["subject"] == "worker"), "something else was touched: {history:?}");
    }

    node.verify();
    Ok(())
}

fn daemons_stay_connected_to_a_slow_systemd(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting())?;
    // Install a systemd generator that sleeps, so that a reload takes 7 s. Then run `systemctl disable`, which makes
    // every daemon query its units just as systemd reloads.
    node.sh("mkdir -p /etc/systemd/system-generators && cd /etc/systemd/system-generators \
             && printf '#!/bin/sh\nsleep 7\n' >slow && chmod +x slow && systemctl disable getty@tty1.service")
        .expect_ok();
    node.await_healthy();
    assert_eq!(node.sh("journalctl | grep 'no connection to systemd'").out, "");
    assert!(node.history().is_empty());

    // Such a reload outlasts the time in which the agents should confirm a repair.
    node.signal("zeta-lior.service", "KILL");
    node.await_state("lior", "settling");
    node.ask(&["systemctl", "daemon-reload"]);
    node.await_healthy();
    let log = node.ask(&["journalctl", "-u", "zeta-bft-warden"]);
    assert!(log.contains("to=unconfirmed") && !log.contains("page:"), "{log}");
    Ok(())
}

fn crashes_are_repaired_on_a_full_disk(stage: &'static Stage) -> Result<(), Unavailable> {
    // Put the journal on a tmpfs, so that the test does not fill the host's disk.
    let config = Config::drilling().service("worker", SLEEPER, "");
    let node = Node::with(stage, &config)?;
    node.ask(&["systemctl", "stop", "zeta-bft.target"]);
    node.await_until("all have stopped", || !node.exec(&["pgrep", "^zeta-bft"]).ok());
    node.sh("cp -a /var/lib/zeta-bft /root/state && mount -t tmpfs -o size=32M,mode=755 tmpfs /var/lib/zeta-bft \
             && cp -a /root/state/. /var/lib/zeta-bft && systemctl start zeta-bft.target")
        .expect_ok();
    node.await_healthy();
    assert!(!node.sh("dd if=/dev/zero of=/var/lib/zeta-bft/filler bs=4k 2>/dev/null").ok(), "the disk is not full");
    node.await_until("status names the disk", || {
        let status = node.exec(&["zeta-bft", "status"]);
        status.code == 1 && status.out.contains("the disk at /var/lib/zeta-bft is full")
    });
    for _ in 0..5 {
        let old = node.unit("worker.service");
        node.signal("worker.service", "KILL");
        node.await_replaced("worker.service", &old);
        node.await_state("worker", "healthy");
    }
    assert_eq!(node.intents("worker"), 5);
    a_persona_that_fills_a_disk_is_named(&node);

    // Truncate the journal's preallocated space and fill the disk again. The warden must then free space by deleting
    // the older of two fake archive files.
    node.ask(&["systemctl", "stop", "zeta-bft-warden.service"]);
    let used = zeta_bft_journal::scan(&std::fs::read(node.file("/var/lib/zeta-bft/warden/warden.journal"))?).end;
    let [oldest, newest] = [1, 2].map(|last| format!("{last:020}-{:016}.journal", 0));
    node.sh(&format!(
        "cd /var/lib/zeta-bft/warden && rm ../filler && truncate -s {used} warden.journal && mkdir archive \
         && chown zeta-bft-warden archive && head -c 4M /dev/zero | tee archive/{oldest} >archive/{newest} \
         && ! cat /dev/zero >../filler && systemctl start zeta-bft-warden.service"
    ))
    .expect_ok();
    node.await_healthy();
    node.signal("worker.service", "KILL");
    node.await_until("a sixth repair", || node.history().len() == 6);
    assert_eq!(node.ask(&["ls", "/var/lib/zeta-bft/warden/archive"]).trim(), newest);
    node.verify();
    Ok(())
}

fn a_persona_that_fills_a_disk_is_named(node: &Node) {
    node.sh(
        "systemctl stop zeta-otto && mount -t tmpfs -o size=32M tmpfs /var/lib/zeta/otto && systemctl start zeta-otto",
    )
    .expect_ok();
    assert!(!node.exec_as("zeta-otto", &["sh", "-c", "cat /dev/zero >/var/lib/zeta/otto/dump"]).ok());

    node.await_until("status names the persona and its file", || {
        let status = node.exec(&["zeta-bft", "status"]).out;
        ["the files of otto grew", "/var/lib/zeta/otto/dump"].iter().all(|part| status.contains(part))
    });
    node.ask(&["rm", "/var/lib/zeta/otto/dump"]);
    node.await_until("the notice ends", || !node.exec(&["zeta-bft", "status"]).out.contains("the files of otto"));
}

/// Tests a race. systemd announces the new invocation ID while the unit is still `inactive`. The executor's reply can
/// then reach the warden before systemd's D-Bus signal that the unit is active. The repair must still count as
/// successful.
fn a_unit_that_starts_instantly_is_recorded_as_repaired(stage: &'static Stage) -> Result<(), Unavailable> {
    const KILLS: usize = 12;
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", SLEEPER, ""))?;
    // Remove the test's `ExecStartPre=` line that counts starts, because it slows the start enough to hide the race.
    node.sh("sed -i /^ExecStartPre/d /etc/systemd/system/worker.service && systemctl daemon-reload").expect_ok();
    node.await_healthy();
    let outcomes = || -> Vec<_> {
        let ends = node.receipts_of("worker").into_iter().filter(|receipt| receipt.kind == ReceiptKind::Outcome);
        ends.filter(|receipt| receipt.intent.is_some()).map(|receipt| (receipt.outcome, receipt.detail)).collect()
    };
    for kill in 1..=KILLS {
        let old = node.unit("worker.service");
        node.signal("worker.service", "KILL");
        node.await_until("the outcome is signed", || outcomes().len() == kill);
        node.await_replaced("worker.service", &old);
        node.await_state("worker", "healthy");
    }
    let wrong: Vec<_> = outcomes().into_iter().filter(|(outcome, _)| *outcome != Some(ActionOutcome::Ok)).collect();
    assert!(wrong.is_empty(), "{} of {KILLS} successful restarts were signed as {wrong:?}", wrong.len());

    let unprivileged = node.exec_as("zeta-otto", &["zeta-bft", "history", "--json"]);
    assert_eq!(unprivileged.expect_ok(), node.ask(&["zeta-bft", "history", "--json"]));
    assert!(unprivileged.err.contains("run as root for the full history"), "{unprivileged}");
    Ok(())
}

fn stopping_and_killing_k3s_restarts_no_zeta_unit(stage: &'static Stage) -> Result<(), Unavailable> {
    // Use a dummy k3s unit. The test stops every unit named `k3s*`, as the k3s kill script does, and then starts and
    // kills k3s.
    let unit = "[Unit]\nAfter=network.target\n[Service]\nExecStart=/bin/sleep infinity\nKillMode=process\n";
    let node = Node::healthy_with(stage, &Config::drilling().service("k3s", unit, ""))?;
    let ours = || {
        let daemons = PERSONAS.map(|p| [format!("zeta-{p}.service"), format!("zeta-bft-agent@{p}.service")]).concat();
        let all: Vec<_> = daemons.into_iter().chain(["zeta-bft-warden.service".to_owned()]).collect();
        all.iter().map(|unit| node.unit(unit).run().to_owned()).collect::<Vec<_>>()
    };
    let before = ours();
    let killall = "for unit in $(systemctl list-units --plain --no-legend 'k3s*' | awk '{print $1}'); do systemctl stop $unit; done; \
                   systemctl start k3s.service; systemctl kill -s KILL k3s.service";
    node.sh(killall).expect_ok();
    node.holds_for(WATCH, "no zeta unit restarts", || ours() == before);
    let after = node.ask(&[
        "sh",
        "-c",
        "systemctl show -P After 'zeta-bft*' 'zeta-otto.service' 'zeta-lior.service' 'zeta-vera.service'",
    ]);
    assert!(!after.contains("k3s"), "{after}");
    assert!(!after.contains("network-online"), "{after}");
    Ok(())
}
