//! Checks that the last message on the operator's phone is true, while faults come and go.
//!
//! A node with the default configuration suffers [`faults`] with random up and down times, mixed with `apply`, reboots,
//! holds, stops and outages of a destination. The real queue delivers the alerter's notices to the [`phones`]. The
//! [`judge`] compares them with what the services really did.
//!
//! `ZETA_BFT_MESSAGE_SEEDS=20` sets the number of seeds, and `ZETA_BFT_SEED=123` runs one.

mod faults;
mod judge;
mod phones;

use crate::number;
use crate::outcomes::node::{PERSONAS, plan, restarting};
use crate::schedule::{Fault, Plan, agent, foreign, k3s, wrapper};
use crate::systemd::Cause;
use crate::world::World;
use faults::{Pattern, Spells};
use judge::Judge;
use phones::Phones;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::SubjectName;

const SEEDS: u64 = 24;

struct Run {
    world: World,
    rng: Rng,
    phones: Phones,
    faults: Vec<Spells>,
    judges: Vec<Judge>,
    /// The first violation of each rule.
    violations: BTreeMap<&'static str, String>,
}

impl Run {
    fn new(seed: u64, mode: Mode) -> Self {
        let mut world = World::new(seed, Plan { probed: vec![k3s(), foreign(), restarting()], ..plan(seed, mode) });
        world.pager.notices = Some(Vec::new());
        world.run_for(Duration::from_secs(90));

        let rng = Rng::new(!seed);
        Self { world, rng, phones: Phones::new(), faults: Vec::new(), judges: Vec::new(), violations: BTreeMap::new() }
    }

    fn afflict(&mut self, subject: SubjectName, pattern: Pattern) {
        self.judges.push(Judge::new(&self.world, subject.clone()));
        self.faults.push(Spells::new(subject, pattern));
    }

    fn heal(&mut self) {
        self.faults.drain(..).for_each(|fault| fault.end(&mut self.world));
    }

    fn apply(&mut self) {
        self.world.warden_ends(Some(Duration::from_secs(1)));
        (0..PERSONAS).for_each(|index| self.world.restart(&agent(index)));
        self.phones.restart_warden();
        self.judges.iter_mut().for_each(Judge::applied);
    }

    fn reboot(&mut self) {
        self.world.fault(Fault::Reboot { down: Duration::from_secs(20) });
        self.phones.restart_warden();
        self.judges.iter_mut().for_each(Judge::rebooted);
    }

    fn hold(&mut self) {
        let subject = Some(self.rng.pick(&self.judges).subject.clone());
        self.world.fault(Fault::Hold { subject, release_after: Some(self.rng.ms(30_000, 400_000)) });
    }

    fn stop(&mut self) {
        let subject = self.rng.pick(&self.judges).subject.clone();
        self.world.stop(&subject);
        self.pass(150);
        self.world.restart(&subject);
    }

    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.faults.iter_mut().for_each(|fault| fault.pass_a_second(&mut self.world, &mut self.rng));
            self.world.run_for(Duration::from_secs(1));

            let notices = self.world.pager.notices.replace(Vec::new()).expect("they are recorded");
            self.phones.pass_a_second(&notices);
            for judge in &mut self.judges {
                for (rule, why) in judge.pass_a_second(&self.world, &notices, &self.phones) {
                    self.violations.entry(rule).or_insert_with(|| format!("{rule}: {why}, after {}", judge.story));
                }
            }
        }
    }

    fn violations(&self) -> Vec<String> {
        self.violations.values().chain(&self.world.checker.violation).cloned().collect()
    }

    /// Ends the fault, which must have had one page and must now get one resolved notice.
    fn expect_one_outage(mut self) {
        self.heal();
        self.pass(200);

        let judge = &self.judges[0];
        assert_eq!(self.violations(), [""; 0]);
        assert_eq!((judge.pages, self.world.pager.resolutions), (1, 1), "{}", judge.story);
    }
}

fn run(seed: u64) -> Run {
    let mut run = Run::new(seed, if seed % 4 == 3 { Mode::Observe } else { Mode::Act });
    let exits = Cause::Exits { after: run.rng.ms(1000, 60_000) };
    let causes = [
        (foreign(), *run.rng.pick(&[Cause::Unavailable, Cause::Unavailable, Cause::FailsWork, exits])),
        (restarting(), *run.rng.pick(&[Cause::Unavailable, exits])),
        (k3s(), Cause::FailsWork),
        (wrapper(0), Cause::Exhausted),
    ];
    for (subject, cause) in causes {
        let pattern = Pattern::draw(cause, &mut run.rng);
        run.afflict(subject, pattern);
    }

    for _ in 0..40 {
        run.pass(60);
        match run.rng.below(40) {
            0 => run.reboot(),
            1..4 => run.apply(),
            4..12 => run.phones.cut_one_off(&mut run.rng),
            12 => run.hold(),
            13 => run.stop(),
            _ => {}
        }
    }
    run.heal();
    run.pass(600);
    run
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn the_last_message_about_a_fault_that_comes_and_goes_is_true() {
    let count = number("ZETA_BFT_MESSAGE_SEEDS").unwrap_or(SEEDS);
    let mut failed = Vec::new();
    for seed in number("ZETA_BFT_SEED").map_or(0..count, |seed| seed..seed + 1) {
        let run = run(seed);
        let pages: Vec<_> = run.judges.iter().map(|judge| judge.pages).collect();
        println!("ZETA_BFT_SEED={seed}: pages {pages:?}, violations {:#?}", run.violations());
        failed.extend((!run.violations().is_empty()).then_some(seed));
    }
    assert!(failed.is_empty(), "seeds {failed:?} broke a rule");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_service_that_works_for_half_a_minute_at_a_time_is_one_outage() {
    for (down, begins_with_kill) in [(240, false), (150, true)] {
        let mut run = Run::new(0, Mode::Act);
        run.afflict(restarting(), Pattern { begins_with_kill, ..Pattern::regular(Cause::Unavailable, down, 30) });
        run.pass(22 * 60);
        run.expect_one_outage();
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn a_crash_loop_is_one_outage_across_apply_a_reboot_and_a_restart_by_hand() {
    let mut run = Run::new(0, Mode::Act);
    run.afflict(restarting(), Pattern::regular(Cause::Exits { after: Duration::from_secs(40) }, 3600, 1));
    run.pass(250);

    let chores: [fn(&mut Run); 3] = [Run::apply, Run::reboot, |run| run.world.restart(&restarting())];
    for chore in chores {
        chore(&mut run);
        run.pass(250);
    }
    run.expect_one_outage();
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow without --profile sim")]
fn one_short_drain_wakes_no_one_and_a_long_one_is_resolved_at_once() {
    let mut run = Run::new(0, Mode::Act);
    run.afflict(foreign(), Pattern::regular(Cause::Unavailable, 240, 3600));
    run.afflict(restarting(), Pattern::regular(Cause::Unavailable, 400, 3600));
    run.pass(430);

    assert_eq!(run.violations(), [""; 0]);
    assert_eq!((run.judges[0].pages, run.judges[1].pages, run.world.pager.resolutions), (0, 1, 1));
}
