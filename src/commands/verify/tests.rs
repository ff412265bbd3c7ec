//! Tests which inputs `verify` accepts and rejects.

mod archive;

use super::*;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::{Attestation, EvidenceStrength, FaultClass, Reason, Verdict};
use zeta_bft_core::protocol::record::{CompactedHead, Record};
use zeta_bft_core::protocol::roster::RosterStatement;
use zeta_bft_core::protocol::roster::fixture::{self, key, persona, roster, session_key, subject};
use zeta_bft_core::protocol::statement::{
    ActionCertificate, ActionKind, ActionOutcome, Codec, Envelope, EpisodeStatement, EquivocationProof, Header,
    JournalHead, Receipt, ReceiptKind, Session, SessionRequest, StateName, Vote, VoteChoice,
};
use zeta_bft_core::protocol::types::*;
use zeta_bft_core::wire::encode_envelope;
use zeta_bft_journal::{self as journal, Journal, Salt, compact};
use zeta_bft_net::v1::HistoryEntry;

/// The start receipt (INTENT) for a restart of lior in `round`, with votes from `voters`.
fn intent(roster: &Roster, head: JournalHead, round: u32, voters: &[&str]) -> Receipt {
    let run = Incarnation { boot: BootId([1; 16]), invocation: InvocationId([2; 16]) };
    let cluster = roster.cluster().clone();
    let node = roster.node().clone();
    let at = Timestamp::from_nanos(9_000_000_000);
    let subject = subject("lior");
    let episode = EpisodeStatement {
        cluster: cluster.clone(),
        node: node.clone(),
        boot: run.boot,
        roster: roster.digest(),
        policy: Digest([6; 32]),
        subject: subject.clone(),
        id: EpisodeId::new(WardenInstance(3), 2),
        round: Round(round),
        nonce: Nonce([7; 16]),
        set_epoch: SetEpoch(0),
        incarnation: run,
        rung: Rung(0),
        state: StateName::Suspect,
        challenge: None,
        budget: 5,
    };

    let mut votes = Vec::new();
    let mut sessions = Vec::new();
    for voter in voters {
        let persona = persona(voter);
        let signer = session_key(voter);
        let session_key = signer.public();
        let request = SessionRequest {
            cluster: cluster.clone(),
            node: node.clone(),
            persona: persona.clone(),
            session_key,
            nonce: Nonce([5; 16]),
            roster: roster.digest(),
            policy: episode.policy,
        };
        let session = Session {
            request: Envelope::seal(&request, &key(voter), &Proto),
            cluster: cluster.clone(),
            node: node.clone(),
            boot: run.boot,
            persona: persona.clone(),
            session_key,
            incarnation: SessionIncarnation(9),
            uid: 1000,
            unit: SubjectName::agent(&persona),
            invocation: InvocationId([4; 16]),
        };
        sessions.push(Envelope::seal(&session, &key("warden"), &Proto));

        let attestation = Attestation {
            subject: subject.clone(),
            incarnation: run,
            verdict: Verdict::Down,
            class: Some(FaultClass::Crash),
            evidence: EvidenceStrength::Hard,
            reason: Reason::Killed,
            observation: Digest::default(),
            observed_at: at - Duration::from_millis(3),
            resume_at: None,
        };
        let vote = Vote {
            header: Header {
                cluster: cluster.clone(),
                node: node.clone(),
                boot: run.boot,
                roster_epoch: 1,
                roster: roster.digest(),
                policy: episode.policy,
                persona,
                incarnation: SessionIncarnation(9),
                session_key,
                seq: 5,
                observed_at: attestation.observed_at,
            },
            episode: episode.id,
            round: episode.round,
            nonce: episode.nonce,
            set_epoch: episode.set_epoch,
            subject: subject.clone(),
            incarnation: run,
            rung: Rung(0),
            class: FaultClass::Crash,
            choice: VoteChoice::Approve,
            challenge: None,
            attestation,
        };
        votes.push(Envelope::seal(&vote, &signer, &Proto));
    }

    Receipt {
        cluster,
        node,
        boot: run.boot,
        warden: WardenInstance(3),
        seq: head.seq + 1,
        previous: head.hash,
        kind: ReceiptKind::Intent,
        episode: episode.id,
        round: episode.round,
        rung: Rung(0),
        subject,
        action: ActionKind::Restart,
        class: FaultClass::Crash,
        before: run,
        after: None,
        outcome: None,
        detail: String::new(),
        certificate: Some(ActionCertificate {
            episode: Envelope::seal(&episode, &key("warden"), &Proto),
            votes,
            sessions,
        }),
        intent: None,
        at,
        wall_ms: 1,
    }
}

