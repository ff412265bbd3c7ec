//! Tests the cases in which an agent reports UNKNOWN or does not vote.

use super::alone::*;
use super::*;

#[test]
fn a_stopped_or_unreadable_unit_is_unknown() {
    let mut alone = Alone::healthy();
    alone.unit("otto", Some(UnitState { stop_requested: true, ..killed(2) }));
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Operator), Reason::Stopped));
    alone.unit("otto", None);
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::CannotSee));
    assert_eq!(alone.votes(), []);
}

#[test]
fn an_agent_that_stalled_reports_no_hang_during_the_grace_period() {
    let mut alone = Alone::healthy();
    alone.now += 60_000;
    for name in PERSONAS.map(|(name, _)| subject(name)) {
        alone.step(AgentInput::PingSent { subject: name.clone() });
        alone.step(AgentInput::PingSent { subject: name });
    }
    alone.step(AgentInput::Timer);
    alone.answering.clear();
    alone.speaking.clear();
    alone.run(2_500);
    assert!(PERSONAS.iter().all(|(name, _)| alone.attestation(name).verdict != DOWN));
    assert_eq!(alone.votes(), []);
    alone.run(2_500);
    assert_eq!(alone.attestation("otto").class, Some(FaultClass::Hang), "but the grace ends");
}

#[test]
fn an_overloaded_agent_votes_only_on_crashes() {
    let mut alone = Alone::healthy();
    for _ in 0..8 {
        alone.step(AgentInput::TimerLate(Duration::from_millis(300)));
    }
    assert_eq!(alone.says("otto"), (UNKNOWN, Some(FaultClass::Unknown), Reason::SelfUnwell));
    alone.unit("vera", Some(killed(3)));
    assert_eq!(alone.votes().len(), 1);
    alone.run(5_000);
    assert_eq!(alone.attestation("otto").verdict, UP, "punctual timers heal it");
}

#[test]
fn an_agent_reports_no_hang_just_after_a_resume_from_suspend() {
    let mut alone = Alone::healthy();
    alone.answering.clear();
    alone.run(500);
    alone.step(AgentInput::Resumed);
    alone.run(2_900);
    assert_ne!(alone.attestation("otto").verdict, DOWN);
}

#[test]
fn an_agent_abstains_and_reports_a_policy_or_roster_mismatch() {
    type Change = fn(EpisodeStatement) -> EpisodeStatement;
    let other_policy: Change = |e| EpisodeStatement { policy: Digest([1; 32]), ..e };
    let other_roster: Change = |e| EpisodeStatement { roster: Digest([1; 32]), ..e };
    for (change, reason) in [(other_policy, "policy_mismatch"), (other_roster, "roster_mismatch")] {
        let mut alone = Alone::healthy();
        alone.publish(change(episode("otto", 2, 1, StateName::Suspect)));
        alone.unit("otto", Some(killed(2)));
        assert!(alone.out.contains(&AgentEffect::Event(AgentEvent::Abstains { reason })));
        assert_eq!(alone.votes(), []);
    }
}

#[test]
fn episodes_of_another_signer_node_or_boot_are_refused() {
    let mut alone = Alone::healthy();
    let episode = episode("otto", 2, 1, StateName::Suspect);
    alone.step(AgentInput::FromWarden(Envelope::seal(&episode, &key("vera"), &Proto)));
    alone.publish(EpisodeStatement { node: NodeId::new("node2").unwrap(), ..episode.clone() });
    alone.publish(EpisodeStatement { boot: BootId([8; 16]), ..episode });
    assert_eq!(alone.rejected(), ["wrong_key", "wrong_node", "wrong_boot"]);
}

#[test]
fn an_agent_without_a_session_sends_no_heartbeat_or_vote() {
    let mut alone = Alone::new();
    alone.start("otto", 2);
    alone.publish(episode("otto", 2, 0, StateName::Healthy));
    alone.unit("otto", Some(killed(2)));
    alone.run(2_000);
    assert!(!alone.out.iter().any(|e| matches!(e, AgentEffect::ToWarden(_) | AgentEffect::Broadcast(_))));
}
