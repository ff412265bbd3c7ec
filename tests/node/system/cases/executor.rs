//! Tests which requests the root executor accepts, and that floods and crashes do not stop repairs.

use super::operator::race;
use crate::driver::{self, PROGRAM};
use std::time::Duration;
use testkit::system::lab::{Done, Unavailable};
use testkit::system::node::{Config, Node, Unit, WATCH};
use testkit::system::stage::Stage;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;

super::tests! {
    a_flood_of_refused_requests_blocks_no_repair_and_undoes_no_stop,
    the_executor_accepts_only_the_wardens_requests_for_the_voted_invocation,
    repairs_need_no_polkit,
    a_killed_or_hung_executor_loses_no_repair,
    a_stopped_executor_stays_stopped_and_the_warden_pages,
    the_executor_refuses_every_request_in_observe_mode,
    a_flood_of_forged_signals_blocks_no_repair,
}

const SLEEPER: &str = "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sleep infinity\n";
/// A unit whose start job stays pending for 5 s.
const SLOW: &str =
    "[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStartPre=/bin/sleep 5\nExecStart=/bin/sleep infinity\n";
const SOCKET: &str = "/run/zeta-bft/hand.sock";
/// An invocation ID that no unit has.
const UNKNOWN_ID: &str = "00000000000000000000000000000001";

/// Sends one line to the executor as the warden's user.
pub(super) fn send(node: &Node, line: &str) -> Done {
    node.exec_as("zeta-bft-warden", &[PROGRAM, "say", SOCKET, line])
}

/// The boot ID in the executor's mount namespace.
fn boot(node: &Node) -> String {
    let pid = node.unit("zeta-bft-hand.service").pid().to_owned();
    node.ask(&["cat", &format!("/proc/{pid}/root/proc/sys/kernel/random/boot_id")]).replace('-', "")
}

fn policy(node: &Node) -> String {
    let reply = node.ask(&["zeta-bft", "check-config"]);
    reply.lines().find_map(|line| line.strip_prefix("policy ")).expect("a digest").to_owned()
}

/// Builds a request to the executor for one repair step, as the warden would send it now.
pub(super) fn order(node: &Node, subject: &str, rung: u32, run: &str) -> String {
    let boot = boot(node);
    let policy = policy(node);
    format!(
        "{{\"subject\":\"{subject}\",\"rung\":{rung},\"boot\":\"{boot}\",\"invocation\":\"{run}\",\"class\":\"CRASH\",\
         \"policy\":\"{policy}\",\"ordered_at_ns\":{}}}",
        clock::now().as_nanos()
    )
}

/// Returns a copy of an action request with its timestamp set to `at`.
fn with_time(line: &str, at: Timestamp) -> String {
    let (order, _) = line.rsplit_once(':').expect("the time comes last");
    format!("{order}:{}}}", at.as_nanos())
}

/// Asserts that the executor refuses a request with the reply `word` and the reason `why`.
#[track_caller]
fn refused(node: &Node, line: &str, word: &str, why: &str) {
    let reply = send(node, line);
    assert!(reply.ok() && reply.out.contains(&format!("{{\"{word}\"")) && reply.out.contains(why), "{line}: {reply}");
}

/// Asserts that the executor refuses the request `line` with the reply `untouched` and the reason `why`. This kind of
/// refusal is temporary: a later request may succeed.
#[track_caller]
pub(super) fn untouched(node: &Node, line: &str, why: &str) {
    refused(node, line, "untouched", why);
}

/// Asserts that the executor refuses the request `line` with the reply `unwilling` and the reason `why`. This kind of
/// refusal lasts until the operator changes something.
#[track_caller]
fn unwilling(node: &Node, line: &str, why: &str) {
    refused(node, line, "unwilling", why);
}

