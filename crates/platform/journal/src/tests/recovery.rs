//! Tests of the state that is recovered from a journal.

use super::super::*;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::record::{Forgiveness, LedgerEntry, OperatorOrder, Record, RetriesToday};
use zeta_bft_core::protocol::roster::RosterStatement;
use zeta_bft_core::protocol::roster::fixture::{self, subject};
use zeta_bft_core::protocol::signing::{SigningKey, VerifyingKey};
use zeta_bft_core::protocol::statement::{
    ActionKind, ActionOutcome, Codec as _, Envelope, EquivocationProof, Receipt, ReceiptKind,
};
use zeta_bft_core::protocol::types::{
    BootId, ClusterId, EpisodeId, Incarnation, NodeId, PersonaId, Round, Rung, SessionIncarnation, Timestamp,
    WardenInstance,
};
use zeta_bft_core::protocol::warden::RecoveredJournal;
use zeta_bft_core::wire::Proto;

struct Bench {
    disk: super::MemoryDisk,
    journal: Journal<super::MemoryDisk>,
    key: SigningKey,
}

impl Bench {
    fn new() -> Self {
        let disk = super::MemoryDisk::new(None);
        let journal = Journal::create_on(disk.clone(), super::SALT).unwrap();
        Self { disk, journal, key: SigningKey::from_seed(&[9; 32]) }
    }

    fn write(&mut self, record: &Record) -> u64 {
        super::append(&mut self.journal, &Proto.encode(record)).unwrap();
        self.journal.sync().unwrap().seq
    }

    fn receipt(&mut self, kind: ReceiptKind, intent: Option<u64>) -> u64 {
        let head = self.journal.head();
        let receipt = Receipt {
            cluster: ClusterId::new("c").unwrap(),
            node: NodeId::new("n").unwrap(),
            boot: BootId([1; 16]),
            warden: WardenInstance(1),
            seq: head.seq + 1,
            previous: head.hash,
            kind,
            episode: EpisodeId(7),
            round: Round(1),
            rung: Rung(0),
            subject: subject("lior"),
            action: ActionKind::Restart,
            class: FaultClass::Crash,
            before: Incarnation::default(),
            after: None,
            outcome: (kind == ReceiptKind::Outcome).then_some(ActionOutcome::Ok),
            detail: String::new(),
            certificate: None,
            intent,
            at: Timestamp::from_nanos(5),
            wall_ms: 5,
        };

        let envelope = Envelope::seal(&receipt, &self.key, &Proto);
        self.write(&Record::Receipt(envelope))
    }

    fn order(&mut self, order: OperatorOrder) {
        let readmits = matches!(order, OperatorOrder::Readmit { .. });
        let before = SessionIncarnation::new(WardenInstance(1), 7);
        let burnt = Some(self.key.public());
        let forgiveness = readmits.then_some(Forgiveness { before, burnt, answered: None });
        self.write(&Record::Operator { uid: 0, order, reason: "because".into(), wall: 1, forgiveness });
    }

    fn ledger(&mut self, subject: &str, tokens: u32) {
        let second = Duration::from_secs(1);
        self.write(&Record::Ledger(LedgerEntry {
            subject: Some(self::subject(subject)),
            tokens,
            spent_today: 1,
            day_began: second,
            accumulated: second,
            rung: Rung(0),
            cool_down: second,
            cool_down_from: second,
            exhausted: false,
            tried: 0,
        }));
    }

    fn records(&self) -> Vec<StoredRecord> {
        Journal::open_on(self.disk.clone()).unwrap().records
    }

    fn recover(&self) -> RecoveredJournal {
        recover(&self.records(), None, &VerifyingKey::new(self.key.public()).unwrap(), &Proto)
    }
}

fn hold(name: Option<&str>) -> OperatorOrder {
    OperatorOrder::Hold { subject: name.map(subject), until: None }
}

fn boot(instance: u32) -> Record {
    Record::Boot { instance: WardenInstance(instance), boot: BootId([3; 16]), at: Timestamp::ZERO }
}

fn proof(key: &SigningKey) -> EquivocationProof {
    let envelope = Envelope::seal(&zeta_bft_core::protocol::record::CompactedHead(JournalHead::default()), key, &Proto);
    EquivocationProof { session: envelope.clone(), first: envelope.clone(), second: envelope }
}

