//! Byzantine actors: compromised agents that hold a real persona's session and remember the traffic they see.
//!
//! Each actor is one attack. Its `aims` are outcomes that must occur in at least one seed, to show that the attack
//! reached the targeted code. [`Fates`] counts the outcomes. A run of 10,000 seeds asserts that every aim occurred.
//!
//! | actor | what it does |
//! |---|---|
//! | `silent` | says nothing at all |
//! | `selectively-silent` | is honest, but only to some peers and about some subjects |
//! | `hoarder` | holds correct votes back until they are out of date |
//! | `liar-down` | DOWN and APPROVE on everything |
//! | `liar-up` | UP on everything, and WITHDRAW |
//! | `both-sides` | reports DOWN to some receivers and UP to others, with distinct sequence numbers |
//! | `vote-then-withdraw` | votes to repair a real fault, and withdraws the vote at once |
//! | `starver` | tries to delay challenges and queued repairs |
//! | `accomplice` | approves whatever a correct voter would |
//! | `conspirator` | accuses the same subject of the same fault as its accomplices |
//! | `equivocator` | signs two statements with the same sequence number, and shows the second to one peer |
//! | `twins` | two live copies of one session key |
//! | `amnesiac` | restarts its sequence numbers with the old key |
//! | `stale-replayer` | replays old statements |
//! | `cross-replayer` | sends statements for another node, cluster or boot |
//! | `flooder` | exceeds the rate limit |
//! | `impersonator` | claims the names and keys of others, and forges proofs |
//! | `key-thief` | requests sessions with stolen keys |
//! | `poison-roster` | uses its own roster, policy and warden |
//! | `mutator` | corrupts one field or one bit |
//! | `chameleon` | any of these, each for a while |

mod copies;
mod flood;
mod forgers;
mod quiet;
mod replays;
mod signer;
mod slanders;

pub use signer::{Keys, Signer};

use std::borrow::Cow;
use std::collections::BTreeMap;
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::{Envelope, EquivocationProof};
use zeta_bft_core::protocol::types::{Nonce, SubjectName, Timestamp};

/// A faulty agent's message and its destination.
#[derive(Clone, Debug)]
pub enum Lie {
    ToWarden(Envelope),
    ToPeer(usize, Envelope),
    ProofToWarden(EquivocationProof),
    ProofToPeer(usize, EquivocationProof),
    ReceiptToWarden(Envelope),
    /// Disconnect from the warden and reconnect at once, to get a new session.
    HangUp,
}

/// The information that a faulty agent can use when it chooses its next messages.
pub struct Context<'a> {
    pub now: Timestamp,
    pub personas: usize,
    /// Returns a subject's actual fault, if it has one.
    pub truth: &'a dyn Fn(&SubjectName) -> Option<FaultClass>,
}

impl Context<'_> {
    /// Addresses the envelope to the warden and every agent. The simulator drops the copy addressed to the sender.
    pub fn to_all(&self, envelope: &Envelope) -> Vec<Lie> {
        let peers = (0..self.personas).map(|peer| Lie::ToPeer(peer, envelope.clone()));
        std::iter::once(Lie::ToWarden(envelope.clone())).chain(peers).collect()
    }
}

/// One attack: the behaviour of a faulty agent.
pub trait Actor {
    /// The messages to send now. Called a few times per heartbeat, once the agent has a session.
    fn messages(&mut self, signer: &mut Signer, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie>;

    /// Builds the session request for the warden's nonce.
    fn request(&mut self, signer: &Signer, nonce: Nonce, _rng: &mut Rng) -> Envelope {
        signer.request(nonce)
    }
}

pub struct Kind {
    pub name: &'static str,
    /// The outcomes that this attack must cause in at least one seed, to show that it reached the targeted code. An
    /// example is a particular rejection by the warden. The names are those used in [`Fates`].
    pub aims: &'static [&'static str],
    pub make: fn() -> Box<dyn Actor>,
    /// Whether this attack signs conflicting statements, in which case the committee must detect that.
    pub is_proven: bool,
}

impl std::fmt::Debug for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

const fn lies(name: &'static str, aims: &'static [&'static str], make: fn() -> Box<dyn Actor>) -> Kind {
    Kind { name, aims, make, is_proven: false }
}

const fn proven(name: &'static str, make: fn() -> Box<dyn Actor>) -> Kind {
    Kind { name, aims: &["proven"], make, is_proven: true }
}

/// All attacks. A `Chameleon` agent switches between them at random.
pub static ALL: [Kind; 20] = [
    lies("silent", &[], || Box::new(quiet::Silent)),
    lies("selectively-silent", &["counted APPROVE"], || Box::new(quiet::SelectivelySilent::default())),
    lies("hoarder", &["other_round"], || Box::new(quiet::Hoarder::default())),
    lies("liar-down", &["counted APPROVE"], || Box::new(slanders::Down)),
    lies("liar-up", &["counted WITHDRAW"], || Box::new(slanders::Up)),
    lies("both-sides", &["counted APPROVE"], || Box::new(slanders::BothSides)),
    lies("vote-then-withdraw", &["counted WITHDRAW"], || Box::new(slanders::VoteThenWithdraw)),
    lies("starver", &["counted WITHDRAW"], || Box::new(slanders::Starver::default())),
    lies("accomplice", &["counted APPROVE"], || Box::new(slanders::Accomplice)),
    lies("conspirator", &["counted APPROVE"], || Box::new(slanders::Conspirator)),
    proven("equivocator", || Box::new(copies::Equivocator::default())),
    proven("twins", || Box::new(copies::Twins::default())),
    proven("amnesiac", || Box::new(copies::Amnesiac)),
    lies("stale-replayer", &["replay"], || Box::new(replays::Stale)),
    lies("cross-replayer", &["wrong_node", "wrong_boot", "wrong_cluster"], || Box::new(replays::Cross)),
    lies("flooder", &["replay", "rate_limited"], || Box::new(flood::Flooder)),
    lies("impersonator", &["wrong_author"], || Box::new(forgers::Impersonator)),
    lies("key-thief", &["no session: wrong_key", "counted APPROVE"], || Box::new(forgers::KeyThief)),
    lies("poison-roster", &["policy_mismatch"], || Box::new(forgers::PoisonRoster)),
    lies("mutator", &["other_round"], || Box::new(forgers::Mutator)),
];

pub fn kind(name: &str) -> &'static Kind {
    ALL.iter().find(|kind| kind.name == name).expect("it is in the list")
}

