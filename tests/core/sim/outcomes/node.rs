//! A simulated node with the default configuration, and the judge that watches it.

use super::judge::Judge;
use crate::schedule::{self, Pace, Plan, foreign, k3s};
use crate::world::World;
use std::time::Duration;
use zeta_bft_core::protocol::policy::{Action, Consent, Mode, Policy, RungPolicy, SubjectKind, SubjectPolicy, Timing};
use zeta_bft_core::protocol::types::SubjectName;

/// How often the judge looks.
pub const POLL: Duration = Duration::from_secs(2);
pub const RESOLVED: &str = "page resolved";
pub const PERSONAS: usize = 3;

/// A plain unit with `Restart=always`. The other one, [`foreign`], has no `Restart=`.
pub fn restarting() -> SubjectName {
    SubjectName::new("cache").expect("a valid name")
}

fn by_quorum(actions: &[Action]) -> Vec<RungPolicy> {
    actions.iter().map(|action| RungPolicy { action: action.clone(), consent: Consent::Quorum }).collect()
}

fn default_policy(mode: Mode) -> Policy {
    use Action::{Page, ResetFailed, Restart};
    let mut policy = schedule::policy(PERSONAS, zeta_bft_core::fixture::CAPPED_BUDGET, 30, mode, false);
    policy.timing = Timing::default();

    let unit = SubjectPolicy { unit: "cache.service".into(), ..policy.subjects[&foreign()].clone() };
    policy.subjects.insert(restarting(), unit);

    for subject in policy.subjects.values_mut() {
        match subject.kind {
            SubjectKind::K3s => subject.budget = Policy::K3S_BUDGET,
            SubjectKind::Agent(_) => subject.ladder = by_quorum(&[Restart, Page]),
            SubjectKind::Unit => subject.ladder = by_quorum(&[Restart, ResetFailed, ResetFailed, ResetFailed, Page]),
            SubjectKind::Wrapper(_) => {}
        }
    }
    policy
}

pub fn plan(seed: u64, mode: Mode) -> Plan {
    let mut plan = Plan {
        policy: default_policy(mode),
        pace: Pace::Real,
        heal_at: Duration::MAX,
        pulses: true,
        default_limits: true,
        ed25519: false,
        ..Plan::calm(PERSONAS)
    };

    // Agents leave a short `RestartSec=` to systemd, and vote during a long one.
    let wait = if seed.is_multiple_of(2) { Duration::from_millis(100) } else { Duration::from_secs(5) };
    plan.restart_sec.insert(restarting(), wait);
    plan.restart_sec.insert(k3s(), Duration::from_secs(5));
    plan.restart_sec.extend((0..PERSONAS).map(|index| (schedule::wrapper(index), Duration::from_secs(30))));

    plan.probed = match seed % 3 {
        0 => vec![k3s(), foreign()],
        1 => vec![k3s(), restarting()],
        _ => vec![k3s(), foreign(), restarting()],
    };
    plan.with_rollback(Duration::from_mins(5))
}

pub struct Node {
    pub world: World,
    judge: Judge,
}

impl Node {
    /// A node on which every persona has completed a tick.
    pub fn new(seed: u64, mode: Mode) -> Self {
        let mut world = World::new(seed, plan(seed, mode));
        world.log = crate::number("ZETA_BFT_SEED").map(|_| Vec::new());
        world.run_for(Duration::from_secs(30));

        Self { world, judge: Judge::default() }
    }

    /// The first violation of each outcome property, and of the safety rules.
    pub fn violations(&self) -> Vec<String> {
        self.judge.violations.values().chain(&self.world.checker.violation).cloned().collect()
    }

    /// Runs for one [`POLL`].
    pub fn advance(&mut self) {
        self.world.run_for(POLL);
        self.judge.check(&mut self.world);
        if self.world.pager.resolutions > 0 {
            self.world.states.insert(RESOLVED, self.world.pager.resolutions);
        }

        for line in self.world.log.iter_mut().flat_map(std::mem::take) {
            println!("{line}");
        }
    }
}
