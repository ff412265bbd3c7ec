//! A deterministic simulator that runs the real state machines on one virtual node and injects faults.
//!
//! A seed determines the committee, a policy with short deadlines, any faulty agents, the network conditions and a
//! fault schedule. The [`invariants`] are checked after every step, and once the faults stop the node must recover. A
//! failing seed prints its replay command and the smallest part of its schedule that still fails.
//!
//! [`outcomes`] runs the same world with default timings for hours or days. [`shown`] checks rule L5 over arbitrary states,
//! and [`incidents`] rule L6 over sequences of faults. [`seal`] checks the kernel against random proposals.
//! [`messages`] checks what the operator was last told about faults that come and go.
//! [`advice`] follows the advice in pages.
//!
//! Most seeds use cheap symbolic [`signatures`]; one in 16 of the first 10,000 uses Ed25519, and fewer after that.
//! `--profile sim` optimises the simulator. Without it, the slow tests are ignored and fewer seeds run.
//!
//! * `ZETA_BFT_SEED=123` runs one seed and prints its log. `ZETA_BFT_CUT='keep=3,5 honest calm heal=4000'` runs only
//!   part of that seed's plan.
//! * `ZETA_BFT_SEEDS=20000` sets the number of seeds, `ZETA_BFT_FIRST=1000` the first one, and
//!   `ZETA_BFT_PROGRESS=10000` the interval of progress reports.

mod actors;
mod advice;
mod agents;
mod campaign;
mod claims;
mod cli;
mod cut;
mod incidents;
mod invariants;
mod journal;
mod k3s;
mod list;
mod messages;
mod network;
mod outcomes;
mod probes;
mod runbooks;
mod schedule;
mod seal;
mod shown;
mod signatures;
mod systemd;
mod transitions;
mod world;
mod wrapper;

use campaign::{replay_line, run_all, run_to_end};
use cut::{Cut, shrink, shrink_with};
use schedule::{ED25519_EVERY, Fault, Plan, foreign};
use transitions::Seen;
use world::World;
use zeta_bft_core::protocol::statement::StateName;

const SEEDS: u64 = if cfg!(debug_assertions) { 50 } else { 300 };
/// A run with at least this many seeds must cover every state, every transition and every attack's expected outcomes.
const FULL: u64 = 10_000;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is no number")))
}

/// Runs one seed and prints its log.
fn replay(seed: u64) {
    let cut: Cut = std::env::var("ZETA_BFT_CUT").unwrap_or_default().parse().expect("ZETA_BFT_CUT is a cut");
    let plan = Plan::hostile(seed).cut(&cut);
    for (place, (at, fault)) in plan.faults.iter().enumerate() {
        println!("fault {place} at {at:.1?}: {fault:?}");
    }
    let mut world = World::new(seed, plan);
    world.log = Some(Vec::new());
    let run = run_to_end(seed, world);
    println!("seed {seed}: {} steps, {} acts, {} ms\n{}", run.steps, run.acts, run.virtual_ms, run.transitions.table());
    assert_eq!(run.violation, None);
}

