//! Equivocation: one session that signs two different statements with one number.
//!
//! Rules implemented here (rules S8 and L3):
//! * a statement's place is (cluster, node, session key, seq); two different payloads in one place are proof, whatever they
//!   say and whatever type they are of;
//! * a correct guardian never goes back in its numbers, and a new run has a new key: nothing it does or suffers makes two;
//! * a gap is no fault, a repetition is no fault, an older statement that arrives late is no fault;
//! * a proof is checked whole, with the roster alone, before it has any effect or is passed on;
//! * a new run ends no comparison of what was said in earlier ones: when it begins is a liar's own choice;
//! * what is kept to find conflicts is bounded in statements and in bytes; the oldest run's lowest numbers go first.

use super::codec::StatementCodec;
use super::rejection::Rejection;
use super::roster::Roster;
use super::session::{SessionError, VerifiedSession, verify_session};
use super::signing::{Domain, VerifyingKey};
use super::statement::{Codec, Envelope, EquivocationProof, Head, Header, Heartbeat, OpenError, Verified, Vote};
use super::types::{Digest, PersonaId, PublicKey, SessionIncarnation, VendorId};
use std::collections::BTreeMap;

/// A numbered statement of a guardian's: what can equivocate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuardianStatement {
    /// A heartbeat.
    Heartbeat(Verified<Heartbeat>),
    /// A vote.
    Vote(Verified<Vote>),
}

impl GuardianStatement {
    /// Opens a heartbeat or a vote under a session's key; the header must name that key.
    ///
    /// # Errors
    /// [`OpenError`]: of another type, of another signer, badly signed, or malformed.
    pub fn open<C: Codec<Heartbeat> + Codec<Vote>>(
        envelope: &Envelope,
        key: &VerifyingKey,
        codec: &C,
    ) -> Result<Self, OpenError> {
        let statement = match envelope.domain {
            Domain::Vote => Self::Vote(envelope.open(key, codec)?),
            _ => Self::Heartbeat(envelope.open(key, codec)?),
        };
        let named = statement.header().session_key;
        if named == key.public() {
            Ok(statement)
        } else {
            Err(OpenError::WrongKey { wanted: key.public(), found: named })
        }
    }

    /// Its header.
    pub fn header(&self) -> &Header {
        match self {
            Self::Heartbeat(heartbeat) => &heartbeat.header,
            Self::Vote(vote) => &vote.header,
        }
    }

    /// The bytes as signed.
    pub fn envelope(&self) -> &Envelope {
        match self {
            Self::Heartbeat(heartbeat) => heartbeat.envelope(),
            Self::Vote(vote) => vote.envelope(),
        }
    }
}

/// What a statement is to a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observed {
    /// Its number is the highest so far: its author's latest word.
    Newest,
    /// New, but its author has said something later already.
    Late,
    /// The very same statement again.
    Repeated,
    /// Below everything that is kept: nothing can be said of it, and nobody needs it.
    TooOld,
    /// Another statement with the same number: proof.
    Conflict(Box<EquivocationProof>),
}

/// The newest statements of one persona, kept to find conflicts and to serve a peer that asks for one.
#[derive(Clone, Debug)]
pub struct StatementWindow {
    session: VerifiedSession,
    /// The first session that was shown of the run that goes on: its place among the runs.
    run: SessionIncarnation,
    /// The earlier runs of which something is kept, each with its newest session.
    ended: BTreeMap<SessionIncarnation, VerifiedSession>,
    /// By run and number; each with its digest, which every heartbeat of anybody asks for.
    kept: BTreeMap<(SessionIncarnation, u64), (Digest, Envelope)>,
    bytes: usize,
    /// Everything below has been dropped.
    floor: (SessionIncarnation, u64),
}

impl StatementWindow {
    /// Statements kept at most.
    pub const CAPACITY: usize = 256;
    /// Payload bytes kept at most: that many of the largest, or a liar would push a lie out by a few large statements before anybody
    /// compares it.
    pub const MAX_BYTES: usize = Self::CAPACITY * 32 * 1024;

