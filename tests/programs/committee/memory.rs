//! The daemons stop growing once their bounded histories are full.

use super::rollback::{GOOD, publish};
use rustix::process::Signal;
use std::fs;
use testkit::committee::{Config, Node, PATIENCE, TestDir, lines_in};
use testkit::process::kill;

/// The warden's receipts, which take the longest to fill, hold this many repairs.
const WARM_UP: usize = 256;
const REPAIRS: usize = 64;
const CHECKS: usize = 256;
/// The allocator may take a step in one window, but a leak shows in all.
const MAX_WINDOWS: usize = 6;
const MAX_BYTES_PER_REPAIR: usize = 512;
const MAX_BYTES_PER_CHECK: usize = 16;

fn anonymous_bytes(pid: u32) -> usize {
    let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).expect("the daemon still runs");
    let kib = rollup.lines().find_map(|line| line.strip_prefix("Anonymous:")?.trim().strip_suffix(" kB"));
    kib.unwrap().parse::<usize>().unwrap() * 1024
}

/// Each daemon must have one `window` of repetitions in which it grows by at most `max_bytes` for each.
fn assert_flat(daemons: &[u32], max_bytes: usize, window: usize, repeat: impl Fn(usize)) {
    let mut least_growth = vec![usize::MAX; daemons.len()];
    for _ in 0..MAX_WINDOWS {
        let before: Vec<_> = daemons.iter().copied().map(anonymous_bytes).collect();
        repeat(window);
        for ((least, before), pid) in least_growth.iter_mut().zip(before).zip(daemons) {
            *least = (anonymous_bytes(*pid).saturating_sub(before) / window).min(*least);
        }

        if least_growth.iter().all(|bytes| *bytes <= max_bytes) {
            return;
        }
    }
    panic!("the daemons grow by at least {least_growth:?} bytes each time");
}

fn repair(node: &Node, times: usize) {
    for _ in 0..times {
        let old = node.unit("lior");
        kill(node.pid("lior"), Signal::KILL);
        node.wait_replaced("lior", &old);
        node.wait_until(PATIENCE, "the repair has ended", || node.quorum().state("lior") == "healthy");
    }
}

#[test]
fn the_warden_and_an_agent_do_not_grow_with_further_repairs() {
    let config = Config::default().with("[policy]\nheartbeat = '100ms'\nping = '100ms'\n");
    let node = TestDir::new().up(&config, &["--drill"]);
    let daemons = [node.warden().unwrap(), node.pid("otto/agent")];
    repair(&node, WARM_UP);

    assert_flat(&daemons, MAX_BYTES_PER_REPAIR, REPAIRS, |times| repair(&node, times));
}

#[test]
fn a_quiet_wrapper_does_not_grow_with_further_checks() {
    // glibc's caches of freed blocks take thousands of checks to fill, and look like a leak until then.
    let dir = TestDir::new().with_variable("GLIBC_TUNABLES", "glibc.malloc.tcache_count=0:glibc.malloc.mxfast=0");
    let checks = dir.file("checks");
    publish(dir.path(), "claude", "1.0.0", GOOD);
    let options = format!(
        "harness = 'claude'\nprogram = '{}'\nworking_dir = '{}'\nbrief = true\nquiet_interval = '4h'\n\
         tick_interval = '10ms'\nprobe = ['/bin/sh', '-c', 'echo >>checks']\n",
        dir.file("claude"),
        dir.path().display()
    );
    let node = dir.up(&Config::default().persona("lior", options), &[]);

    let check = |times| {
        let wanted = lines_in(&checks) + times;
        node.wait_until(PATIENCE, "the wrapper has checked its CLI", || lines_in(&checks) >= wanted);
    };
    assert_flat(&[node.pid("lior")], MAX_BYTES_PER_CHECK, CHECKS, check);
}