#[test]
fn hostile_schedules_break_no_safety_rule() {
    if let Some(seed) = number("ZETA_BFT_SEED") {
        return replay(seed);
    }

    let first = number("ZETA_BFT_FIRST").unwrap_or(0);
    let seeds = number("ZETA_BFT_SEEDS").unwrap_or(SEEDS);
    let totals = run_all(first, seeds, number("ZETA_BFT_PROGRESS"));
    println!("{}\n{}\n{}", totals.transitions.table(), Seen::never(), totals.summary());
    println!("what befell the actors' statements\n{}", totals.fates.table());
    println!("states {:?}\naborts {:?}", totals.states, totals.aborts);

    for (seed, violation) in totals.broken.iter().take(3) {
        let (cut, run) = shrink(*seed, violation);
        println!("shrunk: {}", replay_line(*seed, &cut, &run.violation.unwrap_or_default()));
        for (at, fault) in Plan::hostile(*seed).cut(&cut).faults {
            println!("    {at:.1?}: {fault:?}");
        }
    }

    let lines: Vec<_> =
        totals.broken.iter().map(|(seed, violation)| replay_line(*seed, &Cut::default(), violation)).collect();
    assert!(lines.is_empty(), "{} of {seeds} seeds broke a rule:\n{}", lines.len(), lines.join("\n"));
    assert_eq!(totals.transitions.unlisted(), Vec::<String>::new(), "the list of transitions is wrong");

    if seeds >= FULL {
        assert_eq!(totals.transitions.missing(), Vec::<String>::new(), "no seed took these transitions");
        assert_eq!(totals.fates.missing(), Vec::<String>::new(), "these actors never reached their aim");
        for state in StateName::ALL {
            assert!(totals.states.contains_key(state.as_str()), "no seed was seen in the state {state}");
        }
        assert!(totals.states.contains_key("idle agent"), "no agent became idle");
        for rollback in cli::Rollback::ALL.map(cli::Rollback::as_str) {
            assert!(totals.states.contains_key(rollback), "no seed reached `{rollback}`");
        }
        for why in ["other_incarnation", "unit_unseen", "nobody acts"] {
            assert!(totals.aborts.contains_key(why), "no repair was aborted for {why}: {:?}", totals.aborts);
        }

        // Enough seeds must have used real Ed25519 signatures instead of the cheap stand-in. Higher seeds do so less
        // often, so check this only if the run starts at seed 0.
        let enough = first > 0 || totals.ed25519 >= 500;
        assert!(enough, "{} seeds signed by Ed25519, fewer than 500", totals.ed25519);
    }
}

#[test]
fn the_same_seed_always_gives_the_same_trace() {
    let trace = |seed: u64, words: bool| {
        let mut world = World::new(seed, Plan::hostile(seed));
        world.hash_debug_text = words;
        let run = run_to_end(seed, world);
        (run.trace, run.steps)
    };
    for seed in [3, 17, 90_001, ED25519_EVERY * 7] {
        let first = trace(seed, true);
        let second = trace(seed, true);
        assert_eq!(first, second, "seed {seed}");
        let brief = trace(seed, false);
        assert_eq!(first.1, brief.1, "seed {seed}: hashing changes nothing");
        assert_ne!(first.0, brief.0, "seed {seed}: every word is hashed");
    }
    assert_ne!(trace(3, true), trace(4, true));
}

#[test]
fn a_failing_schedule_shrinks_to_the_faults_that_matter() {
    // Create a failure for the shrinker to work on, by treating any repair of the plain unit as a violation.
    let run = |seed: u64, cut: &Cut| {
        let mut world = World::new(seed, Plan::hostile(seed).cut(cut));
        world.checker.untouchable = Some(foreign());
        run_to_end(seed, world)
    };
    let mut shown = 0;
    for seed in (0..300).filter(|seed| Plan::hostile(*seed).faults.len() > 6) {
        let Some(violation) = run(seed, &Cut::default()).violation else { continue };
        let (cut, shrunk) = shrink_with(Plan::hostile(seed), |cut| run(seed, cut), &violation);
        assert!(shrunk.violation.is_some_and(|what| what.starts_with("planted: ")), "seed {seed}");
        let left = Plan::hostile(seed).cut(&cut).faults;
        let matters = |fault: &Fault| format!("{fault:?}").contains(schedule::FOREIGN);
        assert!(left.len() <= 2 && left.iter().all(|(_, fault)| matters(fault)), "seed {seed}, {cut}: {left:?}");
        assert_eq!(cut.to_string().parse::<Cut>(), Ok(cut), "what is printed can be run");
        shown += 1;
        if shown == 2 {
            return;
        }
    }
    panic!("no schedule had the foreign unit repaired");
}
