//! Tests what the kernel refuses a proposer that has a bug. The simulator's `seal` does that at random.

use super::bench::*;
use super::*;
use crate::protocol::runbook::entry::Event;

#[test]
fn the_ladder_is_not_refunded_without_a_runbook_that_helped() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    bench.pass(5 * S);

    let otto = subject("otto");
    let before = bench.warden.subject(&otto).ledger.clone();
    assert!(before.has_tried(Rung(0)));
    bench.warden.kernel.refund_ladder(&otto);
    assert_eq!(bench.warden.subject(&otto).ledger, before);
}

#[test]
fn no_hold_is_placed_for_a_runbook_that_has_not_run() {
    let mut bench = Bench::new();
    bench.warden.kernel.give_up_undo("clear-lock");
    assert!(bench.warden.kernel.holds().is_empty());
}

#[test]
fn a_receipt_that_could_not_be_read_back_pauses_all_repairs_and_is_not_written() {
    let mut bench = Bench::new();
    let written = bench.records.len();
    let name = "x".repeat(Receipt::MAX_BYTES);
    bench.warden.kernel.record_event(&subject("otto"), Some(&name), Event::Checkpoint, Outcome::Unconfirmed, "");

    bench.crash_and_certify("otto");
    assert_eq!((bench.records.len(), bench.acts.len()), (written, 0));
    assert_eq!(bench.pages[0], "journal");
}