fn outcome(intent: &Receipt, head: JournalHead) -> Receipt {
    Receipt {
        seq: head.seq + 1,
        previous: head.hash,
        kind: ReceiptKind::Outcome,
        outcome: Some(ActionOutcome::Ok),
        certificate: None,
        intent: Some(intent.seq),
        ..intent.clone()
    }
}

struct Bench {
    dir: tempfile::TempDir,
    journal: Journal,
    roster: Roster,
    receipts: Vec<(Receipt, Envelope)>,
}

impl Bench {
    /// A journal with three repairs.
    fn new() -> Self {
        Self::with_roster(roster())
    }

    fn with_roster(roster: Roster) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let journal = Journal::create(&dir.path().join("warden.journal"), Salt::new([3; 16])).unwrap();
        let mut bench = Self { dir, journal, roster, receipts: Vec::new() };
        bench.write(&Record::Boot { instance: WardenInstance(3), boot: BootId([1; 16]), at: Timestamp::ZERO });
        for round in 0..3 {
            let begin = intent(&bench.roster, bench.journal.head(), round, &["otto", "vera"]);
            bench.receipt(begin.clone());
            bench.receipt(outcome(&begin, bench.journal.head()));
        }
        bench
    }

    fn write(&mut self, record: &Record) {
        let head = self.journal.head();
        self.journal.append(head.seq + 1, head.hash, &Proto.encode(record)).unwrap();
        self.journal.sync().unwrap();
    }

    fn receipt(&mut self, receipt: Receipt) {
        let envelope = Envelope::seal(&receipt, &key("warden"), &Proto);
        self.write(&Record::Receipt(envelope.clone()));
        self.receipts.push((receipt, envelope));
    }

    fn bytes(&self) -> Vec<u8> {
        std::fs::read(self.dir.path().join("warden.journal")).unwrap()
    }

    fn check(&self, files: &[&[u8]]) -> (usize, String) {
        let files: Vec<_> = files.iter().map(|bytes| ("F", *bytes)).collect();
        let inspection = inspect(self.roster.clone(), &files);
        (inspection.faults, inspection.lines.join("\n"))
    }

    /// The `history --json` entry for repair `number`.
    fn line(&self, number: usize) -> HistoryEntry {
        let begin = &self.receipts[2 * number];
        let end = &self.receipts[2 * number + 1];
        let base64 = |envelope| data_encoding::BASE64.encode(&encode_envelope(envelope));
        HistoryEntry {
            seq: end.0.seq,
            kind: "OUTCOME".into(),
            episode: "3.2".into(),
            round: end.0.round.0,
            subject: "lior".into(),
            action: "restart".into(),
            fault_class: "CRASH".into(),
            outcome: Some("ok".into()),
            at: zeta_bft_host::dates::rfc3339_ms(end.0.wall_ms),
            before: end.0.before.to_string(),
            voters: vec!["otto".into(), "vera".into()],
            receipt: base64(&end.1),
            intent: Some(base64(&begin.1)),
            ..HistoryEntry::default()
        }
    }

    fn history(&self, lines: &[HistoryEntry]) -> Vec<u8> {
        lines.iter().map(|line| serde_json::to_string(line).unwrap() + "\n").collect::<String>().into_bytes()
    }
}