    /// An empty window that begins with this session.
    pub fn new(session: VerifiedSession) -> Self {
        let run = session.incarnation;
        Self { session, run, ended: BTreeMap::new(), kept: BTreeMap::new(), bytes: 0, floor: (run, 0) }
    }

    /// The session, as last opened.
    pub fn session(&self) -> &VerifiedSession {
        &self.session
    }

    /// The newest session under this key, of whichever run something may be kept.
    pub fn session_under(&self, session_key: &PublicKey) -> Option<&VerifiedSession> {
        self.runs(session_key).next().map(|(_, session)| session)
    }

    /// The runs under this key, the newest first: there are several when a liar takes up a key again.
    fn runs(&self, session_key: &PublicKey) -> impl Iterator<Item = (SessionIncarnation, &VerifiedSession)> {
        let ended = self.ended.iter().rev().map(|(run, session)| (*run, session));
        let runs = std::iter::once((self.run, &self.session)).chain(ended);
        runs.filter(move |(_, session)| session.session_key == *session_key)
    }

    fn find(&self, session_key: &PublicKey, seq: u64) -> Option<&(Digest, Envelope)> {
        self.runs(session_key).find_map(|(run, _)| self.kept.get(&(run, seq)))
    }

    /// Takes a newer session of the same persona. Under the same key the run goes on and so do its numbers; under another
    /// key a new run begins. An older session changes nothing. Returns whether it was newer.
    pub fn renew(&mut self, session: VerifiedSession) -> bool {
        if session.persona != self.session.persona || session.incarnation <= self.session.incarnation {
            return false;
        }
        if session.session_key != self.session.session_key {
            self.ended.insert(self.run, self.session.clone());
            // Who begins anew without end, and says nothing, leaves nothing.
            self.ended.retain(|run, _| self.kept.range((*run, 0)..=(*run, u64::MAX)).next().is_some());
            self.run = session.incarnation;
        }
        self.session = session;
        true
    }

    /// Forgets what was said under this key: it is settled, and must not be found again.
    pub fn forget(&mut self, session_key: &PublicKey) {
        self.kept.retain(|_, (_, envelope)| envelope.key != *session_key);
        self.bytes = self.kept.values().map(|(_, envelope)| envelope.payload.len()).sum();
    }

    /// Opens a statement under the session's key and checks that its header is this session's: its cluster, node and
    /// persona, and an incarnation that the key has had.
    ///
    /// # Errors
    /// [`WindowError`] names what does not fit.
    pub fn open<C: Codec<Heartbeat> + Codec<Vote>>(
        &self,
        envelope: &Envelope,
        codec: &C,
    ) -> Result<GuardianStatement, WindowError> {
        let statement = Self::open_under(&self.session, envelope, codec)?;
        if statement.header().incarnation > self.session.incarnation {
            return Err(WindowError::Inconsistent("incarnation"));
        }
        Ok(statement)
    }

    /// The same for comparing alone, of any run that is kept, whichever session of its key the header names: a key has one sequence of
    /// numbers, and whoever brings the statement may know of a session that we were not shown.
    ///
    /// # Errors
    /// [`WindowError`] names what does not fit.
    pub fn open_of_any_session<C: Codec<Heartbeat> + Codec<Vote>>(
        &self,
        envelope: &Envelope,
        codec: &C,
    ) -> Result<GuardianStatement, WindowError> {
        Self::open_under(self.session_under(&envelope.key).unwrap_or(&self.session), envelope, codec)
    }

