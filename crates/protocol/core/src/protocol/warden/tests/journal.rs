//! Tests recovery from the journal after a restart, including damaged and rolled-back journals.

use super::bench::*;
use super::*;

#[test]
fn budgets_and_daily_counts_survive_a_restart() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    bench.pass(6 * S);
    let recovered =
        RecoveredJournal { ledgers: bench.ledgers(), instance: WardenInstance(1), ..RecoveredJournal::default() };
    let bench = Bench::recovered(policy(|_| {}), recovered);
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 4);
    assert_eq!(bench.warden.kernel.node_ledger().spent_today(bench.warden.kernel.total_uptime()), 1);
    assert_eq!(bench.warden.kernel.instance(), WardenInstance(2));
}

#[test]
fn a_repair_interrupted_by_a_warden_restart_is_never_run_again() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    let recovered = RecoveredJournal {
        open_intents: vec![bench.open_intent()],
        instance: WardenInstance(1),
        ..RecoveredJournal::default()
    };
    // The unit has a new invocation ID by now, so the warden infers that the repair ran.
    let bench = Bench::recovered(policy(|_| {}), recovered);
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Inferred));
}

#[test]
fn an_interrupted_repair_is_abandoned_if_the_unit_has_not_restarted() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    // Make it look as if the unit never restarted. The bench derives invocation IDs from the warden's instance number,
    // so keeping the default number gives the unit the same ID as in the repair's start record (INTENT).
    let recovered = RecoveredJournal { open_intents: vec![bench.open_intent()], ..RecoveredJournal::default() };
    let bench = Bench::recovered(policy(|_| {}), recovered);
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Abandoned));
}

/// Returns a restarted warden that finds otto's restart still in progress, with a systemd job that never ends.
fn reconciling(activity: Activity) -> Bench {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    let recovered = RecoveredJournal {
        open_intents: vec![bench.open_intent()],
        instance: WardenInstance(1),
        ..RecoveredJournal::default()
    };
    let before = bench.units[&subject("otto")].incarnation;
    let bench = Bench::recovered_where(policy(|_| {}), recovered, |bench, name| {
        if name != "otto" {
            return bench.start(name);
        }
        let begun = Incarnation { boot: BootId([9; 16]), invocation: InvocationId([200; 16]) };
        let seen = if activity == Activity::Activating { begun } else { before };
        let job = UnitState { activity, main_pid: Some(200), job_pending: true, ..UnitState::never_started(seen) };
        bench.set(name, |unit| *unit = job);
    });
    assert_eq!(bench.state("otto"), StateName::Reconciling);
    bench
}

#[test]
fn an_interrupted_repair_with_a_hung_start_job_is_closed_after_act_timeout() {
    let mut bench = reconciling(Activity::Activating);
    bench.pass(bench.policy.timing.act_timeout);
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Inferred));
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Settling, 0));
}

#[test]
fn an_interrupted_repair_is_not_abandoned_while_its_unit_is_still_stopping() {
    let mut bench = reconciling(Activity::Deactivating);
    bench.pass(3 * bench.policy.timing.act_timeout);
    assert_eq!(bench.state("otto"), StateName::Reconciling);
    assert!(!bench.warden.subject(&subject("otto")).state.holds_slot(bench.now), "it no longer holds a slot");
    bench.start("otto");
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Inferred));
}

/// The unfinished repair must be closed. Otherwise it would block a change of the warden's key for ever.
#[test]
fn an_interrupted_repair_of_a_removed_subject_is_closed_at_the_next_start() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    let open = bench.open_intent();
    let without = policy(|policy| drop(policy.subjects.remove(&subject("otto"))));
    let recovered = RecoveredJournal {
        open_intents: vec![open.clone()],
        instance: WardenInstance(1),
        ..RecoveredJournal::default()
    };
    let bench = Bench::recovered(without, recovered);
    let ends: Vec<_> = bench.receipts(ReceiptKind::Outcome).iter().map(|end| (end.intent, end.outcome)).collect();
    assert_eq!(ends, [(Some(open.seq), Some(ActionOutcome::Unconfirmed))]);
    check_receipt(&bench.last_receipt().1, &bench.roster, &Proto).unwrap();
}

#[test]
fn an_unfinished_intent_signed_by_another_key_pauses_repairs() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    let mut open = bench.open_intent();
    let receipt = Codec::<Receipt>::decode(&Proto, &open.receipt.payload).unwrap();
    open.receipt = Envelope::seal(&receipt, &key("stranger"), &Proto);
    let recovered =
        RecoveredJournal { open_intents: vec![open], instance: WardenInstance(1), ..RecoveredJournal::default() };
    let bench = Bench::recovered(policy(|_| {}), recovered);
    assert!(bench.warden.kernel.journal().damage.is_some());
    assert!(bench.has_damaged_journal());
}

#[test]
fn a_damaged_journal_pauses_all_repairs_and_is_not_appended_to() {
    let recovered = RecoveredJournal { damage: Some("record 7 is damaged".into()), ..RecoveredJournal::default() };
    let mut bench = Bench::recovered(policy(|_| {}), recovered);
    bench.kill("otto");
    bench.tick(S);
    assert_eq!(bench.state("otto"), StateName::Held);
    assert!(bench.acts.is_empty() && bench.records.is_empty());
    assert!(bench.has_damaged_journal());
}

