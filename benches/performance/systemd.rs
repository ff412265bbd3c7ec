//! Measures how long a restart takes on a node booted with systemd.
//!
//! The compared services (contestants) are sent SIGKILL or SIGSTOP in turn, on one node. A repair is timed from just
//! before the signal to `ExecMainStartTimestampMonotonic`.
//!
//! | Contestant | Restarted by |
//! |---|---|
//! | `restart-0` | systemd, with `RestartSec=0` |
//! | `floor` | a root process that calls `RestartUnit` as soon as systemd reports the failure, without quorum, journal or recheck |
//! | `floor, wrapper's settings` | the same, for a copy of the wrapper's unit file |
//! | `unit` | zeta-bft; the unit is the same as `floor`'s |
//! | `wrapper` | zeta-bft; a persona's unit as shipped |
//! | `watchdog` | systemd, with a `WatchdogSec=` of a hang's `patience`, and `RestartSec=0` |

use crate::driver::Trial;
use crate::idle::{serf_members, start_serf};
use crate::local::{PATIENCE, Process, rest_before_hang, signal};
use crate::table::{Table, median, quantile};
use rustix::process::Signal;
use std::fs;
use std::time::Duration;
use testkit::system::lab::{Unavailable, await_true};
use testkit::system::node::{Config, Node};
use testkit::system::stage::Stage;
use zeta_bft_core::protocol::policy::Timing;
use zeta_bft_core::protocol::statement::ReceiptKind;
use zeta_bft_host::clock;

/// This program's path inside the node.
pub const DRIVER: &str = "/usr/local/bin/zeta-bft-bench";

pub fn measure(stage: &'static Stage, table: &mut Table) -> Result<(), Unavailable> {
    let node = set_up(stage)?;
    let stops = crate::trials("ZETA_BFT_STOPS", 15);
    let trials = drive(&node, crate::trials("ZETA_BFT_KILLS", 50), stops);
    node.verify();
    print_stages(&node, &trials);

    let time =
        |fault: &str, name: &str| median(trials.iter().filter(|trial| trial.is(fault, name)).map(Trial::total_ms));
    let peer = |fault: &str, name: &'static str| (name, time(fault, name));
    let wrapper = time("kill", "wrapper");
    table.ratio("Kill to new wrapper, systemd", "ms", wrapper, peer("kill", "floor"), Some(1.41));
    table.ratio("The same", "ms", wrapper, peer("kill", "floor, wrapper's settings"), None);
    table.ratio("Kill to new plain unit, systemd", "ms", time("kill", "unit"), peer("kill", "floor"), None);

    let hang = time("stop", "wrapper");
    table.ratio("Hang to new wrapper, systemd", "ms", hang, peer("stop", "watchdog"), None);
    let serf = start_serf()?;
    let noticed = median((0..stops).map(|_| detection_ms(&serf[2])));
    table.ratio("The same", "ms", hang, ("serf notices a hang", noticed), Some(0.45));
    Ok(())
}

/// The time from stopping a serf agent until another lists it as failed.
fn detection_ms(agent: &Process) -> f64 {
    rest_before_hang();
    let sent = clock::now();
    signal(agent.pid(), Signal::STOP);
    let has_failed = await_true(PATIENCE, || serf_members("failed") == 1);
    let time = clock::now().saturating_since(sent);

    signal(agent.pid(), Signal::CONT);
    assert!(has_failed, "serf did not notice the hang");
    assert!(await_true(PATIENCE * 2, || serf_members("alive") == 3), "the serf agent did not rejoin");
    time.as_secs_f64() * 1000.0
}

/// Kills each contestant `kills` times, and stops each `stops` times.
pub fn drive(node: &Node, kills: usize, stops: usize) -> Vec<Trial> {
    let command = [DRIVER, "drive", &kills.to_string(), &stops.to_string()];
    let done = node.machine.exec_within(Duration::from_secs(3600), &command);
    done.expect_ok().lines().map(|line| serde_json::from_str(line).expect("a trial")).collect()
}

