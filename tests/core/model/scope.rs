//! A scope defines one exploration: the committee, its faulty members, the policy and the allowed moves.

use crate::broken::Broken;
use crate::explore::Exploration;
use crate::moves::Move;
use stateright::Property;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use testkit::protocol::signatures::Scheme;
use zeta_bft_core::protocol::evidence::{ExitZero, FaultClass};
use zeta_bft_core::protocol::policy::{
    Action, BudgetPolicy, ClassTiming, Consent, Mode, Policy, RungPolicy, SubjectKind, SubjectPolicy, Timing,
};
use zeta_bft_core::protocol::roster::{Member, Roster, RosterStatement};
use zeta_bft_core::protocol::signing::SigningKey;
use zeta_bft_core::protocol::types::{BootId, ClusterId, Digest, NodeId, PersonaId, SubjectName, VendorId};

/// One second, the model's unit of time. Every deadline is a whole number of seconds.
pub const S: Duration = Duration::from_secs(1);
/// The signature scheme: a fast keyed hash in place of Ed25519, as in the simulator.
pub const CODEC: Scheme = Scheme::Symbolic([7; 32]);
pub const BOOT: BootId = BootId([9; 16]);

const VENDORS: [(&str, &str); 5] = [
    ("lior", "google-gemini"),
    ("otto", "anthropic"),
    ("vera", "openai"),
    ("alexa", "alibaba-qwen"),
    ("riven", "xai-grok"),
];

pub fn persona(name: &str) -> PersonaId {
    PersonaId::new(name).expect("a valid name")
}

pub fn vendor(name: &str) -> VendorId {
    VendorId::new(name).expect("a valid name")
}

pub fn subject(name: &str) -> SubjectName {
    SubjectName::new(name).expect("a valid name")
}

/// A deterministic key for a name.
pub fn key(of: &str) -> SigningKey {
    SigningKey::from_seed(&Digest::sha256(of.as_bytes()).0)
}

/// How many moves of each kind remain. Together with the depth, this bounds the exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MovesLeft {
    /// How many more times a unit may crash, hang or start failing its ticks.
    pub harms: u8,
    /// Moves in which a unit recovers by itself or is restarted externally.
    pub mends: u8,
    /// Moves in which a faulty agent sends a statement.
    pub lies: u8,
    /// How many more times a delivered vote may be replayed.
    pub replays: u8,
    /// Moves that crash the warden or an agent.
    pub crashes: u8,
    /// Moves in which the operator gives a command.
    pub orders: u8,
    /// Moves that advance the clock by one second and deliver no messages.
    pub ticks: u8,
    /// The remaining number of moves that deliver all pending messages and advance the clock by one second.
    pub calms: u8,
}

impl MovesLeft {
    pub const NONE: Self = Self { harms: 0, mends: 0, lies: 0, replays: 0, crashes: 0, orders: 0, ticks: 0, calms: 0 };
    /// Generous limits, used while a test's scripted moves set up a starting point for the search.
    pub const PLENTY: Self =
        Self { harms: 9, mends: 9, lies: 9, replays: 9, crashes: 9, orders: 9, ticks: 99, calms: 99 };
}

/// The parameters of one run of the model checker.
pub struct Scope {
    pub name: &'static str,
    /// The roster that the warden and the agents use.
    pub roster: Arc<Roster>,
    /// The policy that the warden and the agents use.
    pub policy: Arc<Policy>,
    /// The roster and policy against which the safety rules are checked. They equal `roster` and `policy`, except in
    /// tests that misconfigure the warden on purpose.
    pub truth: Truth,
    pub liars: BTreeSet<PersonaId>,
    /// A correct agent that never runs.
    pub absent: Option<PersonaId>,
    /// The fault classes that units can have and that faulty agents can report.
    pub classes: Vec<FaultClass>,
    /// Whether faulty agents also send votes with one wrong field.
    pub forges: bool,
    pub broken: Option<Broken>,
    /// Whether the scope is deliberately unsafe: it has more than f faulty agents, or the warden and agents use a
    /// different roster or policy than the checker (`truth`).
    pub is_misled: bool,
    pub left: MovesLeft,
    /// Whether to search from the healthy initial state, as well as from the starting points in `starts`.
    pub from_rest: bool,
    /// Extra starting points for the search, each given as a list of moves from the initial state. If a list's last
    /// move produces a situation that `reaches` requires, that situation counts as reached.
    pub starts: Vec<Vec<Move>>,
    /// The situations that the exploration must reach.
    pub reaches: Vec<Property<Exploration>>,
    /// The depth to explore from each starting point.
    pub moves: usize,
}

/// The roster and policy that the safety checker uses. Tests that expect a violation may give the warden different
/// ones.
#[derive(Clone)]
pub struct Truth {
    pub vendors: BTreeMap<PersonaId, VendorId>,
    pub own: BTreeMap<SubjectName, VendorId>,
    pub q: usize,
    pub f: usize,
    pub policy: Arc<Policy>,
}

