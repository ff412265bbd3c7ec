//! Tests the order of the repair steps when one of them is a rollback.

use super::bench::*;
use super::*;
use crate::protocol::markers::{CliReport as _, CliSuspicion};
use crate::protocol::policy::Mode;
use crate::protocol::why::StateReason;

const BOTH: [&str; 2] = ["lior", "vera"];

/// Gives otto the default ladder from `zeta-bft init`, which has a rollback step.
fn with_rollback(change: impl FnOnce(&mut Policy)) -> Bench {
    Bench::with(|policy| {
        let action = Action::Rollback { limit: 60 * S };
        let ladder = &mut policy.subjects.get_mut(&subject("otto")).unwrap().ladder;
        ladder.insert(2, RungPolicy { action, consent: Consent::Quorum });
        change(policy);
    })
}

/// Makes lior and vera vote BROKEN until otto is repaired or its repairs are paused. The voters in `blaming` attribute
/// the fault to a CLI update.
fn vote_broken(bench: &mut Bench, blaming: &[&str]) {
    for voter in BOTH.repeat(6) {
        if matches!(bench.state("otto"), StateName::Settling | StateName::Held) {
            return;
        }
        let mut vote = bench.make_vote(voter, "otto", FaultClass::Broken);
        if blaming.contains(&voter) {
            vote.attestation.set_cli(CliSuspicion::OnTrial);
        }
        bench.submit_vote(voter, &vote);
    }
}

fn ticks_still_fail(bench: &mut Bench) {
    bench.pass_saying(20 * S, &[("otto", FaultClass::Broken)]);
}

fn a_tick_ends(bench: &mut Bench, class: Option<FaultClass>, reason: Reason) {
    let verdict = if class.is_some() { Verdict::Down } else { Verdict::Up };
    BOTH.iter().for_each(|voter| bench.send_verdicts(voter, &[("otto", verdict, class, reason)]));
}

fn steps(bench: &Bench) -> Vec<u32> {
    bench.acts.iter().map(|(_, attempt, _)| attempt.rung.0).collect()
}

#[test]
fn each_bad_cli_update_is_fixed_by_a_single_rollback() {
    let mut bench = with_rollback(|_| {});
    for _ in 0..3 {
        vote_broken(&mut bench, &BOTH);
        a_tick_ends(&mut bench, None, Reason::TickOk);
        assert_eq!(bench.state("otto"), StateName::Healthy);
        // Wait for the cool-down.
        bench.pass(4 * S);
    }
    assert_eq!(steps(&bench), [2, 2, 2]);
}

#[test]
fn after_a_rollback_that_did_not_help_the_ladder_continues() {
    let mut bench = with_rollback(|_| {});
    for blaming in [&BOTH[..], &[], &[], &[]] {
        vote_broken(&mut bench, blaming);
        ticks_still_fail(&mut bench);
    }
    assert_eq!((steps(&bench), bench.state("otto")), (vec![2, 0], StateName::Held));
}

#[test]
fn a_reinstalled_bad_update_is_rolled_back_again_until_the_budget_is_spent() {
    let mut bench = with_rollback(|_| {});
    for _ in 0..6 {
        vote_broken(&mut bench, &BOTH);
        ticks_still_fail(&mut bench);
    }
    assert_eq!((steps(&bench), bench.state("otto")), (vec![2; 5], StateName::Held));
    bench.order(OperatorOrder::Release { subject: Some(subject("otto")) });
    vote_broken(&mut bench, &BOTH);
    assert_eq!(steps(&bench)[5..], [0]);
}

