//! Turns receipts into history entries: one per finished action, with its signed receipts.

mod hiding;

pub use hiding::{entry_for_reader, has_hidden_text};

use super::history_fields::decode_receipt;
use super::runbooks::record::RunbookRecord;
use data_encoding::BASE64;
use prost::Message as _;
use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use zeta_bft_core::protocol::kernel::StepKind;
use zeta_bft_core::protocol::statement::{Codec, Envelope, Receipt, ReceiptKind, Vote};
use zeta_bft_core::protocol::types::{EpisodeId, SubjectName};
use zeta_bft_core::wire::v1;
use zeta_bft_core::wire::{Known, Proto, encode_envelope};
use zeta_bft_host::dates::parse_unix_ms;
use zeta_bft_host::dates::rfc3339_ms;
use zeta_bft_published::own_text::TextReader;

/// Maximum bytes that protobuf needs for one entry's tag and length.
const ENTRY_OVERHEAD_BYTES: usize = 8;

/// A bounded set of the newest receipts, by journal sequence number.
#[derive(Debug, Default)]
pub struct Receipts {
    by_seq: BTreeMap<u64, StoredReceipt>,
    /// Caches [`RunbookRecord::repair_and_outcome`] for each runbook receipt in `by_seq`, so that building a view
    /// need not parse the receipts again.
    runbook_repairs: BTreeMap<u64, Option<(String, &'static str)>>,
}

/// A receipt, with the fields by which it is looked up. Its decoded form would more than double its size.
#[derive(Debug)]
struct StoredReceipt {
    kind: ReceiptKind,
    subject: SubjectName,
    episode: EpisodeId,
    sealed: Envelope,
}

impl StoredReceipt {
    fn decode(&self) -> (Receipt, Envelope) {
        let receipt = Proto.decode(&self.sealed.payload).expect("it was decoded when it was inserted");
        (receipt, self.sealed.clone())
    }
}

impl Receipts {
    /// Receipts kept: enough for 256 actions, each with one receipt for its start (INTENT) and one for its outcome.
    pub const CAPACITY: usize = 512;

    /// Adds a receipt. An undecodable one is ignored: this set is only for display, and the journal is the record.
    pub fn insert(&mut self, envelope: Envelope) {
        let Ok(receipt) = <Proto as Codec<Receipt>>::decode(&Proto, &envelope.payload) else { return };
        if let Some(record) = RunbookRecord::new(&envelope, None) {
            self.runbook_repairs.insert(receipt.seq, record.repair_and_outcome());
        }

        let Receipt { seq, kind, subject, episode, .. } = receipt;
        self.by_seq.insert(seq, StoredReceipt { kind, subject, episode, sealed: envelope });
        while self.by_seq.len() > Self::CAPACITY
            && let Some((seq, _)) = self.by_seq.pop_first()
        {
            self.runbook_repairs.remove(&seq);
        }
    }

    /// The subject of a repair episode, if one of the episode's receipts is still stored.
    pub fn subject_of(&self, episode: EpisodeId) -> Option<&SubjectName> {
        self.by_seq.values().find(|stored| stored.episode == episode).map(|stored| &stored.subject)
    }

    /// The receipts that record the end of an action (all kinds but INTENT), with sequence numbers above `after_seq`
    /// and up to `durable_seq`. Numbers start at 1, so an `after_seq` of 0 starts at the beginning.
    fn end_receipts(
        &self,
        after_seq: u64,
        durable_seq: u64,
    ) -> impl DoubleEndedIterator<Item = (&u64, &StoredReceipt)> {
        self.by_seq
            .range((Bound::Excluded(after_seq), Bound::Included(durable_seq.max(after_seq))))
            .filter(|(_, stored)| stored.kind != ReceiptKind::Intent)
    }

    /// The receipt for the start of the action that `end` finishes, if it is still stored.
    fn find_intent(&self, end: &Receipt) -> Option<&StoredReceipt> {
        self.by_seq.get(&end.intent?).filter(|intent| intent.kind == ReceiptKind::Intent)
    }

