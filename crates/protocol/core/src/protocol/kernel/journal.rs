//! Orders, chains and signs the journal's records, and knows which of them are on disk (rules S9 and S10).

use super::{Kernel, ReplyTo, TrustedInput, WardenAnswer, WardenEffect};
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Attempt;
use crate::protocol::evidence::FaultClass;
use crate::protocol::record::{Forgiveness, LedgerEntry, OpenIntent, Record, chain_hash};
use crate::protocol::rejection::Rejection;
use crate::protocol::signing::Domain;
use crate::protocol::statement::{
    ActionKind, Codec, Envelope, EquivocationProof, JournalHead, Receipt, ReceiptKind, Verified,
};
use crate::protocol::types::{BootId, Digest, Incarnation, PersonaId, SubjectName, Timestamp, WardenInstance};
use std::collections::BTreeMap;
use std::collections::VecDeque;
use std::time::Duration;

/// How many receipts the warden remembers, to compare with the receipts that agents saved.
const MAX_KNOWN_RECEIPTS: usize = 1024;

/// The state that a starting warden reads from its journal.
#[derive(Clone, Debug, Default)]
pub struct RecoveredJournal {
    /// The sequence number and chain hash of the last journal record.
    pub head: JournalHead,
    /// The previous warden's instance number. The starting warden uses the next number.
    pub instance: WardenInstance,
    /// The boot ID under which the previous warden ran, if there was one.
    pub boot: Option<BootId>,
    /// The last recorded repair budget and ladder position of each subject, and the node's own budget.
    pub ledgers: Vec<LedgerEntry>,
    /// The day's retries of each subject whose newest ledger record counts them.
    pub retries_today: BTreeMap<SubjectName, u32>,
    /// Unfinished repairs: INTENT records with no OUTCOME or ABORT.
    pub open_intents: Vec<OpenIntent>,
    /// Holds that have not been released.
    pub holds: Vec<PlacedHold>,
    /// Quarantined personas, with the proof against each.
    pub quarantined: Vec<(PersonaId, EquivocationProof)>,
    /// Readmitted personas, with the equivocations that were forgiven.
    pub readmitted: Vec<(PersonaId, Forgiveness)>,
    /// The newest receipts, oldest first, at most [`RecoveredJournal::RECEIPTS`].
    pub receipts: Vec<Envelope>,
    /// Why the journal is unusable, if it is. All repairs are then paused.
    pub damage: Option<String>,
}

/// An operator's hold, as recorded in the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacedHold {
    /// The user that placed the hold.
    pub uid: u32,
    /// `None` means all subjects.
    pub subject: Option<SubjectName>,
    /// When the hold ends, in seconds of Unix time; `None` means until released.
    pub until: Option<u64>,
    /// The operator's `--reason`.
    pub reason: String,
    /// When the hold was placed, in seconds of Unix time.
    pub placed: u64,
}

impl RecoveredJournal {
    /// How many recent receipts are recovered, for `history`, `explain` and detecting a journal rollback.
    pub const RECEIPTS: usize = 256;
}

/// The journal's position, and how much of it is on disk.
///
/// The kernel never hands out a mutable reference to this type, so its public fields can only be read.
#[derive(Clone, Debug)]
pub struct JournalState {
    /// The sequence number and hash of the last appended record, which may not be on disk yet.
    pub head: JournalHead,
    /// Why the journal is unusable, if it is.
    pub damage: Option<String>,
    /// When the pending writes last made progress; `None` if no write is pending. Used to detect a hung disk.
    pub unsynced_since: Option<Timestamp>,
    /// The last record that is known to be on disk.
    pub(super) synced_seq: u64,
    /// The position of this instance's BOOT record.
    pub(super) boot_record_seq: u64,
    /// Whether that record is on disk.
    pub is_booted: bool,
    /// The uptime, summed over all boots, that was last written.
    pub(super) saved_uptime: Duration,
    /// Deferred effects, each with the position of the record that must be on disk first.
    pub(super) deferred_effects: VecDeque<(u64, DeferredEffect)>,
    /// The position and digest of each recent receipt, oldest first.
    pub(super) known_receipts: VecDeque<(u64, Digest)>,
    /// The position from which `known_receipts` is complete. Older receipts may be missing from that list.
    pub(super) receipts_known_from: u64,
}