#[test]
fn an_empty_file_is_reported_as_empty_and_not_as_a_fault() {
    for empty in [&b""[..], b"\n"] {
        let inspection = inspect(roster(), &[("h", empty)]);
        assert_eq!((inspection.faults, inspection.empty), (0, 1));
        assert_eq!(inspection.lines, ["h: empty: there is nothing to verify"]);
    }
}

#[test]
fn verify_prints_one_line_per_receipt_and_a_summary_of_the_journal() {
    let bench = Bench::new();
    let (faults, text) = bench.check(&[&bench.bytes()]);
    assert_eq!(faults, 0, "{text}");
    let lines: Vec<_> = text.lines().collect();
    assert_eq!(lines.len(), 7, "{text}");
    let first = "receipt 2: restart of lior in episode 3.2 after CRASH: 2 of 3 vendors (anthropic, openai): ok";
    assert_eq!(lines[0], first);
    assert_eq!(lines[1], "receipt 3: restart of lior in episode 3.2 after CRASH: OUTCOME ok, completes receipt 2: ok");
    assert_eq!(lines[6], "F: 7 records, 6 receipts, up to record 7, chained without a gap: ok");
}

#[test]
fn verify_detects_a_flipped_bit_before_the_journals_last_record() {
    let bench = Bench::new();
    let bytes = bench.bytes();
    let scan = journal::scan(&bytes);
    let last = usize::try_from(scan.records.last().unwrap().at).unwrap();
    for at in (0..last).step_by(97).chain(0..64) {
        let mut bytes = bytes.clone();
        bytes[at] ^= 4;
        assert!(bench.check(&[&bytes]).0 > 0, "byte {at}");
    }
}

#[test]
fn a_compacted_journal_verifies() {
    let mut bench = Bench::new();
    let records = journal::scan(&bench.bytes()).records;
    compact(&mut bench.journal, Salt::new([4; 16]), &records, &key("warden"), &Proto).unwrap();
    let begin = intent(&bench.roster, bench.journal.head(), 9, &["otto", "vera"]);
    bench.receipt(begin);
    let (faults, text) = bench.check(&[&bench.bytes()]);
    assert_eq!(faults, 0, "{text}");
    assert!(text.contains("compacted after record 7: ok"), "{text}");
}

#[test]
fn a_receipt_without_a_quorum_is_reported_with_its_vote_count() {
    let mut bench = Bench::new();
    let alone = intent(&bench.roster, bench.journal.head(), 5, &["otto"]);
    bench.receipt(alone);
    let (faults, text) = bench.check(&[&bench.bytes()]);
    assert!(faults > 0 && text.contains("1 of 3 eligible vendors voted, 2 are required"), "{text}");
}

#[test]
fn verify_checks_each_history_entry_against_its_embedded_signed_receipts() {
    let bench = Bench::new();
    let lines: Vec<_> = (0..3).map(|number| bench.line(number)).collect();
    let (faults, text) = bench.check(&[&bench.history(&lines)]);
    assert_eq!((faults, text.lines().count()), (0, 6), "{text}");

    let mut lying = lines.clone();
    lying[1].subject = "vera".into();
    let (faults, text) = bench.check(&[&bench.history(&lying)]);
    assert!(faults == 1 && text.contains("F, line 2: NOT OK: its `subject`"), "{text}");

    type Lie = fn(&mut HistoryEntry);
    let said: [(&str, Lie); 5] = [
        ("at", |line| line.at = "2026-01-02T03:04:05Z".into()),
        ("before", |line| line.before.clear()),
        ("after", |line| line.after = Some("somewhere".into())),
        ("voters", |line| line.voters = vec!["otto".into(), "lior".into()]),
        ("voters", |line| line.intent = None),
    ];
    for (field, lie) in said {
        let mut lying = lines.clone();
        lie(&mut lying[1]);
        let (faults, text) = bench.check(&[&bench.history(&lying)]);
        assert!(faults > 0 && text.contains(&format!("F, line 2: NOT OK: its `{field}`")), "{field}: {text}");
    }
    let mut swapped = lines.clone();
    swapped[1].intent = lines[2].intent.clone();
    let (faults, text) = bench.check(&[&bench.history(&swapped)]);
    assert!(faults > 0 && text.contains("F, line 2: NOT OK: its `intent`"), "{text}");

    let mut forged = lines.clone();
    forged[0].receipt = "AAAA".into();
    assert!(bench.check(&[&bench.history(&forged)]).0 > 0);
    assert!(bench.check(&[b"{}\n"]).0 > 0);
    assert!(bench.check(&[b"{ not json"]).0 > 0);
}

