//! Shows the kernel's seal: the warden's proposers are replaced by one that calls the kernel at random, and the safety
//! rules must still hold. Rules that the proposers answer for, such as liveness and the choice of a step, are not checked.
//!
//! The warden's reactions to its inputs stay, because they cannot be told from further random calls.

mod proposer;

use crate::runbooks::{random_move, random_setup};
use crate::schedule::Plan;
use crate::world::World;
use std::ops::Range;
use std::time::Duration;
use testkit::protocol::runbook_node::{Move, Node};
use testkit::rng::Rng;
use zeta_bft_core::protocol::policy::Mode;

/// One seed for every `share` of the main simulation's, or only `ZETA_BFT_SEED`.
fn seeds(share: u64, least: u64) -> Range<u64> {
    let count = (crate::number("ZETA_BFT_SEEDS").unwrap_or(crate::SEEDS) / share).max(least);
    crate::number("ZETA_BFT_SEED").map_or(0..count, |seed| seed..seed + 1)
}

/// A run says little unless the proposer got some actions through, and met each kind of refusal.
fn assert_reached(seeds: &Range<u64>, answers: &[&str]) {
    let reached = proposer::answers();
    println!("seeds {seeds:?}: the kernel answered {reached:?}");
    for answer in answers {
        assert!(seeds.clone().count() == 1 || reached.contains_key(*answer), "no seed got the answer {answer}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn random_proposals_of_steps_break_no_safety_rule() {
    let seeds = seeds(25, 100);
    let mut acts = 0;
    for seed in seeds.clone() {
        // A warden allows no retry in its first minute.
        let delay = Duration::from_secs(if seed % 4 == 0 { 61 } else { 0 });
        let mut plan = Plan::hostile(seed);
        plan.faults.iter_mut().for_each(|(at, _)| *at += delay);
        plan.heal_at += delay;

        let mut world = World::new(seed, plan);
        world.step_machine = proposer::start(seed);
        world.checker.judges_proposers = false;

        // The checks of the recovery begin at `heal_at`.
        world.run_for(world.plan.heal_at.saturating_sub(Duration::from_millis(1)));
        assert_eq!(world.checker.violation, None, "ZETA_BFT_SEED={seed}");
        acts += world.checker.acts;
    }

    println!("{acts} steps ran");
    let refusals = ["NotEnoughVendors", "NoFault", "Busy", "Operator", "NoSuchStep", "Budget", "CoolDown", "OtherMode"];
    assert_reached(&seeds, &[&["step", "retry", "would act"][..], &refusals].concat());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn random_proposals_of_runbooks_break_no_safety_rule() {
    const PER_DAY: usize = 3;
    let seeds = seeds(200, 25);
    for seed in seeds.clone() {
        let mut rng = Rng::new(seed);
        let mut setup = random_setup(&mut rng);
        setup.has_pager = false;
        // Preventive runbooks have a limit of their own, also on a node without one.
        setup.policy.node_per_day = setup.fault.is_some().then_some(PER_DAY as u32);

        let mut node = Node::new(setup);
        node.step_machine = proposer::start(seed);
        node.history.skips_proposers_rules = true;

        // An order costs no budget, and a release renews it.
        let has_orders = seed % 2 == 0;
        let is_allowed = |next: &Move| has_orders || !matches!(next, Move::OrderRun(_) | Move::Release | Move::Hold);
        let random = (0..200).map(|_| random_move(&mut rng)).filter(is_allowed);
        for next in [Move::Break].into_iter().chain(random) {
            node.play(&[next]);
            assert_eq!(node.history.violation, None, "ZETA_BFT_SEED={seed}");
        }

        let runs_of = |name: &str| node.history.executed.iter().filter(|it| **it == format!("run {name}")).count();
        let runs = node.setup.runbooks.iter().map(|(runbook, _)| runs_of(&runbook.name));
        let repairs = if node.setup.fault.is_some() {
            runs.sum::<usize>() + node.history.steps.len()
        } else {
            runs.max().unwrap()
        };
        let limit = if node.setup.policy.mode == Mode::Act { PER_DAY } else { 0 };
        assert!(has_orders || repairs <= limit, "ZETA_BFT_SEED={seed}: S6: {:?}", node.history.executed);
    }

    let refusals = ["NotEnoughVendors", "NoOrder", "NothingToUndo", "Busy", "Budget", "PreventiveLimit", "CoolDown"];
    assert_reached(&seeds, &[&["runbook", "undo", "order"][..], &refusals].concat());
}
