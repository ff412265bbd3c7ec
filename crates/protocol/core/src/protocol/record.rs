//! The records of the warden's journal, and their hash chain.

use super::signing::Domain;
use super::statement::{Envelope, EquivocationProof, JournalHead, Statement};
use super::types::{
    BootId, Digest, EpisodeId, PersonaId, PublicKey, Rung, SessionIncarnation, SubjectName, Timestamp, WardenInstance,
};
use std::time::Duration;

/// One record of the warden's journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The warden started. This is always the first record after a start.
    Boot {
        /// Counts the warden's starts: one more than in the previous BOOT record.
        instance: WardenInstance,
        boot: BootId,
        at: Timestamp,
    },
    /// A signed receipt: INTENT, OUTCOME, ABORT or WOULD_ACT.
    Receipt(Envelope),
    /// A subject's budget and ladder position, after a change.
    Ledger(LedgerEntry),
    /// A persona lost its vote because it signed conflicting statements.
    Quarantine { persona: PersonaId, proof: EquivocationProof },
    /// An operator's command.
    Operator {
        /// The caller's user ID, from the kernel's peer credentials.
        uid: u32,
        order: OperatorOrder,
        /// The operator's `--reason`.
        reason: String,
        /// When the command was given, in seconds of Unix time.
        wall: u64,
        /// Set only when the command readmits a quarantined agent: the equivocations that it forgives.
        forgiveness: Option<Forgiveness>,
    },
    /// The roster that applies to all later records.
    Roster(Envelope),
    /// The first record of a compacted journal. It holds the hash chain's position at compaction, signed by the warden.
    Head(Envelope),
}

/// Defines which equivocations no longer count after `zeta-bft readmit`: those from the agent's earlier sessions,
/// except any signed with the key that it was using when readmitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Forgiveness {
    /// Equivocations in sessions older than this one no longer count against the agent.
    pub before: SessionIncarnation,
    /// The session key that was proven to equivocate. Its equivocations are forgiven, but it can never open a session
    /// again.
    pub burnt: Option<PublicKey>,
    /// The session key that the agent is using when it is readmitted. Equivocations with this key are never forgiven,
    /// even in sessions older than `before`. Otherwise a faulty agent could keep signing under an old session with the
    /// same key, and equivocate unpunished.
    pub answered: Option<PublicKey>,
}

/// The signed part of a [`Record::Head`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactedHead(pub JournalHead);

impl Statement for CompactedHead {
    const DOMAIN: Domain = Domain::JournalHead;
}

/// A command received on the operator socket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorOrder {
    /// Pauses repairs.
    Hold {
        /// `None` means all subjects.
        subject: Option<SubjectName>,
        /// When the hold ends, in seconds of Unix time; `None` means until released.
        until: Option<u64>,
    },
    /// Ends a hold. Also resumes repairs that were paused because all steps failed or the budget ran out.
    Release {
        /// The subject to release. `None` ends the node-wide hold, but not the holds on individual subjects.
        subject: Option<SubjectName>,
    },
    /// Approves the repair step that this episode waits for.
    Approve { episode: EpisodeId },
    /// Give a quarantined persona its vote back.
    Readmit { persona: PersonaId },
}

/// A subject's budget, cool-down and ladder position. They survive restarts of the warden and the node (rule S6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerEntry {
    /// The subject; `None` for the node as a whole.
    pub subject: Option<SubjectName>,
    /// Repairs left in the budget.
    pub tokens: u32,
    /// Repairs made in the current budget day, which starts at `day_began` and lasts 24 hours of uptime.
    pub spent_today: u32,
    /// When the current day of the daily repair limit began, as an uptime measured like `accumulated`.
    pub day_began: Duration,
    /// The uptime when this entry was written: `CLOCK_BOOTTIME` summed over all boots that the warden has seen.
    pub accumulated: Duration,
    /// The next repair step.
    pub rung: Rung,
    /// Bit mask of the steps tried since the ladder was last reset.
    pub tried: u32,
    /// Cool-down before the next action.
    pub cool_down: Duration,
    /// When the cool-down began, measured as uptime summed over all boots.
    pub cool_down_from: Duration,
    /// Every step has failed, so repairs are paused.
    pub exhausted: bool,
}

/// How many of a [`LedgerEntry`]'s `spent_today` were retries.
///
/// It is protobuf field 100, at the start of the encoded record. Releases up to 0.6.0 skip that field, and do not write
/// it. A subject with a hard cap does not get this field either, because its retries count as ladder steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetriesToday(pub u32);

impl RetriesToday {
    /// The protobuf tag of field 100, with the wire type of a `fixed32`.
    const TAG: [u8; 2] = [0xa5, 0x06];

    /// The protobuf field to put before the encoded record.
    pub fn encode(self) -> Vec<u8> {
        [&Self::TAG[..], &self.0.to_le_bytes()].concat()
    }

    /// Reads the count from the start of an encoded record. `None` if the record does not begin with this field.
    pub fn decode(record: &[u8]) -> Option<Self> {
        let count = record.strip_prefix(&Self::TAG)?.first_chunk::<4>()?;
        Some(Self(u32::from_le_bytes(*count)))
    }
}

/// A repair that the warden's restart interrupted: it has a start receipt (INTENT), but no end receipt (OUTCOME or
/// ABORT).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenIntent {
    /// The journal sequence number of the repair's start receipt (INTENT).
    pub seq: u64,
    pub receipt: Envelope,
}

/// The chain hash of a record, which covers all earlier records too.
///
/// `SHA-256(previous ‖ seq (8 bytes, big-endian) ‖ encoded record)`.
pub fn chain_hash(previous: &Digest, seq: u64, encoded: &[u8]) -> Digest {
    let mut bytes = Vec::with_capacity(40 + encoded.len());
    bytes.extend_from_slice(&previous.0);
    bytes.extend_from_slice(&seq.to_be_bytes());
    bytes.extend_from_slice(encoded);
    Digest::sha256(&bytes)
}
