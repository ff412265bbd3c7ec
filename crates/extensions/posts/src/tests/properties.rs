//! Tests the scheduler with random configurations and faults. A failure prints its seed; set `ZETA_BFT_SEED` to replay
//! it.

use super::world::{MEMBERS, SECOND, Tick, World, catalogue, lines, plan};
use crate::catalogue::{PlacementCatalogue, PlacementPreferences};
use crate::facts::{ALL_SUBJECTS, PauseReason};
use crate::plan::{DailyLimits, RotationDimension, RotationPolicy, RotationSettings, Tier};
use crate::scheduler::{Scheduler, TickOutcome};
use crate::state::TickClaim;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::millis;
use zeta_bft_harness::{TickClassification, reading};

const SEEDS: u64 = 60;
const STEPS: usize = 400;
const PERSONAS: [&str; 5] = ["lior", "otto", "vera", "nova", "pax"];
const TIERS: [Tier; 3] = [Tier::Fast, Tier::Medium, Tier::High];

pub(crate) struct Dice(ChaCha8Rng);

impl Dice {
    pub(crate) fn new(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }

    /// A random subset in random order.
    fn some<T: Copy>(&mut self, items: &[T]) -> Vec<T> {
        let mut chosen: Vec<_> =
            items.iter().map(|item| (self.below(300), *item)).filter(|(key, _)| *key < 200).collect();
        chosen.sort_by_key(|(key, _)| *key);
        chosen.into_iter().map(|(_, item)| item).collect()
    }
}

fn for_each_seed(mut check: impl FnMut(&mut Dice)) {
    let replay = std::env::var("ZETA_BFT_SEED").ok().map(|seed| seed.parse().expect("a number"));
    for seed in replay.map_or(0..SEEDS, |seed| seed..seed + 1) {
        println!("seed {seed}");
        check(&mut Dice::new(seed));
    }
}

fn random_node(dice: &mut Dice) -> (World, PlacementCatalogue, BTreeMap<&'static str, PlacementPreferences>) {
    let mut catalogue = catalogue();
    catalogue.members[0].harnesses.push("agy".into());
    for (_, line, _) in MEMBERS {
        catalogue.models.insert(line.into(), dice.some(&TIERS).into_iter().map(|tier| (tier, "m".into())).collect());
    }

    let mut wanted = BTreeMap::new();
    for name in &PERSONAS[..3 + dice.below(3) as usize] {
        let preferences = loop {
            let mut preferences = lines(&dice.some(&MEMBERS.map(|member| member.1)));
            let mut names = |all: &[&str]| dice.some(all).into_iter().map(String::from).collect::<Vec<_>>();
            preferences.harnesses = Some(names(&["claude", "codex", "gemini", "agy"]));
            preferences.compatibility.insert("google-gemini".into(), names(&["gemini", "agy"]));
            preferences.min_tier = dice.pick(&[None, Some(Tier::Medium), Some(Tier::High)]);
            if catalogue.placements(name, &preferences).is_ok() {
                break preferences;
            }
        };
        wanted.insert(*name, preferences);
    }

    let mut plan = plan(&catalogue, &wanted.clone().into_iter().collect::<Vec<_>>());
    plan.post_count += dice.below(plan.personas.len() as u64 - 2) as u32;
    plan.personas.iter_mut().for_each(|persona| persona.tick_interval = Duration::from_secs(dice.below(40)));
    plan.failover.retry = Duration::from_secs(20);
    plan.failover.min_stay = Duration::from_secs(dice.below(200));
    (World::new(plan), catalogue, wanted)
}

fn random_rotation(dice: &mut Dice) -> RotationSettings {
    RotationSettings {
        interval: Duration::from_secs(1 + dice.below(100)),
        dimensions: dice.some(&[
            RotationDimension::Persona,
            RotationDimension::ModelLine,
            RotationDimension::Tier,
            RotationDimension::Harness,
        ]),
        policy: dice.pick(&[RotationPolicy::RoundRobin, RotationPolicy::Random, RotationPolicy::LeastRecentlyUsed]),
    }
}

fn random_result(dice: &mut Dice) -> TickClassification {
    match dice.below(12) {
        0 => reading::environment(dice.pick(&[Reason::Quota, Reason::Auth, Reason::VendorDown, Reason::Setup])),
        1 => reading::broken(Reason::TickFailed),
        _ => reading::GOOD,
    }
}

fn toggle<T: Ord>(set: &mut BTreeSet<T>, item: T, present: bool) {
    if present {
        set.insert(item);
    } else {
        set.remove(&item);
    }
}