    fn open_under<C: Codec<Heartbeat> + Codec<Vote>>(
        session: &VerifiedSession,
        envelope: &Envelope,
        codec: &C,
    ) -> Result<GuardianStatement, WindowError> {
        let statement = GuardianStatement::open(envelope, session.key(), codec)?;
        let header = statement.header();
        for (fits, field) in [
            (header.cluster == session.cluster, "cluster"),
            (header.node == session.node, "node"),
            (header.boot == session.boot, "boot"),
            (header.persona == session.persona, "persona"),
        ] {
            if !fits {
                return Err(WindowError::Inconsistent(field));
            }
        }
        Ok(statement)
    }

    /// Takes a statement that [`Self::open`] let through.
    pub fn observe(&mut self, statement: &GuardianStatement) -> Observed {
        let (place, envelope) = ((self.run, statement.header().seq), statement.envelope());
        if self.find(&envelope.key, place.1).is_some() {
            return self.conflict(statement).map_or(Observed::Repeated, |proof| Observed::Conflict(Box::new(proof)));
        }
        if place < self.floor {
            return Observed::TooOld;
        }
        let newest = self.kept.last_key_value().is_none_or(|(highest, _)| place > *highest);
        self.bytes += envelope.payload.len();
        self.kept.insert(place, (envelope.digest(), envelope.clone()));
        while self.kept.len() > 1 && (self.kept.len() > Self::CAPACITY || self.bytes > Self::MAX_BYTES) {
            if let Some(((run, seq), (_, envelope))) = self.kept.pop_first() {
                self.bytes -= envelope.payload.len();
                self.floor = (run, seq.saturating_add(1));
            }
        }
        if newest { Observed::Newest } else { Observed::Late }
    }

    /// Compares a statement that [`Self::open_of_any_session`] let through with the kept one of its number; takes nothing in.
    pub fn conflict(&self, statement: &GuardianStatement) -> Option<EquivocationProof> {
        let Header { session_key, seq, .. } = statement.header();
        let (session, (digest, kept)) = (self.session_under(session_key)?, self.find(session_key, *seq)?);
        (*digest != statement.envelope().digest()).then(|| EquivocationProof {
            session: session.envelope().clone(),
            first: kept.clone(),
            second: statement.envelope().clone(),
        })
    }

    /// The newest statement, as peers compare it.
    pub fn head(&self) -> Option<Head> {
        let (session_key, seq) = self.newest_place()?;
        self.head_at(&session_key, seq)
    }

    /// Session key and number of the newest statement.
    pub(super) fn newest_place(&self) -> Option<(PublicKey, u64)> {
        self.kept.last_key_value().map(|((_, seq), (_, envelope))| (envelope.key, *seq))
    }

    /// One kept statement, as peers compare it.
    pub fn head_at(&self, session_key: &PublicKey, seq: u64) -> Option<Head> {
        let (digest, _) = self.find(session_key, seq)?;
        Some(Head { persona: self.session.persona.clone(), session_key: *session_key, seq, digest: *digest })
    }

    /// Session key and number of everything that is kept, the oldest first.
    pub fn places(&self) -> impl Iterator<Item = (PublicKey, u64)> {
        self.kept.iter().map(|((_, seq), (_, envelope))| (envelope.key, *seq))
    }

    /// One statement, while it is kept.
    pub fn get(&self, session_key: &PublicKey, seq: u64) -> Option<&Envelope> {
        self.find(session_key, seq).map(|(_, envelope)| envelope)
    }

    /// What decides how the next statements are taken: the session, and which statements are kept.
    pub(super) fn hash_future(&self, into: &mut impl std::hash::Hasher) {
        use std::hash::Hash as _;
        (self.session.incarnation, self.session.session_key, self.floor).hash(into);
        for (place, (_, envelope)) in &self.kept {
            (place, &envelope.payload).hash(into);
        }
    }

    /// Whether a head that a peer reports names another statement than the one kept here: worth a fetch.
    pub fn contradicts(&self, head: &Head) -> bool {
        self.find(&head.session_key, head.seq).is_some_and(|(digest, _)| *digest != head.digest)
    }
}