#[test]
fn verify_rejects_a_quarantine_whose_proof_is_against_another_persona() {
    let sealed = |health| {
        let vote = intent(&roster(), JournalHead::default(), health, &["otto"]).certificate.unwrap();
        vote.votes[0].clone()
    };
    let begin = intent(&roster(), JournalHead::default(), 0, &["otto"]).certificate.unwrap();
    let proof = EquivocationProof { session: begin.sessions[0].clone(), first: sealed(0), second: sealed(1) };
    for (name, holds) in [("otto", true), ("vera", false)] {
        let mut bench = Bench::new();
        bench.write(&Record::Quarantine { persona: persona(name), proof: proof.clone() });
        let (faults, text) = bench.check(&[&bench.bytes()]);
        assert_eq!(faults == 0, holds, "{text}");
        assert!(holds || text.contains("quarantine of vera: NOT OK: the proof is against otto"), "{text}");
    }
}

#[test]
fn only_the_trusted_roster_and_its_ancestors_are_accepted() {
    let signed = |epoch, previous, warden: &str, operator: &str| {
        let warden = key(warden);
        let operator = key(operator);
        let statement = RosterStatement {
            epoch,
            previous,
            warden: warden.public(),
            operator: operator.public(),
            ..fixture::statement(&fixture::PERSONAS)
        };
        Envelope::seal(&statement, &operator, &Proto)
    };

    let first = signed(1, Digest::default(), "warden", "operator");
    let second = signed(2, first.digest(), "warden", "operator");
    let strangers = signed(1, Digest::default(), "stranger", "mallory");
    let branch = signed(2, first.digest(), "stranger", "operator");
    let newer = signed(3, second.digest(), "stranger", "mallory");
    let unlinked = "cannot be linked to roster 2";
    let cases = [
        // The journal starts with an unrelated roster of epoch 1 (`strangers`). Only that one must be reported as
        // invalid. The genuine roster of epoch 1 (`first`) must still verify.
        (vec![&strangers, &first, &second], vec!["differs from the trusted roster 1"]),
        (vec![&first, &second], vec![]),
        (vec![&second], vec![]),
        (vec![&strangers, &second], vec![unlinked]),
        (vec![&first, &branch], vec!["differs from the trusted roster 2"]),
        (vec![&first, &second, &newer], vec!["newer than roster 2"]),
    ];

    for (rosters, wrong) in cases {
        let mut bench = Bench::new();
        bench.roster = Roster::open(&second, &Proto).unwrap();
        bench.journal = Journal::create(&bench.dir.path().join("k"), Salt::new([5; 16])).unwrap();
        rosters.iter().for_each(|roster| bench.write(&Record::Roster((*roster).clone())));
        let bytes = std::fs::read(bench.dir.path().join("k")).unwrap();
        let (faults, text) = bench.check(&[&bytes]);

        // If any roster fails verification, the journal's summary line reports a failure too, hence the `+ 1`.
        assert_eq!(faults, if wrong.is_empty() { 0 } else { wrong.len() + 1 }, "{text}");
        assert_eq!(text.matches(": ok").count(), rosters.len() + 1 - faults, "{text}");
        wrong.iter().for_each(|why| assert!(text.contains(why), "{why} is not in {text}"));
    }

    let mut bench = Bench::new();
    bench.roster = Roster::open(&second, &Proto).unwrap();
    for (envelope, holds) in [(&second, true), (&first, false), (&strangers, false), (&newer, false)] {
        let (faults, text) = bench.check(&[&encode_envelope(envelope)]);
        assert_eq!(faults == 0, holds, "{text}");
    }

    let mut lines = Vec::new();
    let mut output = |line| lines.push(line);
    let mut checker = StatementChecker::new(bench.roster.clone(), &mut output);
    let mut inputs = InputFiles::default();
    checker.trust_ancestors(|_, _| Roster::open(&first, &Proto).ok());
    inputs.add_bytes("roster.1".into(), encode_envelope(&first));
    inputs.verify(&mut checker);
    assert_eq!(lines, ["roster.1: roster 1 of node node1: ok"]);
}