/// Injects one random event: an operator command, a quorum verdict, or a process that dies or comes back.
fn disturb(world: &mut World, dice: &mut Dice) {
    let member = dice.pick(&MEMBERS).0.to_owned();
    let persona = dice.pick(&PERSONAS).to_owned();
    let is_bad = dice.below(4) == 0;

    match dice.below(30) {
        0 if is_bad => {
            world.committee().orders.holds.insert(dice.pick(&[&*persona, "post-2", ALL_SUBJECTS]).into(), None);
        }
        0 => world.committee().orders.holds.clear(),
        1 if is_bad => drop(world.facts.paused.insert(persona, PauseReason::Stopped)),
        1 => world.facts.paused.clear(),
        2 => toggle(&mut world.committee().broken, member, is_bad),
        3 => toggle(&mut world.committee().orders.quarantined, member, is_bad),
        4 => toggle(&mut world.facts.running_wrappers, member, !is_bad),
        // Make a guard post stop or resume responding. A tick that it has started keeps running.
        5 | 6 => toggle(&mut world.facts.live_posts, 1 + dice.below(world.plan.post_count.into()) as u32, !is_bad),
        7 if !world.running.is_empty() => {
            let killed = world.running.remove(0);
            let scheduler = Scheduler { plan: &world.plan, facts: &world.facts };
            scheduler.strand_tick(&mut world.state, &killed.claim.instance);
        }
        // Report the end of an old tick a second time, as a guard post does when its process resumes after being
        // suspended.
        8 if !world.log.is_empty() => {
            let old = &world.log[dice.below(world.log.len() as u64) as usize].claim.instance;
            if world.running.iter().all(|tick| tick.claim.instance != *old) {
                Scheduler { plan: &world.plan, facts: &world.facts }.finish_tick(
                    &mut world.state,
                    old,
                    &TickOutcome::Interrupted,
                );
            }
        }
        9 => world.state = serde_json::from_slice(&serde_json::to_vec(&world.state).unwrap()).unwrap(),
        _ => {}
    }
}

fn assert_accepted(claim: &TickClaim, catalogue: &PlacementCatalogue, wanted: &PlacementPreferences) {
    let placement = &claim.placement;
    let member = catalogue.members.iter().find(|member| member.name == placement.member).unwrap();
    assert!(member.vendor == placement.model_line && member.harnesses.contains(&placement.harness), "{claim:?}");
    let is_home = wanted.model_lines.is_empty() && member.name == claim.persona;
    assert!(is_home || wanted.model_lines.contains(&member.vendor), "{claim:?}");
    let mut allowed = wanted.harnesses.iter().chain(wanted.compatibility.get(&member.vendor));
    assert!(allowed.all(|names| names.contains(&placement.harness)), "{claim:?}");
    let tiers = &catalogue.models[&member.vendor];
    let is_allowed = |tier| tiers.contains_key(&tier) && Some(tier) >= wanted.min_tier;
    assert!(placement.tier.map_or(tiers.is_empty(), is_allowed), "{claim:?}");
}

#[test]
fn random_faults_never_cause_overlapping_ticks_or_violate_preferences_limits_or_holds() {
    let mut ticks = 0;
    for_each_seed(|dice| {
        let (mut world, catalogue, wanted) = random_node(dice);
        world.plan.rotation = Some(random_rotation(dice));
        world.plan.personas[0].limits.ticks = Some(15);
        world.plan.line_limits.insert("openai".into(), DailyLimits { ticks: Some(30), ..DailyLimits::default() });

        for _ in 0..STEPS {
            disturb(&mut world, dice);
            let began = world.step(&mut |_, _| (dice.below(30) * SECOND, random_result(dice)));
            for Tick { claim, .. } in &world.log[world.log.len() - began..] {
                assert_accepted(claim, &catalogue, &wanted[claim.persona.as_str()]);

                let facts = &world.facts;
                let member = &claim.placement.member;
                let committee = facts.committee.as_ref().unwrap();
                for name in [&claim.persona, member, &format!("post-{}", claim.post), ALL_SUBJECTS] {
                    assert!(
                        !committee.orders.holds.contains_key(name) && !facts.paused.contains_key(name),
                        "{claim:?}"
                    );
                }
                let is_unfit = committee.broken.contains(member) || committee.orders.quarantined.contains(member);
                assert!(claim.placement.own || !is_unfit, "{claim:?}");
            }

            for (index, Tick { claim: a, .. }) in world.running.iter().enumerate() {
                assert!(world.state.running_claims().any(|claim| claim == a), "a running tick lost its claim: {a:?}");
                for Tick { claim: b, .. } in &world.running[..index] {
                    assert!(a.persona != b.persona && a.post != b.post && a.placement.member != b.placement.member);
                }
            }
            world.facts.now_ms += dice.below(10) * SECOND;
        }

        assert!(world.log.iter().filter(|tick| tick.claim.persona == "lior").count() <= 15);
        assert!(world.log.iter().filter(|tick| tick.claim.placement.model_line == "openai").count() <= 30);
        ticks += world.log.len();
    });

    assert!(ticks > 20, "only {ticks} ticks ran");
}