fn the_executor_accepts_only_the_wardens_requests_for_the_voted_invocation(
    stage: &'static Stage,
) -> Result<(), Unavailable> {
    let mut config = Config::acting();
    for (name, unit) in
        [("worker", SLEEPER), ("stopped", SLEEPER), ("disabled", SLEEPER), ("failed", SLEEPER), ("slow", SLOW)]
    {
        config = config.service(name, unit, "");
    }
    let node = Node::healthy_with(stage, &config)?;
    driver::put(&node)?;
    let run = |unit: &str| node.unit(&format!("{unit}.service")).run().to_owned();
    let worker = order(&node, "worker", 0, &run("worker"));

    // Other users cannot connect to the socket or replace it.
    for user in ["zeta-otto", "zeta-bft-otto", "zeta-bft-page"] {
        let reply = node.exec_as(user, &[PROGRAM, "say", SOCKET, &worker]);
        assert!(!reply.ok() && reply.out.is_empty() && reply.err.contains("Permission denied"), "{user}: {reply}");
        assert!(!node.exec_as(user, &["rm", "-f", SOCKET]).ok(), "{user} takes the socket away");
    }
    assert!(!node.exec_as("zeta-bft-warden", &["rm", "-f", SOCKET]).ok(), "the warden takes the socket away");

    // The executor must refuse malformed requests.
    let with_argv = worker.replacen('{', "{\"argv\":[\"/bin/sh\"],", 1);
    let too_long = worker.replacen("worker", &"w".repeat(100_000), 1);
    for line in ["", "{}", "restart worker.service", &with_argv, &worker.replace("CRASH", "ENVIRONMENT"), &too_long] {
        let reply = send(&node, line);
        assert!(!reply.out.contains("done"), "{line}: {reply}");
    }
    // The executor must refuse subjects and repair steps that are not in root's configuration.
    untouched(&node, &order(&node, "nobody", 0, &run("worker")), "no step 1 of nobody");
    untouched(&node, &order(&node, "worker", 9, &run("worker")), "no step 10 of worker");
    untouched(&node, &order(&node, "dbus", 0, &run("dbus")), "no step 1 of dbus");
    // The executor must refuse a request for another invocation or boot than the current one.
    untouched(&node, &order(&node, "worker", 0, UNKNOWN_ID), "has restarted");
    untouched(&node, &with_time(&worker.replace(&boot(&node), UNKNOWN_ID), clock::now()), "has restarted");
    // The executor must refuse timestamps that are too old or in the future.
    let now = clock::now();
    for at in [now - Duration::from_secs(6), now + Duration::from_secs(3600)] {
        untouched(&node, &with_time(&worker, at), "expired");
    }
    // The executor must refuse a request with a different policy digest.
    unwilling(&node, &worker.replace(&policy(&node), &UNKNOWN_ID.repeat(2)), "configuration");
    // The executor must not touch units that the operator controls: stopped, disabled, with a pending job, or stopped
    // after a failure.
    node.sh("systemctl stop stopped.service; systemctl disable disabled.service").expect_ok();
    untouched(&node, &order(&node, "stopped", 0, &run("stopped")), "operator");
    untouched(&node, &order(&node, "disabled", 0, &run("disabled")), "operator");
    node.ask(&["systemctl", "restart", "--no-block", "slow.service"]);
    node.await_until("it starts", || node.unit("slow.service").get("ActiveState") == "activating");
    untouched(&node, &order(&node, "slow", 0, &run("slow")), "job");
    node.ask(&["zeta-bft", "hold", "failed", "--reason", "test"]);
    node.signal("failed.service", "KILL");
    node.await_until("it failed", || node.unit("failed.service").get("ActiveState") == "failed");
    node.ask(&["systemctl", "stop", "failed.service"]);
    untouched(&node, &order(&node, "failed", 0, &run("failed")), "operator");

    let started = |name: &str| node.starts(&format!("{name}.service"));
    node.holds_for(WATCH / 2, "nothing was started", || {
        ["worker", "stopped", "disabled", "failed"].iter().all(|name| started(name) == 1) && started("slow") <= 2
    });
    // Send the valid request. The executor must accept it, but only once.
    let before = node.unit("worker.service");
    let worker = with_time(&worker, clock::now());
    let reply = send(&node, &worker);
    assert!(reply.ok() && reply.out.starts_with("{\"begun\":{}}\n{\"done\""), "{reply}");
    assert!(node.unit("worker.service").runs() && node.unit("worker.service").run() != before.run());
    untouched(&node, &with_time(&worker, clock::now()), "has restarted");
    assert_eq!(started("worker"), 2);
    Ok(())
}

