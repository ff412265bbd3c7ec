//! Tests when silence counts as a hang, and which replies do not show that a process is alive.

use super::alone::*;
use super::*;

#[test]
fn a_silent_wrapper_is_hung_after_two_missed_pings_and_within_900_ms() {
    let mut alone = Alone::healthy();
    alone.answering.remove(&subject("otto"));
    alone.run(550);
    assert_eq!(alone.attestation("otto").verdict, UP);
    alone.run(350);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
    let votes = alone.votes();
    assert_eq!((votes.len(), votes[0].class, votes[0].choice), (1, FaultClass::Hang, VoteChoice::Approve));
    alone.answering.insert(subject("otto"), 2);
    alone.run(250);
    assert_eq!(alone.votes().last().unwrap().choice, VoteChoice::Withdraw);
}

#[test]
fn a_silent_agent_is_hung_even_if_its_wrapper_answers() {
    let mut alone = Alone::healthy();
    alone.speaking.remove("otto");
    alone.run(1_200);
    assert_eq!(alone.says("otto/agent"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
    assert_eq!(alone.attestation("otto").verdict, UP);
    assert_eq!(alone.votes()[0].subject, subject("otto/agent"));
}

#[test]
fn an_agent_that_has_started_without_a_warden_is_not_hung_for_its_silence() {
    let mut alone = Alone::healthy();
    alone.step(AgentInput::WardenLost);
    alone.speaking.clear();
    alone.unit("otto/agent", Some(running(22)));
    alone.run(60_000);
    assert_eq!(alone.says("otto/agent"), (UNKNOWN, Some(FaultClass::Unknown), Reason::CannotSee));
    assert_eq!(alone.says("vera/agent"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent), "it had a session");

    alone.connect(11);
    alone.run(1_000);
    assert_eq!(alone.says("otto/agent"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
}

#[test]
fn replies_from_the_wrong_process_make_the_verdict_unknown() {
    let mut alone = Alone::healthy();
    alone.answering.insert(subject("otto"), 999);
    alone.run(5_000);
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::WrongPeer));
    assert_eq!(alone.votes(), []);
}

#[test]
fn a_reply_from_the_wrong_process_does_not_hide_a_later_hang() {
    let mut alone = Alone::healthy();
    let stranger = |pid| AgentInput::PingAnswered { subject: subject("otto"), pid, round_trip: Duration::ZERO };
    // Restart otto, and deliver a late reply from its old process. The new process never answers, and must be reported
    // as hung.
    alone.answering.remove(&subject("otto"));
    alone.unit("otto", Some(running(3)));
    alone.step(stranger(2));
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::WrongPeer));
    alone.run(60_000);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
    // Repeat the test, but now the new process answers for a while before it goes silent. The late reply from the old
    // process must reset the hang timeout.
    alone.start("otto", 4);
    alone.answering.insert(subject("otto"), 4);
    alone.run(2_000);
    alone.answering.remove(&subject("otto"));
    alone.run(400);
    alone.step(stranger(2));
    alone.run(400);
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::WrongPeer));
    alone.run(500);
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
}

#[test]
fn a_wrapper_that_reports_ticks_but_ignores_pings_is_hung() {
    let mut alone = Alone::healthy();
    alone.answering.remove(&subject("otto"));
    for _ in 0..10 {
        alone.run(100);
        alone.ticks("otto", 2, TickState::default(), None);
    }
    assert_eq!(alone.says("otto"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
}

#[test]
fn a_persona_asleep_between_ticks_for_ten_minutes_is_up() {
    let mut alone = Alone::healthy();
    let idle = TickState { begun: 1, last: Some(tick(1, None, Reason::TickOk)), ..TickState::default() };
    alone.ticks("otto", 2, idle, None);
    alone.run(600_000);
    assert_eq!(alone.says("otto"), (UP, None, Reason::TickOk));
    let long = TickState { begun: 2, running_since: Some(Timestamp::ZERO), ..TickState::default() };
    alone.ticks("otto", 2, long, None);
    alone.run(60_000);
    assert_eq!(alone.attestation("otto").verdict, UP);
    assert_eq!(alone.votes(), []);
}
