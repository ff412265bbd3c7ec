//! Rebuilds the warden's state from its journal, and selects the records that compaction keeps.
//!
//! * Receipts and compaction records must be signed by this node's warden, with its current key or an earlier key that
//!   a roster in the journal lists. Compaction therefore keeps every roster.
//! * An unreadable or misplaced record counts as damage. The records before it are recovered and the rest are ignored.
//!   The warden then starts with all repairs paused (rule S10 in docs/protocol.md).
//! * A repair counts as unfinished until an end receipt (OUTCOME or ABORT) refers to its start receipt (INTENT).
//! * The operator's `release` command ends only the hold with the same scope. Releasing the node-wide hold leaves
//!   per-subject holds in place.
//! * The operator's `readmit` command ends a persona's quarantine.

use super::{Disk, Journal, JournalDamage, JournalError, Salt, StoredRecord};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use zeta_bft_core::protocol::codec::StatementCodec;
use zeta_bft_core::protocol::record::{
    CompactedHead, Forgiveness, LedgerEntry, OpenIntent, OperatorOrder, Record, RetriesToday,
};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::signing::{SigningKey, VerifyingKey};
use zeta_bft_core::protocol::statement::{
    Codec, Envelope, EquivocationProof, JournalHead, Receipt, ReceiptKind, Verified,
};
use zeta_bft_core::protocol::types::{BootId, Digest, PersonaId, SubjectName, WardenInstance};
use zeta_bft_core::protocol::warden::{PlacedHold, RecoveredJournal};

/// The state accumulated while replaying the journal. Each `usize` is the index of the record that the item came from,
/// so that compaction knows which records to keep.
#[derive(Default)]
struct Replay {
    head: JournalHead,
    boot: Option<(usize, WardenInstance, BootId)>,
    ledgers: BTreeMap<Option<SubjectName>, (usize, LedgerEntry)>,
    open_intents: BTreeMap<u64, (usize, OpenIntent)>,
    holds: BTreeMap<Option<SubjectName>, (usize, PlacedHold)>,
    quarantined: BTreeMap<PersonaId, (usize, EquivocationProof)>,
    readmitted: BTreeMap<PersonaId, (usize, Forgiveness)>,
    receipts: VecDeque<(usize, Envelope)>,
    rosters: Vec<usize>,
    damage: Option<String>,
}

/// Rebuilds the warden's state from a journal's records. `damage` is any damage found when the file was opened.
pub fn recover<C: StatementCodec + Codec<CompactedHead>>(
    records: &[StoredRecord],
    damage: Option<&JournalDamage>,
    warden_key: &VerifyingKey,
    codec: &C,
) -> RecoveredJournal {
    let replay = Replay::from_records(records, damage, warden_key, codec);
    RecoveredJournal {
        head: replay.head,
        instance: replay.boot.map(|(_, instance, _)| instance).unwrap_or_default(),
        boot: replay.boot.map(|(_, _, boot)| boot),
        ledgers: replay.ledgers.into_values().map(|(_, ledger)| ledger).collect(),
        retries_today: stored_retries(records, codec),
        open_intents: replay.open_intents.into_values().map(|(_, intent)| intent).collect(),
        holds: replay.holds.into_values().map(|(_, hold)| hold).collect(),
        quarantined: replay.quarantined.into_iter().map(|(persona, (_, proof))| (persona, proof)).collect(),
        readmitted: replay.readmitted.into_iter().map(|(persona, (_, forgiveness))| (persona, forgiveness)).collect(),
        receipts: replay.receipts.into_iter().map(|(_, receipt)| receipt).collect(),
        damage: replay.damage,
    }
}