fn the_executor_refuses_every_request_in_observe_mode(stage: &'static Stage) -> Result<(), Unavailable> {
    let config = Config::observing().service("worker", SLEEPER, "");
    let node = Node::healthy_with(stage, &config)?;
    driver::put(&node)?;
    let run = node.unit("worker.service").run().to_owned();
    unwilling(&node, &order(&node, "worker", 0, &run), "observe mode");
    assert_eq!(node.unit("worker.service").run(), run);
    Ok(())
}

fn a_stopped_executor_stays_stopped_and_the_warden_pages(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::acting().service("worker", SLEEPER, ""))?;
    let budget = node.quorum().subject("worker")["budget"].clone();
    node.ask(&["systemctl", "stop", "zeta-bft-hand.socket", "zeta-bft-hand.service"]);

    // Restarting the warden, by hand or after a crash, must not start the stopped executor.
    node.ask(&["systemctl", "restart", "zeta-bft-warden.service"]);
    let warden = node.unit("zeta-bft-warden.service");
    node.signal("zeta-bft-warden.service", "KILL");
    node.await_replaced("zeta-bft-warden.service", &warden);
    node.await_until("only the executor is missing", || {
        node.quorum().notes() == "the executor is stopped, so nothing is repaired"
    });

    let old = node.unit("worker.service");
    node.signal("worker.service", "KILL");
    let pages =
        |node: &Node| node.exec(&["journalctl", "-q", "-u", "zeta-bft-warden.service", "-g", "cause=\"not_asked\""]);
    node.await_until("a page is sent", || pages(&node).ok());
    for unit in ["zeta-bft-hand.service", "zeta-bft-hand.socket"] {
        assert_eq!(node.unit(unit).get("ActiveState"), "inactive", "something started {unit} again");
    }

    let finding = "zeta-bft-hand.service: the executor is stopped";
    node.await_until("doctor says so", || node.exec(&["zeta-bft", "doctor"]).out.contains(finding));

    node.ask(&["systemctl", "start", "zeta-bft.target"]);
    node.await_replaced("worker.service", &old);
    node.await_state("worker", "healthy");
    let spent = |budget: &serde_json::Value| budget.as_u64().expect("a number");
    assert_eq!(spent(&node.quorum().subject("worker")["budget"]) + 1, spent(&budget), "one repair was done");
    node.verify();
    Ok(())
}

/// Kills a unit's main process and returns the time until it runs again.
#[track_caller]
fn repaired_in(node: &Node, unit: &str) -> Duration {
    let old = node.unit(unit);
    node.signal(unit, "KILL");
    let began = clock::now();
    node.await_replaced(unit, &old);
    clock::now().saturating_since(began)
}

