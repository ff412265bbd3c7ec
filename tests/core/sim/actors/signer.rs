//! A compromised agent's keys, and the statements it has seen.

use crate::schedule;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use testkit::protocol::signatures::Scheme;
use testkit::protocol::words;
use testkit::rng::Rng;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::{Signatures as _, SigningKey};
use zeta_bft_core::protocol::statement::{
    Envelope, EpisodeStatement, Header, Heartbeat, JournalHead, Session, SessionRequest, Statement, Vote, VoteChoice,
};
use zeta_bft_core::protocol::types::{
    BootId, Digest, Nonce, PersonaId, PublicKey, SessionIncarnation, SubjectName, Timestamp,
};

/// How many signed statements a [`Signer`] remembers.
const MEMORY: usize = 96;

/// The keys and state with which a faulty agent builds and signs statements.
pub struct Signer {
    pub persona: PersonaId,
    pub session_key: SigningKey,
    pub codec: Scheme,
    pub roster: Arc<Roster>,
    pub policy: Digest,
    pub boot: BootId,
    /// The latest sequence number.
    pub seq: u64,
    /// All sequence numbers used so far.
    numbers: BTreeSet<u64>,
    /// The sequence numbers that were used more than once.
    pub twice: BTreeSet<u64>,
    pub episodes: BTreeMap<SubjectName, EpisodeStatement>,
    pub seen: Vec<Envelope>,
    /// Another persona and its stolen key.
    pub stolen: (PersonaId, SigningKey),
    persona_key: SigningKey,
    /// The persona and number of the newest session.
    session: Option<(PersonaId, SessionIncarnation)>,
}

pub struct Keys {
    pub persona: SigningKey,
    pub session: SigningKey,
    pub stolen: (PersonaId, SigningKey),
    pub codec: Scheme,
}

impl Signer {
    pub fn new(persona: PersonaId, keys: Keys, roster: Arc<Roster>, policy: Digest, boot: BootId) -> Self {
        Self {
            persona,
            persona_key: keys.persona,
            session_key: keys.session,
            stolen: keys.stolen,
            codec: keys.codec,
            roster,
            policy,
            boot,
            session: None,
            seq: 0,
            numbers: BTreeSet::new(),
            twice: BTreeSet::new(),
            episodes: BTreeMap::new(),
            seen: Vec::new(),
        }
    }

    pub fn request(&self, nonce: Nonce) -> Envelope {
        self.request_as(self.persona.clone(), &self.persona_key, nonce)
    }

    pub fn request_as(&self, persona: PersonaId, key: &SigningKey, nonce: Nonce) -> Envelope {
        let request = self.asking(persona, self.session_key.public(), nonce);
        Envelope::seal(&request, key, &self.codec)
    }

    /// Requests a session for any key, even another agent's.
    pub fn request_under(&self, session_key: PublicKey, nonce: Nonce) -> Envelope {
        let request = self.asking(self.persona.clone(), session_key, nonce);
        Envelope::seal(&request, &self.persona_key, &self.codec)
    }

    fn asking(&self, persona: PersonaId, session_key: PublicKey, nonce: Nonce) -> SessionRequest {
        SessionRequest {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            persona,
            session_key,
            nonce,
            roster: self.roster.digest(),
            policy: self.policy,
        }
    }

    pub fn has_session(&self) -> bool {
        self.session.is_some()
    }

    pub fn session_opened(&mut self, session: &Session) {
        self.session = Some((session.persona.clone(), session.incarnation));
    }

    pub fn published(&mut self, episode: EpisodeStatement) {
        self.episodes.insert(episode.subject.clone(), episode);
    }

    pub fn remember(&mut self, envelope: Envelope, rng: &mut Rng) {
        if self.seen.len() < MEMORY {
            self.seen.push(envelope);
        } else {
            let place = rng.index(MEMORY);
            self.seen[place] = envelope;
        }
    }

    pub fn episodes(&self) -> Vec<EpisodeStatement> {
        self.episodes.values().cloned().collect()
    }

    pub fn other_persona(&self, rng: &mut Rng, personas: usize) -> PersonaId {
        loop {
            let persona = schedule::persona(rng.index(personas));
            if persona != self.persona {
                return persona;
            }
        }
    }

    /// The header of the next statement.
    pub fn header(&mut self, now: Timestamp) -> Header {
        self.seq += 1;
        if !self.numbers.insert(self.seq) {
            self.twice.insert(self.seq);
        }
        let (persona, incarnation) = self.session.clone().unwrap_or_else(|| (self.persona.clone(), Default::default()));
        Header {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            boot: self.boot,
            roster_epoch: self.roster.epoch(),
            roster: self.roster.digest(),
            policy: self.policy,
            persona,
            incarnation,
            session_key: self.session_key.public(),
            seq: self.seq,
            observed_at: now,
        }
    }

    /// Builds a heartbeat. `says` returns the fault to report for each subject, or `None` for UP.
    pub fn heartbeat(&mut self, now: Timestamp, says: &dyn Fn(&SubjectName) -> Option<FaultClass>) -> Heartbeat {
        let attestations =
            self.episodes.values().map(|e| words::attest(&e.subject, e.incarnation, says(&e.subject), now)).collect();
        let header = self.header(now);
        Heartbeat {
            header,
            attestations,
            health: 0,
            heads: Vec::new(),
            receipt: JournalHead::default(),
            interval_ms: u32::MAX,
        }
    }

    pub fn vote(&mut self, now: Timestamp, episode: &EpisodeStatement, class: FaultClass, choice: VoteChoice) -> Vote {
        words::vote(self.header(now), episode, class, choice)
    }

    pub fn seal<T: Statement>(&self, statement: &T) -> Envelope
    where
        Scheme: zeta_bft_core::protocol::statement::Codec<T>,
    {
        Envelope::seal(statement, &self.session_key, &self.codec)
    }

    /// Replaces the payload with arbitrary bytes and signs them.
    pub fn sign_bytes(&self, mut envelope: Envelope, payload: Vec<u8>) -> Envelope {
        envelope.payload = payload.into();
        envelope.signature = self.codec.sign(&self.session_key, envelope.domain, &envelope.payload);
        envelope
    }
}
