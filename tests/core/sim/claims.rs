//! Scripted scenarios that test repair speed and the effects of faulty agents or a damaged journal.

use crate::actors::{self, ActorChoice};
use crate::campaign::run_to_end;
use crate::k3s::K3sFault;
use crate::network::Weather;
use crate::schedule::{ExternalRestart, Fault, LIAR, Liars, Plan, foreign, k3s, persona};
use crate::systemd::{Fate, Responsiveness};
use crate::world::World;
use std::time::Duration;
use zeta_bft_core::protocol::policy::{Action, Consent, RungPolicy};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::SubjectName;

const S: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

/// A node that has run for six seconds without injected faults.
fn at_rest(seed: u64, plan: Plan) -> World {
    let mut world = World::new(seed, plan);
    world.run_for(6 * S);
    assert_eq!(world.checker.violation, None, "seed {seed}");
    world
}

/// Runs until the subject has no fault, and returns the time taken.
fn time_to_repair(world: &mut World, subject: &SubjectName, within: Duration) -> Duration {
    let mut waited = Duration::ZERO;
    while world.fault_of(subject).is_some() {
        assert!(waited < within, "{subject} is not repaired after {within:?}: {:?}", world.unfinished());
        world.run_for(5 * MS);
        waited += 5 * MS;
        assert_eq!(world.checker.violation, None);
    }
    waited
}

