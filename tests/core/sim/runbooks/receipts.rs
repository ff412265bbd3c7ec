//! Tests the offline verification of runbook receipts, using receipts that have forged content but a valid warden
//! signature.

use std::time::Duration;
use testkit::protocol::runbook_node::{Effect, Setup};
use testkit::rng::Rng;
use zeta_bft_core::fixture::{self, said};
use zeta_bft_core::protocol::certificate::check_receipt;
use zeta_bft_core::protocol::evidence::Verdict;
use zeta_bft_core::protocol::roster::fixture::{key, persona, roster, subject};
use zeta_bft_core::protocol::runbook::ballot::{BallotRequest, BallotTerms, RunbookBallot, SignedBallot};
use zeta_bft_core::protocol::runbook::entry::{
    MAX_OPEN_BYTES, PreventiveRuns, RunbookAuthority, RunbookEntry, RunbookEvent, RunbookMark, RunbookTransaction,
    SavedRunbookState, TransactionPhase, VERSION,
};
use zeta_bft_core::protocol::runbook::question::ModelAnswer;
use zeta_bft_core::protocol::runbook::{ChosenBy, MAX_RUNBOOKS, Runbook, to_json};
use zeta_bft_core::protocol::signing::Domain;
use zeta_bft_core::protocol::statement::{Codec, Envelope, Receipt, ReceiptKind};
use zeta_bft_core::protocol::types::{Digest, Incarnation, Rung};
use zeta_bft_core::wire::{MAX_AGENTS, MAX_ATTESTATIONS, MAX_PAYLOAD, Proto};

fn intent() -> Receipt {
    let plain: Receipt = Proto.decode(&fixture::receipt(1, ReceiptKind::Intent, None).payload).unwrap();
    Receipt { rung: Rung(1000), at: fixture::now(), before: Incarnation::default(), ..plain }
}

fn runbook() -> Runbook {
    Runbook { subject: subject("otto"), ..Setup::new(ChosenBy::Models, &[Effect::Fixes]).runbooks.remove(0).0 }
}

fn ballot(voter: &str, change: impl Fn(&mut RunbookBallot)) -> SignedBallot {
    let Receipt { subject, episode, class, at, .. } = intent();
    let episode = episode.to_string();
    let nonce = "nonce".to_owned();
    let call = BallotRequest { subject, episode, nonce, open: true, healthy: false, question: None, asked: Vec::new() };
    let mut ballot = RunbookBallot::new(&call, Digest::default(), &said("otto", Verdict::Down, Some(class)), at);
    ballot.checks.insert(0, true);
    ballot.answer = Some(ModelAnswer { question: "digest".into(), runbook: Some("r0".into()), why: String::new() });
    change(&mut ballot);
    ballot.sign(&persona(voter), &key(voter))
}

fn sealed(runbook: Runbook, ballots: Vec<SignedBallot>, saved: SavedRunbookState) -> Envelope {
    let terms = BallotTerms {
        policy: Digest::default().to_string(),
        nonce: "nonce".into(),
        question: Some("digest".into()),
        crash_loop: false,
    };
    let event =
        RunbookEvent::Started { runbook: Box::new(runbook), authority: RunbookAuthority::Quorum { terms, ballots } };
    let entry = RunbookEntry { version: VERSION, runbook: Some("r0".into()), event, saved };
    let payload = [entry.encode(), Proto.encode(&intent())].concat();
    let warden = key("warden");
    let signature = warden.sign(Domain::Receipt, &payload);
    Envelope { domain: Domain::Receipt, payload: payload.into(), signature, key: warden.public() }
}

fn with_second(second: SignedBallot) -> Envelope {
    sealed(runbook(), vec![ballot("lior", |_| {}), second], SavedRunbookState::default())
}

