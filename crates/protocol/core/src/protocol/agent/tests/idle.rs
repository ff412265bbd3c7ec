//! Tests heartbeats and pulses (unsigned liveness timestamps) on an idle node.

use super::alone::*;
use super::*;

/// Advances the clock by `ms`. Peers in `pulsing` keep updating their pulse (liveness timestamp). Peers in `signing`
/// send a heartbeat every 2 s.
fn run_idle(alone: &mut Alone, ms: u64, pulsing: &[&str], signing: &[&str]) {
    let mut next_seq = std::mem::take(&mut alone.speaking);
    for _ in 0..ms / 50 {
        alone.run(50);
        let now = Timestamp::from_nanos(alone.now * MS);
        alone.machine.set_pulse_is_read(now, true);
        for name in pulsing.iter().filter(|_| alone.now.is_multiple_of(250)) {
            alone.machine.record_pulse(now, &persona(name), now);
        }
        for name in signing.iter().filter(|_| alone.now.is_multiple_of(2_000)).collect::<Vec<_>>() {
            let seq = next_seq.get_mut(*name).unwrap();
            alone.peer(name, heartbeat_of(name, *seq, 0, Vec::new()));
            *seq += 1;
        }
    }
    alone.speaking = next_seq;
}

const BOTH: &[&str] = &["otto", "vera"];

fn idle() -> Alone {
    let mut alone = Alone::healthy();
    run_idle(&mut alone, 4_000, BOTH, BOTH);
    alone.out.clear();
    alone
}

/// Heartbeats sent to the warden and to the peers since the last call.
fn heartbeats(alone: &mut Alone) -> (usize, usize) {
    use crate::protocol::signing::Domain::Heartbeat;
    let out = std::mem::take(&mut alone.out);
    let to_warden =
        out.iter().filter(|effect| matches!(effect, AgentEffect::ToWarden(sent) if sent.domain == Heartbeat));
    let to_peers =
        out.iter().filter(|effect| matches!(effect, AgentEffect::Broadcast(sent) if sent.domain == Heartbeat));
    (to_warden.count(), to_peers.count())
}

#[test]
fn an_idle_agent_sends_to_the_warden_twice_a_second_and_to_peers_every_two_seconds() {
    let mut alone = idle();
    run_idle(&mut alone, 20_000, BOTH, BOTH);
    assert_eq!(heartbeats(&mut alone), (40, 10));
    assert_eq!((alone.attestation("otto/agent").verdict, alone.attestation("vera/agent").verdict), (UP, UP));
}

#[test]
fn an_agent_keeps_the_full_heartbeat_rate_if_a_peer_does_not_read_its_liveness_timestamp() {
    let mut alone = idle();
    alone.machine.set_pulse_is_read(Timestamp::from_nanos(alone.now * MS), false);
    alone.run(20_000);
    assert_eq!(heartbeats(&mut alone), (80, 80));
}