#[test]
fn a_receipt_beyond_the_end_of_the_journal_proves_a_rollback() {
    let mut ahead = Bench::new();
    ahead.crash_and_certify("otto");
    let mut behind = Bench::new();
    behind.step(WardenInput::SavedReceiptSubmitted(ahead.last_receipt().1));
    behind.crash_and_certify("otto");
    assert!(behind.acts.is_empty());
    assert_eq!(behind.state("otto"), StateName::Held);
}

#[test]
fn a_rolled_back_journal_also_stops_challenges() {
    let mut ahead = Bench::new();
    ahead.crash_and_certify("otto");
    let mut behind = Bench::new();
    behind.step(WardenInput::SavedReceiptSubmitted(ahead.last_receipt().1));
    behind.accuse("otto", FaultClass::Hang);
    behind.tick(MS);
    assert!(behind.challenges.is_empty());
    assert_eq!(behind.warden.subject(&subject("otto")).state, EpisodeState::Healthy);
}

#[test]
fn a_journal_rollback_is_detected_after_other_records_replace_the_lost_receipt() {
    let mut ahead = Bench::new();
    ahead.crash_and_certify("otto");
    let (_, lost) = ahead.last_receipt();
    let mut behind = Bench::new();
    for _ in 0..10 {
        behind.order(OperatorOrder::Hold { subject: Some(subject("otto")), until: None });
    }
    behind.crash_and_certify("lior");
    let (_, own) = behind.last_receipt();
    behind.step(WardenInput::SavedReceiptSubmitted(own));
    assert_eq!(behind.state("vera"), StateName::Healthy, "known receipts do not indicate a rollback");
    behind.step(WardenInput::SavedReceiptSubmitted(lost));
    assert_eq!(behind.state("vera"), StateName::Held);
    assert!(behind.has_damaged_journal());
}

/// Re-signs a receipt with a different journal position.
fn moved(receipt: &Envelope, seq: u64) -> Envelope {
    let receipt = Codec::<Receipt>::decode(&Proto, &receipt.payload).unwrap();
    Envelope::seal(&Receipt { seq, ..receipt }, &key("warden"), &Proto)
}

#[test]
fn a_journal_rollback_is_still_detected_after_another_warden_restart() {
    let mut ahead = Bench::new();
    ahead.crash_and_certify("otto");
    let (_, lost) = ahead.last_receipt();
    // Simulate a warden that ran after the journal was rolled back. It wrote records past the lost receipt's position,
    // and exited before any agent could show it the receipt.
    let head = JournalHead { seq: 1000, ..JournalHead::default() };
    let recovered = RecoveredJournal { head, instance: WardenInstance(2), ..RecoveredJournal::default() };
    let mut behind = Bench::recovered(policy(|_| {}), recovered);
    behind.step(WardenInput::SavedReceiptSubmitted(lost));
    assert_eq!(behind.state("otto"), StateName::Held);
}

#[test]
fn an_unknown_receipt_proves_a_journal_rollback_only_if_newer_than_the_oldest_kept_receipt() {
    let mut ahead = Bench::new();
    ahead.crash_and_certify("otto");
    let (_, any) = ahead.last_receipt();
    let receipts: Vec<_> = (0..RecoveredJournal::RECEIPTS as u64).map(|n| moved(&any, 1000 + 2 * n)).collect();
    let head = JournalHead { seq: 5000, ..JournalHead::default() };
    let recovered = RecoveredJournal { head, receipts, instance: WardenInstance(2), ..RecoveredJournal::default() };
    let mut bench = Bench::recovered(policy(|_| {}), recovered);
    for known_or_older in [999, 1000, 1002] {
        bench.step(WardenInput::SavedReceiptSubmitted(moved(&any, known_or_older)));
        assert_eq!(bench.state("otto"), StateName::Healthy, "receipt {known_or_older}");
    }
    bench.step(WardenInput::SavedReceiptSubmitted(moved(&any, 1001)));
    assert_eq!(bench.state("otto"), StateName::Held);
}

/// A disk can hang without an error. Until it recovers, no record is written and so no repair runs.
#[test]
fn a_stuck_journal_write_is_a_fact_while_it_lasts() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.crash_and_certify("otto");
    bench.tick(9 * S);
    assert_eq!((bench.acts.len(), bench.warden.facts().journal_fault), (0, None));
    bench.tick(S);
    assert_eq!(bench.warden.facts().journal_fault, Some(facts::JournalFault::Stalled(10 * S)));
    while !bench.waiting.is_empty() {
        let input = bench.waiting.remove(0);
        bench.step(input);
    }
    bench.stalled = false;
    bench.tick(20 * S);
    assert!(bench.warden.journal_trouble().is_none());
    bench.accuse("otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);

    bench.stalled = true;
    bench.order_later(OperatorOrder::Hold { subject: None, until: None });
    bench.tick(10 * S);
    assert!(bench.warden.journal_trouble().is_some());
}
