//! Takes a subject's [own text](own_text) out of a history entry, for a reader that may not see it.
//!
//! An entry carries its signed receipts, which hold that text too. Such a receipt is replaced by an unsigned copy, so
//! that the rest of it can still be shown. A receipt without own text stays signed.

use super::encode_base64;
use crate::history_fields::decode_base64_envelope;
use zeta_bft_core::protocol::markers::ROLLBACK_OUTPUT;
use zeta_bft_core::protocol::runbook::ballot::{RunbookBallot, SignedBallot};
use zeta_bft_core::protocol::runbook::entry::{RunbookAuthority, RunbookEntry, RunbookEvent};
use zeta_bft_core::protocol::statement::{ActionKind, Codec as _, Envelope, Receipt, ReceiptKind};
use zeta_bft_core::wire::Proto;
use zeta_bft_core::wire::v1::HistoryEntry;
use zeta_bft_published::own_text::{self, TextReader};

const NO_SIGNATURE: [u8; 64] = [0; 64];

/// `entry` as `reader` may see it. A receipt that cannot be decoded is left out.
pub fn entry_for_reader(entry: HistoryEntry, reader: &TextReader) -> HistoryEntry {
    if reader.may_read(&entry.subject) {
        return entry;
    }

    let hide = |encoded: &str| without_own_text(&decode_base64_envelope(encoded)?);
    let (detail, receipt) = match hide(&entry.receipt) {
        Some((receipt, envelope)) => (receipt.detail, encode_base64(&envelope)),
        None => (own_text::hidden(&entry.subject), String::new()),
    };
    let intent = entry.intent.as_deref().and_then(hide).map(|(_, envelope)| encode_base64(&envelope));
    HistoryEntry { detail, receipt, intent, ..entry }
}

/// Whether [`entry_for_reader`] has hidden something, so that the entry cannot be verified.
pub fn has_hidden_text(entry: &HistoryEntry) -> bool {
    let mut envelopes = entry.intent.iter().chain([&entry.receipt]).filter_map(|text| decode_base64_envelope(text));
    envelopes.any(|envelope| envelope.signature == NO_SIGNATURE)
}

/// The receipt in `sealed` without own text, both decoded and encoded.
fn without_own_text(sealed: &Envelope) -> Option<(Receipt, Envelope)> {
    let whole: Receipt = Proto.decode(&sealed.payload).ok()?;
    let whole_entry = RunbookEntry::from_receipt(sealed);

    let receipt = Receipt { detail: public_detail(&whole), ..whole.clone() };
    let mut entry = whole_entry.clone();
    if let Some(entry) = &mut entry {
        hide_in_event(&mut entry.event, whole.subject.as_str());
    }
    if receipt == whole && entry == whole_entry {
        return Some((receipt, sealed.clone()));
    }

    let mut payload = entry.as_ref().map(RunbookEntry::encode).unwrap_or_default();
    payload.extend_from_slice(&Proto.encode(&receipt));
    Some((receipt, Envelope { payload: payload.into(), signature: NO_SIGNATURE, ..sealed.clone() }))
}

/// The receipt's detail, unless that can be the output of a command.
fn public_detail(receipt: &Receipt) -> String {
    let runs_command = match receipt.action {
        ActionKind::Run | ActionKind::MoveAside | ActionKind::CopyAside => true,
        ActionKind::Restart | ActionKind::ResetFailed | ActionKind::Stop | ActionKind::Page => false,
    };
    if !runs_command || receipt.kind == ReceiptKind::Intent || receipt.detail.is_empty() {
        return receipt.detail.clone();
    }

    let hidden = own_text::hidden(receipt.subject.as_str());
    // These words name the step once its ladder has changed.
    if receipt.detail.starts_with(ROLLBACK_OUTPUT) { format!("{ROLLBACK_OUTPUT} {hidden}") } else { hidden }
}

fn hide_in_event(event: &mut RunbookEvent, subject: &str) {
    match event {
        RunbookEvent::Asked(question) => own_text::hide_evidence(question),
        RunbookEvent::Answered { answers, agreed: _ } => {
            own_text::hide(subject, answers.values_mut().flatten().map(|answer| &mut answer.why));
        }
        RunbookEvent::Started { authority: RunbookAuthority::Quorum { ballots, terms: _ }, runbook: _ } => {
            for ballot in ballots.iter_mut().filter(|ballot| may_hold_answer(ballot)) {
                ballot.payload.clear();
                ballot.signature.clear();
            }
        }
        RunbookEvent::Started { authority: RunbookAuthority::Operator(_), runbook: _ }
        | RunbookEvent::Ran
        | RunbookEvent::Kept
        | RunbookEvent::Left
        | RunbookEvent::UndoStarted(_)
        | RunbookEvent::UndoRan
        | RunbookEvent::Expired(_)
        | RunbookEvent::Checkpoint => {}
    }
}