#[test]
fn a_single_receipt_verifies_and_exposes_a_rolled_back_journal() {
    let bench = Bench::new();
    let newest = encode_envelope(&bench.receipts[5].1);
    assert_eq!(bench.check(&[&newest]).0, 0);
    assert_eq!(bench.check(&[&newest, &bench.bytes()]).0, 0);
    let whole = bench.bytes();
    let cut = usize::try_from(journal::scan(&whole).records[4].at).unwrap();
    let (faults, text) = bench.check(&[&newest, &whole[..cut]]);
    assert!(faults == 1 && text.contains("ends at record 4, before receipt 7: it was rolled back"), "{text}");
}

#[test]
fn a_journal_rollback_is_detected_even_after_new_records_were_appended() {
    let mut bench = Bench::new();
    let kept = encode_envelope(&bench.receipts[5].1);
    let whole = bench.bytes();
    let cut = usize::try_from(journal::scan(&whole).records[5].at).unwrap();
    let path = bench.dir.path().join("k");
    std::fs::write(&path, &whole[..cut]).unwrap();
    bench.journal = Journal::open(&path).unwrap().journal;
    for instance in 4..8 {
        bench.write(&Record::Boot { instance: WardenInstance(instance), boot: BootId([1; 16]), at: Timestamp::ZERO });
    }
    let (faults, text) = bench.check(&[&kept, &std::fs::read(path).unwrap()]);
    assert!(faults == 1 && text.contains("record 7 differs from signed receipt 7"), "{text}");
}

#[test]
fn a_receipt_dropped_by_compaction_is_not_reported_as_a_rollback() {
    let mut bench = Bench::new();
    let kept = encode_envelope(&bench.receipts[5].1);
    let head = Record::Head(Envelope::seal(&CompactedHead(bench.journal.head()), &key("warden"), &Proto));
    bench.journal.compact(Salt::new([4; 16]), &Proto.encode(&head), &[]).unwrap();
    let (faults, text) = bench.check(&[&kept, &bench.bytes()]);
    assert_eq!(faults, 0, "{text}");
}

#[test]
fn verify_lists_at_most_100_faults_per_file_and_counts_the_rest() {
    let report = inspect(roster(), &[("h", "{\n".repeat(10_000).as_bytes()), ("i", b"{")]);
    assert_eq!((report.lines.len(), report.faults, report.exit_code()), (103, 103, 1));
    assert_eq!(report.lines[100], "h: NOT OK: 9901 further faults");
}

#[test]
fn hostile_files_are_refused_without_a_panic() {
    let bench = Bench::new();
    let journal = bench.bytes();
    let receipt = encode_envelope(&bench.receipts[0].1);
    let history = bench.history(&[bench.line(0)]);
    for bytes in [&receipt, &history] {
        for at in (0..bytes.len()).step_by(5) {
            let mut flipped = bytes.clone();
            flipped[at] ^= 0x11;
            bench.check(&[&bytes[..at]]);
            let found = bench.check(&[&flipped]).0;
            assert!(found > 0 || bytes == &history, "byte {at} of {}", bytes.len());
        }
    }
    for junk in [&b"\0\0\0"[..], &[0xff; 100], b"zbftjrnl", &journal[..20]] {
        let (faults, text) = bench.check(&[junk]);
        assert!(faults > 0 || text.contains(" 0 records"), "{text}");
    }
}