fn a_flood_of_refused_requests_blocks_no_repair_and_undoes_no_stop(stage: &'static Stage) -> Result<(), Unavailable> {
    let config = Config::drilling().service("worker", SLEEPER, "exit0 = \"fault\"");
    let node = Node::healthy_with(stage, &config)?;
    driver::put(&node)?;
    node.ask(&["systemctl", "start", "polkit.service"]);
    let polkit = node.unit("polkit.service");
    let bus = node.unit("dbus.service");

    node.ask(&["systemd-run", "--quiet", "--unit=flood", "--uid=zeta-otto", PROGRAM, "flood", "150000"]);
    let cpu = |unit: &Unit| node.ask(&["cat", &format!("/proc/{}/stat", unit.pid())]);
    let idle = cpu(&polkit);
    node.await_until("polkit is busy", || cpu(&polkit) != idle);

    let words = ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];
    let call =
        [&["timeout", "10", "busctl", "call"], &words[..], &["RestartUnit", "ss", "dbus.service", "fail"]].concat();
    let began = clock::now();
    let refused = node.exec_as("zeta-otto", &call);
    println!("under a flood polkit's answer took {:?} ({})", clock::now().saturating_since(began), refused.code);
    assert!(!refused.ok());

    let mut took = Vec::new();
    for _ in 0..5 {
        took.push(repaired_in(&node, "worker.service"));
        node.await_state("worker", "healthy");
    }
    let raced = race(&node, 30);
    println!("under a flood: repairs took {took:?}; {raced}");
    raced.assert_the_operator_won(6);

    assert!(node.unit("flood.service").runs(), "the flood had ended by itself");
    node.ask(&["systemctl", "stop", "flood.service"]);
    assert_eq!(node.unit("dbus.service").run(), bus.run(), "an unauthorised restart was carried out");
    node.await_healthy();
    node.verify();
    Ok(())
}

fn a_flood_of_forged_signals_blocks_no_repair(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", SLEEPER, ""))?;
    driver::put(&node)?;
    let unit = "/org/freedesktop/systemd1/unit/worker_2eservice";
    node.ask(&["systemd-run", "--quiet", "--unit=forger", "--uid=zeta-otto", PROGRAM, "forge", unit, "1000000"]);
    let heard = || {
        let of_hand = ["journalctl", "-q", "-u", "zeta-bft-hand.service", "-g", "signal that is not from systemd"];
        node.exec(&of_hand)
    };
    node.await_until("the executor logs the forged signals", || heard().ok());
    let mut took = Vec::new();
    for _ in 0..5 {
        took.push(repaired_in(&node, "worker.service"));
        node.await_state("worker", "healthy");
    }
    println!("under a flood of forged signals repairs took {took:?}");
    assert!(node.unit("forger.service").runs(), "the flood had ended by itself");
    node.ask(&["systemctl", "stop", "forger.service"]);
    // The executor must log its warning about forged D-Bus signals at most once a minute.
    assert!(heard().out.lines().count() <= 3, "{}", heard().out);
    node.await_healthy();
    node.verify();
    Ok(())
}

fn repairs_need_no_polkit(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", SLEEPER, ""))?;
    node.ask(&["systemctl", "start", "polkit.service"]);
    node.signal("polkit.service", "STOP");
    let frozen = repaired_in(&node, "worker.service");
    node.await_state("worker", "healthy");
    node.sh("systemctl kill -s KILL polkit.service; systemctl mask --now --runtime polkit.service").expect_ok();
    let gone = repaired_in(&node, "worker.service");
    println!("with polkit stopped a repair took {frozen:?}, without it {gone:?}");
    node.await_healthy();
    assert_eq!(node.intents("worker"), 2);
    node.verify();
    Ok(())
}

fn a_killed_or_hung_executor_loses_no_repair(stage: &'static Stage) -> Result<(), Unavailable> {
    let node = Node::healthy_with(stage, &Config::drilling().service("worker", SLEEPER, ""))?;
    let hand = "zeta-bft-hand.service";
    repaired_in(&node, "worker.service");
    node.await_state("worker", "healthy");
    for signal in ["KILL", "STOP"] {
        node.signal(hand, signal);
        let took = repaired_in(&node, "worker.service");
        println!("after SIG{signal} to the executor a repair took {took:?}");
        node.await_state("worker", "healthy");
    }
    assert!(node.unit(hand).runs());
    let starts = node.starts("worker.service");
    assert_eq!(starts, 4, "three faults are three restarts");
    node.verify();
    Ok(())
}