    fn build_entry(&self, (end, sealed): (Receipt, Envelope)) -> v1::HistoryEntry {
        history_entry(&end, &sealed, self.find_intent(&end).map(StoredReceipt::decode).as_ref())
    }
}

/// One entry per action that ended after `after_seq`, oldest first, built lazily. Receipts above `durable_seq` are not
/// on disk yet and are left out.
pub fn ended_entries(
    receipts: &Receipts,
    after_seq: u64,
    durable_seq: u64,
    reader: &TextReader,
    is_wanted: impl Fn(&Receipt) -> bool,
) -> impl DoubleEndedIterator<Item = v1::HistoryEntry> {
    receipts
        .end_receipts(after_seq, durable_seq)
        .map(|(_, stored)| stored.decode())
        .filter(move |(receipt, _)| is_wanted(receipt))
        .map(|end| entry_for_reader(receipts.build_entry(end), reader))
}

/// The newest entries of [`ended_entries`] that fit into `max_bytes` bytes of a message.
pub fn newest_ended_entries(
    receipts: &Receipts,
    durable_seq: u64,
    max_bytes: usize,
    reader: &TextReader,
    is_wanted: impl Fn(&Receipt) -> bool,
) -> Vec<v1::HistoryEntry> {
    let mut taken = 0;
    let mut newest: Vec<_> = ended_entries(receipts, 0, durable_seq, reader, is_wanted)
        .rev()
        .take_while(|entry| {
            taken += entry.encoded_len() + ENTRY_OVERHEAD_BYTES;
            taken <= max_bytes
        })
        .collect();
    newest.reverse();
    newest
}

/// The part of a subject's `steps` (oldest first) that belongs to an incident. `incident_ms` is in Unix milliseconds.
///
/// A restarted warden may know only when the last step ran, so the first episode is taken whole.
pub fn incident_steps(steps: &[v1::HistoryEntry], incident_ms: Range<u64>) -> &[v1::HistoryEntry] {
    let is_inside = |step: &v1::HistoryEntry| parse_unix_ms(&step.at).is_some_and(|at| incident_ms.contains(&at));
    let Some(first) = steps.iter().position(is_inside) else { return &[] };
    let Some(last) = steps.iter().rposition(is_inside) else { return &[] };

    let same_episode = steps[..first].iter().rev().take_while(|step| step.episode == steps[first].episode).count();
    &steps[first - same_episode..=last]
}

/// A subject's last finished action. For a runbook, the `action` field contains its name. Its `outcome` is updated
/// once the effect is known: to `kept` if the subject recovered, or to `left` if it did not but the change was not
/// undone.
pub fn last_action(receipts: &Receipts, durable_seq: u64, subject: &SubjectName) -> Option<v1::ActionView> {
    let mut newest_first = receipts.end_receipts(0, durable_seq).rev().filter(|(_, stored)| stored.subject == *subject);
    // Skip the runbook events that are not repairs, such as a question to the models.
    let (_, end) = newest_first.find(|(seq, _)| receipts.runbook_repairs.get(seq) != Some(&None))?;
    let (receipt, _) = end.decode();

    let (action, outcome) = match receipts.runbook_repairs.get(&receipt.seq) {
        Some(Some(runbook_repair)) => runbook_repair.clone(),
        _ => (receipt.action.to_string(), receipt.outcome.map_or("", |outcome| outcome.as_str())),
    };
    Some(v1::ActionView {
        episode: receipt.episode.to_string(),
        rung: receipt.rung.0,
        action,
        outcome: outcome.into(),
        at: rfc3339_ms(receipt.wall_ms),
        certificate: receipts.find_intent(&receipt).unwrap_or(end).sealed.digest().to_string(),
    })
}

/// The sequence number of the newest runbook receipt on disk, or 0 if there is none. `durable_seq` is the number of the
/// last synced record.
pub fn newest_runbook_receipt_seq(receipts: &Receipts, durable_seq: u64) -> u64 {
    receipts.runbook_repairs.range(..=durable_seq).next_back().map_or(0, |(seq, _)| *seq)
}

/// The entry of a subject's last finished action, whether or not its receipt is on disk yet.
pub fn newest_entry(receipts: &Receipts, subject: &SubjectName) -> Option<v1::HistoryEntry> {
    let (_, end) = receipts.end_receipts(0, u64::MAX).rfind(|(_, stored)| stored.subject == *subject)?;
    Some(receipts.build_entry(end.decode()))
}

/// Builds a history entry from an action's final receipt and, if known, its start receipt (INTENT).
pub fn history_entry(end: &Receipt, sealed: &Envelope, intent: Option<&(Receipt, Envelope)>) -> v1::HistoryEntry {
    let certificate = intent.map_or(end, |(intent, _)| intent).certificate.as_ref();
    let votes = certificate.map(|certificate| certificate.votes.as_slice()).unwrap_or_default();
    let voters = match RunbookRecord::new(sealed, intent.map(|(_, sealed)| sealed)) {
        Some(record) => record.voters,
        None => votes.iter().filter_map(voter_name).collect(),
    };

    v1::HistoryEntry {
        seq: end.seq,
        kind: Known(end.kind),
        episode: end.episode.to_string(),
        round: end.round.0,
        rung: end.rung.0,
        subject: end.subject.to_string(),
        action: end.action.to_string(),
        fault_class: Known(end.class),
        outcome: end.outcome.map(Known),
        at: rfc3339_ms(end.wall_ms),
        before: end.before.to_string(),
        after: end.after.map(|after| after.to_string()),
        detail: end.detail.clone(),
        voters,
        receipt: encode_base64(sealed),
        intent: intent.map(|(_, sealed)| encode_base64(sealed)),
    }
}

/// Whether the entry is that of a retry, which only its start receipt (INTENT) says.
pub fn is_retry(entry: &v1::HistoryEntry) -> bool {
    let intent = entry.intent.as_deref().and_then(decode_receipt);
    intent.is_some_and(|intent| intent.detail == StepKind::Retry.receipt_detail())
}

fn voter_name(vote: &Envelope) -> Option<String> {
    let vote = <Proto as Codec<Vote>>::decode(&Proto, &vote.payload).ok()?;
    Some(vote.header.persona.to_string())
}

fn encode_base64(sealed: &Envelope) -> String {
    BASE64.encode(&encode_envelope(sealed))
}