/// The encoded records that compaction must keep so that [`recover`] gives the same result afterwards. Returns `None`
/// if the journal is damaged, because a damaged journal must not be compacted.
pub(crate) fn records_to_keep<C: StatementCodec + Codec<CompactedHead>>(
    records: &[StoredRecord],
    warden_key: &VerifyingKey,
    codec: &C,
) -> Option<Vec<Vec<u8>>> {
    let replay = Replay::from_records(records, None, warden_key, codec);
    if replay.damage.is_some() {
        return None;
    }
    let mut kept_indexes: BTreeSet<usize> = replay.receipts.iter().map(|(index, _)| *index).collect();
    kept_indexes.extend(replay.boot.map(|(index, ..)| index));
    kept_indexes.extend(&replay.rosters);
    kept_indexes.extend(replay.ledgers.values().map(|(index, _)| *index));
    kept_indexes.extend(replay.open_intents.values().map(|(index, _)| *index));
    kept_indexes.extend(replay.holds.values().map(|(index, _)| *index));
    kept_indexes.extend(replay.quarantined.values().map(|(index, _)| *index));
    kept_indexes.extend(replay.readmitted.values().map(|(index, _)| *index));
    Some(kept_indexes.into_iter().filter_map(|index| records.get(index)).map(|record| record.encoded.clone()).collect())
}

/// Compacts a newly opened journal that holds `records`. Call this before appending anything. Returns the position of
/// the new last record. Sequence numbers continue, so no earlier receipt's number is reused.
///
/// # Errors
/// [`JournalError::NoSpace`] changes nothing. A journal that fails verification gives [`JournalError::Damaged`].
pub fn compact<D: Disk, C: StatementCodec + Codec<CompactedHead>>(
    journal: &mut Journal<D>,
    salt: Salt,
    records: &[StoredRecord],
    key: &SigningKey,
    codec: &C,
) -> Result<JournalHead, JournalError> {
    let damaged = |why: &str| JournalError::Damaged(JournalDamage { at: 0, why: why.to_owned() });
    let verifier = VerifyingKey::new(key.public()).map_err(|error| damaged(&error.to_string()))?;
    let carried =
        records_to_keep(records, &verifier, codec).ok_or_else(|| damaged("its records failed verification"))?;
    let head = Record::Head(Envelope::seal(&CompactedHead(journal.head()), key, codec));
    journal.compact(salt, &codec.encode(&head), &carried)
}

/// The most recent roster in the journal.
pub fn last_roster<C: StatementCodec + Codec<CompactedHead>>(records: &[StoredRecord], codec: &C) -> Option<Roster> {
    records.iter().rev().find_map(|stored| decode_roster(stored, codec))
}

/// Each subject's number of retries today, from its newest ledger record. A subject is left out if that record has no
/// such count.
fn stored_retries<C: StatementCodec>(records: &[StoredRecord], codec: &C) -> BTreeMap<SubjectName, u32> {
    let retry_counts = records.iter().filter_map(|stored| match codec.decode(&stored.encoded) {
        Ok(Record::Ledger(entry)) => Some((entry.subject?, RetriesToday::decode(&stored.encoded))),
        _ => None,
    });

    // A later record replaces an earlier one of the same subject.
    let mut newest = BTreeMap::new();
    newest.extend(retry_counts);
    newest.into_iter().filter_map(|(subject, retries)| Some((subject, retries?.0))).collect()
}

fn decode_roster<C: StatementCodec + Codec<CompactedHead>>(stored: &StoredRecord, codec: &C) -> Option<Roster> {
    match codec.decode(&stored.encoded) {
        Ok(Record::Roster(envelope)) => Roster::open(&envelope, codec).ok(),
        _ => None,
    }
}

impl Replay {
    /// Replays `records` in order, and stops at the first invalid one.
    fn from_records<C: StatementCodec + Codec<CompactedHead>>(
        records: &[StoredRecord],
        damage: Option<&JournalDamage>,
        warden_key: &VerifyingKey,
        codec: &C,
    ) -> Self {
        let mut replay = Self::default();
        let rosters = records.iter().filter_map(|stored| decode_roster(stored, codec));
        let earlier_keys = rosters.filter_map(|roster| VerifyingKey::new(roster.statement().warden).ok());
        let keys: Vec<_> = std::iter::once(warden_key.clone()).chain(earlier_keys).collect();

        for (index, stored) in records.iter().enumerate() {
            if let Err(why) = replay.apply_record(index, stored, &keys, codec) {
                replay.damage = Some(format!("the journal is damaged: record {}: {why}", stored.seq));
                return replay;
            }
            replay.head = JournalHead { seq: stored.seq, hash: stored.hash };
        }
        replay.damage = damage.map(|damage| format!("the journal is damaged {damage}"));
        replay
    }