/// Why a statement does not belong to a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WindowError {
    /// It does not open under the session's key.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Its header is not the session's.
    #[error("`{0}` does not match the session")]
    Inconsistent(&'static str),
}

impl WindowError {
    /// The label of `zeta_bft_statements_rejected_total`.
    pub fn rejection(&self) -> Rejection {
        match self {
            Self::Open(error) => error.rejection(),
            Self::Inconsistent("cluster") => Rejection::WrongCluster,
            Self::Inconsistent("node") => Rejection::WrongNode,
            Self::Inconsistent("boot") => Rejection::WrongBoot,
            Self::Inconsistent("persona") => Rejection::WrongAuthor,
            Self::Inconsistent(_) => Rejection::WrongHeader,
        }
    }
}

/// What a checked proof proves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenEquivocation {
    /// Who.
    pub persona: PersonaId,
    /// Its vendor.
    pub vendor: VendorId,
    /// Under which key.
    pub session_key: PublicKey,
    /// The session that the proof rests on.
    pub incarnation: SessionIncarnation,
    /// The number that was used twice.
    pub seq: u64,
    /// Digest of one statement.
    pub first: Digest,
    /// Digest of the other.
    pub second: Digest,
}

/// Why a proof proves nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// Its session does not hold.
    #[error("invalid session in the proof: {0}")]
    Session(#[from] SessionError),
    /// A statement is not the session's.
    #[error("invalid statement in the proof: {0}")]
    Statement(#[from] OpenError),
    /// A statement's header is not the session's.
    #[error("`{0}` of a statement in the proof does not match the session")]
    Inconsistent(&'static str),
    /// The numbers differ: two statements, no conflict.
    #[error("the statements have different sequence numbers, {first} and {second}")]
    DifferentNumbers {
        /// One.
        first: u64,
        /// The other.
        second: u64,
    },
    /// It is one and the same statement twice.
    #[error("the two statements are identical ({0})")]
    SameStatement(Digest),
}

impl ProofError {
    /// The label of `zeta_bft_statements_rejected_total`.
    pub const fn rejection(&self) -> Rejection {
        match self {
            Self::Session(error) => error.rejection(),
            Self::Statement(error) => error.rejection(),
            Self::Inconsistent(_) | Self::DifferentNumbers { .. } | Self::SameStatement(_) => Rejection::BadProof,
        }
    }
}

impl EquivocationProof {
    /// Checks the proof with the roster alone: session, both signatures, one place, two payloads.
    ///
    /// # Errors
    /// [`ProofError`] says why it proves nothing.
    pub fn check(&self, roster: &Roster, codec: &impl StatementCodec) -> Result<ProvenEquivocation, ProofError> {
        let session = verify_session(&self.session, roster, codec)?;
        let first = GuardianStatement::open(&self.first, session.key(), codec)?;
        let second = GuardianStatement::open(&self.second, session.key(), codec)?;
        for header in [first.header(), second.header()] {
            for (fits, field) in [
                (header.cluster == session.cluster, "cluster"),
                (header.node == session.node, "node"),
                (header.persona == session.persona, "persona"),
            ] {
                if !fits {
                    return Err(ProofError::Inconsistent(field));
                }
            }
        }
        let (seq, other) = (first.header().seq, second.header().seq);
        if seq != other {
            return Err(ProofError::DifferentNumbers { first: seq, second: other });
        }
        let (first, second) = (self.first.digest(), self.second.digest());
        if first == second {
            return Err(ProofError::SameStatement(first));
        }
        let member = roster
            .member(&session.persona)
            .ok_or_else(|| ProofError::Session(SessionError::UnknownPersona(session.persona.clone())))?;
        Ok(ProvenEquivocation {
            persona: member.persona.clone(),
            vendor: member.vendor.clone(),
            session_key: session.session_key,
            incarnation: session.incarnation,
            seq,
            first,
            second,
        })
    }
}

#[cfg(test)]
mod tests;
