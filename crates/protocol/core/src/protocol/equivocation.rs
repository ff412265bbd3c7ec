//! Detects and proves equivocation: one session signing two different statements with the same sequence number.
//!
//! Rules (S8 and L3 in docs/protocol.md):
//! * Two different payloads with the same (cluster, node, session key, seq) are proof, whatever their type or content.
//! * A correct agent never reuses a number and has a new key after each restart, so no crash can make it equivocate.
//! * Skipped sequence numbers, duplicate statements and late arrivals are not equivocation.
//! * A proof is fully verified against the roster before it takes effect or is forwarded.
//! * Statements from before an agent's restart are still compared, because a faulty agent can restart at any time.
//! * The stored history is limited in count and in bytes. The oldest statements are dropped first.

mod packing;

use self::packing::{PackedPayload, PayloadPacker};
use super::codec::StatementCodec;
use super::rejection::{Rejection, check_fields};
use super::roster::Roster;
use super::session::{SessionError, VerifiedSession, verify_session};
use super::signing::{Domain, VerifyingKey};
use super::statement::{Codec, Envelope, EquivocationProof, Head, Header, Heartbeat, OpenError, Verified, Vote};
use super::types::{Digest, PersonaId, PublicKey, SessionIncarnation, VendorId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A heartbeat or vote. Both have a sequence number, so either can be part of an equivocation proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentStatement {
    Heartbeat(Verified<Heartbeat>),
    Vote(Verified<Vote>),
}

impl AgentStatement {
    /// Verifies a heartbeat or vote with a session's key and decodes it. The header must name the same key.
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

    pub fn header(&self) -> &Header {
        match self {
            Self::Heartbeat(heartbeat) => &heartbeat.header,
            Self::Vote(vote) => &vote.header,
        }
    }

    /// The statement's original signed bytes.
    pub fn envelope(&self) -> &Envelope {
        match self {
            Self::Heartbeat(heartbeat) => heartbeat.envelope(),
            Self::Vote(vote) => vote.envelope(),
        }
    }
}

/// How a statement relates to those already in a [`StatementWindow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WindowOutcome {
    /// The statement has its author's highest sequence number so far.
    Newest,
    /// The statement is new, but a later one has already arrived.
    Late,
    /// An exact duplicate.
    Repeated,
    /// The statement is older than the stored history, so it cannot be compared and is no longer needed.
    TooOld,
    /// The signer has signed a different statement with the same sequence number, which proves equivocation.
    Conflict(Box<EquivocationProof>),
}

/// Compression of stored payloads (see `packing`) starts once the history holds this many statements. With fewer, it
/// saves too little memory.
const MIN_STATEMENTS_TO_PACK: usize = 32;

/// An [`Envelope`] whose payload may be compressed to save memory.
#[derive(Debug)]
struct StoredEnvelope {
    /// The envelope's digest. It is cached because it is compared with the digests in each incoming heartbeat.
    digest: Digest,
    domain: Domain,
    payload: PackedPayload,
    /// The payload's size before compression.
    payload_bytes: usize,
    signature: [u8; 64],
    key: PublicKey,
}

impl StoredEnvelope {
    fn new(envelope: &Envelope, payload: PackedPayload) -> Self {
        let Envelope { domain, signature, key, .. } = *envelope;
        let digest = envelope.digest();
        let bytes = envelope.payload.len();
        Self { digest, domain, payload, payload_bytes: bytes, signature, key }
    }

    fn to_envelope(&self) -> Envelope {
        Envelope { domain: self.domain, payload: self.payload.unpack(), signature: self.signature, key: self.key }
    }
}

/// The recent statements of one persona, kept to detect conflicts and to answer fetches from peers.
#[derive(Clone, Debug)]
pub(crate) struct StatementWindow {
    session: VerifiedSession,
    /// Identifies the agent's current process by the first session number seen from it. Later processes have higher
    /// numbers.
    current_run: SessionIncarnation,
    /// The last session of each earlier process of the agent, for as long as any of its statements is stored.
    ended_runs: BTreeMap<SessionIncarnation, VerifiedSession>,
    /// The stored statements, keyed by agent process and sequence number.
    statements: BTreeMap<(SessionIncarnation, u64), Arc<StoredEnvelope>>,
    packer: PayloadPacker,
    /// The total size of the payloads in `statements`, before compression.
    payload_bytes: usize,
    /// The lower bound for keys in `statements`. Statements with a lower key have been dropped.
    evicted_below: (SessionIncarnation, u64),
}