/// The recovered state in a comparable form.
fn facts(r: &RecoveredJournal) -> String {
    format!(
        "{:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?} {:?}",
        r.instance, r.boot, r.ledgers, r.open_intents, r.holds, r.quarantined, r.readmitted, r.receipts, r.damage
    )
}

fn busy() -> (Bench, u64) {
    let mut bench = Bench::new();
    bench.write(&boot(1));
    for round in 0..300 {
        let intent = bench.receipt(ReceiptKind::Intent, None);
        bench.receipt(if round % 2 == 0 { ReceiptKind::Outcome } else { ReceiptKind::Abort }, Some(intent));
        bench.ledger(if round % 3 == 0 { "lior" } else { "vera" }, round);
    }
    bench.write(&boot(2));
    for order in
        [hold(Some("otto")), hold(Some("lior")), OperatorOrder::Release { subject: Some(subject("otto")) }, hold(None)]
    {
        bench.order(order);
    }
    for persona in ["lior", "vera"] {
        let proof = proof(&bench.key);
        bench.write(&Record::Quarantine { persona: PersonaId::new(persona).unwrap(), proof });
    }
    bench.order(OperatorOrder::Readmit { persona: PersonaId::new("lior").unwrap() });
    let open = bench.receipt(ReceiptKind::Intent, None);
    (bench, open)
}

#[test]
fn recovery_keeps_only_unfinished_repairs_and_active_holds_and_quarantines() {
    let (bench, open) = busy();
    let found = bench.recover();
    assert_eq!((found.head, found.instance), (bench.journal.head(), WardenInstance(2)));
    assert_eq!(found.boot, Some(BootId([3; 16])));
    assert_eq!(found.open_intents.iter().map(|i| i.seq).collect::<Vec<_>>(), [open]);
    let tokens = |name| found.ledgers.iter().find(|l| l.subject == Some(subject(name))).unwrap().tokens;
    assert_eq!((found.ledgers.len(), tokens("lior"), tokens("vera")), (2, 297, 299));
    assert_eq!(found.holds.iter().map(|hold| hold.subject.clone()).collect::<Vec<_>>(), [None, Some(subject("lior"))]);
    assert_eq!(found.quarantined.iter().map(|(p, _)| p.as_str()).collect::<Vec<_>>(), ["vera"]);
    assert_eq!((found.receipts.len(), found.damage), (RecoveredJournal::RECEIPTS, None));
}

#[test]
fn the_days_retries_are_those_of_the_newest_ledger_record_and_survive_compaction() {
    let mut bench = Bench::new();
    for name in ["lior", "vera"] {
        bench.ledger(name, 1);
        let plain = bench.records().pop().unwrap().encoded;
        super::append(&mut bench.journal, &[RetriesToday(300).encode(), plain].concat()).unwrap();
    }
    // An older release has run since.
    bench.ledger("vera", 2);

    let records = bench.records();
    crate::compact(&mut bench.journal, super::SALT, &records, &bench.key, &Proto).unwrap();
    assert_eq!(bench.recover().retries_today, [(subject("lior"), 300)].into());
    assert_eq!(bench.recover().ledgers.iter().map(|ledger| ledger.tokens).collect::<Vec<_>>(), [1, 2]);
}

#[test]
fn releasing_the_node_wide_hold_keeps_holds_on_single_subjects() {
    let mut bench = Bench::new();
    bench.order(hold(Some("otto")));
    bench.order(hold(None));
    bench.order(OperatorOrder::Release { subject: None });
    let held = |bench: &Bench| bench.recover().holds.into_iter().map(|hold| hold.subject).collect::<Vec<_>>();
    assert_eq!(held(&bench), [Some(subject("otto"))]);
    bench.order(OperatorOrder::Release { subject: Some(subject("otto")) });
    assert!(held(&bench).is_empty());
}