/// Selects the attack that a faulty agent performs.
#[derive(Clone, Copy, Debug)]
pub enum ActorChoice {
    Always(&'static Kind),
    /// Switches between attacks at random.
    Chameleon,
}

impl ActorChoice {
    pub fn any(rng: &mut Rng) -> Self {
        if rng.chance(15) { Self::Chameleon } else { Self::Always(&ALL[rng.index(ALL.len())]) }
    }
}

/// A compromised agent: its keys, the statements that it has seen, and the attack that it performs.
pub struct Liar {
    pub signer: Signer,
    guise: ActorChoice,
    kind: &'static Kind,
    actor: Box<dyn Actor>,
    /// Applies to a `Chameleon`, which keeps switching attacks: whether it may pick one that equivocates. Usually
    /// false, because equivocation gets the agent quarantined early in the run.
    may_be_proven: bool,
}

impl Liar {
    pub fn new(signer: Signer, guise: ActorChoice, rng: &mut Rng) -> Self {
        let kind = match guise {
            ActorChoice::Always(kind) => kind,
            ActorChoice::Chameleon => kind("accomplice"),
        };
        Self { signer, guise, kind, actor: (kind.make)(), may_be_proven: rng.chance(25) }
    }

    /// The name of this agent's attack, used as the key in [`Fates`].
    pub fn name(&self) -> &'static str {
        match self.guise {
            ActorChoice::Always(kind) => kind.name,
            ActorChoice::Chameleon => "chameleon",
        }
    }

    /// Whether this agent always attacks by signing two statements with the same sequence number. False for a
    /// `Chameleon`, which switches attacks at random and so may or may not do that.
    pub fn equivocates(&self) -> bool {
        matches!(self.guise, ActorChoice::Always(kind) if kind.is_proven)
    }

    pub fn request(&mut self, nonce: Nonce, rng: &mut Rng) -> Envelope {
        self.actor.request(&self.signer, nonce, rng)
    }

    pub fn messages(&mut self, context: &Context<'_>, rng: &mut Rng) -> Vec<Lie> {
        if !self.signer.has_session() {
            return Vec::new();
        }
        if matches!(self.guise, ActorChoice::Chameleon) && rng.chance(10) {
            let next = &ALL[rng.index(ALL.len())];
            self.kind = if next.is_proven && !self.may_be_proven { kind("accomplice") } else { next };
            self.actor = (self.kind.make)();
        }
        let lies = self.actor.messages(&mut self.signer, context, rng);
        for lie in lies.iter().take(3) {
            if let Lie::ToWarden(envelope) | Lie::ToPeer(_, envelope) = lie {
                self.signer.remember(envelope.clone(), rng);
            }
        }
        lies
    }
}

/// Counts the outcomes of the attackers' statements, by attack name and then by outcome. An outcome is, for example,
/// "arrived" or a rejection reason.
#[derive(Clone, Debug, Default)]
pub struct Fates(BTreeMap<&'static str, BTreeMap<Cow<'static, str>, u64>>);

impl Fates {
    pub fn count(&mut self, actor: &'static str, fate: impl Into<Cow<'static, str>>) {
        *self.0.entry(actor).or_default().entry(fate.into()).or_default() += 1;
    }

    pub fn of(&self, actor: &str, fate: &str) -> u64 {
        self.0.get(actor).and_then(|fates| fates.get(fate)).copied().unwrap_or_default()
    }

    pub fn add(&mut self, other: &Self) {
        for (actor, fates) in &other.0 {
            for (fate, count) in fates {
                *self.0.entry(actor).or_default().entry(fate.clone()).or_default() += count;
            }
        }
    }

    /// Lists the expected outcomes that never occurred. Each attacker must have run, delivered a statement and caused
    /// every outcome in its `aims`. The `silent` attacker must instead have delivered nothing.
    pub fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for Kind { name, aims, .. } in &ALL {
            let speaks = (*name != "silent").then_some("arrived");
            let wanted = ["turns"].into_iter().chain(speaks).chain(aims.iter().copied());
            missing.extend(wanted.filter(|fate| self.of(name, fate) == 0).map(|fate| format!("{name}: {fate}")));
        }
        if self.of("silent", "arrived") > 0 {
            missing.push("silent: it spoke".to_owned());
        }
        missing
    }

    /// A table of outcomes, one line per actor.
    pub fn table(&self) -> String {
        let lines = self.0.iter().map(|(actor, fates)| {
            let fates: Vec<_> = fates.iter().map(|(fate, count)| format!("{fate} {count}")).collect();
            format!("{actor:>20}: {}", fates.join(", "))
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}
