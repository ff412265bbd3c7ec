//! Agent processes: the real state machine for a correct agent, and minimal state for a faulty one.

use crate::scope::{BOOT, CODEC, Scope, key};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use testkit::protocol::signatures::Scheme;
use zeta_bft_core::protocol::agent::{Agent, AgentConfig};
use zeta_bft_core::protocol::signing::{Domain, SigningKey};
use zeta_bft_core::protocol::statement::{Codec, Envelope, EpisodeStatement, Header};
use zeta_bft_core::protocol::types::{PersonaId, SessionIncarnation, SubjectName};

/// The code that an agent runs.
#[derive(Clone)]
pub enum Role {
    Honest(Arc<Agent<Scheme>>),
    Liar(Liar),
}

/// A faulty agent. It sees every episode without delay, and can sign any statement with its session key.
#[derive(Clone, Debug, Default, Hash)]
pub struct Liar {
    pub session: SessionIncarnation,
    pub seq: u64,
    pub episodes: BTreeMap<SubjectName, EpisodeStatement>,
}

#[derive(Clone)]
pub struct AgentProcess {
    pub persona: PersonaId,
    pub role: Role,
    pub connected: bool,
    /// Counts this agent's restarts. Each restart gets a new session key.
    pub run: u8,
    /// Units whose latest change this agent has not seen yet.
    pub stale: BTreeSet<SubjectName>,
    /// Unread messages from the warden. A subject's new episode replaces its older one. All other messages are kept:
    /// receipts, and statements that the warden forwards for equivocation checks.
    pub inbox: Vec<Envelope>,
    /// The latest session that the warden granted to this agent. Only a faulty agent uses this field.
    pub session: Option<Envelope>,
    /// The newest repair receipt that this agent has saved. The receipt survives the agent's restarts.
    pub receipt: Option<Envelope>,
    /// The header of this agent's newest heartbeat. A negative test (`Broken::CountsHearsay`) reuses the header to make
    /// this agent sign a copy of another agent's vote.
    pub header: Option<Header>,
}

impl AgentProcess {
    pub fn new(scope: &Scope, persona: &PersonaId, run: u8, receipt: Option<Envelope>) -> Self {
        let role = if scope.is_liar(persona) {
            Role::Liar(Liar::default())
        } else {
            Role::Honest(Arc::new(Agent::new(AgentConfig {
                persona: persona.clone(),
                persona_key: key(persona.as_str()),
                session_key: session_key(persona, run),
                roster: scope.roster.clone(),
                policy: scope.policy.clone(),
                boot: BOOT,
                codec: CODEC,
                last_receipt: receipt.clone(),
            })))
        };
        Self {
            persona: persona.clone(),
            role,
            connected: false,
            run,
            stale: BTreeSet::new(),
            inbox: Vec::new(),
            session: None,
            receipt,
            header: None,
        }
    }

    pub fn is_honest(&self) -> bool {
        matches!(self.role, Role::Honest(_))
    }

    pub fn session_key(&self) -> SigningKey {
        session_key(&self.persona, self.run)
    }

    /// Queues a message from the warden. A faulty agent reads it at once.
    pub fn told(&mut self, envelope: &Envelope) {
        if !self.connected {
            return;
        }
        let subject = |envelope: &Envelope| {
            let episode = Codec::<EpisodeStatement>::decode(&CODEC, &envelope.payload).ok();
            episode.filter(|_| envelope.domain == Domain::Episode)
        };
        let episode = subject(envelope);
        match &mut self.role {
            Role::Liar(liar) => {
                liar.episodes.extend(episode.map(|episode| (episode.subject.clone(), episode)));
            }
            Role::Honest(_) => {
                if let Some(episode) = episode {
                    self.inbox.retain(|older| subject(older).is_none_or(|older| older.subject != episode.subject));
                }
                self.inbox.push(envelope.clone());
            }
        }
    }
}

pub fn session_key(persona: &PersonaId, run: u8) -> SigningKey {
    key(&format!("{persona}'s session {run}"))
}

impl Hash for AgentProcess {
    fn hash<H: Hasher>(&self, into: &mut H) {
        (self.connected, self.run, &self.stale, self.receipt.is_some()).hash(into);
        match &self.role {
            Role::Honest(machine) => machine.hash_future(into),
            Role::Liar(liar) => liar.hash(into),
        }
        for envelope in &self.inbox {
            // Leave a receipt's payload out of the state hash. Its chain hashes do not affect future behaviour.
            if envelope.domain == Domain::Receipt {
                envelope.domain.hash(into);
            } else {
                envelope.payload.hash(into);
            }
        }
    }
}
