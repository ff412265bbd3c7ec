//! Verifies the output of `history --json`, line by line.

use super::checker::{StatementChecker, describe_receipt};
use super::journal_file::JournalFile;
use super::sequence::RecentReceiptChecker;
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

enum ExportItem {
    /// A receipt from one line of the exported history. `paired` is true if that line held both the action's start
    /// receipt (INTENT) and its matching result.
    Receipt {
        receipt: CheckedReceipt,
        paired: bool,
    },
    Order(OrderEntry),
}

/// Verifies each line of the export `source`, and compares its receipts and operator commands with `journals`.
pub(super) fn verify(
    checker: &mut StatementChecker<'_>,
    journals: &mut [JournalFile],
    name: &str,
    mut source: impl BufRead,
) -> io::Result<()> {
    let mut pending = BTreeMap::new();
    let mut sequence = RecentReceiptChecker::new();
    let mut line = Vec::new();

    for number in 1_u64.. {
        line.clear();
        let len = source.by_ref().take(MAX_LINE + 1).read_until(b'\n', &mut line)? as u64;
        let what = format!("{name}, line {number}");
        if len == 0 {
            break;
        } else if len > MAX_LINE {
            checker.report_fault(what, format!("longer than {MAX_LINE} bytes; skipped the rest of the file"));
            break;
        } else if !line.trim_ascii().is_empty() {
            check_and_queue_line(checker, &what, &line, &mut pending);
        }

        while pending.len() > SORT_WINDOW
            && let Some((_, item)) = pending.pop_first()
        {
            verify_item(checker, journals, &mut sequence, item);
        }
    }

    if pending.is_empty() {
        checker.report_fault(name, "contains no valid entry");
    }
    for item in pending.into_values() {
        verify_item(checker, journals, &mut sequence, item);
    }
    Ok(())
}

/// Checks one line against its own signed receipts, and adds its items to `pending`, which sorts them.
fn check_and_queue_line(
    checker: &mut StatementChecker<'_>,
    what: &str,
    line: &[u8],
    pending: &mut BTreeMap<(u64, Digest), ExportItem>,
) {
    if let Ok(order) = serde_json::from_slice::<OrderEntry>(line) {
        pending.insert((order.seq, Digest::sha256(line)), ExportItem::Order(order));
        return;
    }
    let entry: HistoryEntry = match serde_json::from_slice(line) {
        Ok(entry) => entry,
        Err(error) => return checker.report_fault(what, format!("not a line of `history --json`: {error}")),
    };

    if zeta_bft_status::receipts::has_hidden_text(&entry) {
        return checker
            .report_fault(what, "it is not signed, because text in it is hidden; export the history as root");
    }

    let intent = entry.intent.as_ref().and_then(|text| decode_receipt(checker, what, text));
    let end = decode_receipt(checker, what, &entry.receipt);
    let has_invalid_intent = entry.intent.is_some() && intent.is_none();
    if let Some(end) = &end
        && !has_invalid_intent
    {
        let field = match differing_field(&entry, end, intent.as_ref()) {
            None if !runbook_matches(line, &entry) => Some("runbook"),
            field => field,
        };
        if let Some(field) = field {
            checker.report_fault(what, format!("its `{field}` differs from the signed receipt"));
        }
    }

    let paired = match (&intent, &end) {
        (Some(intent), Some(end)) => {
            let mut pair = ReceiptSequence::default();
            pair.take(intent, &Proto).is_ok() && pair.take(end, &Proto).is_ok()
        }
        _ => false,
    };
    for receipt in intent.into_iter().chain(end) {
        pending.insert((receipt.seq, receipt.envelope().digest()), ExportItem::Receipt { receipt, paired });
    }
}

/// Decodes and verifies a receipt in base64. If it is invalid, reports the fault and returns `None`.
fn decode_receipt(checker: &mut StatementChecker<'_>, what: &str, text: &str) -> Option<CheckedReceipt> {
    let envelope = data_encoding::BASE64.decode(text.as_bytes()).ok().and_then(|bytes| decode_envelope(&bytes).ok());
    let Some(envelope) = envelope else {
        checker.report_fault(what, "the receipt is not a base64-encoded signed statement");
        return None;
    };
    checker.verify_receipt(what, &envelope)
}

/// Checks that an exported receipt fits the ones before it, and that no journal contradicts it. An operator command is
/// compared with its journal record.
fn verify_item(
    checker: &mut StatementChecker<'_>,
    journals: &mut [JournalFile],
    sequence: &mut RecentReceiptChecker,
    item: ExportItem,
) {
    let (receipt, paired) = match item {
        ExportItem::Receipt { receipt, paired } => (receipt, paired),
        ExportItem::Order(order) => return verify_order(checker, journals, &order),
    };

    let what = describe_receipt(&receipt);
    match sequence.check_next(&receipt) {
        Ok(()) => checker.report_ok(what),
        // Only `SORT_WINDOW` records are sorted at a time, so an action's start and end receipts look out of order if
        // they are further apart. Accept them if `check_and_queue_line` has already checked them as a pair.
        Err(SequenceError::OutOfOrder { .. }) if paired && receipt.kind == ReceiptKind::Intent => {
            checker.report_ok(what)
        }
        Err(SequenceError::NoIntent { .. }) if paired => checker.report_ok(what),
        Err(SequenceError::OutOfOrder { last, .. }) => {
            return checker.report_fault(what, format!("comes after receipt {last}; sort the lines by `seq`"));
        }
        Err(error) => checker.report_fault(what, error),
    }

    for journal in journals {
        journal.check_for_rollback(checker, &receipt);
    }
}

/// Compares an exported operator command, which is unsigned, with its record in the journal that contains it.
fn verify_order(checker: &mut StatementChecker<'_>, journals: &mut [JournalFile], order: &OrderEntry) {
    let what = format!("operator command {}", order.seq);
    let Some(journal) = journals.iter_mut().find(|journal| journal.contains_record(order.seq)) else {
        return checker.report_note(what, "unsigned, not checked: pass the journal that contains it");
    };

    let recorded = journal.find_record(order.seq).and_then(|record| OrderEntry::from_record(order.seq, record));
    if recorded.as_ref() == Some(order) {
        checker.report_ok(format!("{what} matches the journal"));
    } else {
        checker.report_fault(what, format!("differs from the record in {}", journal.name));
    }
}

/// Whether each field of the line's `runbook` object matches the signed receipts. An older export may have fewer fields.
fn runbook_matches(line: &[u8], entry: &HistoryEntry) -> bool {
    #[derive(serde::Deserialize)]
    struct RunbookPart {
        runbook: Option<BTreeMap<String, Value>>,
    }

    let Ok(part) = serde_json::from_slice::<RunbookPart>(line) else { return false };
    let signed = serde_json::json!(RunbookRecord::from_history_entry(entry));
    part.runbook.iter().flatten().all(|(key, value)| signed.get(key) == Some(value))
}

/// Compares the unsigned fields of an exported history entry with its signed receipts. Returns the name of the first
/// field that differs.
fn differing_field(
    entry: &HistoryEntry,
    receipt: &CheckedReceipt,
    intent: Option<&CheckedReceipt>,
) -> Option<&'static str> {
    let certificate = intent.unwrap_or(receipt).certificate();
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