impl StatementWindow {
    /// The maximum number of stored statements.
    pub const CAPACITY: usize = 256;
    /// The maximum total payload size. `CAPACITY` statements of maximum size must fit, or a faulty agent could evict
    /// the evidence against it with a few large statements.
    pub const MAX_BYTES: usize = Self::CAPACITY * 32 * 1024;

    /// An empty window that begins with this session.
    pub fn new(session: VerifiedSession) -> Self {
        let run = session.incarnation;
        Self {
            session,
            current_run: run,
            ended_runs: BTreeMap::new(),
            statements: BTreeMap::new(),
            packer: PayloadPacker::default(),
            payload_bytes: 0,
            evicted_below: (run, 0),
        }
    }

    pub fn session(&self) -> &VerifiedSession {
        &self.session
    }

    /// Finds the newest session that uses `session_key`. Searches the agent's current session and the sessions kept
    /// from before it restarted.
    pub(crate) fn session_under(&self, session_key: &PublicKey) -> Option<&VerifiedSession> {
        self.runs_with_key(session_key).next().map(|(_, session)| session)
    }

    /// The processes of this agent that signed with `session_key`, newest first. A correct agent generates a new key at
    /// each start, so only a faulty agent yields more than one.
    fn runs_with_key(&self, session_key: &PublicKey) -> impl Iterator<Item = (SessionIncarnation, &VerifiedSession)> {
        let ended = self.ended_runs.iter().rev().map(|(run, session)| (*run, session));
        let runs = std::iter::once((self.current_run, &self.session)).chain(ended);
        runs.filter(move |(_, session)| session.session_key == *session_key)
    }

    fn find_statement(&self, session_key: &PublicKey, seq: u64) -> Option<&Arc<StoredEnvelope>> {
        self.runs_with_key(session_key).find_map(|(run, _)| self.statements.get(&(run, seq)))
    }

    /// Switches to `session` if it is a newer session of the same persona, and returns true if so.
    ///
    /// The same key means the same agent process, whose sequence numbers continue. A different key means that the agent
    /// has restarted.
    pub fn renew(&mut self, session: VerifiedSession) -> bool {
        if session.persona != self.session.persona || session.incarnation <= self.session.incarnation {
            return false;
        }
        if session.session_key != self.session.session_key {
            self.ended_runs.insert(self.current_run, self.session.clone());
            // Forget earlier agent processes that have no stored statements, so that endless restarts cannot grow this
            // map.
            self.ended_runs.retain(|run, _| self.statements.range((*run, 0)..=(*run, u64::MAX)).next().is_some());
            self.current_run = session.incarnation;
        }
        self.session = session;
        true
    }

    /// Drops the statements signed with `session_key`, so that an equivocation that was already handled is not detected
    /// again.
    pub fn forget(&mut self, session_key: &PublicKey) {
        self.statements.retain(|_, stored| stored.key != *session_key);
        self.payload_bytes = self.statements.values().map(|stored| stored.payload_bytes).sum();
    }

    /// Verifies a statement with the current session's key, and checks its header against that session. The header may
    /// name an earlier session number, because sessions can share a key, but not a later one.
    pub fn open<C: Codec<Heartbeat> + Codec<Vote>>(
        &self,
        envelope: &Envelope,
        codec: &C,
    ) -> Result<AgentStatement, WindowError> {
        let statement = Self::open_with_session(&self.session, envelope, codec)?;
        if statement.header().incarnation > self.session.incarnation {
            return Err(WindowError::Inconsistent("incarnation"));
        }
        Ok(statement)
    }

    /// Like [`Self::open`], but also accepts the keys of the agent's earlier processes, and any session number. Use the
    /// result only to detect equivocation.
    ///
    /// The session number does not matter, because all sessions of a key share one series of sequence numbers. The
    /// sender may also know of a session that we have not seen.
    pub(crate) fn open_of_any_session<C: Codec<Heartbeat> + Codec<Vote>>(
        &self,
        envelope: &Envelope,
        codec: &C,
    ) -> Result<AgentStatement, WindowError> {
        Self::open_with_session(self.session_under(&envelope.key).unwrap_or(&self.session), envelope, codec)
    }