#[test]
fn a_runbook_receipt_verifies_only_with_matching_ballots_of_two_other_vendors() {
    let check = |second| check_receipt(&with_second(second), &roster(), &Proto);
    assert_eq!(check(ballot("vera", |_| {})).unwrap().certificate().unwrap().vendors().len(), 2);
    for (second, error) in [
        (ballot("lior", |_| {}), "1 of 2 eligible vendors"),
        (ballot("otto", |_| {}), "its own vendor"),
        (SignedBallot { persona: "vera".into(), ..ballot("lior", |_| {}) }, "`ballot`"),
        (ballot("vera", |it| it.policy.clear()), "`policy`"),
        (ballot("vera", |it| it.subject = subject("lior")), "`subject`"),
        (ballot("vera", |it| it.episode.clear()), "`episode`"),
        (ballot("vera", |it| it.nonce.clear()), "`nonce`"),
        (ballot("vera", |it| it.incarnation.clear()), "`incarnation`"),
        (ballot("vera", |it| it.fault = None), "`fault`"),
        (ballot("vera", |it| it.signed_at += 1), "`signed_at`"),
        (ballot("vera", |it| it.signed_at = (fixture::now() - Duration::from_secs(4)).as_nanos()), "`signed_at`"),
        (ballot("vera", |it| it.checks = [(0, false), (1, true)].into()), "`checks`"),
        (ballot("vera", |it| it.answer.as_mut().unwrap().question.clear()), "`answer`"),
        (ballot("vera", |it| it.answer.as_mut().unwrap().runbook = Some("r1".into())), "`answer`"),
    ] {
        let found = check(second).unwrap_err().to_string();
        assert!(found.contains(error), "{found}");
    }
}

/// A receipt over the size limit could not be read back, so the journal would count as damaged.
#[test]
fn the_largest_runbook_receipt_fits_the_size_limit() {
    let padded = |length| ballot("vera", |it| it.answer.as_mut().unwrap().why = "x".repeat(length));
    let largest =
        (0..4096).step_by(16).map(padded).take_while(|ballot| ballot.open(&roster()).is_some()).last().unwrap();
    let names = |count| (0..count).map(|number| format!("{number:070}"));
    let description = "\"".repeat(Runbook::MAX_DESCRIPTION);
    let undo = vec!["x".repeat(Runbook::MAX_UNDO)];
    let runbook = Runbook { description, undo, ..runbook() };
    let healthy_before = names(MAX_ATTESTATIONS).collect();
    let transaction = RunbookTransaction {
        runbook: runbook.clone(),
        phase: TransactionPhase::Running,
        healthy_before,
        charged: true,
        failure: None,
    };
    let marks = names(MAX_RUNBOOKS).map(|name| (name, RunbookMark::Declined)).collect();
    let counts = names(MAX_RUNBOOKS).map(|name| (name, 3)).collect();
    let preventive_runs = PreventiveRuns { day_began: Duration::MAX, counts };
    let saved = SavedRunbookState {
        marks,
        applied: names(MAX_RUNBOOKS).collect(),
        transactions: vec![transaction],
        preventive_runs,
    };
    assert!(!saved.has_space_for(&runbook, []));
    let unused = MAX_OPEN_BYTES - to_json(&saved.transactions).len();
    let receipt = sealed(runbook, vec![largest; MAX_AGENTS], saved.clone());
    assert!(receipt.payload.len() + unused + Receipt::MAX_DETAIL < MAX_PAYLOAD, "{} bytes", receipt.payload.len());
    assert_eq!(RunbookEntry::from_receipt(&receipt).unwrap().saved, saved);
}

#[test]
fn a_damaged_runbook_entry_is_refused_or_reads_back_the_same() {
    let valid = with_second(ballot("vera", |_| {}));
    for seed in 0..crate::number("ZETA_BFT_SEEDS").unwrap_or(crate::SEEDS) {
        let mut rng = Rng::new(seed);
        let mut bytes = valid.payload.to_vec();
        let within = *rng.pick(&[6, bytes.len()]);
        (0..=rng.below(3)).for_each(|_| bytes[rng.index(within)] = rng.next_u64() as u8);
        bytes.truncate(if rng.chance(20) { rng.index(within) } else { usize::MAX });
        let read = |bytes: Vec<u8>| RunbookEntry::from_receipt(&Envelope { payload: bytes.into(), ..valid.clone() });
        let entry = read(bytes);
        assert_eq!(entry.as_ref().and_then(|entry| read(entry.encode())), entry, "seed {seed}");
    }
}
