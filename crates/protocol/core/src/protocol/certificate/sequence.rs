//! Checks several receipts of one warden against each other.
//!
//! The checks implement rules S2 and S9 of docs/protocol.md:
//! * Adjacent receipts form a hash chain, and no two receipts share a journal position.
//! * No repair attempt has two start receipts (INTENT).
//! * Each INTENT is completed by at most one end receipt (OUTCOME or ABORT).
//! * To bound its memory, `verify` finds a repeated repair only within the preceding 8,192 to 16,384 receipts of the
//!   same file.

use super::CheckedReceipt;
use crate::protocol::record::{Record, chain_hash};
use crate::protocol::rejection::check_fields;
use crate::protocol::statement::{Codec, ReceiptKind};
use crate::protocol::types::{Digest, EpisodeId, Round, Rung, SubjectName};
use crate::protocol::warden::Attempt;
use std::collections::BTreeMap;

/// A contradiction between receipts. All numbers are journal positions.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SequenceError {
    #[error("two different receipts have journal position {seq}")]
    Forked { seq: u64 },
    /// The receipt's `previous` hash does not match the receipt before it.
    #[error("receipt {seq} does not chain to receipt {}", seq - 1)]
    Unchained { seq: u64 },
    #[error("receipt {seq} is out of order: it comes after receipt {last}")]
    OutOfOrder { seq: u64, last: u64 },
    /// Two start receipts (INTENT) name the same repair attempt. An attempt may run at most once (rule S2 in
    /// docs/protocol.md).
    #[error("episode {episode}, rung {}, round {} was started twice, in receipts {first} and {second}", rung.0, round.0)]
    BegunTwice { episode: EpisodeId, rung: Rung, round: Round, first: u64, second: u64 },
    #[error("receipt {seq} completes INTENT {intent}, which is missing")]
    NoIntent { seq: u64, intent: u64 },
    #[error("receipt {seq} completes INTENT {intent}, but differs in `{field}`")]
    IntentDiffers { seq: u64, intent: u64, field: &'static str },
    #[error("INTENT {intent} was completed twice, in receipts {first} and {second}")]
    EndedTwice { intent: u64, first: u64, second: u64 },
}

/// Checks one warden's receipts against each other. Add them in journal order.
#[derive(Clone, Debug, Default)]
pub struct ReceiptSequence {
    /// Every receipt so far, by journal position.
    seen: BTreeMap<u64, ReceiptSummary>,
    /// The position of each attempt's INTENT.
    intent_positions: BTreeMap<Attempt, u64>,
    /// Maps the position of a completed INTENT to the position of the receipt that completed it.
    completed_intents: BTreeMap<u64, u64>,
}

/// The parts of a receipt that later checks need.
#[derive(Clone, Debug)]
struct ReceiptSummary {
    digest: Digest,
    /// The chain hash up to and including this receipt.
    hash: Digest,
    kind: ReceiptKind,
    attempt: Attempt,
    subject: SubjectName,
}

impl ReceiptSequence {
    /// Adds a receipt, or fails if it contradicts an earlier one. Adding the same receipt again does nothing. A receipt
    /// may refer to a missing INTENT that is older than every receipt seen, because compaction drops old receipts.
    pub fn take(&mut self, receipt: &CheckedReceipt, codec: &impl Codec<Record>) -> Result<(), SequenceError> {
        let seq = receipt.seq;
        let digest = receipt.envelope().digest();
        let attempt = Attempt { episode: receipt.episode, rung: receipt.rung, round: receipt.round };

        match self.seen.get(&seq) {
            Some(known) if known.digest == digest => return Ok(()),
            Some(_) => return Err(SequenceError::Forked { seq }),
            None => {}
        }
        let last = self.seen.keys().next_back().copied().unwrap_or(0);
        if seq < last {
            return Err(SequenceError::OutOfOrder { seq, last });
        }
        if let Some(predecessor) = seq.checked_sub(1).and_then(|previous_seq| self.seen.get(&previous_seq))
            && predecessor.hash != receipt.previous
        {
            return Err(SequenceError::Unchained { seq });
        }

        // A receipt that ends a repair must match the INTENT that began it, and must be the only one that ends it.
        if let Some(intent) = receipt.intent {
            let predates_all_receipts = intent < seq && self.seen.keys().next().is_none_or(|first| intent < *first);
            match self.seen.get(&intent) {
                Some(begun) => {
                    let field_checks = [
                        (begun.kind == ReceiptKind::Intent, "kind"),
                        (begun.attempt == attempt, "attempt"),
                        (begun.subject == receipt.subject, "subject"),
                    ];
                    check_fields(&field_checks).map_err(|field| SequenceError::IntentDiffers { seq, intent, field })?;
                }
                None if predates_all_receipts => {}
                None => return Err(SequenceError::NoIntent { seq, intent }),
            }
            if let Some(first) = self.completed_intents.insert(intent, seq) {
                return Err(SequenceError::EndedTwice { intent, first, second: seq });
            }
        }

        if receipt.kind == ReceiptKind::Intent
            && let Some(first) = self.intent_positions.insert(attempt, seq)
        {
            let Attempt { episode, rung, round } = attempt;
            return Err(SequenceError::BegunTwice { episode, rung, round, first, second: seq });
        }

        let encoded = codec.encode(&Record::Receipt(receipt.envelope().clone()));
        let hash = chain_hash(&receipt.previous, seq, &encoded);
        self.seen.insert(
            seq,
            ReceiptSummary { digest, hash, kind: receipt.kind, attempt, subject: receipt.subject.clone() },
        );
        Ok(())
    }
}