    /// Verifies a statement with `session`'s key, and checks that it names the same cluster, node, boot and persona.
    fn open_with_session<C: Codec<Heartbeat> + Codec<Vote>>(
        session: &VerifiedSession,
        envelope: &Envelope,
        codec: &C,
    ) -> Result<AgentStatement, WindowError> {
        let statement = AgentStatement::open(envelope, session.key(), codec)?;
        let header = statement.header();
        let field_checks = [
            (header.cluster == session.cluster, "cluster"),
            (header.node == session.node, "node"),
            (header.boot == session.boot, "boot"),
            (header.persona == session.persona, "persona"),
        ];
        check_fields(&field_checks).map_err(WindowError::Inconsistent)?;
        Ok(statement)
    }

    /// Stores a statement that [`Self::open`] accepted, and returns how it relates to those already stored. A
    /// statement that is repeated, conflicting or too old is not stored.
    pub fn observe(&mut self, statement: &AgentStatement) -> WindowOutcome {
        let seq = statement.header().seq;
        let place = (self.current_run, seq);
        let envelope = statement.envelope();
        if self.find_statement(&envelope.key, seq).is_some() {
            return match self.conflict(statement) {
                Some(proof) => WindowOutcome::Conflict(Box::new(proof)),
                None => WindowOutcome::Repeated,
            };
        }
        if place < self.evicted_below {
            return WindowOutcome::TooOld;
        }

        let is_newest = self.statements.last_key_value().is_none_or(|(highest, _)| place > *highest);
        self.payload_bytes += envelope.payload.len();
        let payload = if self.statements.len() < MIN_STATEMENTS_TO_PACK {
            PackedPayload::uncompressed(&envelope.payload)
        } else {
            self.packer.pack(&envelope.payload)
        };
        self.statements.insert(place, Arc::new(StoredEnvelope::new(envelope, payload)));
        self.evict_oldest();

        if is_newest { WindowOutcome::Newest } else { WindowOutcome::Late }
    }

    /// Drops the oldest statements until the window is within its limits. Always keeps the newest statement.
    fn evict_oldest(&mut self) {
        while self.statements.len() > 1
            && (self.statements.len() > Self::CAPACITY || self.payload_bytes > Self::MAX_BYTES)
        {
            if let Some(((run, seq), stored)) = self.statements.pop_first() {
                self.payload_bytes -= stored.payload_bytes;
                self.evicted_below = (run, seq.saturating_add(1));
            }
        }
    }

    /// Returns a proof if `statement` differs from the stored statement with the same sequence number. `statement`
    /// comes from [`Self::open_of_any_session`] and is not stored.
    pub fn conflict(&self, statement: &AgentStatement) -> Option<EquivocationProof> {
        let Header { session_key, seq, .. } = statement.header();
        let session = self.session_under(session_key)?;
        let stored = self.find_statement(session_key, *seq)?;
        if stored.digest == statement.envelope().digest() {
            return None;
        }

        Some(EquivocationProof {
            session: session.envelope().clone(),
            first: stored.to_envelope(),
            second: statement.envelope().clone(),
        })
    }

    /// The author, sequence number and digest of the newest statement.
    pub fn head(&self) -> Option<Head> {
        let (session_key, seq) = self.newest_key_and_seq()?;
        self.head_at(&session_key, seq)
    }

    /// The session key and sequence number of the newest statement.
    pub(super) fn newest_key_and_seq(&self) -> Option<(PublicKey, u64)> {
        self.statements.last_key_value().map(|((_, seq), stored)| (stored.key, *seq))
    }

    /// The author, sequence number and digest of a stored statement.
    pub(crate) fn head_at(&self, session_key: &PublicKey, seq: u64) -> Option<Head> {
        let digest = self.find_statement(session_key, seq)?.digest;
        Some(Head { persona: self.session.persona.clone(), session_key: *session_key, seq, digest })
    }

