//! Derives a plan from a seed: the committee, the policy, the faulty agents and the fault schedule.

mod committee;
mod fault;
mod releases;

pub use committee::{
    FOREIGN, LIAR, PERSONAS, agent, foreign, k3s, persona, persona_key, roster, vendor, warden_key, wrapper,
};
pub use fault::{ExternalRestart, Fault};

use crate::actors::{self, ActorChoice};
use crate::systemd::Fate;
use std::collections::BTreeMap;
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::ExitZero;
use zeta_bft_core::protocol::policy::{
    Action, BudgetPolicy, ClassTiming, Consent, Mode, Policy, RungPolicy, SubjectKind, SubjectPolicy, Timing,
};
use zeta_bft_core::protocol::types::{Digest, PersonaId, SubjectName};

/// Among the first [`FULL`](crate::FULL) seeds, one in this many signs with real Ed25519. The rest do not, because it
/// is several times slower.
pub const ED25519_EVERY: u64 = 16;
/// After the first `FULL` seeds, one in this many uses Ed25519.
const ED25519_BEYOND: u64 = 256;

/// Whether a seed uses Ed25519. It depends only on the seed, so a replay signs like the original run.
pub fn signs_by_ed25519(seed: u64) -> bool {
    seed.is_multiple_of(if seed < crate::FULL { ED25519_EVERY } else { ED25519_BEYOND })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liars {
    Nobody,
    One,
    /// As many agents are faulty as the protocol tolerates (`f`), and all perform the same attack.
    League,
    /// All agents are faulty. The safety rules that do not rely on correct agents must still hold (see
    /// docs/protocol.md).
    Everybody,
}

impl Liars {
    /// Whether this persona is one of the liars. `f` is the number of faulty vendors that the committee tolerates.
    pub fn include(self, persona: &PersonaId, f: usize) -> bool {
        let liars = match self {
            Self::Nobody => 0..0,
            Self::One => LIAR..LIAR + 1,
            Self::League => LIAR..LIAR + f,
            Self::Everybody => 0..PERSONAS.len(),
        };
        PERSONAS[liars].iter().any(|(name, _)| persona.as_str() == *name)
    }
}

/// How fast the simulated services work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    /// Ticks and the operator's reactions take about a second, to suit [`timing`].
    Fast,
    /// Ticks are a minute apart, and the test plays the operator.
    Real,
}

/// The settings and fault schedule that a seed determines before the simulation starts.
#[derive(Clone)]
pub struct Plan {
    pub personas: usize,
    pub f: u32,
    pub q: u32,
    pub policy: Policy,
    pub liars: Liars,
    /// The attack that the faulty agents perform.
    pub guise: ActorChoice,
    pub weather: crate::network::Weather,
    pub faults: Vec<(Duration, Fault)>,
    /// When the fault phase ends.
    pub heal_at: Duration,
    /// Whether the operator's holds stay in force after the fault phase.
    pub keep_holds: bool,
    /// How long the node may take to recover after the fault phase ends.
    pub recovery: Duration,
    pub auto_restart: Duration,
    /// The `RestartSec=` of the units, other than agents, that have `Restart=always`.
    pub restart_sec: BTreeMap<SubjectName, Duration>,
    /// The subjects that agents watch through [`crate::probes`].
    pub probed: Vec<SubjectName>,
    pub pace: Pace,
    /// Whether the warden is told that the budgets are defaults. Otherwise they are all hard caps.
    pub default_limits: bool,
    /// Whether the run goes on until a subject that stays down is due for a retry.
    pub awaits_retry: bool,
    /// Whether to use real Ed25519 signatures, instead of the cheaper hash-based stand-in in `signatures.rs`.
    pub ed25519: bool,
    /// Whether agents show that they are alive through pulse files. With those files, an idle agent can skip
    /// heartbeats.
    pub pulses: bool,
}

/// Short deadlines, so that every state and transition can occur within a minute of virtual time.
pub fn timing() -> Timing {
    let ms = Duration::from_millis;
    let class = |patience, challenge, settle| ClassTiming {
        patience: ms(patience),
        challenge: ms(challenge),
        vote_ttl: ms(2400),
        settle: ms(settle),
    };
    Timing {
        heartbeat: ms(600),
        ping: ms(500),
        act_timeout: ms(2500),
        cool_down: ms(300),
        cool_down_max: ms(2400),
        ladder_reset: ms(8000),
        unconfirmed_max: ms(5000),
        approval: ms(4000),
        pair_freeze: ms(2500),
        page_interval: ms(60_000),
        start_grace: ms(800),
        resume_grace: ms(800),
        broken_ticks: 3,
        tick_limit: ms(2000),
        crash: class(0, 0, 1200),
        hang: class(1100, 200, 1500),
        broken: class(0, 500, 2000),
        broken_k3s: class(0, 500, 3000),
    }
}