impl Scope {
    /// Creates a scope with `n` vendors, in which the personas in `liars` are faulty. The subjects are `otto` (a
    /// wrapper) and `db` (a plain unit).
    pub fn new(name: &'static str, n: usize, liars: &[&str]) -> Self {
        let f = u32::try_from((n - 1) / 2).expect("a small number");
        let roster = roster(&VENDORS[..n], f, f + 1);
        let policy = Arc::new(policy());
        let truth = Truth {
            vendors: roster.members().map(|member| (member.persona.clone(), member.vendor.clone())).collect(),
            own: vendors_of_agents(&policy),
            q: roster.q(),
            f: roster.f(),
            policy: policy.clone(),
        };

        Self {
            name,
            roster: Arc::new(roster),
            policy,
            truth,
            liars: liars.iter().map(|name| persona(name)).collect(),
            classes: vec![FaultClass::Crash],
            absent: None,
            forges: false,
            broken: None,
            is_misled: false,
            left: MovesLeft::NONE,
            from_rest: true,
            starts: Vec::new(),
            reaches: Vec::new(),
            moves: 0,
        }
    }

    /// Leaves out a correct agent, so that a quorum needs a liar's vote.
    pub fn without_agent(self, name: &str) -> Self {
        Self { absent: Some(persona(name)), ..self }
    }

    /// Changes the policy for both the state machines and the checker.
    pub fn with_policy(mut self, change: impl FnOnce(&mut Policy)) -> Self {
        let mut policy = (*self.policy).clone();
        change(&mut policy);
        self.policy = Arc::new(policy);
        self.truth.policy = self.policy.clone();
        self.truth.own = vendors_of_agents(&self.policy);
        self
    }

    /// Gives the warden and agents a deliberately wrong policy. The checker still judges them by the original policy.
    pub fn misled(mut self, change: impl FnOnce(&mut Policy)) -> Self {
        let mut policy = (*self.policy).clone();
        change(&mut policy);
        self.policy = Arc::new(policy);
        self.is_misled = true;
        self
    }

    /// Gives the warden and agents a wrong roster. The checker still judges their actions by the original one.
    pub fn misled_roster(mut self, members: &[(&str, &str)], f: u32, q: u32) -> Self {
        self.roster = Arc::new(roster(members, f, q));
        self.is_misled = true;
        self
    }

    pub fn is_liar(&self, persona: &PersonaId) -> bool {
        self.liars.contains(persona)
    }

    pub fn subjects(&self) -> impl Iterator<Item = &SubjectName> {
        self.policy.subjects.keys()
    }

    pub fn kind(&self, subject: &SubjectName) -> &SubjectKind {
        &self.policy.subjects[subject].kind
    }
}

fn vendors_of_agents(policy: &Policy) -> BTreeMap<SubjectName, VendorId> {
    let agents = policy.subjects.iter().filter(|(_, it)| matches!(it.kind, SubjectKind::Agent(_)));
    agents.filter_map(|(name, it)| Some((name.clone(), it.vendor.clone()?))).collect()
}

fn roster(members: &[(&str, &str)], f: u32, q: u32) -> Roster {
    let member =
        |(name, of): &(&str, &str)| Member { persona: persona(name), vendor: vendor(of), key: key(name).public() };
    let statement = RosterStatement {
        cluster: ClusterId::new("home").expect("a valid name"),
        node: NodeId::new("node1").expect("a valid name"),
        epoch: 1,
        previous: Digest::default(),
        members: members.iter().map(member).collect(),
        f,
        q,
        warden: key("warden").public(),
        operator: key("operator").public(),
    };
    Roster::new(statement, Digest([42; 32])).expect("valid quorum sizes")
}

/// The policy for the wrapper of persona `name`.
pub fn wrapper(name: &str) -> SubjectPolicy {
    let (_, of) = VENDORS.iter().find(|(persona, _)| *persona == name).expect("one of the five");
    SubjectPolicy {
        kind: SubjectKind::Wrapper(persona(name)),
        vendor: Some(vendor(of)),
        unit: format!("zeta-{name}.service"),
        uid: None,
        exit_zero: ExitZero::Operator,
        ladder: rungs(&[Action::Restart, Action::ResetFailed]),
        budget: BudgetPolicy { capacity: 3, refill: 100_000 * S, per_day: 3, ..zeta_bft_core::fixture::CAPPED_BUDGET },
        rules: zeta_bft_core::fixture::EAGER_RULES,
    }
}

pub fn rungs(actions: &[Action]) -> Vec<RungPolicy> {
    actions.iter().map(|action| RungPolicy { action: action.clone(), consent: Consent::Quorum }).collect()
}

fn policy() -> Policy {
    let unit = SubjectPolicy {
        kind: SubjectKind::Unit,
        vendor: None,
        unit: "db.service".to_owned(),
        ladder: rungs(&[Action::Restart]),
        ..wrapper("otto")
    };

    let class = |patience, challenge| ClassTiming { patience, challenge, vote_ttl: 4 * S, settle: 2 * S };
    let timing = Timing {
        heartbeat: S,
        ping: S,
        act_timeout: 4 * S,
        cool_down: 2 * S,
        cool_down_max: 8 * S,
        ladder_reset: 1000 * S,
        unconfirmed_max: 4 * S,
        approval: 6 * S,
        pair_freeze: 4 * S,
        page_interval: 3600 * S,
        start_grace: Duration::ZERO,
        resume_grace: Duration::ZERO,
        broken_ticks: 1,
        tick_limit: 3 * S,
        crash: class(Duration::ZERO, Duration::ZERO),
        hang: class(2 * S, S),
        broken: class(Duration::ZERO, S),
        broken_k3s: class(Duration::ZERO, S),
    };

    Policy {
        digest: Digest::sha256(b"policy"),
        mode: Mode::Act,
        subjects: [(subject("db"), unit), (subject("otto"), wrapper("otto"))].into(),
        node_per_day: Some(9),
        drill: false,
        timing,
    }
}
