//! Verifies the output of `history --json`, line by line.

use super::checker::{Checker, sentence};
use super::journal_file::JournalFile;
use super::sequence::SlidingSequence;
use crate::commands::history::order::OrderEntry;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read as _};
use zeta_bft_core::protocol::certificate::{CheckedCertificate, CheckedReceipt, ReceiptSequence, SequenceError};
use zeta_bft_core::protocol::statement::ReceiptKind;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_core::wire::{Known, Proto, decode_envelope};
use zeta_bft_host::dates::rfc3339_ms;
use zeta_bft_net::v1::HistoryEntry;
use zeta_bft_status::runbooks::record::RunbookRecord;

/// Longest line, in bytes: enough for two of the largest records in base64.
const MAX_LINE: u64 = 1024 * 1024;
/// The number of records buffered for sorting. Sorting is needed because `history` lists actions in the order in which
/// they ended, so their start receipts (INTENT) can be out of order.
const SORT_WINDOW: usize = 1024;

enum Item {
    /// A receipt from one line of the exported history. `paired` is true if that line held both the action's start
    /// receipt (INTENT) and its matching result.
    Receipt {
        receipt: CheckedReceipt,
        paired: bool,
    },
    Order(OrderEntry),
}

pub(super) fn verify(
    checker: &mut Checker<'_>,
    journals: &mut [JournalFile],
    name: &str,
    mut source: impl BufRead,
) -> io::Result<()> {
    let mut pending = BTreeMap::new();
    let mut sequence = SlidingSequence::new();
    let mut line = Vec::new();

    for number in 1_u64.. {
        line.clear();
        let len = source.by_ref().take(MAX_LINE + 1).read_until(b'\n', &mut line)? as u64;
        let what = format!("{name}, line {number}");
        if len == 0 {
            break;
        } else if len > MAX_LINE {
            checker.fault(what, format!("longer than {MAX_LINE} bytes; skipped the rest of the file"));
            break;
        } else if !line.trim_ascii().is_empty() {
            read_line(checker, &what, &line, &mut pending);
        }

        while pending.len() > SORT_WINDOW
            && let Some((_, item)) = pending.pop_first()
        {
            verify_item(checker, journals, &mut sequence, item);
        }
    }

    if pending.is_empty() {
        checker.fault(name, "contains no valid entry");
    }
    pending.into_values().for_each(|item| verify_item(checker, journals, &mut sequence, item));
    Ok(())
}

fn read_line(checker: &mut Checker<'_>, what: &str, line: &[u8], pending: &mut BTreeMap<(u64, Digest), Item>) {
    if let Ok(order) = serde_json::from_slice::<OrderEntry>(line) {
        pending.insert((order.seq, Digest::of(line)), Item::Order(order));
        return;
    }
    let entry: HistoryEntry = match serde_json::from_slice(line) {
        Ok(entry) => entry,
        Err(error) => return checker.fault(what, format!("not a line of `history --json`: {error}")),
    };
    let intent = entry.intent.as_ref().and_then(|text| decode_receipt(checker, what, text));
    let end = decode_receipt(checker, what, &entry.receipt);
    if let Some(end) = &end
        && (intent.is_some() || entry.intent.is_none())
        && let Some(field) = differing_field(&entry, end, intent.as_ref())
            .or_else(|| (!runbook_matches(line, &entry)).then_some("runbook"))
    {
        checker.fault(what, format!("its `{field}` differs from the signed receipt"));
    }
    let mut pair = ReceiptSequence::default();
    let paired =
        [&intent, &end].into_iter().all(|half| half.as_ref().is_some_and(|half| pair.take(half, &Proto).is_ok()));
    for receipt in intent.into_iter().chain(end) {
        pending.insert((receipt.seq, receipt.envelope().digest()), Item::Receipt { receipt, paired });
    }
}

fn decode_receipt(checker: &mut Checker<'_>, what: &str, text: &str) -> Option<CheckedReceipt> {
    let envelope = data_encoding::BASE64.decode(text.as_bytes()).ok().and_then(|bytes| decode_envelope(&bytes).ok());
    if envelope.is_none() {
        checker.fault(what, "the receipt is not a base64-encoded signed statement");
    }
    checker.receipt(what, &envelope?)
}