fn may_hold_answer(ballot: &SignedBallot) -> bool {
    serde_json::from_str::<RunbookBallot>(&ballot.payload).ok().is_none_or(|ballot| ballot.answer.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::receipts::history_entry;
    use crate::runbooks::record::{JsonHistoryEntry, RunbookRecord};
    use zeta_bft_core::fixture::detailed_receipt;
    use zeta_bft_core::protocol::runbook::entry::{SavedRunbookState, VERSION};

    /// Constructs the entry of an action on otto.
    fn entry(action: ActionKind, detail: &str, event: Option<RunbookEvent>) -> HistoryEntry {
        let sealed = detailed_receipt(2, ReceiptKind::Outcome, None, detail);
        let receipt = Receipt { action, ..Proto.decode(&sealed.payload).unwrap() };
        let part = |event| RunbookEntry { version: VERSION, runbook: None, event, saved: SavedRunbookState::default() };
        let mut payload = event.map(|event| part(event).encode()).unwrap_or_default();
        payload.extend_from_slice(&Proto.encode(&receipt));
        history_entry(&receipt, &Envelope { payload: payload.into(), ..sealed }, None)
    }

    fn all_text(entry: &HistoryEntry) -> String {
        let payload = decode_base64_envelope(&entry.receipt).unwrap().payload;
        serde_json::to_string(&JsonHistoryEntry::new(entry)).unwrap() + &String::from_utf8_lossy(&payload)
    }

    #[test]
    fn only_the_operator_and_the_subject_read_an_output_a_question_or_an_answer() {
        let event = |json| Some(serde_json::from_value(json).unwrap());
        let question = serde_json::json!({ "asked": {
            "subject": "otto", "kind": "persona", "unit": "", "episode": "", "nonce": "", "running": true, "tried": [],
            "runbooks": [], "untrusted": [{ "kind": "log", "text": "salary" }, { "kind": "probe", "text": "salary" }],
        }});
        let answers = serde_json::json!({ "answered": { "answers": { "vera": { "question": "", "why": "salary" } } } });
        let cases = [
            entry(ActionKind::Run, "exit status 1\nsalary", None),
            entry(ActionKind::Run, &format!("{ROLLBACK_OUTPUT} of salary"), None),
            entry(ActionKind::CopyAside, "salary", None),
            entry(ActionKind::Run, "salary", Some(RunbookEvent::UndoRan)),
            entry(ActionKind::Run, "", event(question)),
            entry(ActionKind::Run, "", event(answers)),
        ];

        let runbook_event = |entry: &HistoryEntry| {
            RunbookRecord::new(&decode_base64_envelope(&entry.receipt).unwrap(), None).map(|record| record.event)
        };
        for whole in cases {
            assert!(all_text(&whole).contains("salary") && !has_hidden_text(&whole));
            for reader in [TextReader::Operator, TextReader::only(["otto"])] {
                assert_eq!(entry_for_reader(whole.clone(), &reader), whole);
            }
            for reader in [TextReader::Anyone, TextReader::only(["lior"])] {
                let shown = entry_for_reader(whole.clone(), &reader);
                let text = all_text(&shown);
                assert!(!text.contains("salary") && text.contains("sudo zeta-bft explain otto"), "{text}");
                assert!(has_hidden_text(&shown));
                assert_eq!(runbook_event(&shown), runbook_event(&whole));
                assert_eq!(shown.detail.starts_with(ROLLBACK_OUTPUT), whole.detail.starts_with(ROLLBACK_OUTPUT));
                assert_eq!(entry_for_reader(shown.clone(), &reader), shown);
            }
        }
    }

    #[test]
    fn a_receipt_without_own_text_stays_signed_for_everyone() {
        for whole in [entry(ActionKind::Restart, "the job failed", None), entry(ActionKind::Run, "", None)] {
            assert_eq!(entry_for_reader(whole.clone(), &TextReader::Anyone), whole);
        }
    }
}
