//! Tests the verdicts that follow from tick results, before and after a repair.

use super::alone::*;
use super::*;

#[test]
fn a_quota_error_is_reported_with_its_reset_time_and_gets_no_vote() {
    let mut alone = Alone::healthy();
    let quota = tick(9, Some(FaultClass::Environment), Reason::Quota);
    alone.ticks("otto", 2, TickState { last: Some(quota), ..TickState::default() }, None);
    alone.run(10_000);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Environment), Reason::Quota));
    assert_eq!(alone.attestation("otto").resume_at, Some(1_900_000_000));
    assert!(alone.attestation("otto").counts_as_up());
    assert_eq!(alone.votes(), []);
}

fn without_cli() -> TickState {
    TickState { last: Some(tick(3, Some(FaultClass::Broken), Reason::TickNotStarted)), ..broken(3) }
}

fn with_new_otto() -> Alone {
    let mut alone = Alone::healthy();
    alone.step(AgentInput::NeverWorked { subject: subject("otto") });
    alone
}

#[test]
fn a_persona_that_has_never_worked_gets_no_vote_for_a_missing_cli_but_does_for_other_failures() {
    let mut alone = with_new_otto();
    alone.ticks("otto", 2, without_cli(), None);
    alone.run(10_000);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Environment), Reason::TickNotStarted));
    assert_eq!(alone.votes(), []);

    alone.ticks("otto", 2, broken(4), None);
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn only_the_agents_own_record_makes_a_missing_login_the_first() {
    for (mut alone, resume_at, is_first) in [(with_new_otto(), None, true), (Alone::healthy(), Some(0), false)] {
        let last = TickEnd { resume_at, ..tick(1, Some(FaultClass::Environment), Reason::Auth) };
        alone.ticks("otto", 2, TickState { last: Some(last), ..TickState::default() }, None);

        assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Environment), Reason::Auth));
        assert_eq!(alone.attestation("otto").awaits_first_login(), is_first);
    }
}

#[test]
fn a_missing_cli_gets_a_vote_unless_the_persona_is_known_to_be_new() {
    // Its next report shows no good tick, as after a restart with an empty home.
    let mut has_worked = with_new_otto();
    has_worked.ticks("otto", 2, TickState { last_good_at: Some(Timestamp::ZERO), ..TickState::default() }, None);

    for mut alone in [has_worked, Alone::healthy()] {
        alone.ticks("otto", 2, without_cli(), None);
        assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Broken), Reason::TickNotStarted));
        assert_eq!(alone.votes().len(), 1);
    }
}

#[test]
fn an_agent_votes_broken_after_three_failed_ticks_and_renews_only_after_rereading_the_ticks() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(2), None);
    assert_eq!(alone.attestation("otto").verdict, UP);
    alone.ticks("otto", 2, broken(3), None);
    let read_at = Timestamp::from_nanos(alone.now * MS);
    alone.run(3_000);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Broken), Reason::TickFailed));
    assert_eq!(alone.attestation("otto").observed_at, read_at);
    assert_eq!(alone.votes().len(), 1);
    alone.ticks("otto", 2, broken(3), None);
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn no_broken_vote_is_cast_while_a_tick_runs() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, TickState { running_since: Some(Timestamp::ZERO), ..broken(3) }, None);
    assert_eq!(alone.attestation("otto").class, Some(FaultClass::Broken));
    assert_eq!(alone.votes(), []);
    alone.ticks("otto", 2, broken(4), None);
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn an_agent_answers_a_challenge_only_after_rereading_the_ticks_for_that_challenge() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(3), None);
    alone.votes();
    let challenge = Nonce([77; 16]);
    let asked = EpisodeStatement { challenge: Some(challenge), ..episode("otto", 2, 0, StateName::Challenged) };
    alone.publish(asked);
    let observe = AgentEffect::Observe { subject: subject("otto"), challenge };
    assert_eq!(alone.out.iter().filter(|effect| **effect == observe).count(), 1);
    alone.ticks("otto", 2, broken(3), None);
    alone.ticks("otto", 2, broken(3), Some(Nonce([78; 16])));
    assert_eq!(alone.votes(), [], "neither reading was made for this challenge");
    alone.ticks("otto", 2, broken(3), Some(challenge));
    let votes = alone.votes();
    assert_eq!((votes.len(), votes[0].challenge), (1, Some(challenge)));
}

#[test]
fn a_successful_tick_during_a_challenge_withdraws_the_vote() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(3), None);
    let challenge = Nonce([77; 16]);
    alone.publish(EpisodeStatement { challenge: Some(challenge), ..episode("otto", 2, 0, StateName::Challenged) });
    alone.votes();
    let good = TickState { last: Some(tick(4, None, Reason::TickOk)), ..TickState::default() };
    alone.ticks("otto", 2, good, Some(challenge));
    let votes = alone.votes();
    assert_eq!((votes.len(), votes[0].choice), (1, VoteChoice::Withdraw));
}