fn kill(world: &mut World, subject: &SubjectName) {
    world.fault(Fault::Crash { subject: subject.clone(), fate: Fate::Well });
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_crash_is_repaired_within_two_message_delays() {
    // Make the network delay long, so that it dominates the repair time. The other stages take a few milliseconds each:
    // systemd's D-Bus signal, the journal write, the warden's final check and the process start.
    let delay = 150 * MS;
    for seed in 0..20 {
        let weather = Weather { delay, ..Weather::default() };
        let mut world = at_rest(seed, Plan { weather, ed25519: false, ..Plan::calm(3) });
        for subject in [SubjectName::wrapper(&persona(0)), foreign()] {
            kill(&mut world, &subject);
            let took = time_to_repair(&mut world, &subject, S);
            assert!(took <= 2 * delay, "seed {seed}: {subject} took {took:?}");
            world.run_for(4 * S);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_hung_process_is_replaced_within_the_hang_and_challenge_timeouts() {
    for seed in 0..5 {
        let mut world = at_rest(seed, Plan::calm(3));
        for subject in [SubjectName::wrapper(&persona(2)), SubjectName::agent(&persona(0))] {
            world.fault(Fault::Silence { subject: subject.clone(), wake_after: None });
            let took = time_to_repair(&mut world, &subject, 6 * S);
            assert!(took <= 3 * S, "seed {seed}: {subject} took {took:?}");
            world.run_for(4 * S);
        }
    }
}

/// Replays a seed that once found a bug. A seed reproduces its bug only until the simulator's random draws change, so
/// older bugs have unit tests instead.
fn breaks_no_rule(seed: u64) {
    let run = run_to_end(seed, World::new(seed, Plan::hostile(seed)));
    assert_eq!(run.violation, None, "seed {seed}");
}

/// Regression test: two of five vendors still reported a crashed unit as UP, which restarted the wait for approval
/// every millisecond.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn seed_575767_asks_once_for_the_approval_of_a_repair() {
    breaks_no_rule(575_767);
}

/// Regression test: a withdrawal that named another round left the vote in place, and that vote completed the quorum.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn seed_705370_does_not_count_a_withdrawn_vote() {
    breaks_no_rule(705_370);
}

/// Regression test for a simulator bug: after a stall, the warden's timers resumed up to 20 ms before its sockets. A
/// challenge then timed out before it was sent.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn seed_364878_sends_the_challenge_before_timing_it_out() {
    breaks_no_rule(364_878);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_suspend_or_a_clock_jump_triggers_no_repair() {
    for seed in 0..40 {
        let mut world = at_rest(seed, Plan { ed25519: false, ..Plan::calm(3) });
        // Vary the phase of heartbeats, pings and ticks by seed.
        world.run_for(seed as u32 * 23 * MS);
        for lasts in [100 * MS, 700 * MS, 2 * S, 9 * S, 60 * S] {
            world.fault(Fault::Suspend { lasts });
            world.fault(Fault::WallJump { forward: seed % 2 == 0, by: lasts * 60 });
            world.run_for(4 * S);
            world.fault(Fault::WallJump { forward: seed % 2 != 0, by: lasts * 120 });
            world.run_for(4 * S);
            assert_eq!(world.checker.violation, None, "seed {seed}: after {lasts:?}");
            assert_eq!(world.checker.acts, 0, "seed {seed}: after {lasts:?}");
        }
    }
}

/// A starved process is hard to tell from a hung one: the simulator, like the kernel, reports a wait for a CPU only
/// after the wait has ended.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_process_starved_or_blocked_during_its_challenge_is_not_repaired() {
    for (seed, breath) in (0..6).flat_map(|seed| [(seed, Responsiveness::Starved), (seed, Responsiveness::Blocked)]) {
        for subject in [SubjectName::wrapper(&persona(0)), SubjectName::agent(&persona(1))] {
            let mut world = at_rest(seed, Plan::calm(3));
            let acts = world.checker.acts;
            world.fault(Fault::Starve { subject: subject.clone(), breath, wake_after: 5 * S });
            world.run_for(10 * S);
            assert_eq!(world.checker.violation, None, "seed {seed}: {subject} {breath:?}");
            assert_eq!(world.checker.acts, acts, "seed {seed}: {subject} {breath:?}");
        }
    }
}

/// With five vendors and q = 2, one quorum can report DOWN while the last reports of two hung agents still form a
/// quorum for UP. Those stale reports must not end the wait for the operator's approval.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn stale_up_reports_do_not_cancel_a_wait_for_approval() {
    for seed in 0..5 {
        let mut plan = Plan { f: 1, q: 2, ..Plan::calm(5) };
        let policy = plan.policy.subjects.get_mut(&foreign()).expect("it is configured");
        policy.ladder = vec![RungPolicy { action: Action::Restart, consent: Consent::QuorumAndOperator }];
        let mut world = at_rest(seed, plan);
        for index in [3, 4] {
            world.fault(Fault::Silence { subject: SubjectName::agent(&persona(index)), wake_after: Some(2 * S) });
        }
        kill(&mut world, &foreign());
        world.run_for(S);
        assert_eq!(world.checker.violation, None, "seed {seed}");
        // Also accept Settling (the wait after a repair), because in some seeds the simulated operator has already
        // approved the repair.
        let state = world.state_of(&foreign());
        assert!(matches!(state, Some(StateName::AwaitingApproval | StateName::Settling)), "seed {seed}: {state:?}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn an_external_restart_aborts_the_repair_even_if_the_fault_recurs() {
    let subject = SubjectName::wrapper(&persona(0));
    let faults = [
        Fault::Crash { subject: subject.clone(), fate: Fate::Well },
        Fault::Silence { subject: subject.clone(), wake_after: None },
        Fault::BreakTicks { persona: 0, restarts: 2 },
    ];
    for (seed, fault) in (0..4).flat_map(|seed| faults.iter().map(move |fault| (seed, fault))) {
        let mut world = at_rest(seed, Plan::calm(3));
        world.fault(Fault::Meddle(ExternalRestart::SameFault));
        world.fault(fault.clone());
        let mut waited = Duration::ZERO;
        while !world.checker.aborts.contains_key("other_incarnation") {
            assert!(waited < 20 * S, "seed {seed}: {fault:?}, aborts: {:?}", world.checker.aborts);
            world.run_for(5 * MS);
            waited += 5 * MS;
            assert_eq!(world.checker.violation, None, "seed {seed}: {fault:?}");
        }
        assert_eq!(world.checker.acts, 0, "seed {seed}: {fault:?}");
        // The restarted unit can only be repaired after a new vote.
        time_to_repair(&mut world, &subject, 20 * S);
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn wrappers_killed_at_once_are_each_repaired_exactly_once() {
    for seed in 0..5 {
        let mut world = at_rest(seed, Plan::calm(3));
        let before = world.checker.acts;
        let subjects: Vec<_> = (0..3).map(|index| SubjectName::wrapper(&persona(index))).collect();
        subjects.iter().for_each(|subject| kill(&mut world, subject));
        for subject in &subjects {
            time_to_repair(&mut world, subject, 2 * S);
        }
        assert_eq!(world.checker.acts - before, 3, "seed {seed}: one repair each");
    }
}

/// The liar behaviours to test: each fixed attack once, then four runs in which the liar switches attacks at random.
fn guises() -> impl Iterator<Item = ActorChoice> {
    actors::ALL.iter().map(ActorChoice::Always).chain([ActorChoice::Chameleon; 4])
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn one_liar_cannot_trigger_a_repair_of_a_healthy_subject() {
    for (seed, guise) in (0..).zip(guises()) {
        let mut world = at_rest(seed, Plan { liars: Liars::One, guise, ..Plan::calm(3) });
        let before = world.checker.acts_on_others();
        world.run_for(15 * S);
        assert_eq!(world.checker.violation, None, "seed {seed}, {guise:?}");
        assert_eq!(
            world.checker.acts_on_others(),
            before,
            "seed {seed}, {guise:?}: nothing was wrong, and something was done"
        );
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn f_colluding_liars_cannot_trigger_a_repair_of_a_healthy_subject() {
    for (seed, guise) in (0..).zip(guises()) {
        let mut world = at_rest(seed, Plan { liars: Liars::League, guise, ed25519: false, ..Plan::calm(5) });
        let before = world.checker.acts_on_others();
        world.run_for(15 * S);
        assert_eq!(world.checker.violation, None, "seed {seed}, {guise:?}");
        assert_eq!(
            world.checker.acts_on_others(),
            before,
            "seed {seed}, {guise:?}: nothing was wrong, and something was done"
        );
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_liar_delays_a_repair_that_does_not_need_it_by_at_most_one_act_timeout() {
    for (seed, guise) in (0..).zip(guises()) {
        let plan = Plan { liars: Liars::One, guise, ..Plan::calm(3) };
        let act_timeout = plan.policy.timing.act_timeout;
        let mut world = at_rest(seed, plan);
        // Kill the wrapper of lior, whose agent is the faulty one, and then an ordinary systemd service. The votes of
        // otto and vera are enough to repair both.
        for subject in [SubjectName::wrapper(&persona(1)), foreign()] {
            kill(&mut world, &subject);
            let took = time_to_repair(&mut world, &subject, 20 * S);
            assert!(took <= act_timeout + S, "seed {seed}, {guise:?}: {subject} took {took:?}");
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn one_silent_or_lying_agent_cannot_prevent_the_repair_of_another_vendors_persona() {
    let subject = SubjectName::wrapper(&persona(0));
    let faults = [
        Fault::Crash { subject: subject.clone(), fate: Fate::Well },
        Fault::Silence { subject: subject.clone(), wake_after: None },
        Fault::BreakTicks { persona: 0, restarts: 1 },
    ];
    for (seed, guise) in (0..).zip(guises().map(Some).chain([None])) {
        for fault in &faults {
            println!("seed {seed}, {guise:?}, {fault:?}");
            let plan = guise.map_or(Plan::calm(3), |guise| Plan { liars: Liars::One, guise, ..Plan::calm(3) });
            let limit = plan.policy.timing.pair_freeze + plan.policy.timing.act_timeout + 10 * S;
            let mut world = at_rest(seed, Plan { ed25519: false, ..plan });
            if guise.is_none() {
                world
                    .fault(Fault::OperatorStop { subject: SubjectName::agent(&persona(LIAR)), start_after: limit * 2 });
                world.run_for(2 * S);
            }

            world.fault(fault.clone());
            // Broken ticks are a fault only once one has failed.
            let mut waited = Duration::ZERO;
            while world.fault_of(&subject).is_none() {
                assert!(waited < limit, "the fault never showed");
                world.run_for(MS);
                waited += MS;
            }
            time_to_repair(&mut world, &subject, limit);
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_faulty_agent_delays_concurrent_repairs_by_at_most_one_action_timeout_each() {
    for (seed, guise) in (0..).zip(guises()) {
        let plan = Plan { liars: Liars::One, guise, ..Plan::calm(3) };
        let act_timeout = plan.policy.timing.act_timeout;
        let mut world = at_rest(seed, plan);
        let subjects = [SubjectName::wrapper(&persona(1)), foreign(), k3s()];
        subjects.iter().for_each(|subject| kill(&mut world, subject));
        let within = act_timeout * subjects.len() as u32 + S;
        for subject in &subjects {
            time_to_repair(&mut world, subject, within);
            assert_ne!(world.state_of(subject), Some(StateName::Held), "seed {seed}, {guise:?}: {subject}");
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn the_wardens_safety_rules_hold_even_if_every_agent_lies() {
    for seed in 0..20 {
        let mut world = World::new(seed, Plan { liars: Liars::Everybody, ..Plan::hostile(seed) });
        world.settle();
        assert_eq!(world.checker.violation, None, "seed {seed}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_damaged_journal_prevents_all_repairs() {
    for seed in 0..5 {
        let mut world = at_rest(seed, Plan::calm(3));
        // Run a repair first, so that the damaged record is not the journal's last. The warden would mistake a damaged
        // last record for an interrupted write.
        kill(&mut world, &foreign());
        time_to_repair(&mut world, &foreign(), S);
        world.run_for(4 * S);
        let before = world.checker.acts;
        world.damage_journal();
        let subject = SubjectName::wrapper(&persona(0));
        kill(&mut world, &subject);
        world.run_for(10 * S);
        assert_eq!(world.checker.violation, None, "seed {seed}");
        assert_eq!(world.checker.acts, before, "seed {seed}");
        assert_eq!(world.state_of(&subject), Some(StateName::Held), "seed {seed}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_held_subject_stays_down_until_its_release() {
    for seed in 0..5 {
        let mut world = at_rest(seed, Plan::calm(3));
        let subject = SubjectName::wrapper(&persona(0));
        world.fault(Fault::Hold { subject: Some(subject.clone()), release_after: Some(5 * S) });
        world.run_for(S);
        kill(&mut world, &subject);
        world.run_for(3 * S);
        assert!(world.fault_of(&subject).is_some(), "seed {seed}: it is held, and was repaired");
        assert_eq!(world.state_of(&subject), Some(StateName::Held), "seed {seed}");
        time_to_repair(&mut world, &subject, 4 * S);
    }
}

/// Injects a k3s fault and runs until k3s is in the state `wanted`. Pass `Healthy` to return without waiting for any
/// state.
fn ailing(seed: u64, liars: Liars, ailment: K3sFault, wanted: StateName) -> World {
    let plan = Plan { liars, guise: guises().nth(seed as usize).expect("a guise for each seed"), ..Plan::calm(3) };
    let mut world = at_rest(seed, plan);
    world.fault(Fault::Ail(ailment));
    for _ in 0..400 {
        world.run_for(100 * MS);
        assert_eq!(world.checker.violation, None, "seed {seed}, {ailment:?}");
        if world.state_of(&k3s()) == Some(wanted) || wanted == StateName::Healthy {
            return world;
        }
    }
    panic!("seed {seed}: k3s ails from {ailment:?}, and never is {wanted}: {:?}", world.unfinished());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn two_of_three_vendors_are_enough_to_restart_a_failing_k3s() {
    for seed in 0..21 {
        let mut world = ailing(seed, Liars::One, K3sFault::Fails { starts: 1 }, StateName::Settling);
        assert_eq!(world.fault_of(&k3s()), None, "seed {seed}");
        world.run_for(10 * S);
        // A faulty agent can keep k3s in the Suspect state, but cannot cause another repair.
        assert!(matches!(world.state_of(&k3s()), Some(StateName::Healthy | StateName::Suspect)), "seed {seed}");
        assert_eq!(world.actions_on(&k3s()), ["restart"], "seed {seed}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn the_kind_of_k3s_fault_selects_the_repair_step_despite_one_faulty_agent() {
    for seed in 0..21 {
        let moved = ailing(seed, Liars::One, K3sFault::EmptyKey, StateName::Settling);
        assert_eq!(moved.actions_on(&k3s()), ["move-aside"], "seed {seed}");
        let copied = ailing(seed, Liars::One, K3sFault::Datastore, StateName::Held);
        assert_eq!(copied.actions_on(&k3s()), ["copy-aside"], "seed {seed}");
        let human = ailing(seed, Liars::One, K3sFault::WantsHuman, StateName::Held);
        assert_eq!(human.actions_on(&k3s()), Vec::<&str>::new(), "seed {seed}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_suspected_host_problem_freezes_k3s_repairs() {
    for seed in 0..21 {
        // With honest agents, wait for the state `Frozen` (repairs paused). A faulty agent's false CRASH report can
        // change that state without causing a repair, so in that case pass `Healthy`, which tells `ailing` not to wait.
        let (liars, shown) =
            if seed < 5 { (Liars::Nobody, StateName::Frozen) } else { (Liars::One, StateName::Healthy) };
        let mut world = ailing(seed, liars, K3sFault::HostInDoubt, shown);
        world.run_for(10 * S);
        world.fault(Fault::Ail(K3sFault::Nothing));
        world.run_for(8 * S);
        assert_eq!(world.actions_on(&k3s()), Vec::<&str>::new(), "seed {seed}");
        let state = world.state_of(&k3s());
        assert!(matches!(state, Some(StateName::Healthy | StateName::Suspect)), "seed {seed}: {state:?}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_faulty_agent_is_proven_guilty_if_and_only_if_it_signs_conflicting_statements() {
    for (seed, kind) in (0..).zip(&actors::ALL) {
        let plan = Plan { liars: Liars::One, guise: ActorChoice::Always(kind), ..Plan::calm(3) };
        let mut world = World::new(seed, plan);
        world.run_for(20 * S);
        assert_eq!(world.checker.violation, None, "{kind:?}");
        // Skip the `mutator` attack. It corrupts random fields, including sequence numbers, so it may equivocate by
        // accident.
        if kind.name != "mutator" {
            assert_eq!(world.checker.proven.contains(&persona(LIAR)), kind.is_proven, "{kind:?}");
        }
    }
}