#[test]
fn a_hung_peer_is_detected_as_fast_by_its_liveness_timestamp_as_by_heartbeats() {
    let mut alone = idle();
    run_idle(&mut alone, 800, &["vera"], &["vera"]);
    assert_eq!(alone.attestation("otto/agent").verdict, UP);
    run_idle(&mut alone, 50, &["vera"], &["vera"]);
    assert_eq!(alone.says("otto/agent"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
    alone.out.clear();
    run_idle(&mut alone, 2_000, &["vera"], &["vera"]);
    assert_eq!(heartbeats(&mut alone), (8, 8), "a new fault is reported at the full rate");
}

#[test]
fn a_lasting_fault_adds_only_one_vote_a_second_until_its_episode_changes() {
    let mut alone = idle();
    alone.unit("otto", Some(killed(2)));
    run_idle(&mut alone, 4_000, BOTH, BOTH);
    alone.out.clear();
    run_idle(&mut alone, 20_000, BOTH, BOTH);
    assert_eq!(heartbeats(&mut alone), (40, 10));
    run_idle(&mut alone, 20_000, BOTH, BOTH);
    assert_eq!(alone.out.iter().filter(|effect| matches!(effect, AgentEffect::Broadcast(_))).count(), 10);
    assert_eq!(alone.votes().len(), 20);
    alone.publish(episode("otto", 2, 1, StateName::Healthy));
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn a_vote_from_a_peer_does_not_end_the_idle_state() {
    let mut voter = idle();
    voter.unit("otto", Some(killed(2)));
    let key = VerifyingKey::new(session_key("vera").public()).unwrap();
    let header = heartbeat_of("vera", 100, 0, Vec::new()).open::<Heartbeat>(&key, &Proto).unwrap().into_inner().header;
    let mut alone = idle();
    alone.peer("vera", Envelope::seal(&Vote { header, ..voter.votes().remove(0) }, &session_key("vera"), &Proto));
    assert!(alone.rejected().is_empty() && alone.machine.is_idle(Timestamp::from_nanos(alone.now * MS)));
}

/// Advances the clock by `seconds`, stalling the agent for 750 ms of each second.
fn run_late(alone: &mut Alone, seconds: u64) {
    for _ in 0..seconds {
        alone.now += 750;
        run_idle(alone, 250, BOTH, BOTH);
    }
}

#[test]
fn an_agent_that_is_always_late_sends_less_than_an_idle_one_and_recovers() {
    let mut alone = idle();
    run_late(&mut alone, 1);
    assert!(!alone.machine.is_slow(), "one stall is not enough");
    run_late(&mut alone, 3);
    assert_eq!(alone.votes(), []);
    run_late(&mut alone, 20);
    let (to_warden, to_peers) = heartbeats(&mut alone);
    assert!((20..30).contains(&to_warden) && to_peers == 10, "{to_warden} and {to_peers}");
    run_idle(&mut alone, 11_000, BOTH, BOTH);
    assert_eq!((alone.machine.is_slow(), alone.machine.view().health), (false, 0));
    assert_eq!((alone.attestation("otto").verdict, alone.votes()), (UP, vec![]));
}

#[test]
fn a_slow_agent_reports_a_crash_and_its_end_at_once() {
    let mut alone = idle();
    run_late(&mut alone, 10);
    for state in [killed(2), running(4)] {
        alone.out.clear();
        alone.unit("otto", Some(state));
        let sent = alone.out.iter().filter(|effect| matches!(effect, AgentEffect::ToWarden(_)));
        assert_eq!(sent.count(), 2, "a vote and a heartbeat");
    }
}

#[test]
fn a_slow_agent_reports_a_hang_later() {
    let mut alone = idle();
    run_late(&mut alone, 10);
    run_idle(&mut alone, 4_000, BOTH, BOTH);
    alone.answering.remove(&subject("otto"));
    run_idle(&mut alone, 1_750, BOTH, BOTH);
    assert_eq!(alone.attestation("otto").verdict, UP);
    run_idle(&mut alone, 50, BOTH, BOTH);
    assert_eq!(alone.attestation("otto").class, Some(FaultClass::Hang));
}

#[test]
fn a_peer_that_updates_its_liveness_timestamp_but_sends_no_heartbeats_is_reported_hung() {
    let mut alone = idle();
    run_idle(&mut alone, 4_800, BOTH, &["vera"]);
    assert_eq!(alone.attestation("otto/agent").verdict, UP);
    run_idle(&mut alone, 50, BOTH, &["vera"]);
    assert_eq!(alone.says("otto/agent"), (DOWN, Some(FaultClass::Hang), Reason::PingSilent));
}

#[test]
fn a_liveness_timestamp_is_ignored_if_stale_in_the_future_or_from_a_just_restarted_peer() {
    let mut alone = idle();
    let now = Timestamp::from_nanos(alone.now * MS);
    alone.unit("otto/agent", Some(running(40)));
    assert!(!alone.machine.accepts_pulse(now, &persona("otto"), now));
    assert!(!alone.machine.accepts_pulse(now, &persona("vera"), now + Duration::from_secs(60)));
    assert!(alone.machine.accepts_pulse(now, &persona("vera"), now - Duration::from_millis(260)));
    assert!(!alone.machine.accepts_pulse(now, &persona("vera"), now - Duration::from_millis(500)));
    run_idle(&mut alone, 1_000, BOTH, &[]);
    assert_eq!(alone.attestation("otto/agent").verdict, UNKNOWN);
}

#[test]
fn an_idle_agent_votes_on_a_crash_and_tells_its_peers_at_once() {
    let mut alone = idle();
    run_idle(&mut alone, 100, BOTH, BOTH);
    alone.unit("otto", Some(killed(2)));
    assert_eq!(alone.out.iter().filter(|effect| matches!(effect, AgentEffect::Broadcast(_))).count(), 2);
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn an_idle_agent_sends_a_heartbeat_early_to_share_the_digest_of_a_peers_older_statement() {
    let mut alone = idle();
    run_idle(&mut alone, 250, BOTH, BOTH);
    for seq in [100, 101] {
        alone.peer("otto", heartbeat_of("otto", seq, 0, Vec::new()));
    }
    run_idle(&mut alone, 250, BOTH, BOTH);
    assert!(alone.named("otto").contains(&100), "{:?}", alone.named("otto"));
}

#[test]
fn the_digest_of_an_out_of_order_statement_is_shared_within_one_heartbeat_interval() {
    let mut alone = idle();
    alone.peer("otto", heartbeat_of("otto", 101, 0, Vec::new()));
    run_idle(&mut alone, 2_250, BOTH, &["vera"]);
    alone.peer("otto", heartbeat_of("otto", 100, 0, Vec::new()));
    run_idle(&mut alone, 250, BOTH, &["vera"]);
    assert!(alone.named("otto").contains(&100), "{:?}", alone.named("otto"));
}

#[test]
fn an_agent_requests_a_statement_if_a_peers_liveness_file_lists_a_different_digest_for_it() {
    let mut alone = idle();
    alone.peer("otto", heartbeat_of("otto", 100, 0, Vec::new()));
    let mut heads = alone.machine.newest_heads();
    assert_eq!(alone.machine.compare_heads(&persona("vera"), &heads), []);
    let otto = heads.iter_mut().find(|head| head.persona == persona("otto")).unwrap();
    otto.digest.0[0] ^= 1;
    let from = persona("vera");
    let author = persona("otto");
    let session_key = otto.session_key;
    let fetch = AgentEffect::Fetch { from, author, session_key, seq: 100 };
    assert_eq!(alone.machine.compare_heads(&persona("vera"), &heads), [fetch]);
}

#[test]
fn an_agent_sends_as_often_as_the_warden_or_a_peer_expects_but_at_most_four_times_a_second() {
    // A daemon of 0.9.0 states no interval.
    for (case, of_warden, of_peer, wanted) in [
        ("equal timings", 1000, 1000, 20),
        ("slower daemons", 3000, 3000, 20),
        ("a quicker warden", 500, 1000, 40),
        ("a warden of 0.9.0", 0, 1000, 80),
        ("a peer of 0.9.0", 1000, 0, 80),
        ("a peer that wants a flood", 1000, 1, 80),
    ] {
        let mut alone =
            Alone::with_receipt(Arc::new(Policy { timing: Timing::default(), ..(*policy()).clone() }), None);
        alone.step(AgentInput::WardenExpects { interval_ms: of_warden });
        alone.connect(10);
        alone.peer("otto", mint("otto", &session_key("otto"), 20));
        let key = VerifyingKey::new(session_key("otto").public()).unwrap();
        let sent = heartbeat_of("otto", 1, 0, Vec::new()).open::<Heartbeat>(&key, &Proto).unwrap().into_inner();
        alone.peer("otto", Envelope::seal(&Heartbeat { interval_ms: of_peer, ..sent }, &session_key("otto"), &Proto));
        alone.run(2_000);

        alone.out.clear();
        alone.run(20_000);
        assert_eq!(heartbeats(&mut alone), (wanted, wanted), "{case}");
    }
}
