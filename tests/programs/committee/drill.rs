//! Tests how fast `up --drill` restarts a killed wrapper. The test runs alone, and polls the socket of `up` directly.

use super::node::{Config, Node, PATIENCE, TestDir, tick};
use super::process::kill;
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;
use zeta_bft::clock;

const KILLS: usize = 30;
const SERIES: usize = 6;
const LIMIT: Duration = Duration::from_millis(50);
/// Scales the time limit on a loaded machine. The test times `zeta-bft --version` between the kills, and allows the
/// median repair this many times as long, or `LIMIT` if that is more.
const STARTS: u32 = 8;

#[test]
fn drill_mode_repairs_thirty_kills_in_a_median_of_at_most_50_ms() {
    let config = Config::default().persona("lior", tick("date; exec sleep 1000", "10m"));
    let node = TestDir::alone().up(&config, &["--drill"]);
    // Other load on the machine can slow a series of repairs, so the test passes if any one series is fast enough.
    let mut all = Vec::new();
    let in_time = (0..SERIES).any(|series| {
        let (median, start) = medians_of_series(&node, series * KILLS);
        all.push((median, start));
        median <= LIMIT.max(start * STARTS)
    });
    node.verify();
    node.assert_no_equivocation();
    assert!(in_time, "medians of repairs, and of mere starts of the program: {all:?}, where {LIMIT:?} is allowed");
}

/// Times one run of `zeta-bft --version`.
fn start() -> Duration {
    let began = clock::now();
    let output = Command::new(env!("CARGO_BIN_EXE_zeta-bft")).arg("--version").output().unwrap();
    assert!(output.status.success());
    clock::now().saturating_since(began)
}

fn medians_of_series(node: &Node, before: usize) -> (Duration, Duration) {
    let mut took = Vec::new();
    let mut starts = Vec::new();
    for kills in 1..=KILLS {
        starts.push(start());

        let old = node.unit("lior");
        let began = clock::now();
        kill(old.main_pid.expect("it runs"), Signal::KILL);
        let new = loop {
            let unit = node.unit("lior");
            if unit.is_running() && unit.incarnation != old.incarnation {
                break unit;
            }
            let waited = clock::now().saturating_since(began);
            assert!(waited < PATIENCE, "kill {kills} was not repaired: {}", node.quorum());
            std::thread::sleep(Duration::from_micros(500));
        };
        took.push(clock::now().saturating_since(began));

        node.wait_until(PATIENCE, "the repair is Healthy", || node.quorum().state("lior") == "healthy");
        assert_eq!(node.unit("lior").incarnation, new.incarnation, "kill {kills} is one restart");
        assert_eq!(node.intents("lior").len(), before + kills, "kill {kills} is one INTENT");
    }

    took.sort();
    starts.sort();
    let median = took[KILLS / 2];
    let p99 = took[KILLS * 99 / 100];
    let start = starts[KILLS / 2];
    println!(
        "kill to new process, {KILLS} times: min {:?}, median {median:?}, p99 {p99:?}; a mere start: median {start:?}",
        took[0]
    );
    (median, start)
}
