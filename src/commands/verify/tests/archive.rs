//! Tests compaction, the archive, `history` and `verify` together, on real files with constructed receipts.

use super::*;
use crate::commands::history::trail::{HistoryEvent, HistoryReader};
use std::fs;
use zeta_bft_core::protocol::certificate::{SequenceError, check_receipt};
use zeta_bft_core::protocol::record::OperatorOrder;
use zeta_bft_journal::archive::Archive;
use zeta_bft_journal::rotation::rotate;

#[derive(Debug, Default, PartialEq)]
struct History {
    json: String,
    rounds: Vec<u32>,
    orders: usize,
    missing: Vec<(u64, u64)>,
    unreadable: Vec<PathBuf>,
}

impl Bench {
    fn path(&self) -> PathBuf {
        self.dir.path().join("warden.journal")
    }

    fn archive(&self) -> Archive {
        Archive::for_journal(&self.path())
    }

    fn segments(&self) -> Vec<PathBuf> {
        let mut paths: Vec<_> = fs::read_dir(self.archive().dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    }

    fn repair(&mut self, rounds: std::ops::Range<u32>) {
        let append = |journal: &mut Journal, receipt: &Receipt| {
            let record = Record::Receipt(Envelope::seal(receipt, &key("warden"), &Proto));
            journal.append(receipt.seq, receipt.previous, &Proto.encode(&record)).unwrap()
        };
        for round in rounds {
            let begin = intent(&self.roster, self.journal.head(), round, &["otto", "vera"]);
            let head = append(&mut self.journal, &begin);
            append(&mut self.journal, &outcome(&begin, head));
        }
        self.journal.sync().unwrap();
    }

    fn hold(&mut self) {
        let order = OperatorOrder::Hold { subject: None, until: None };
        self.write(&Record::Operator { uid: 0, order, reason: "upgrade".into(), wall: 1, forgiveness: None });
    }

    fn rotate(&mut self) {
        let records = journal::scan(&self.bytes()).records;
        let archive = self.archive();
        rotate(&mut self.journal, &archive, &records, &key("warden")).unwrap();
    }

    fn with_three_segments() -> Self {
        let mut bench = Self::new();
        for round in 3..6 {
            bench.rotate();
            bench.repair(round..round + 1);
        }
        bench
    }

    fn read_history(&self) -> History {
        let mut history = History::default();
        for event in HistoryReader::open(&self.path()).unwrap() {
            match event {
                HistoryEvent::Action(entry) => {
                    history.rounds.push(entry.round);
                    history.json += &(serde_json::to_string(&entry).unwrap() + "\n");
                }
                HistoryEvent::Order(entry) => {
                    history.orders += 1;
                    history.json += &(serde_json::to_string(&entry).unwrap() + "\n");
                }
                HistoryEvent::Earlier { .. } => unreachable!("no time was selected"),
                HistoryEvent::Missing { first, last } => history.missing.push((first, last)),
                HistoryEvent::Unreadable { path, .. } => history.unreadable.push(path),
            }
        }
        history
    }

    fn verify_directory(&self, export: &str) -> (usize, String) {
        let mut lines = Vec::new();
        let mut output = |line| lines.push(line);
        let mut checker = StatementChecker::new(roster(), &mut output);
        let mut inputs = InputFiles::default();
        inputs.add_path(&mut checker, self.dir.path());
        inputs.add_bytes("export".into(), export.into());
        inputs.verify(&mut checker);
        (checker.faults, lines.join("\n"))
    }
}

#[test]
fn compaction_neither_loses_nor_repeats_an_entry() {
    let mut bench = Bench::new();
    bench.hold();
    bench.repair(3..150);
    let open = intent(&bench.roster, bench.journal.head(), 150, &["otto", "vera"]);
    bench.receipt(open.clone());
    bench.rotate();
    bench.receipt(outcome(&open, bench.journal.head()));
    bench.hold();
    let before = bench.read_history();
    bench.rotate();
    assert_eq!(bench.read_history(), before);
    assert_eq!((before.rounds, before.orders, before.missing), ((0..=150).collect(), 2, vec![]));
    let (faults, text) = bench.verify_directory(&before.json);
    assert_eq!((faults, text.matches("matches the journal: ok").count()), (0, 2), "{text}");
}

#[test]
fn a_crash_between_archiving_and_compaction_leaves_the_history_intact() {
    for last in [3, 5] {
        let mut bench = Bench::new();
        bench.archive().link_journal(bench.journal.head()).unwrap();
        bench.repair(3..last);
        let before = bench.read_history();
        assert_eq!(before.rounds, Vec::from_iter(0..last));
        bench.rotate();
        assert_eq!((bench.read_history(), bench.segments().len()), (before, 1));
    }
}

#[test]
fn an_unusable_archive_postpones_compaction_and_repairs_go_on() {
    let mut bench = Bench::new();
    fs::write(bench.archive().dir, "not a directory").unwrap();
    let before = bench.bytes();
    bench.rotate();
    assert!(bench.bytes() == before);
    bench.repair(3..4);
    assert_eq!(bench.read_history().rounds, [0, 1, 2, 3]);
}

#[test]
fn without_an_archive_history_reports_the_gap_and_shows_the_kept_receipts() {
    let mut bench = Bench::new();
    bench.hold();
    let records = journal::scan(&bench.bytes()).records;
    compact(&mut bench.journal, Salt::new([4; 16]), &records, &key("warden"), &Proto).unwrap();
    bench.rotate();
    let history = bench.read_history();
    assert_eq!((history.rounds, history.orders, history.missing), (vec![0, 1, 2], 1, vec![(1, 8)]));
    let (faults, text) = bench.verify_directory(&history.json);
    assert!(faults == 0 && text.contains("incomplete: journal records 1 to 8"), "{text}");
}

#[test]
fn retention_deletes_the_oldest_segment_and_no_unrelated_file() {
    let bench = Bench::with_three_segments();
    fs::write(bench.archive().dir.join("notes.journal"), "mine").unwrap();
    let files = bench.segments();
    bench.archive().prune(files[1..3].iter().map(|path| path.metadata().unwrap().len()).sum()).unwrap();
    assert_eq!(bench.segments(), files[1..]);
    assert_eq!(bench.read_history().missing, [(1, 7)]);
}

#[test]
fn a_damaged_or_missing_segment_is_reported_and_the_others_are_read() {
    let bench = Bench::with_three_segments();
    let path = &bench.segments()[1];
    let whole = fs::read(path).unwrap();
    let mut flipped = whole.clone();
    flipped[1000] ^= 1;
    for bytes in [&flipped, &whole[..1000], &whole[..50], b""] {
        fs::write(path, bytes).unwrap();
        let history = bench.read_history();
        assert_eq!((history.unreadable, history.missing), (vec![path.clone()], vec![]));
        assert_eq!(history.rounds, Vec::from_iter(0..6));
        assert!(bench.verify_directory("").0 > 0);
    }
    fs::remove_file(path).unwrap();
    assert_eq!(bench.read_history().missing, [(8, 17)]);
    assert!(bench.verify_directory("").1.contains("NOT OK: the chain is broken between records 7 and 18"));
}

#[test]
fn an_operator_command_is_ok_only_if_the_journal_has_it() {
    let mut bench = Bench::new();
    bench.hold();
    let edited = bench.read_history().json.replace("upgrade", "mistake");
    assert!(bench.check(&[edited.as_bytes()]).1.contains("operator command 8: unsigned, not checked"));
    assert!(bench.verify_directory(&edited).1.contains("operator command 8: NOT OK"));
}

#[test]
fn an_action_verifies_even_if_its_receipts_are_further_apart_than_the_sort_window() {
    let mut bench = Bench::new();
    let slow = intent(&bench.roster, bench.journal.head(), 3, &["otto", "vera"]);
    bench.receipt(slow.clone());
    bench.repair(4..520);
    bench.receipt(outcome(&slow, bench.journal.head()));
    assert_eq!(bench.check(&[bench.read_history().json.as_bytes()]).0, 0);
}

#[test]
fn a_duplicate_repair_attempt_is_detected_at_any_window_position() {
    for window in 2..7 {
        let mut bench = Bench::new();
        bench.receipt(intent(&bench.roster, bench.journal.head(), 2, &["otto", "vera"]));
        let mut sequence = sequence::RecentReceiptChecker::with_window(window);
        let mut receipts =
            bench.receipts.iter().map(|(_, sealed)| check_receipt(sealed, &bench.roster, &Proto).unwrap());
        let result = receipts.try_for_each(|receipt| sequence.check_next(&receipt));
        assert!(matches!(result, Err(SequenceError::BegunTwice { second: 8, .. })), "window {window}: {result:?}");
    }
}

#[test]
#[ignore = "slow; leaves target/audit-100k for benches/README.md"]
fn history_has_all_of_100_000_receipts() {
    let roster = Envelope::seal(roster().statement(), &key("operator"), &Proto);
    let mut bench = Bench::with_roster(Roster::open(&roster, &Proto).unwrap());
    for start in (0..50_000).step_by(10_000) {
        bench.repair(start.max(3)..start + 10_000);
        bench.rotate();
    }
    assert_eq!(bench.read_history().rounds, Vec::from_iter(0..50_000));
    let paths = Paths::below(Path::new("target/audit-100k"));
    let archive = Archive::for_journal(&paths.journal()).dir;
    fs::create_dir_all(&archive).unwrap();
    fs::create_dir_all(paths.config()).unwrap();
    fs::write(paths.roster(), encode_envelope(&roster)).unwrap();
    fs::copy(bench.path(), paths.journal()).unwrap();
    for segment in bench.segments() {
        fs::copy(&segment, archive.join(segment.file_name().unwrap())).unwrap();
    }
}
