//! Tests runbooks under random schedules of faults, dishonest agents, crashes and operator commands.

mod chains;
mod receipts;
mod scenarios;

use std::collections::BTreeSet;
use testkit::protocol::runbook_node::{Effect, Move, Node, Setup};
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::runbook::ChosenBy;

pub fn random_setup(rng: &mut Rng) -> Setup {
    use Effect::*;
    let effects =
        [(); 4].map(|()| *rng.pick(&[Fixes, Nothing, Nothing, Half, Half, Fails, Harms, Sticks, Inapplicable]));
    let mut setup = Setup::new(ChosenBy::Check, &effects).quick();
    setup.fault = *rng.pick(&[Some(FaultClass::Crash), Some(FaultClass::Environment), None]);
    setup.answers = [(); 3].map(|()| *rng.pick(&[Some("r0"), Some("r0"), Some("r0"), Some("r2"), Some("none")]));
    setup.policy.mode = if rng.chance(10) { Mode::Observe } else { Mode::Act };
    for (runbook, _) in &mut setup.runbooks {
        runbook.chosen_by = *rng.pick(&[ChosenBy::Check, ChosenBy::Check, ChosenBy::Models, ChosenBy::Operator]);
        runbook.preventive = setup.fault.is_none();
        runbook.undo.retain(|_| rng.chance(85));
    }
    setup
}

pub fn random_move(rng: &mut Rng) -> Move {
    use Move::*;
    let index = rng.index(4);
    let seconds = rng.below(8) as u32;
    let rare = [Heal, Stop, Hold, Lie, Silence, OrderRun(index), OrderUndo(index)];
    let disruptions = [Refuse, Lose, KillWarden, PowerCut, Break, Restart, Release, *rng.pick(&rare), *rng.pick(&rare)];
    let common =
        [Second, Second, Sync, SyncOne, Execute, Run(seconds), *rng.pick(&disruptions), *rng.pick(&disruptions)];
    *rng.pick(&common)
}

fn run(seed: u64) -> Node {
    let mut rng = Rng::new(seed);
    let mut node = Node::new(random_setup(&mut rng));
    let mut moves = Vec::new();
    let random = (0..120).map(|_| random_move(&mut rng));
    for next in [Move::Break].into_iter().chain(random).chain([Move::Restart, Move::Release]) {
        moves.push(next);
        node.play(&[next]);
        assert_eq!(node.history.violation, None, "ZETA_BFT_SEED={seed}: {moves:?}");
        assert!(node.is_in_known_state(), "ZETA_BFT_SEED={seed}: {moves:?}");
    }
    // A failed undo holds the subject, which pauses the rest of its chain until the operator releases it.
    let ends = (0..300).any(|_| {
        let is_held = !node.warden.0.view(node.now).holds.is_empty();
        let next = if is_held { Move::Release } else { Move::Run(1) };
        node.play(&[next]).warden.0.runbook_overview().transactions.is_empty()
    });
    assert!(ends, "ZETA_BFT_SEED={seed}: {:#?}", node.warden.0.runbook_overview());
    assert!(node.is_in_known_state() && node.history.violation.is_none(), "ZETA_BFT_SEED={seed}: {:?}", node.history);
    node
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn hostile_schedules_end_every_runbook_in_a_known_state() {
    if let Some(seed) = crate::number("ZETA_BFT_SEED") {
        return println!("{:#?}", run(seed).history);
    }
    // Run only a fiftieth as many seeds as the main simulation. Runbook seeds are slower, because ballots always carry
    // real signatures.
    let seeds = crate::number("ZETA_BFT_SEEDS").unwrap_or(crate::SEEDS).div_ceil(50);
    let facts: BTreeSet<_> = (0..seeds).flat_map(|seed| run(seed).history.facts).collect();
    println!("runbook seeds 0 to {} reached {facts:?}", seeds - 1);
    for fact in ["would run", "aborted", "interrupted", "kept", "left", "undone", "held", "no agreement", "chained"] {
        assert!(seeds < crate::FULL / 50 || facts.contains(fact), "no seed reached `{fact}`");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn the_same_seed_gives_the_same_runbook_state() {
    assert_eq!(run(1).fingerprint(), run(1).fingerprint());
    assert_ne!(run(1).fingerprint(), run(2).fingerprint());
}
