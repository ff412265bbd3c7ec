//! Tests the challenges with which the warden re-checks a fault, by asking either the silent process or the voters.

use super::bench::*;
use super::*;

#[test]
fn a_silent_process_is_challenged_and_then_restarted() {
    let mut bench = Bench::new();
    bench.accuse("otto", FaultClass::Hang);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Challenged, 0));
    assert_eq!(bench.challenges.len(), 1);
    bench.tick(200 * MS);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn an_answered_challenge_cancels_the_repair_and_delays_the_next_challenge() {
    let mut bench = Bench::new();
    bench.accuse("otto", FaultClass::Hang);
    let (pid, nonce) = bench.challenges[0];
    bench.step(WardenInput::ChallengeAnswered { pid: pid + 1, nonce });
    assert_eq!(bench.state("otto"), StateName::Challenged, "only the accused process can answer");
    bench.step(WardenInput::ChallengeAnswered { pid, nonce });
    assert_eq!(bench.state("otto"), StateName::Healthy);
    bench.accuse("otto", FaultClass::Hang);
    assert_eq!(bench.challenges.len(), 1, "its patience was doubled");
    bench.tick(S);
    bench.accuse("otto", FaultClass::Hang);
    assert_eq!(bench.challenges.len(), 2);
}

/// Lets a challenge to otto's wrapper time out. `after` is the CPU reading that the warden gets at the timeout.
fn silent(bench: &mut Bench, after: Option<CpuReading>) {
    let before = bench.cpu;
    bench.accuse("otto", FaultClass::Hang);
    bench.cpu = after;
    bench.tick(200 * MS);
    bench.cpu = before;
}

fn reading(standing: SchedulerState, ran: Duration, waited: Duration) -> Option<CpuReading> {
    Some(CpuReading { standing, ran, waited })
}

#[test]
fn a_process_starved_of_cpu_is_not_treated_as_hung() {
    for after in
        [reading(SchedulerState::Still, 10 * MS, 100 * MS), reading(SchedulerState::Runnable, 10 * MS, Duration::ZERO)]
    {
        let mut bench = Bench::new();
        silent(&mut bench, after);
        assert!(bench.acts.is_empty() && bench.refused("starved"), "{after:?}");
        assert_eq!(bench.state("otto"), StateName::Suspect);
    }
}