fn verify_item(checker: &mut Checker<'_>, journals: &mut [JournalFile], sequence: &mut SlidingSequence, item: Item) {
    let (receipt, paired) = match item {
        Item::Receipt { receipt, paired } => (receipt, paired),
        Item::Order(order) => return verify_order(checker, journals, &order),
    };
    let what = sentence(&receipt);
    match sequence.take(&receipt) {
        Ok(()) => checker.good(what),
        // Only `SORT_WINDOW` records are sorted at a time, so an action's start and end receipts look out of order if
        // they are further apart. Accept them if `read_line` has already checked them as a pair.
        Err(SequenceError::OutOfOrder { .. }) if paired && receipt.kind == ReceiptKind::Intent => checker.good(what),
        Err(SequenceError::NoIntent { .. }) if paired => checker.good(what),
        Err(SequenceError::OutOfOrder { last, .. }) => {
            return checker.fault(what, format!("comes after receipt {last}; sort the lines by `seq`"));
        }
        Err(error) => checker.fault(what, error),
    }
    journals.iter_mut().for_each(|journal| journal.compare(checker, &receipt));
}

fn verify_order(checker: &mut Checker<'_>, journals: &mut [JournalFile], order: &OrderEntry) {
    let what = format!("operator command {}", order.seq);
    let Some(journal) = journals.iter_mut().find(|journal| journal.contains(order.seq)) else {
        return checker.note(what, "unsigned, not checked: pass the journal that contains it");
    };
    if journal.record(order.seq).and_then(|record| OrderEntry::new(order.seq, record)).as_ref() == Some(order) {
        checker.good(format!("{what} matches the journal"));
    } else {
        checker.fault(what, format!("differs from the record in {}", journal.name));
    }
}

/// Whether each field of the line's `runbook` object matches the signed receipts. An older export may have fewer fields.
fn runbook_matches(line: &[u8], entry: &HistoryEntry) -> bool {
    #[derive(serde::Deserialize)]
    struct Line {
        runbook: Option<BTreeMap<String, Value>>,
    }
    let signed = serde_json::json!(RunbookRecord::of(entry));
    let matches = |line: Line| line.runbook.iter().flatten().all(|(key, value)| signed.get(key) == Some(value));
    serde_json::from_slice(line).is_ok_and(matches)
}

/// Compares the unsigned fields of an exported history entry with its signed receipts. Returns the name of the first
/// field that differs.
fn differing_field(
    entry: &HistoryEntry,
    receipt: &CheckedReceipt,
    intent: Option<&CheckedReceipt>,
) -> Option<&'static str> {
    let certificate = intent.map_or(receipt, |intent| intent).certificate();
    let voters =
        certificate.map(CheckedCertificate::votes).unwrap_or_default().iter().map(|vote| vote.persona.as_str());

    let facts = [
        (entry.seq == receipt.seq, "seq"),
        (entry.kind == receipt.kind, "kind"),
        (entry.episode == receipt.episode.to_string(), "episode"),
        (entry.round == receipt.round.0, "round"),
        (entry.rung == receipt.rung.0, "rung"),
        (entry.subject == receipt.subject.as_str(), "subject"),
        (entry.action == receipt.action.as_str(), "action"),
        (entry.fault_class == receipt.class, "fault_class"),
        (entry.outcome == receipt.outcome.map(Known), "outcome"),
        (entry.at == rfc3339_ms(receipt.wall_ms), "at"),
        (entry.before == receipt.before.to_string(), "before"),
        (entry.after == receipt.after.map(|after| after.to_string()), "after"),
        (entry.detail == receipt.detail, "detail"),
        (intent.is_none_or(|intent| receipt.intent == Some(intent.seq)), "intent"),
        (entry.voters.iter().map(String::as_str).eq(voters), "voters"),
    ];
    facts.iter().find(|(same, _)| !same).map(|(_, field)| *field)
}