#[test]
fn failures_of_other_personas_never_move_or_starve_a_persona_whose_vendor_works() {
    for_each_seed(|dice| {
        let (mut world, catalogue, _) = random_node(dice);
        let placements = catalogue.placements("otto", &lines(&["anthropic", "openai", "google-gemini"])).unwrap();
        world.plan.personas[1].placements = placements;

        let longest_tick = 20 * SECOND;
        let mut paused = false;
        let mut waiting_since = world.facts.now_ms;
        for _ in 0..STEPS {
            if dice.below(40) == 0 {
                paused = !paused;
                world.committee().orders.holds = paused.then(|| ("otto".to_owned(), None)).into_iter().collect();
            }

            let began = world.step(&mut |claim, _| {
                let is_ottos_own = claim.persona == "otto" && claim.placement.member == "otto";
                let hostile = reading::environment(dice.pick(&[Reason::Quota, Reason::Auth, Reason::VendorDown]));
                (dice.below(longest_tick), if is_ottos_own || dice.below(2) == 0 { reading::GOOD } else { hostile })
            });

            let now = world.facts.now_ms;
            if let Some(tick) = world.log[world.log.len() - began..].iter().find(|tick| tick.claim.persona == "otto") {
                assert_eq!(tick.claim.placement.member, "otto", "a hold or another vendor caused a failover");
                waiting_since = tick.ends + millis(world.plan.personas[1].tick_interval);
            }

            waiting_since = if paused { waiting_since.max(now) } else { waiting_since };
            // otto waits for at most three other ticks: one by the reserve persona that took over otto's post, and two
            // by personas that share otto's wrapper.
            assert!(now <= waiting_since + 3 * (longest_tick + 4 * SECOND), "otto is starved");
            world.facts.now_ms += 2 * SECOND;
        }
    });
}

#[test]
fn a_persona_fails_over_once_another_wrapper_is_free_and_fails_back_only_after_a_test_tick() {
    let mut failovers = 0;
    let mut returns = 0;

    for_each_seed(|dice| {
        let mut world = World::new(plan(&catalogue(), &[("otto", lines(&["anthropic", "openai"]))]));
        world
            .plan
            .personas
            .iter_mut()
            .for_each(|persona| persona.tick_interval = Duration::from_secs(1 + dice.below(30)));
        world.plan.failover.retry = Duration::from_secs(15 + dice.below(30));
        let min_stay = dice.below(100) * SECOND;
        world.plan.failover.min_stay = Duration::from_millis(min_stay);

        let mut is_down = false;
        for _ in 0..STEPS {
            is_down ^= dice.below(60) == 0;
            world.step(&mut |claim, _| {
                let fails = is_down && claim.placement.member == "otto";
                ((1 + dice.below(10)) * SECOND, if fails { reading::environment(Reason::Auth) } else { reading::GOOD })
            });
            world.facts.now_ms += SECOND;
        }

        let ottos: Vec<_> = world.log.iter().filter(|tick| tick.claim.persona == "otto").collect();
        let is_busy = |at| world.log.iter().any(|t| t.claim.persona == "vera" && (t.began..t.ends).contains(&at));
        let mut left_at = None;

        for pair in ottos.windows(2) {
            let last = pair[0];
            let next = pair[1];
            let was_home = last.claim.placement.own;
            let is_home = next.claim.placement.own;
            if was_home && last.reading.fault.is_some() {
                assert!(!is_home && (last.ends..next.began).step_by(1000).all(is_busy), "{last:?} then {next:?}");
                left_at.get_or_insert(next.began);
                failovers += 1;
            } else if was_home {
                assert!(is_home, "it left after a successful tick: {next:?}");
                returns += usize::from(left_at.take().is_some());
            } else if is_home {
                assert!(next.claim.trial && next.began >= left_at.unwrap() + min_stay, "{next:?}");
            }
        }
    });

    assert!(std::env::var_os("ZETA_BFT_SEED").is_some() || (failovers > 30 && returns > 30), "{failovers}, {returns}");
}
