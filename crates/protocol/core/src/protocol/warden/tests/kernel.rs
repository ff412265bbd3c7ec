//! Tests what the kernel refuses a proposer that has a bug. The simulator's `seal` does that at random.

use super::bench::*;
use super::*;
use crate::protocol::episode::{CertifiedFault, EpisodeState};
use crate::protocol::kernel::{ProposalDenial, RunbookProposal, StepKind, VendorCount};
use crate::protocol::runbook::entry::RunbookEvent;
use crate::protocol::runbook::{ChosenBy, Runbook};
use crate::protocol::why::StateReason;

#[test]
fn a_step_is_refused_on_one_vendors_vote() {
    let mut bench = Bench::new();
    let class = FaultClass::Crash;
    bench.kill("otto");
    bench.vote("vera", "otto", class);

    let otto = subject("otto");
    let at = bench.now;
    let certified =
        CertifiedFault { class, at, order: 0, place: None, challenge: None, detection: S, deadline: at + S };
    bench.warden.kernel.propose_state(&otto, EpisodeState::Certified(certified), StateReason::Quorum);

    let answer = bench.warden.kernel.authorise_step(&otto, StepKind::Ladder);
    assert_eq!(answer, Err(ProposalDenial::NotEnoughVendors(VendorCount { voted: 1, required: 2 })));
}

#[test]
fn a_runbook_is_refused_without_ballots() {
    let runbook = Runbook {
        name: "clear-lock".into(),
        subject: subject("otto"),
        description: "Move a stale lock aside.".into(),
        undo: Vec::new(),
        limit: S,
        verify: S,
        chosen_by: ChosenBy::Check,
        preventive: false,
    };
    let options = WardenOptions { runbooks: vec![runbook], ..WardenOptions::default() };
    let mut bench =
        Bench::start_warden(policy(|_| {}), RecoveredJournal::default(), fixture::roster(), options, Bench::start);
    bench.kill("otto");

    let proposal = RunbookProposal { index: 0, class: FaultClass::Crash, choice: None };
    let answer = bench.warden.kernel.authorise_runbook(&proposal, Vec::new());
    assert_eq!(answer, Err(ProposalDenial::NotEnoughVendors(VendorCount { voted: 0, required: 2 })));
}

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
    bench.warden.kernel.record_runbook_event(
        &subject("otto"),
        Some(&name),
        RunbookEvent::Checkpoint,
        ActionOutcome::Unconfirmed,
        "",
    );

    bench.crash_and_certify("otto");
    assert_eq!((bench.records.len(), bench.acts.len()), (written, 0));
    assert!(bench.has_damaged_journal());
}
