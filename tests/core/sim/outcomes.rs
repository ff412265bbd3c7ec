//! Runs a node with default timings and budgets for hours or days, and judges only what its operator would see.
//!
//! The [`operator`] module draws the faults and the operator's own work, and the [`judge`] checks the four outcome
//! properties. The safety rules are checked as in every other simulation.
//!
//! * `ZETA_BFT_HOURS=72` sets the simulated time of each seed. A fault lasts for up to half of it.
//! * `ZETA_BFT_OUTCOME_SEEDS=20` sets the number of seeds, and `ZETA_BFT_FIRST` the first one.
//! * `ZETA_BFT_SEED=123` runs one seed and prints its log.

mod judge;
pub mod node;
mod operator;
mod scenarios;
mod status;

use crate::cli::Rollback;
use crate::{FULL, SEEDS, number};
use node::Node;
use operator::Operator;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::policy::Mode;

const HOURS: u64 = 2;
const FULL_SEEDS: u64 = 8;

fn is_full_run() -> bool {
    number("ZETA_BFT_SEEDS").unwrap_or(SEEDS) >= FULL
}

fn run(seed: u64, length: Duration) -> Node {
    let mode = if seed % 4 == 3 { Mode::Observe } else { Mode::Act };
    let mut node = Node::new(seed, mode);
    let mut operator = Operator::new(seed, length);

    while node.world.elapsed() < length && node.world.checker.violation.is_none() {
        operator.work(&mut node);
        node.advance();
    }
    node
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn overlapping_faults_end_repaired_or_paged() {
    let hours = number("ZETA_BFT_HOURS").unwrap_or(HOURS);
    let first = number("ZETA_BFT_FIRST").unwrap_or(0);
    let count = number("ZETA_BFT_OUTCOME_SEEDS").unwrap_or(if is_full_run() { FULL_SEEDS } else { 1 });
    let seeds = number("ZETA_BFT_SEED").map_or(first..first + count, |seed| seed..seed + 1);

    let mut failures = Vec::new();
    let mut reached: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in seeds.clone() {
        let node = run(seed, Duration::from_hours(hours));
        let violations = node.violations();
        let world = node.world;
        println!("seed {seed}: {:.0?}, {} repairs, violations {violations:?}", world.elapsed(), world.checker.acts);

        if !violations.is_empty() {
            failures.push(format!("ZETA_BFT_SEED={seed} ZETA_BFT_HOURS={hours}"));
        }
        for (fact, count) in world.states {
            *reached.entry(fact).or_default() += count;
        }
    }

    println!("reached {reached:?}");
    assert!(failures.is_empty(), "to replay, run this test with:\n{}", failures.join("\n"));
    if seeds.end - seeds.start >= FULL_SEEDS {
        for fact in [Rollback::Restored.as_str(), node::RESOLVED] {
            assert!(reached.contains_key(fact), "no seed reached `{fact}`");
        }
    }
}