#[test]
fn a_busy_process_that_never_answers_is_restarted() {
    let mut bench = Bench::new();
    silent(&mut bench, reading(SchedulerState::Runnable, 190 * MS, 10 * MS));
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_process_blocked_on_disk_or_in_a_debugger_is_not_treated_as_hung() {
    for (standing, reason) in [(SchedulerState::Blocked, "blocked"), (SchedulerState::Traced, "traced")] {
        let mut bench = Bench::new();
        silent(&mut bench, reading(standing, Duration::ZERO, Duration::ZERO));
        assert!(bench.acts.is_empty() && bench.refused(reason));
    }
}

#[test]
fn an_answer_to_an_earlier_challenge_is_rejected() {
    let mut bench = Bench::new();
    silent(&mut bench, reading(SchedulerState::Blocked, Duration::ZERO, Duration::ZERO));
    bench.tick(600 * MS);
    bench.accuse("otto", FaultClass::Hang);
    let [(pid, earlier), (same, later)] = bench.challenges[..] else { panic!("{:?}", bench.challenges) };
    assert!(pid == same && earlier != later);
    bench.step(WardenInput::ChallengeAnswered { pid, nonce: earlier });
    assert!(bench.state("otto") == StateName::Challenged && bench.rejected("unasked_answer"));
}

#[test]
fn a_process_unable_to_run_for_ten_challenges_in_a_row_causes_a_page() {
    let mut bench = Bench::new();
    // Runs one challenge that times out while otto is blocked on disk. Casts new votes first, because each challenge
    // discards the old votes. If needed, also waits out the minimum delay between two challenges.
    let starved_challenge = |bench: &mut Bench| {
        bench.accuse("otto", FaultClass::Hang);
        if bench.state("otto") != StateName::Challenged {
            bench.tick(600 * MS);
        }
        assert_eq!(bench.state("otto"), StateName::Challenged);
        let before = bench.cpu;
        bench.cpu = reading(SchedulerState::Blocked, Duration::ZERO, Duration::ZERO);
        bench.tick(200 * MS);
        bench.cpu = before;
    };
    for _ in 0..9 {
        starved_challenge(&mut bench);
    }
    assert_eq!((bench.pages.len(), bench.acts.len()), (0, 0));
    starved_challenge(&mut bench);
    assert_eq!((bench.pages.as_slice(), bench.acts.len()), (&["kept_from_answering"][..], 0));

    bench.accuse("otto", FaultClass::Hang);
    bench.tick(600 * MS);
    let (pid, nonce) = *bench.challenges.last().unwrap();
    bench.step(WardenInput::ChallengeAnswered { pid, nonce });
    // The answer must have reset the count of missed challenges, so one more miss must not page. First let the page
    // resolve, so that it cannot hide another.
    bench.pass(15 * S);
    assert!(bench.open_alerts.is_empty());
    starved_challenge(&mut bench);
    assert_eq!(bench.pages.len(), 1, "the answer reset the count");
}

#[test]
fn a_silent_process_with_unreadable_cpu_time_causes_a_page_instead_of_a_restart() {
    for (before, after) in [(None, reading(SchedulerState::Still, S, S)), (reading(SchedulerState::Still, S, S), None)]
    {
        let mut bench = Bench::new();
        bench.cpu = before;
        silent(&mut bench, after);
        assert!(bench.pages.is_empty(), "it may only have been restarted");

        bench.pass_saying(65 * S, &[("otto", FaultClass::Hang)]);
        assert!(bench.acts.is_empty());
        assert_eq!(bench.pages, ["cpu_time_unknown"]);
    }
}

#[test]
fn a_timeout_is_ignored_if_the_warden_itself_was_late() {
    let mut bench = Bench::new();
    bench.accuse("otto", FaultClass::Hang);
    // Simulate a stalled warden. An answer may be waiting unread, so the timeout must not cause a repair.
    bench.tick(400 * MS);
    assert_eq!((bench.acts.len(), bench.challenges.len()), (0, 1));
    bench.tick(S);
    bench.accuse("otto", FaultClass::Hang);
    assert_eq!(bench.challenges.len(), 2, "it asks again");
    bench.tick(200 * MS);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_challenge_that_is_sent_late_still_gets_its_full_time() {
    // Send the challenge late: just before its deadline, or just after the deadline while the CPU reading is pending.
    for late in [190 * MS, 205 * MS] {
        let mut bench = Bench::new();
        bench.accuse("otto", FaultClass::Hang);
        let (pid, nonce) = bench.challenges[0];
        bench.cpu_returns = false;
        bench.tick(late.min(200 * MS));
        bench.tick(late.saturating_sub(200 * MS));
        bench.step(WardenInput::ChallengeSent { pid, nonce });
        bench.cpu_returns = true;
        bench.step(WardenInput::CpuRead { nonce, reading: bench.cpu });
        for _ in 0..19 {
            bench.tick(10 * MS);
            assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Challenged, 0), "{late:?}");
        }
        bench.tick(10 * MS);
        assert_eq!(bench.acts.len(), 1, "{late:?}: it had its time");
    }
}

#[test]
fn a_challenge_deadline_is_not_extended_when_a_different_challenge_is_sent() {
    let mut bench = Bench::new();
    bench.accuse("otto", FaultClass::Hang);
    let (pid, nonce) = bench.challenges[0];
    bench.tick(190 * MS);
    bench.step(WardenInput::ChallengeSent { pid: pid + 1, nonce });
    bench.step(WardenInput::ChallengeSent { pid, nonce: Nonce([1; 16]) });
    bench.tick(10 * MS);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_broken_persona_is_repaired_only_after_the_voters_answer_the_challenge() {
    let mut bench = Bench::new();
    bench.accuse("otto", FaultClass::Broken);
    assert_eq!(bench.state("otto"), StateName::Challenged);
    for voter in ["lior", "vera"] {
        let mut vote = bench.make_vote(voter, "otto", FaultClass::Broken);
        vote.challenge = None;
        bench.submit_vote(voter, &vote);
    }
    assert!(bench.acts.is_empty());
    bench.accuse("otto", FaultClass::Broken);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn one_answered_challenge_is_no_obstacle_and_is_forgotten_once_a_quorum_reports_up() {
    let mut bench = Bench::new();
    let hung = [("otto", FaultClass::Hang)];
    bench.pass_saying(S, &hung);
    bench.accuse("otto", FaultClass::Hang);
    let (pid, nonce) = bench.challenges.pop().expect("it is asked");
    bench.step(WardenInput::ChallengeAnswered { pid, nonce });

    bench.pass_saying(S, &hung);
    assert_ne!(bench.facts("otto").next_action, NextAction::NoRepair(RepairObstacle::Unheard));

    bench.pass(S);
    assert!(bench.warden.subject(&subject("otto")).proposer.accusation.is_none_or(|accused| !accused.answered));
}
