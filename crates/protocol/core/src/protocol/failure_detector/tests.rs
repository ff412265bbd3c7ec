use super::*;

const PATIENCE: Duration = Duration::from_millis(600);
const PING: Duration = Duration::from_millis(250);

fn at(ms: u64) -> Timestamp {
    Timestamp::ZERO + Duration::from_millis(ms)
}

/// Sends `count` pings 250 ms apart, each answered after `round_trip`. Returns the time of the next ping.
fn answered(detector: &mut HangDetector, from: u64, count: u64, round_trip: u64) -> u64 {
    for n in 0..count {
        detector.asked(at(from + n * 250));
        detector.heard(at(from + n * 250 + round_trip), Some(Duration::from_millis(round_trip)));
    }
    from + count * 250
}

fn pinged() -> HangDetector {
    let mut detector = HangDetector::for_pings(PING, PATIENCE);
    detector.restart(at(0), at(0));
    detector
}

#[test]
fn a_process_is_silent_only_after_two_missed_pings_and_the_timeout() {
    let health = SelfHealth::default();
    let mut detector = pinged();
    let next = answered(&mut detector, 0, 8, 1);
    detector.asked(at(next));
    assert_eq!(detector.liveness(at(next + 5_000), &health), Liveness::Answering, "one ping proves nothing");
    detector.asked(at(next + 250));
    // The 600 ms timeout counts from the last reply, which arrived 249 ms before the ping at `next`.
    let over = next - 249 + 600;
    assert_eq!(detector.liveness(at(over - 1), &health), Liveness::Answering);
    assert_eq!(detector.deadline(&health), Some(at(over)));
    assert_eq!(detector.liveness(at(over), &health), Liveness::Silent);
    detector.heard(at(over + 1), Some(Duration::from_millis(352)));
    assert_eq!(detector.liveness(at(over + 2), &health), Liveness::Answering);
}

#[test]
fn a_delay_in_sending_a_ping_does_not_count_towards_the_hang_timeout() {
    let health = SelfHealth::default();
    let mut detector = pinged();
    let next = answered(&mut detector, 0, 8, 1);
    // Send the next pings two seconds late. That delay must not count towards the process's timeout.
    detector.asked(at(next + 2_000));
    detector.asked(at(next + 2_001));
    assert_eq!(detector.deadline(&health), Some(at(next + 2_000 - 250 + 600)));
}

#[test]
fn a_consistently_slow_process_is_allowed_its_usual_response_time() {
    let health = SelfHealth::default();
    let mut detector = pinged();
    // Every reply takes 500 ms, so the detector learns to wait about 500 ms after a ping. The configured timeout alone
    // would end sooner.
    let next = answered(&mut detector, 0, 80, 500);
    detector.asked(at(next));
    detector.asked(at(next + 250));
    let given = detector.deadline(&health).unwrap().saturating_since(at(next));
    assert!((Duration::from_millis(500)..Duration::from_millis(610)).contains(&given), "{given:?}");
}

#[test]
fn slow_answers_lengthen_the_timeout_up_to_a_limit() {
    let health = SelfHealth::default();
    let mut slow = pinged();
    let next = answered(&mut slow, 0, 40, 900);
    slow.asked(at(next));
    let patience = slow.deadline(&health).unwrap().saturating_since(at(next));
    assert!(patience > PATIENCE && patience <= PATIENCE * MAX_TIMEOUT_FACTOR, "{patience:?}");
    let mut endless = pinged();
    let next = answered(&mut endless, 0, 40, 60_000);
    endless.asked(at(next));
    assert_eq!(endless.deadline(&health), Some(at(next) + PATIENCE * MAX_TIMEOUT_FACTOR));
}

#[test]
fn an_overloaded_agent_uses_longer_timeouts_until_its_timers_fire_on_time_again() {
    let mut health = SelfHealth::default();
    let mut detector = pinged();
    let next = answered(&mut detector, 0, 8, 1);
    detector.asked(at(next));
    detector.asked(at(next + 250));
    health.note(at(next), Duration::from_millis(150));
    assert_eq!(detector.deadline(&health), Some(at(next - 249) + PATIENCE * 2));
    for _ in 0..20 {
        health.note(at(next), Duration::from_secs(1));
    }
    assert!(health.is_unwell());
    for n in 1..=8 {
        health.note(at(next + n * 250), Duration::from_millis(1));
    }
    assert_eq!(health.score(), 0);
}

#[test]
fn a_new_process_has_a_grace_period_until_it_has_answered_enough_pings() {
    let health = SelfHealth::default();
    let mut detector = HangDetector::for_pings(PING, PATIENCE);
    detector.restart(at(0), at(30_000));
    detector.asked(at(0));
    detector.asked(at(250));
    assert_eq!(detector.liveness(at(29_999), &health), Liveness::Unheard);
    assert_eq!(detector.liveness(at(30_000), &health), Liveness::Silent);
    let next = answered(&mut detector, 250, u64::from(RESPONSES_TO_END_GRACE), 1);
    detector.asked(at(next));
    detector.asked(at(next + 250));
    assert_eq!(detector.liveness(at(next + 700), &health), Liveness::Silent);
}

#[test]
fn the_heartbeat_deadline_counts_from_the_last_heartbeat() {
    let health = SelfHealth::default();
    let mut detector = HangDetector::for_heartbeats(PING, PATIENCE);
    detector.restart(at(0), at(0));
    for n in 0..20 {
        detector.heard(at(n * 250), None);
    }
    detector.heard(at(4_760), None);
    assert_eq!(detector.liveness(at(4_760 + 250 + 599), &health), Liveness::Answering);
    assert_eq!(detector.liveness(at(4_760 + 250 + 600), &health), Liveness::Silent);
}

#[test]
fn a_stall_of_the_observing_agent_does_not_make_the_watched_process_look_hung() {
    let health = SelfHealth::default();
    let mut detector = pinged();
    let next = answered(&mut detector, 0, 8, 1);
    detector.asked(at(next));
    // The observer runs 390 ms late, and pings again before reading the reply. The process must not count as silent.
    detector.forgive(at(next + 640), Duration::from_millis(390));
    detector.asked(at(next + 640));
    assert_eq!(detector.liveness(at(next + 641), &health), Liveness::Answering);
    // The observer stalls for a minute. The process must get a 3 s grace period before it counts as silent.
    detector.excuse(at(60_000), at(63_000));
    detector.asked(at(60_000));
    detector.asked(at(60_250));
    assert_eq!(detector.liveness(at(62_999), &health), Liveness::Unheard);
    assert_eq!(detector.liveness(at(63_000), &health), Liveness::Silent);
}