#[test]
fn a_rollback_that_a_reboot_interrupted_is_repeated_only_if_the_update_is_still_blamed() {
    for (blaming, is_repeated) in [(&BOTH[..], true), (&["lior"], false)] {
        let mut bench = with_rollback(|_| {});
        bench.on_act = |_, _| {};
        bench.acts_return = false;
        vote_broken(&mut bench, &BOTH);
        let open_intents = vec![bench.open_intent()];
        let recovered = RecoveredJournal {
            open_intents,
            ledgers: bench.ledgers(),
            instance: WardenInstance(1),
            ..RecoveredJournal::default()
        };
        let mut bench = Bench::recovered(Policy::clone(&bench.policy), recovered);
        bench.pass(5 * S);
        ticks_still_fail(&mut bench);
        vote_broken(&mut bench, blaming);
        assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Inferred));
        assert_eq!(steps(&bench) == [2], is_repeated, "{:?}", steps(&bench));
    }
}

#[test]
fn one_vendor_can_neither_bring_the_rollback_forward_nor_skip_it() {
    for (blaming, expected) in [(&[][..], &[0][..]), (&["lior"], &[0, 2])] {
        let mut bench = with_rollback(|_| {});
        for _ in 0..3 {
            vote_broken(&mut bench, blaming);
            ticks_still_fail(&mut bench);
        }
        assert_eq!(steps(&bench), expected, "{blaming:?}");
    }
}

#[test]
fn a_crash_after_a_cli_rollback_is_repaired_with_the_ladders_first_step() {
    let mut bench = with_rollback(|_| {});
    vote_broken(&mut bench, &BOTH);
    a_tick_ends(&mut bench, Some(FaultClass::Environment), Reason::Quota);
    bench.pass(5 * S);
    bench.crash_and_certify("otto");
    assert_eq!(steps(&bench), [2, 0]);
}

#[test]
fn observe_mode_records_the_cli_rollback_that_it_would_have_run() {
    let mut bench = with_rollback(|policy| policy.mode = Mode::Observe);
    vote_broken(&mut bench, &BOTH);
    let recorded: Vec<_> = bench.receipts(ReceiptKind::WouldAct).iter().map(|receipt| receipt.rung).collect();
    assert_eq!((recorded, steps(&bench)), (vec![Rung(2)], vec![]));
}

#[test]
fn releasing_a_subject_with_a_spent_budget_keeps_its_position_in_the_ladder() {
    let mut bench = with_rollback(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().budget.capacity = 1);
    for _ in 0..2 {
        for _ in 0..2 {
            vote_broken(&mut bench, &["lior"]);
            ticks_still_fail(&mut bench);
        }
        assert_eq!(bench.state("otto"), StateName::Held);
        bench.order(OperatorOrder::Release { subject: Some(subject("otto")) });
    }
    assert_eq!(steps(&bench), [0, 2]);
}

#[test]
fn a_bad_update_is_rolled_back_after_another_fault_has_spent_the_ladder() {
    let mut bench = with_rollback(|_| {});
    for _ in 0..4 {
        vote_broken(&mut bench, &[]);
        ticks_still_fail(&mut bench);
    }
    assert_eq!((steps(&bench), bench.state("otto")), (vec![0], StateName::Held));
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 4, "skipped steps cost nothing");

    let mut blames = bench.attestation("otto", Some(FaultClass::Broken));
    blames.set_cli(CliSuspicion::OnTrial);
    BOTH.iter().for_each(|voter| bench.beat(voter, vec![blames.clone()], Vec::new()));
    vote_broken(&mut bench, &BOTH);
    assert_eq!(steps(&bench), [0, 2]);
}

#[test]
fn a_rollback_has_helped_only_if_a_tick_succeeds() {
    for (class, reason) in [(None, Reason::TickOk), (Some(FaultClass::Environment), Reason::Quota)] {
        let mut bench = with_rollback(|_| {});
        vote_broken(&mut bench, &BOTH);
        a_tick_ends(&mut bench, class, reason);
        let helped =
            |event: &WardenEvent| matches!(event, WardenEvent::StateChanged { reason: StateReason::Recovered, .. });
        assert_eq!((bench.state("otto"), bench.events.iter().any(helped)), (StateName::Healthy, class.is_none()));
    }
}