    /// Verifies the record at index `index`, and applies it to the state.
    fn apply_record<C: StatementCodec + Codec<CompactedHead>>(
        &mut self,
        index: usize,
        stored: &StoredRecord,
        keys: &[VerifyingKey],
        codec: &C,
    ) -> Result<(), String> {
        let record: Record = codec.decode(&stored.encoded).map_err(|error| format!("cannot decode: {error}"))?;
        let starts_chain = stored.seq == 1 && stored.previous == Digest::default();
        if index == 0 && !matches!(record, Record::Head(_)) && !starts_chain {
            return Err("the journal starts with neither record 1 nor a signed compaction record".into());
        }

        match record {
            Record::Boot { instance, boot, .. } => self.boot = Some((index, instance, boot)),
            Record::Receipt(envelope) => {
                let receipt = envelope.open(select_key(&envelope, keys), codec).map_err(|e| e.to_string())?;
                self.apply_receipt(index, stored, receipt)?;
            }
            Record::Ledger(ledger) => {
                self.ledgers.insert(ledger.subject.clone(), (index, ledger));
            }
            Record::Quarantine { persona, proof } => {
                self.quarantined.insert(persona, (index, proof));
            }
            Record::Operator { uid, order, reason, wall, forgiveness } => match order {
                OperatorOrder::Hold { subject, until } => {
                    let hold = PlacedHold { uid, subject: subject.clone(), until, reason, placed: wall };
                    self.holds.insert(subject, (index, hold));
                }
                OperatorOrder::Release { subject } => {
                    self.holds.remove(&subject);
                }
                OperatorOrder::Readmit { persona } => {
                    self.quarantined.remove(&persona);
                    self.readmitted.insert(persona.clone(), (index, forgiveness.unwrap_or_default()));
                }
                OperatorOrder::Approve { .. } => {}
            },
            Record::Roster(envelope) => {
                Roster::open(&envelope, codec).map_err(|error| error.to_string())?;
                self.rosters.push(index);
            }
            Record::Head(envelope) => {
                let head: Verified<CompactedHead> =
                    envelope.open(select_key(&envelope, keys), codec).map_err(|e| e.to_string())?;
                let follows_head = head.0.seq.checked_add(1) == Some(stored.seq) && head.0.hash == stored.previous;
                if index != 0 || !follows_head {
                    return Err("the compaction record is in the wrong position".into());
                }
            }
        }

        Ok(())
    }

    /// Checks that a receipt is at the position that it was signed for, unless a compaction copied it. Then opens or
    /// closes its repair, and adds it to the newest receipts.
    fn apply_receipt(&mut self, index: usize, stored: &StoredRecord, receipt: Verified<Receipt>) -> Result<(), String> {
        let is_at_signed_position = receipt.seq == stored.seq && receipt.previous == stored.previous;
        if !stored.carried && !is_at_signed_position {
            return Err(format!("it holds the receipt signed for position {}", receipt.seq));
        }

        let envelope = receipt.envelope().clone();
        match receipt.kind {
            ReceiptKind::Intent => {
                let seq = receipt.seq;
                self.open_intents.insert(seq, (index, OpenIntent { seq, receipt: envelope.clone() }));
            }
            ReceiptKind::Outcome | ReceiptKind::Abort => {
                if let Some(intent) = receipt.intent {
                    self.open_intents.remove(&intent);
                }
            }
            ReceiptKind::WouldAct => {}
        }

        self.receipts.push_back((index, envelope));
        if self.receipts.len() > RecoveredJournal::RECEIPTS {
            self.receipts.pop_front();
        }
        Ok(())
    }
}

/// Picks the key that an envelope names. If that is not in `keys`, returns the first key, so that opening the envelope
/// fails with a wrong-key error.
fn select_key<'a>(envelope: &Envelope, keys: &'a [VerifyingKey]) -> &'a VerifyingKey {
    keys.iter().find(|key| key.public() == envelope.key).unwrap_or(&keys[0])
}