/// The repair steps for k3s that `zeta-bft init` configures.
fn k3s_ladder() -> Vec<RungPolicy> {
    let agent = "/var/lib/rancher/k3s/agent".to_owned();
    let datastore = "/var/lib/rancher/k3s/server/db".to_owned();
    let actions =
        [Action::MoveAside { path: agent }, Action::CopyAside { path: datastore }, Action::Restart, Action::Page];
    actions.map(|action| RungPolicy { action, consent: Consent::Quorum }).into()
}

/// A policy for this many personas, k3s and one plain unit.
pub fn policy(personas: usize, budget: BudgetPolicy, node_per_day: u32, mode: Mode, approval: bool) -> Policy {
    let mut subjects = BTreeMap::new();
    for index in 0..personas {
        for kind in [SubjectKind::Wrapper(persona(index)), SubjectKind::Agent(persona(index))] {
            let name = match kind {
                SubjectKind::Agent(_) => agent(index),
                _ => wrapper(index),
            };
            let subject = SubjectPolicy {
                kind,
                vendor: Some(vendor(index)),
                unit: format!("zeta-{name}.service"),
                uid: None,
                exit_zero: ExitZero::Fault,
                ladder: Policy::persona_ladder(),
                budget,
                rules: zeta_bft_core::fixture::EAGER_RULES,
            };
            subjects.insert(name, subject);
        }
    }

    let consent = if approval { Consent::QuorumAndOperator } else { Consent::Quorum };
    let ladder = vec![
        RungPolicy { action: Action::Restart, consent: Consent::Quorum },
        RungPolicy { action: Action::Run { argv: vec!["/bin/true".into()], limit: Duration::from_secs(1) }, consent },
        RungPolicy { action: Action::ResetFailed, consent: Consent::Quorum },
    ];
    let unit = SubjectPolicy {
        kind: SubjectKind::Unit,
        vendor: None,
        unit: "registry.service".into(),
        uid: None,
        exit_zero: ExitZero::Operator,
        ladder,
        budget,
        rules: zeta_bft_core::fixture::EAGER_RULES,
    };

    let k3s_policy = SubjectPolicy {
        kind: SubjectKind::K3s,
        unit: "k3s.service".into(),
        exit_zero: ExitZero::Fault,
        ladder: k3s_ladder(),
        ..unit.clone()
    };
    subjects.insert(k3s(), k3s_policy);
    subjects.insert(foreign(), unit);

    Policy {
        digest: Digest::sha256(b"the simulator's policy"),
        mode,
        subjects,
        node_per_day: Some(node_per_day),
        drill: false,
        timing: timing(),
    }
}

impl Plan {
    /// A plan with no faults, for tests that inject their own.
    pub fn calm(personas: usize) -> Self {
        let budget = BudgetPolicy {
            capacity: 5,
            refill: Duration::from_secs(5),
            per_day: 12,
            ..zeta_bft_core::fixture::CAPPED_BUDGET
        };
        let f = u32::try_from((personas - 1) / 2).expect("few personas");
        Self {
            personas,
            f,
            q: f + 1,
            policy: policy(personas, budget, 30, Mode::Act, false),
            liars: Liars::Nobody,
            guise: ActorChoice::Chameleon,
            weather: crate::network::Weather { delay: Duration::from_millis(2), ..Default::default() },
            faults: Vec::new(),
            heal_at: Duration::from_secs(3600),
            pulses: false,
            keep_holds: true,
            recovery: Duration::from_secs(60),
            auto_restart: Duration::from_millis(100),
            restart_sec: BTreeMap::new(),
            probed: Vec::new(),
            pace: Pace::Fast,
            default_limits: false,
            awaits_retry: false,
            ed25519: true,
        }
    }

