//! The receipts that `history` and `explain` list.

use super::*;
use zeta_bft_published::own_text::TextReader;

#[test]
fn an_action_is_listed_once_with_both_receipts_when_it_is_on_disk() {
    let mut receipts = Receipts::default();
    let intent = receipt(7, ReceiptKind::Intent, None);
    let outcome = receipt(9, ReceiptKind::Outcome, Some(7));
    receipts.insert(intent.clone());
    receipts.insert(outcome.clone());
    receipts.insert(outcome.clone());
    assert_eq!(receipts::ended_entries(&receipts, 0, 8, &TextReader::Operator, |_| true).count(), 0, "not durable yet");
    assert_eq!(
        receipts::ended_entries(&receipts, 9, 9, &TextReader::Operator, |_| true).count()
            + receipts::ended_entries(&receipts, 9, 8, &TextReader::Operator, |_| true).count(),
        0,
        "already listed"
    );
    let told: Vec<_> = receipts::ended_entries(&receipts, 0, 9, &TextReader::Operator, |_| true).collect();
    assert_eq!(told.len(), 1);
    let entry = &told[0];
    assert_eq!((entry.seq, entry.kind.as_str(), entry.outcome.as_deref()), (9, "OUTCOME", Some("ok")));
    assert_eq!(entry.at, "2027-01-15T08:00:00.123Z");
    let decoded = |text: &str| decode_envelope(&data_encoding::BASE64.decode(text.as_bytes()).unwrap()).unwrap();
    assert_eq!(decoded(&entry.receipt), outcome);
    assert_eq!(decoded(entry.intent.as_ref().unwrap()), intent);

    let last = receipts::last_action(&receipts, 9, &subject("otto")).unwrap();
    assert_eq!((last.action.as_str(), last.outcome.as_str()), ("restart", "ok"));
    assert_eq!(last.certificate, intent.digest().to_string());
    assert!(receipts::last_action(&receipts, 9, &subject("vera")).is_none());
}

#[test]
fn only_the_newest_receipts_are_kept() {
    let mut receipts = Receipts::default();
    let last = Receipts::CAPACITY as u64 + 10;
    for seq in 1..=last {
        receipts.insert(receipt(seq, ReceiptKind::Abort, None));
    }
    let told: Vec<_> = receipts::ended_entries(&receipts, 0, u64::MAX, &TextReader::Operator, |_| true).collect();
    assert_eq!((told.len(), told.last().unwrap().seq), (Receipts::CAPACITY, last));
}

#[test]
fn an_explanation_always_fits_into_one_message() {
    use prost::Message as _;
    let mut receipts = Receipts::default();
    let last = Receipts::CAPACITY as u64;
    for seq in 1..=last {
        receipts.insert(detailed_receipt(seq, ReceiptKind::Abort, None, &"x".repeat(Receipt::MAX_DETAIL)));
    }
    let room = zeta_bft_net::grpc::MAX_MESSAGE / 2;
    let told = receipts::newest_ended_entries(&receipts, u64::MAX, room, &TextReader::Operator, |_| true);
    assert!(told.len() > 1 && told.is_sorted_by_key(|entry| entry.seq));
    assert_eq!(told.last().unwrap().seq, last);
    let explanation = v1::Explanation { receipts: told, ..v1::Explanation::default() };
    assert!(explanation.encoded_len() <= room, "{} bytes", explanation.encoded_len());
}
