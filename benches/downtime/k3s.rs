//! Measures k3s's faults on the node with real pods. `k3s.sh` sets each node up, gives it the fault and times it.

use crate::report::{Outage, Row};
use std::thread;
use std::time::Duration;
use testkit::system::kube;
use testkit::system::lab::{Machine, Unavailable, run};
use testkit::system::node::PATIENCE;
use testkit::system::stage::Stage;

pub const FAULTS: [&str; 5] = ["k3s hang", "k3s empty key", "k3s bad edit", "k3s lost CNI", "k3s flushed iptables"];
/// Outlasts the grace after k3s's start.
const WARM_UP: Duration = Duration::from_secs(150);
/// `roll-back-config` saves its copy after 5 minutes of health.
const WARM_UP_FOR_EDIT: Duration = Duration::from_secs(400);
const SCRIPT: [&str; 2] = ["bash", "/opt/downtime/k3s.sh"];

pub fn measure(stage: &'static Stage, faults: &[&'static str], window: Duration) -> Result<Vec<Row>, Unavailable> {
    // Boot one node at a time, because a start needs far more CPU than a run.
    let start = |fault: &'static str, supervisor| {
        let machine = boot(stage, supervisor)?;
        Ok::<_, Unavailable>(thread::spawn(move || suffer(&machine, fault, window)))
    };
    let running = faults.iter().map(|fault| Ok((*fault, start(fault, "zeta-bft")?, start(fault, "systemd")?)));
    let running = running.collect::<Result<Vec<_>, Unavailable>>()?;

    let rows = running.into_iter().map(|(fault, with, without)| Row {
        fault,
        subject: "k3s",
        with: with.join().expect("the round ends"),
        without: without.join().expect("the round ends"),
        earlier: None,
    });
    Ok(rows.collect())
}

fn boot(stage: &'static Stage, supervisor: &str) -> Result<Machine<'static>, Unavailable> {
    let mut machine = stage.with_committee_under(&[&kube::layer(&stage.lab)?])?;
    machine.allow_containers();
    machine.boot()?;

    for directory in ["tests/kit/src/system/kube", "tests/node/system/cases/k3s_outages", "benches/downtime"] {
        let source = format!("{}/{directory}", testkit::repository().display());
        run(PATIENCE, &["cp", "-r", "--preserve=mode", &source, &machine.file("/opt").to_string_lossy()]).expect_ok();
    }
    machine.exec_within(PATIENCE * 10, &[&SCRIPT[..], &["set_up", supervisor]].concat()).expect_ok();
    Ok(machine)
}

fn suffer(machine: &Machine<'_>, fault: &str, window: Duration) -> Outage {
    thread::sleep(if fault == "k3s bad edit" { WARM_UP_FOR_EDIT } else { WARM_UP });
    let seconds = window.as_secs().to_string();
    let done = machine.exec_within(window + PATIENCE, &[&SCRIPT[..], &["measure", fault, &seconds]].concat());
    eprintln!("{fault}: {}", done.err);

    let duration = |text: &str| Duration::from_secs(text.parse().expect("a number of seconds"));
    let result = done.expect_ok();
    let words: Vec<_> = result.split_whitespace().collect();
    let page = words.get(2).zip(words.get(3)).map(|(delay, cause)| (duration(delay), (*cause).to_owned()));
    Outage { downtime: duration(words[0]), has_ended: words[1] == "works", page }
}