    /// The random plan for a seed.
    pub fn hostile(seed: u64) -> Self {
        let rng = &mut Rng::new(seed ^ 0x0070_6c61_6e00);
        let personas = if rng.chance(3) { 5 } else { 3 };
        let f = if personas == 5 && rng.chance(70) { 2 } else { 1 };
        let q = f + 1;
        let liars = match rng.below(100) {
            0..45 => Liars::Nobody,
            45..70 => Liars::One,
            70..94 => Liars::League,
            _ => Liars::Everybody,
        };

        let budget = BudgetPolicy {
            capacity: 1 + u32::try_from(rng.below(5)).unwrap_or(0),
            refill: rng.ms(2000, 20_000),
            per_day: 3 + u32::try_from(rng.below(10)).unwrap_or(0),
            ..zeta_bft_core::fixture::CAPPED_BUDGET
        };
        let mode = if rng.chance(6) { Mode::Observe } else { Mode::Act };
        let node_per_day = if rng.chance(20) { 6 } else { 60 };
        let heal_at = rng.ms(2500, 7000);
        let weather = match rng.below(3) {
            0 => crate::network::Weather { delay: Duration::from_millis(3), ..Default::default() },
            1 => crate::network::Weather { loss: 5, double: 5, reorder: 10, delay: Duration::from_millis(60) },
            _ => crate::network::Weather { loss: 20, double: 10, reorder: 30, delay: Duration::from_millis(400) },
        };

        let mut faults = Vec::new();
        for _ in 0..2 + rng.below(12) {
            let at = rng.between(Duration::from_millis(500), heal_at);
            faults.push((at, Fault::any(rng, personas)));
        }

        if rng.chance(15) {
            // Crash one subject repeatedly.
            let subject = Fault::subject(rng, personas);
            let mut at = rng.between(Duration::from_millis(500), heal_at);
            for _ in 0..3 + rng.below(6) {
                faults.push((at, Fault::Crash { subject: subject.clone(), fate: Fate::Well }));
                at += rng.ms(600, 2500);
            }
        }

        if rng.chance(10) {
            // Crash all wrappers at once.
            let at = rng.between(Duration::from_millis(1500), heal_at);
            for index in 0..personas {
                let subject = wrapper(index);
                faults.push((at, Fault::Crash { subject, fate: Fate::Well }));
            }
        }

        let mut policy = policy(personas, budget, node_per_day, mode, rng.chance(50));
        if rng.chance(10) {
            // Give each wrapper and agent only one repair step, a restart, so that it is held as soon as that repair
            // fails.
            policy.subjects.values_mut().filter(|s| s.vendor.is_some()).for_each(|s| s.ladder.truncate(1));
        }

        let keep_holds = rng.chance(30);
        let conspire = liars == Liars::League && f > 1 && rng.chance(50);
        let guise = if conspire { ActorChoice::Always(actors::kind("conspirator")) } else { ActorChoice::any(rng) };
        let auto_restart = if rng.chance(70) { rng.ms(20, 900) } else { rng.ms(3000, 30_000) };

        if rng.chance(20) {
            // Inject a fault, and restart the unit externally just before the warden acts. The fault survives the
            // restart.
            let at = rng.between(Duration::from_millis(1000), heal_at);
            let subject = Fault::subject(rng, personas);
            faults.push((at, Fault::Meddle(ExternalRestart::SameFault)));
            let fault = match rng.below(2) {
                0 => Fault::Crash { subject, fate: Fate::Well },
                _ => Fault::Silence { subject, wake_after: None },
            };
            faults.push((at, fault));
        }

        if rng.chance(10) {
            // Inject many faults at once, so that repairs queue up. The operator then stops one subject while its
            // repair is waiting for its turn or for an approval.
            let at = rng.between(Duration::from_millis(1500), heal_at);
            for index in 0..personas {
                let fate = Fate::CrashLoop(u32::try_from(rng.below(2)).unwrap_or(0));
                faults.push((at, Fault::Crash { subject: wrapper(index), fate }));
            }
            faults.push((at, Fault::Crash { subject: foreign(), fate: Fate::CrashLoop(3) }));
            let subject = if rng.chance(50) { foreign() } else { Fault::subject(rng, personas) };
            let stop = Fault::OperatorStop { subject, start_after: rng.ms(500, 4000) };
            faults.push((at + rng.ms(5, 3000), stop));
        }

        faults.sort_by_key(|(at, _)| *at);
        // In one seed out of eight, delay all faults by 10 s, so that the agents become idle first.
        let quiet = Duration::from_secs(if seed % 8 == 1 { 10 } else { 0 });
        faults.iter_mut().for_each(|(at, _)| *at += quiet);

        let plan = Self {
            personas,
            f,
            q,
            policy,
            liars,
            guise,
            weather,
            faults,
            heal_at: heal_at + quiet,
            pulses: seed % 2 == 1,
            keep_holds,
            recovery: Duration::from_secs(60),
            auto_restart,
            restart_sec: BTreeMap::new(),
            probed: Vec::new(),
            pace: Pace::Fast,
            default_limits: seed % 3 == 2,
            awaits_retry: seed % 13 == 1,
            ed25519: signs_by_ed25519(seed),
        };
        if matches!(seed % 16, 3 | 4) { plan.with_bad_release(rng) } else { plan }
    }
}