/// Once an agent has voted BROKEN, it votes again after one failed tick instead of three. A successful tick must
/// restore the threshold of three at once. If only a new episode restored it, it could stay at one for days.
#[test]
fn after_a_successful_tick_a_down_verdict_needs_three_failed_ticks_again() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(3), None);
    assert_eq!(alone.votes().len(), 1);
    let good = TickState { last: Some(tick(4, None, Reason::TickOk)), ..TickState::default() };
    alone.ticks("otto", 2, good, None);
    alone.votes();
    for failed in 1..=3 {
        alone.ticks("otto", 2, broken(failed), None);
        assert_eq!(alone.votes().len(), usize::from(failed == 3), "after {failed}");
    }
}

/// A vendor outage can last hours and occasionally produce an unrecognised error. One such error must not count as
/// BROKEN.
#[test]
fn after_an_environment_failure_a_down_verdict_needs_three_failed_ticks_again() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(3), None);
    alone.step(AgentInput::FromWarden(receipt_for_broken(ReceiptKind::Outcome, Timestamp::ZERO)));
    alone.start("otto", 5);
    alone.run(1_000);
    let quota = tick(1, Some(FaultClass::Environment), Reason::Quota);
    alone.ticks("otto", 5, TickState { last: Some(quota), ..TickState::default() }, None);
    let failed = tick(2, Some(FaultClass::Broken), Reason::TickFailed);
    alone.ticks("otto", 5, TickState { broken_in_a_row: 1, last: Some(failed), ..TickState::default() }, None);
    assert_eq!(alone.says("otto").0, UP);
    alone.ticks("otto", 5, broken(3), None);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Broken), Reason::TickFailed));
}

#[test]
fn the_first_tick_after_a_repair_decides_the_verdict() {
    for (first, expected) in [
        (tick(1, Some(FaultClass::Broken), Reason::TickFailed), (DOWN, Some(FaultClass::Broken), Reason::TickFailed)),
        (tick(1, None, Reason::TickOk), (UP, None, Reason::TickOk)),
    ] {
        let mut alone = Alone::healthy();
        alone.ticks("otto", 2, broken(3), None);
        alone.publish(episode("otto", 5, 1, StateName::Settling));
        alone.start("otto", 5);
        alone.run(2_000);
        assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::Grace));
        alone.ticks("otto", 5, TickState { broken_in_a_row: 1, last: Some(first), ..TickState::default() }, None);
        assert_eq!(alone.says("otto"), expected);
    }
}

#[test]
fn one_failed_tick_after_a_repair_keeps_the_persona_down() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(3), None);
    alone.publish(episode("otto", 2, 0, StateName::Suspect));
    alone.publish(episode("otto", 5, 1, StateName::Settling));
    alone.start("otto", 5);
    alone.ticks("otto", 5, broken(1), None);
    alone.publish(episode("otto", 5, 1, StateName::Suspect));
    alone.run(1_000);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Broken), Reason::TickFailed));
}

/// A receipt for a BROKEN repair of otto's unit invocation 2, in otto's current episode.
fn receipt_for_broken(kind: ReceiptKind, at: Timestamp) -> Envelope {
    receipt_for(FaultClass::Broken, kind, at)
}

fn receipt_for(class: FaultClass, kind: ReceiptKind, at: Timestamp) -> Envelope {
    let current = episode("otto", 2, 0, StateName::Acting);
    let receipt = Receipt {
        cluster: current.cluster.clone(),
        node: current.node.clone(),
        boot: BOOT,
        warden: WardenInstance(1),
        seq: if kind == ReceiptKind::Intent { 40 } else { 41 },
        previous: Digest([4; 32]),
        kind,
        episode: current.id,
        round: current.round,
        rung: Rung(0),
        subject: subject("otto"),
        action: ActionKind::Restart,
        class,
        before: incarnation(2),
        after: None,
        outcome: None,
        detail: String::new(),
        certificate: None,
        intent: None,
        at,
        wall_ms: 0,
    };
    Envelope::seal(&receipt, &key("warden"), &Proto)
}

#[test]
fn a_repair_that_starts_no_new_process_is_judged_by_the_first_tick_after_it() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(3), None);
    alone.publish(episode("otto", 2, 0, StateName::Suspect));
    alone.step(AgentInput::FromWarden(receipt_for_broken(ReceiptKind::Intent, Timestamp::ZERO)));
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Broken), Reason::TickFailed));
    let repaired_at = broken(3).last.unwrap().began_at;
    alone.step(AgentInput::FromWarden(receipt_for_broken(ReceiptKind::Outcome, repaired_at)));
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::Grace));
    let otto = episode("otto", 2, 0, StateName::Healthy);
    let after_restart = EpisodeId::new(WardenInstance(2), 1);
    alone.publish(EpisodeStatement { id: after_restart, ..otto.clone() });
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::Grace), "also after a warden restart");
    let mut later = tick(4, Some(FaultClass::Broken), Reason::TickFailed);
    later.began_at = repaired_at + Duration::from_nanos(1);
    alone.ticks("otto", 2, TickState { last: Some(later), ..broken(4) }, None);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Broken), Reason::TickFailed));
}

