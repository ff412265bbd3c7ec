//! The daemons stop growing once their bounded histories are full.

use super::node::{Config, Node, PATIENCE, TestDir};
use super::process::kill;
use rustix::process::Signal;
use std::fs;

/// The warden's receipts, which take the longest to fill, hold this many repairs.
const WARM_UP: usize = 256;
const WINDOW: usize = 64;
/// The allocator may take a step in one window, but a leak shows in all.
const MAX_WINDOWS: usize = 6;
const MAX_BYTES_PER_REPAIR: usize = 512;

fn anonymous_bytes(pid: u32) -> usize {
    let rollup = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).expect("the daemon still runs");
    let kib = rollup.lines().find_map(|line| line.strip_prefix("Anonymous:")?.trim().strip_suffix(" kB"));
    kib.unwrap().parse::<usize>().unwrap() * 1024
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
    let config = Config::default().with("[policy]\nheartbeat = '100ms'\n[policy.crash]\nsettle = '200ms'\n");
    let node = TestDir::new().up(&config, &["--drill"]);
    let daemons = [node.warden().unwrap(), node.pid("otto/agent")];
    repair(&node, WARM_UP);

    let mut least_growth = [usize::MAX; 2];
    for _ in 0..MAX_WINDOWS {
        let before = daemons.map(anonymous_bytes);
        repair(&node, WINDOW);
        for ((least, before), pid) in least_growth.iter_mut().zip(before).zip(daemons) {
            *least = (anonymous_bytes(pid).saturating_sub(before) / WINDOW).min(*least);
        }

        if least_growth.iter().all(|bytes| *bytes <= MAX_BYTES_PER_REPAIR) {
            return;
        }
    }
    panic!("the warden and the agent grow by at least {least_growth:?} bytes for each repair");
}
