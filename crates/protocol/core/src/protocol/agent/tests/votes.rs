//! Tests which faults an agent votes on, and when and how often it votes.

use super::alone::*;
use super::*;

#[test]
fn healthy_subjects_are_up_and_get_no_votes() {
    let mut alone = Alone::healthy();
    for (name, _) in PERSONAS {
        assert_eq!(alone.attestation(name).verdict, UP, "{name}");
        assert_eq!(alone.attestation(&format!("{name}/agent")).verdict, UP, "{name}");
    }
    alone.run(10_000);
    assert_eq!(alone.votes(), []);
}

#[test]
fn a_killed_wrapper_gets_an_immediate_crash_vote() {
    let mut alone = Alone::healthy();
    alone.unit("otto", Some(killed(2)));
    let votes = alone.votes();
    assert_eq!(votes.len(), 1);
    assert_eq!((votes[0].choice, votes[0].class), (VoteChoice::Approve, FaultClass::Crash));
    assert_eq!((votes[0].attestation.evidence, votes[0].incarnation), (EvidenceStrength::Hard, incarnation(2)));
    assert_eq!(votes[0].header.observed_at, Timestamp::from_nanos(alone.now * MS));
}

#[test]
fn a_vote_is_renewed_every_500_ms_while_the_fault_lasts() {
    let mut alone = Alone::healthy();
    alone.answering.clear();
    alone.unit("otto", Some(killed(2)));
    alone.run(5_000);
    let votes: Vec<_> = alone.votes().into_iter().filter(|vote| vote.subject == subject("otto")).collect();
    assert!((10..=11).contains(&votes.len()), "{} votes in 5 s, one every 500 ms", votes.len());
    assert!(votes.windows(2).all(|pair| pair[0].header.observed_at < pair[1].header.observed_at));
}

#[test]
fn a_vote_is_withdrawn_once_after_recovery() {
    let mut alone = Alone::healthy();
    alone.unit("otto", Some(killed(2)));
    alone.unit("otto", Some(running(2)));
    alone.run(1_000);
    let votes = alone.votes();
    assert_eq!(votes.iter().map(|vote| vote.choice).collect::<Vec<_>>(), [VoteChoice::Approve, VoteChoice::Withdraw]);
    assert_eq!((votes[1].class, votes[1].incarnation), (FaultClass::Crash, incarnation(2)));
}

#[test]
fn an_agent_votes_again_in_a_new_round_but_only_on_the_invocation_it_observed() {
    let mut alone = Alone::healthy();
    alone.unit("otto", Some(killed(2)));
    alone.votes();
    alone.publish(episode("otto", 2, 1, StateName::Suspect));
    assert_eq!(alone.votes().len(), 1);
    alone.publish(episode("otto", 9, 2, StateName::Suspect));
    assert_eq!(alone.votes(), [], "the published run is not the one that was seen");
    alone.publish(episode("otto", 2, 1, StateName::Suspect));
    assert_eq!(alone.rejected(), ["stale_episode"]);
}

#[test]
fn an_agent_does_not_vote_in_the_held_operator_or_acting_states() {
    let mut alone = Alone::healthy();
    for state in [StateName::Held, StateName::Operator, StateName::Acting] {
        alone.publish(episode("otto", 2, 0, state));
        alone.unit("otto", Some(killed(2)));
        alone.run(1_000);
        assert_eq!(alone.votes(), [], "{state}");
        alone.unit("otto", Some(running(2)));
    }
}

#[test]
fn an_agent_votes_on_its_own_wrapper_but_never_on_itself() {
    let mut alone = Alone::healthy();
    alone.unit("lior/agent", Some(killed(11)));
    alone.run(2_000);
    assert_eq!(alone.votes(), []);

    alone.unit("lior", Some(killed(1)));
    assert_eq!(alone.says("lior"), (DOWN, Some(FaultClass::Crash), Reason::Killed));
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn the_timer_is_never_due_in_the_past() {
    let mut alone = Alone::healthy();
    alone.answering.clear();
    alone.speaking.clear();
    alone.unit("vera", Some(killed(3)));
    for _ in 0..2_000 {
        let before = alone.machine.next_deadline().unwrap();
        alone.now = alone.now.max(before.as_nanos().div_ceil(MS));
        alone.step(AgentInput::Timer);
        assert!(alone.machine.next_deadline().unwrap().as_nanos() > alone.now * MS);
    }
}
