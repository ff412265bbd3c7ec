//! Fuzzes `zeta-bft verify`: it must never accept anything that was not signed.

use super::world::roster;
use super::{Reader, is_plain, seeds};
use std::collections::BTreeSet;
use std::sync::OnceLock;
use zeta_bft::commands::verify::inspect;

/// Every "ok" line that `verify` prints for the known good files. The fuzzer has no signing key, so no input may
/// produce any other "ok" line.
fn known() -> &'static BTreeSet<String> {
    static KNOWN: OnceLock<BTreeSet<String>> = OnceLock::new();
    KNOWN.get_or_init(|| {
        let good = seeds::good_files();
        let lines = good.iter().flat_map(|(name, bytes)| {
            let report = inspect(roster().clone(), &[("F", bytes)]);
            assert_eq!(report.exit_code(), 0, "{name} is a good file: {:#?}", report.lines);
            report.lines
        });
        lines.map(|line| without_numbers(&line)).collect()
    })
}

/// Strips record counts and positions from a line of `verify`'s report. A truncated but valid journal then yields the
/// same lines as the complete one in `known`.
fn without_numbers(line: &str) -> String {
    // Drop the roster's position in the journal from the line, and keep only the part that identifies the roster.
    if let Some((_, roster)) = line.split_once(": roster ") {
        return format!("roster {roster}");
    }
    match line.strip_prefix("F: ") {
        Some(whole) if whole.contains(" records, ") => "F: a journal".to_owned(),
        Some(_) | None => line.to_owned(),
    }
}

/// Fuzzes `verify`. The first byte selects the form of the rest: a raw file, or length-prefixed records that are
/// written into a well-formed journal.
pub(crate) fn verify(data: &[u8]) {
    let mut data = Reader(data);
    if data.byte() == 0 {
        file(data.0);
        return;
    }
    let (disk, mut journal) = super::journal::empty();
    while !data.0.is_empty() {
        let head = journal.head();
        journal.append(head.seq + 1, head.hash, data.frame()).expect("it follows");
    }
    file(&disk.bytes());
}

/// Runs `verify` on arbitrary bytes. The fuzzer has no signing key, so only data from the known good files may be
/// reported as ok. The exit code must match the report.
fn file(data: &[u8]) {
    let report = inspect(roster().clone(), &[("F", data)]);
    assert_eq!(report, inspect(roster().clone(), &[("F", data)]), "verification is deterministic");
    assert!(!report.lines.is_empty(), "the file is missing from the report");

    let mut faults = 0;
    let mut empty = 0;
    for line in &report.lines {
        assert!(is_plain(line), "{line:?}");
        if line.contains(": NOT OK: ") {
            faults += 1;
        } else if line.ends_with(": empty: there is nothing to verify") {
            empty += 1;
        } else if !line.ends_with(": unsigned, not checked: pass the journal that contains it") {
            let said = line.strip_suffix(": ok").map(|_| without_numbers(line));
            assert!(
                said.as_ref().is_some_and(|said| known().contains(said)),
                "{line:?} was reported for unsigned data"
            );
        }
    }

    assert_eq!((faults, empty), (report.faults, report.empty), "{:#?}", report.lines);
    let code = match (faults, empty) {
        (0, 0) => 0,
        (0, _) => 2,
        _ => 1,
    };
    assert_eq!(report.exit_code(), code);
}