pub fn install_driver(node: &Node) -> std::io::Result<()> {
    let place = node.machine.file(DRIVER);
    fs::create_dir_all(place.parent().unwrap_or(&place))?;
    fs::copy(std::env::current_exe()?, &place).map(drop)
}

pub fn set_up(stage: &'static Stage) -> Result<Node, Unavailable> {
    let service = |restart: &str| {
        format!("[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sleep infinity\n{restart}\n")
    };
    let config = Config::drilling().ticking_every("60s").service("bench", &service("Restart=no"), "");
    let node = Node::healthy_with(stage, &config)?;

    install_driver(&node)?;

    let like_wrapper = include_str!("../../deploy/systemd/zeta-otto.service")
        .replace("/usr/bin/zeta-bft wrap --persona otto", &format!("{DRIVER} feed"))
        .replace("wrap-otto", "wrap-floor");
    let patience = Timing::default().hang.patience.as_millis();
    let watchdog = service(&format!("Type=notify\nWatchdogSec={patience}ms\nRestart=always\nRestartSec=0"))
        .replace("/bin/sleep infinity", &format!("{DRIVER} feed"));
    let units = [
        ("restart-0", service("Restart=always\nRestartSec=0")),
        ("floored", service("Restart=no")),
        ("floored-wrapper", like_wrapper),
        ("floor", format!("[Service]\nExecStart={DRIVER} floor floored.service\n")),
        ("floor-wrapper", format!("[Service]\nExecStart={DRIVER} floor floored-wrapper.service\n")),
        ("watchdog", watchdog),
    ];
    for (name, unit) in &units {
        fs::write(node.machine.file(&format!("/etc/systemd/system/{name}.service")), unit)?;
    }

    // Test nodes count starts with an `ExecStartPre=` line. Remove that line, because it would slow only the units that
    // zeta-bft repairs.
    let uncount = "cd /etc/systemd/system && rm ./*.d/counted.conf && sed -i '/^ExecStartPre=/d' bench.service";
    let names = units.map(|(name, _)| name).join(" ");
    node.sh(&format!("{uncount} && systemctl daemon-reload && systemctl start {names}")).expect_ok();

    node.await_healthy();
    Ok(node)
}

/// Prints the median time of each repair stage. The time of the INTENT record comes from the warden's journal, and the
/// other times come from systemd.
fn print_stages(node: &Node, trials: &[Trial]) {
    let suspended = clock::now().saturating_since(clock::monotonic());
    let intents = node.receipts().into_iter().filter(|receipt| receipt.kind == ReceiptKind::Intent);
    let intents: Vec<u64> = intents.map(|receipt| (receipt.at - suspended).as_nanos() / 1000).collect();

    println!("| Fault | Contestant | Trials | Exit seen | INTENT | Start job | Forked | Ready | Forked, p95 |");
    println!("|---|---|---|---|---|---|---|---|---|");

    let mut series: Vec<(&str, &str)> = trials.iter().map(|trial| (&*trial.fault, &*trial.name)).collect();
    series.sort_unstable();
    series.dedup();

    for (fault, name) in series {
        let mine = || trials.iter().filter(|trial| trial.is(fault, name));
        let stage = |at: &dyn Fn(&Trial) -> Option<u64>| {
            let time = median(mine().filter_map(|trial| Some(trial.ms_until(at(trial)?))));
            if time.is_nan() { String::new() } else { format!("{time:.1}") }
        };
        let stages = [
            stage(&|trial| Some(trial.exit_seen)),
            stage(&|trial| intents.iter().copied().find(|at| (trial.struck..trial.forked).contains(at))),
            stage(&|trial| Some(trial.job_began)),
            stage(&|trial| Some(trial.forked)),
            stage(&|trial| Some(trial.ready)),
        ];

        let slow = quantile(mine().map(Trial::total_ms), 0.95);
        println!("| {fault} | {name} | {} | {} | {slow:.1} |", mine().count(), stages.join(" | "));
    }
}