/// Makes otto silent until the agent votes HANG, then lets it answer again.
fn silent_for_a_moment(alone: &mut Alone) {
    let pid = alone.answering.remove(&subject("otto")).unwrap();
    alone.run(1_500);
    let votes = alone.votes();
    assert!(votes.iter().any(|vote| vote.class == FaultClass::Hang), "{votes:?}");
    alone.answering.insert(subject("otto"), pid);
    alone.run(500);
}

#[test]
fn one_failed_tick_after_a_hang_vote_is_not_enough_for_a_down_verdict() {
    let mut alone = Alone::healthy();
    silent_for_a_moment(&mut alone);
    for (failed, says) in [(1, UP), (2, UP), (3, DOWN)] {
        alone.ticks("otto", 2, broken(failed), None);
        assert_eq!(alone.says("otto").0, says, "after {failed}");
    }
}

/// The persona has not run a tick since the repair, so its last tick is still the failed one. That old failure must not
/// be reported again after the hang.
#[test]
fn tick_failures_from_before_a_repair_stay_ignored_after_a_brief_hang() {
    let mut alone = Alone::healthy();
    alone.ticks("otto", 2, broken(3), None);
    alone.publish(episode("otto", 2, 0, StateName::Suspect));
    alone.step(AgentInput::FromWarden(receipt_for_broken(ReceiptKind::Outcome, broken(3).last.unwrap().began_at)));
    alone.publish(episode("otto", 2, 1, StateName::Settling));
    alone.votes();
    silent_for_a_moment(&mut alone);
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::Grace));
}

#[test]
fn an_agent_that_did_not_vote_learns_the_fault_class_from_the_receipt() {
    let mut alone = Alone::healthy();
    let receipt = receipt_for_broken(ReceiptKind::Intent, Timestamp::ZERO);
    alone.step(AgentInput::FromWarden(receipt.clone()));
    assert!(alone.out.contains(&AgentEffect::KeepReceipt(receipt.clone())));
    alone.publish(episode("otto", 5, 1, StateName::Settling));
    alone.start("otto", 5);
    alone.run(1_000);
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::Grace));
    alone.out.clear();
    alone.connect(11);
    assert!(alone.out.contains(&AgentEffect::ReceiptToWarden(receipt)), "every new warden is shown the receipt");
}

/// Once a persona is known to be BROKEN, one failed tick is enough for a DOWN verdict. A completed repair for another
/// fault restores the usual threshold of three. A repair that has only started (an INTENT receipt) must not, because it
/// may still be aborted.
#[test]
fn a_repair_for_another_fault_clears_the_broken_state_only_once_it_completes() {
    for (kind, says) in [(ReceiptKind::Intent, DOWN), (ReceiptKind::Outcome, UP)] {
        let mut alone = Alone::healthy();
        alone.ticks("otto", 2, broken(3), None);
        let receipt = receipt_for(FaultClass::Hang, kind, Timestamp::ZERO);
        alone.step(AgentInput::FromWarden(receipt));
        alone.start("otto", 5);
        alone.run(1_000);
        alone.ticks("otto", 5, broken(1), None);
        assert_eq!(alone.says("otto").0, says, "{kind:?}");
    }
}

#[test]
fn a_receipt_saved_before_an_agent_restart_does_not_make_one_failed_tick_count_as_broken() {
    let receipt = receipt_for_broken(ReceiptKind::Outcome, Timestamp::ZERO);
    let mut alone = Alone::healthy_with_receipt(Some(receipt));
    alone.start("otto", 5);
    alone.run(1_000);
    alone.ticks("otto", 5, broken(1), None);
    assert_eq!(alone.says("otto").0, UP, "other ticks may have succeeded since");
    alone.ticks("otto", 5, broken(3), None);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Broken), Reason::TickFailed));
}

/// If the warden's journal is restored from an older copy, the warden reuses old session numbers and the agent rejects
/// the session. The agent must still send the latest receipt that it has, so that the warden can detect that records
/// are missing.
#[test]
fn a_warden_with_a_rolled_back_journal_is_sent_the_latest_receipt() {
    let mut alone = Alone::healthy();
    let receipt = receipt_for_broken(ReceiptKind::Intent, Timestamp::ZERO);
    alone.step(AgentInput::FromWarden(receipt.clone()));
    alone.step(AgentInput::WardenLost);
    alone.out.clear();
    alone.connect(1);
    assert_eq!(alone.rejected(), ["stale_session"]);
    assert!(alone.out.contains(&AgentEffect::ReceiptToWarden(receipt)));
}