#[test]
fn compaction_shrinks_the_file_and_preserves_the_recovered_state() {
    let (mut bench, _) = busy();
    let before = bench.recover();
    let size = bench.journal.size();
    let records = bench.records();
    let head =
        compact(&mut bench.journal, super::OTHER_SALT, &records, &SigningKey::from_seed(&[9; 32]), &Proto).unwrap();
    let after = bench.recover();
    assert_eq!(facts(&before), facts(&after));
    assert_eq!(after.head, head);
    assert!(head.seq > before.head.seq, "the head is above every earlier receipt");
    assert!(bench.journal.size() < size / 2, "{} of {size}", bench.journal.size());
    // Append a record and compact a second time. The recovered state must again be unchanged.
    bench.receipt(ReceiptKind::Intent, None);
    let before = bench.recover();
    let records = bench.records();
    compact(&mut bench.journal, super::OTHER_SALT, &records, &SigningKey::from_seed(&[9; 32]), &Proto).unwrap();
    assert_eq!(facts(&before), facts(&bench.recover()));
}

#[test]
fn a_receipt_with_the_wrong_key_or_position_is_damage_and_earlier_records_are_kept() {
    let mut bench = Bench::new();
    bench.write(&boot(4));
    let good = bench.journal.head();
    bench.key = SigningKey::from_seed(&[8; 32]);
    bench.receipt(ReceiptKind::Intent, None);
    bench.key = SigningKey::from_seed(&[9; 32]);
    let found = bench.recover();
    assert!(found.damage.unwrap().contains("record 2"));
    assert_eq!((found.head, found.instance, found.open_intents.len()), (good, WardenInstance(4), 0));
    let records = bench.records();
    let refused = compact(&mut bench.journal, super::OTHER_SALT, &records, &bench.key, &Proto);
    assert!(matches!(refused, Err(JournalError::Damaged(_))));

    let mut bench = Bench::new();
    bench.receipt(ReceiptKind::Intent, None);
    let Record::Receipt(copied) = Proto.decode(&bench.records()[0].encoded).unwrap() else { panic!("a receipt") };
    bench.write(&Record::Receipt(copied));
    assert!(bench.recover().damage.unwrap().contains("receipt signed for position 1"));
}

#[test]
fn an_undecodable_record_or_a_missing_first_record_is_damage() {
    let mut bench = Bench::new();
    super::append(&mut bench.journal, b"\xff\xff").unwrap();
    assert!(bench.recover().damage.is_some());

    let mut bench = Bench::new();
    bench.write(&boot(1));
    bench.write(&boot(2));
    let found = recover(&bench.records()[1..], None, &VerifyingKey::new(bench.key.public()).unwrap(), &Proto);
    assert!(found.damage.unwrap().contains("starts with neither record 1"));
}

fn roster(epoch: u64, warden: &SigningKey) -> Record {
    let statement = RosterStatement { epoch, warden: warden.public(), ..fixture::statement(&fixture::PERSONAS) };
    Record::Roster(Envelope::seal(&statement, &fixture::key("operator"), &Proto))
}

#[test]
fn an_old_warden_key_is_accepted_if_a_roster_in_the_journal_lists_it() {
    let mut bench = Bench::new();
    let old = SigningKey::from_seed(&[9; 32]);
    let new = SigningKey::from_seed(&[10; 32]);
    let intent = bench.receipt(ReceiptKind::Intent, None);
    bench.receipt(ReceiptKind::Outcome, Some(intent));
    let recovered = |bench: &Bench| {
        let opened = Journal::open_on(bench.disk.clone()).unwrap();
        recover(&opened.records, None, &VerifyingKey::new(new.public()).unwrap(), &Proto)
    };
    assert!(recovered(&bench).damage.is_some(), "no roster names the signing key");
    bench.write(&roster(1, &old));
    bench.write(&roster(2, &new));
    bench.key = SigningKey::from_seed(&[10; 32]);
    bench.receipt(ReceiptKind::WouldAct, None);
    assert_eq!((recovered(&bench).damage, recovered(&bench).receipts.len()), (None, 3));

    let OpenedJournal { mut journal, records, .. } = Journal::open_on(bench.disk.clone()).unwrap();
    assert_eq!(last_roster(&records, &Proto).unwrap().epoch(), 2);
    compact(&mut journal, super::OTHER_SALT, &records, &bench.key, &Proto).unwrap();
    assert_eq!((recovered(&bench).damage, recovered(&bench).receipts.len()), (None, 3), "and after a compaction");
}