impl JournalState {
    pub(super) fn new(recovered: &RecoveredJournal, total_uptime: Duration) -> Self {
        Self {
            head: recovered.head,
            damage: recovered.damage.clone(),
            unsynced_since: None,
            synced_seq: 0,
            boot_record_seq: 0,
            is_booted: false,
            saved_uptime: total_uptime,
            deferred_effects: VecDeque::new(),
            known_receipts: VecDeque::new(),
            receipts_known_from: 0,
        }
    }

    /// Whether the BOOT record is on disk and the journal is undamaged. Nothing is published or authorised otherwise.
    pub fn is_usable(&self) -> bool {
        self.is_booted && self.damage.is_none()
    }
}

/// An effect that waits until a record is on disk.
#[derive(Clone, Debug)]
pub(super) enum DeferredEffect {
    PublishReceipt(Envelope),
    Reply { to: ReplyTo, answer: WardenAnswer },
}

impl From<DeferredEffect> for WardenEffect {
    fn from(deferred: DeferredEffect) -> Self {
        match deferred {
            DeferredEffect::PublishReceipt(envelope) => Self::PublishReceipt(envelope),
            DeferredEffect::Reply { to, answer } => Self::Reply { to, answer },
        }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    pub fn journal(&self) -> &JournalState {
        &self.journal
    }

    /// Records that all records up to `head` are on disk, and releases the effects that waited for them.
    pub(crate) fn set_synced(&mut self, _: TrustedInput, head: JournalHead) {
        let journal = &mut self.journal;
        journal.synced_seq = head.seq;
        journal.unsynced_since = (head.seq < journal.head.seq).then_some(self.now);
        journal.is_booted |= journal.damage.is_none() && head.seq >= journal.boot_record_seq;

        let ready = journal.deferred_effects.partition_point(|(seq, _)| *seq <= head.seq);
        self.effects.extend(journal.deferred_effects.drain(..ready).map(|(_, deferred)| deferred.into()));
    }

    pub(super) fn append_boot_record(&mut self) {
        self.journal.boot_record_seq =
            self.append(Record::Boot { instance: self.instance, boot: self.boot, at: self.now });
    }

    /// Appends a record and returns its position. The record is on disk only after [`Self::set_synced`].
    pub(super) fn append(&mut self, record: Record) -> u64 {
        self.append_with_extra_fields(Vec::new(), record)
    }

    /// Chains a record to the journal's head, asks the daemon to write it, and returns its position. `encoded` holds
    /// extra encoded fields, which go before the record's own.
    pub(super) fn append_with_extra_fields(&mut self, mut encoded: Vec<u8>, record: Record) -> u64 {
        let previous = self.journal.head.hash;
        let seq = self.journal.head.seq + 1;
        encoded.extend(Codec::<Record>::encode(&self.codec, &record));
        self.journal.head = JournalHead { seq, hash: chain_hash(&previous, seq, &encoded) };
        self.journal.unsynced_since.get_or_insert(self.now);
        self.effects.push(WardenEffect::Append { seq, previous, record, encoded });
        seq
    }

    /// Chains a receipt to the last journal record, then signs and appends it. Returns its sequence number.
    pub(super) fn append_receipt(&mut self, receipt: Receipt) -> u64 {
        self.append_receipt_with_extra_fields(Vec::new(), receipt)
    }

    /// Chains, signs and appends a receipt, and returns its position. The receipt is published once it is on disk.
    /// `payload` holds extra encoded fields, such as a runbook entry, which go before the receipt's own and are signed
    /// too. An oversized receipt is not appended, and makes the journal unusable.
    pub(super) fn append_receipt_with_extra_fields(&mut self, mut payload: Vec<u8>, receipt: Receipt) -> u64 {
        let receipt = Receipt { seq: self.journal.head.seq + 1, previous: self.journal.head.hash, ..receipt };
        payload.extend(self.codec.encode(&receipt));
        if payload.len() > Receipt::MAX_BYTES {
            // No later warden could read the journal past a receipt of this size.
            let damage = format!("a receipt of {} bytes exceeds the limit of {}", payload.len(), Receipt::MAX_BYTES);
            self.journal.damage = Some(damage);
            return self.journal.head.seq;
        }

        let signature = self.codec.sign(&self.key, Domain::Receipt, &payload);
        let envelope = Envelope { domain: Domain::Receipt, payload: payload.into(), signature, key: self.key.public() };
        self.runbooks.receipts_since_save += 1;
        self.remember_receipt(&envelope);
        let seq = self.append(Record::Receipt(envelope.clone()));
        self.journal.deferred_effects.push_back((seq, DeferredEffect::PublishReceipt(envelope)));
        seq
    }

    /// A receipt for this attempt with only its identifying fields set. [`Self::append_receipt`] sets its position.
    pub(super) fn blank_receipt(
        &self,
        name: &SubjectName,
        kind: ReceiptKind,
        attempt: Attempt,
        class: FaultClass,
        before: Incarnation,
    ) -> Receipt {
        Receipt {
            cluster: self.roster.cluster().clone(),
            node: self.roster.node().clone(),
            boot: self.boot,
            warden: self.instance,
            seq: 0,
            previous: Digest::default(),
            kind,
            episode: attempt.episode,
            round: attempt.round,
            rung: attempt.rung,
            subject: name.clone(),
            action: self.subjects.get(name).map_or(ActionKind::Page, |subject| subject.action_kind(attempt.rung)),
            class,
            before,
            after: None,
            outcome: None,
            detail: String::new(),
            certificate: None,
            intent: None,
            at: self.now,
            wall_ms: self.wall_ms,
        }
    }

    /// Remembers the recovered receipts, so that [`Self::check_for_rollback`] can look them up.
    pub(super) fn recover_receipts(&mut self, recovered: &RecoveredJournal) {
        recovered.receipts.iter().for_each(|envelope| self.remember_receipt(envelope));
        if recovered.receipts.len() >= RecoveredJournal::RECEIPTS {
            // The recovered list is at its size limit, so older receipts may just have been left out.
            self.journal.receipts_known_from = self.journal.known_receipts.front().map_or(0, |(seq, _)| *seq);
        }
    }

    /// Remembers a receipt's position and digest, for detecting a journal rollback. Beyond the limit, the oldest are
    /// forgotten.
    fn remember_receipt(&mut self, envelope: &Envelope) {
        let Some(receipt) = self.open_own_receipt(envelope) else { return };
        let journal = &mut self.journal;
        journal.known_receipts.push_back((receipt.seq, envelope.digest()));
        while journal.known_receipts.len() > MAX_KNOWN_RECEIPTS {
            let forgotten = journal.known_receipts.pop_front().map_or(0, |(seq, _)| seq);
            journal.receipts_known_from = journal.receipts_known_from.max(forgotten.saturating_add(1));
        }
    }

    /// Verifies and decodes a receipt. Returns `None` unless this warden's key signed the receipt.
    pub(crate) fn open_own_receipt(&self, envelope: &Envelope) -> Option<Verified<Receipt>> {
        let key = self.roster.verifying_key(self.key.public()).ok()?;
        envelope.open::<Receipt>(&key, &self.codec).ok()
    }

    /// Checks a receipt that an agent saved. A receipt that this warden signed but the journal lacks proves that the
    /// journal was rolled back.
    pub fn check_for_rollback(&mut self, _: TrustedInput, envelope: &Envelope) {
        let Some(receipt) = self.open_own_receipt(envelope) else {
            return self.report_rejection(Rejection::BadReceipt, None);
        };
        let is_from_this_node = receipt.cluster == *self.roster.cluster() && receipt.node == *self.roster.node();
        if !is_from_this_node || self.journal.damage.is_some() {
            return;
        }

        let digest: Digest = envelope.digest();
        let known = self.journal.known_receipts.iter().find(|(seq, _)| *seq == receipt.seq).map(|(_, known)| *known);
        // Look the receipt up, rather than only checking that the journal is long enough to hold it. After a journal
        // rollback, new records may have taken the lost receipt's sequence number.
        let is_lost = match known {
            Some(known) => known != digest,
            None => receipt.seq >= self.journal.receipts_known_from,
        };
        if is_lost {
            let text = format!(
                "the journal was rolled back: an agent holds this warden's receipt {}, but the journal ends at \
                 record {}",
                receipt.seq, self.journal.head.seq
            );
            self.journal.damage = Some(text);
        }
    }
}

/// Truncates `text` to the length that a receipt allows, on a character boundary.
pub(super) fn truncate_detail(text: &str) -> String {
    text[..text.floor_char_boundary(Receipt::MAX_DETAIL)].to_owned()
}