    /// The session key and sequence number of every stored statement, oldest first.
    pub fn places(&self) -> impl Iterator<Item = (PublicKey, u64)> {
        self.statements.iter().map(|((_, seq), stored)| (stored.key, *seq))
    }

    /// Rebuilds a stored statement from its compact form. `None` if the window does not hold it.
    pub(super) fn copy_envelope(&self, session_key: &PublicKey, seq: u64) -> Option<Envelope> {
        self.find_statement(session_key, seq).map(|stored| stored.to_envelope())
    }

    pub(super) fn contains(&self, session_key: &PublicKey, seq: u64) -> bool {
        self.find_statement(session_key, seq).is_some()
    }

    /// Hashes the session and the stored statements, so that the model checker can recognise states that will behave
    /// alike.
    pub(super) fn hash_future(&self, into: &mut impl std::hash::Hasher) {
        use std::hash::Hash as _;
        (self.session.incarnation, self.session.session_key, self.evicted_below).hash(into);
        for (place, stored) in &self.statements {
            (place, stored.digest).hash(into);
        }
    }

    /// Whether a peer reports a different digest for a statement that is also stored here. That suggests equivocation,
    /// so the caller should fetch the peer's copy as proof.
    pub(crate) fn contradicts(&self, head: &Head) -> bool {
        self.find_statement(&head.session_key, head.seq).is_some_and(|stored| stored.digest != head.digest)
    }
}

/// Why a statement does not belong to a session.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WindowError {
    /// Verification with the session's key failed.
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("`{0}` does not match the session")]
    Inconsistent(&'static str),
}

impl WindowError {
    /// The reason label for this error in the metric `zeta_bft_statements_rejected_total`.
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

/// The facts that a verified proof establishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenEquivocation {
    pub persona: PersonaId,
    pub vendor: VendorId,
    pub session_key: PublicKey,
    /// Which of the agent's sessions signed the two statements.
    pub incarnation: SessionIncarnation,
    /// The sequence number that was used twice.
    pub seq: u64,
    /// Digest of the first of the two conflicting statements.
    pub first: Digest,
    /// Digest of the conflicting statement.
    pub second: Digest,
}

/// Why a proof of equivocation is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    #[error("invalid session in the proof: {0}")]
    Session(#[from] SessionError),
    /// A statement fails verification with the session's key.
    #[error("invalid statement in the proof: {0}")]
    Statement(#[from] OpenError),
    #[error("`{0}` of a statement in the proof does not match the session")]
    Inconsistent(&'static str),
    /// The statements have different sequence numbers, so they do not conflict.
    #[error("the statements have different sequence numbers, {first} and {second}")]
    DifferentNumbers { first: u64, second: u64 },
    #[error("the two statements are identical ({0})")]
    SameStatement(Digest),
}

impl ProofError {
    /// The reason label for this error in the metric `zeta_bft_statements_rejected_total`.
    pub const fn rejection(&self) -> Rejection {
        match self {
            Self::Session(error) => error.rejection(),
            Self::Statement(error) => error.rejection(),
            Self::Inconsistent(_) | Self::DifferentNumbers { .. } | Self::SameStatement(_) => Rejection::BadProof,
        }
    }
}

impl EquivocationProof {
    /// Verifies the session and both signatures. The statements must have the same sequence number and different
    /// payloads.
    pub fn check(&self, roster: &Roster, codec: &impl StatementCodec) -> Result<ProvenEquivocation, ProofError> {
        let session = verify_session(&self.session, roster, codec)?;
        let first = AgentStatement::open(&self.first, session.key(), codec)?;
        let second = AgentStatement::open(&self.second, session.key(), codec)?;

        for header in [first.header(), second.header()] {
            let field_checks = [
                (header.cluster == session.cluster, "cluster"),
                (header.node == session.node, "node"),
                (header.persona == session.persona, "persona"),
            ];
            check_fields(&field_checks).map_err(ProofError::Inconsistent)?;
        }

        let seq = first.header().seq;
        let second_seq = second.header().seq;
        if seq != second_seq {
            return Err(ProofError::DifferentNumbers { first: seq, second: second_seq });
        }

        let first = self.first.digest();
        let second = self.second.digest();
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
