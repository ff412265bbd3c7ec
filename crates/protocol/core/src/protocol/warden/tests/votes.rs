//! Tests which votes count, and for how long.

use super::bench::*;
use super::*;

#[test]
fn one_lying_agent_cannot_cause_a_restart() {
    let mut bench = Bench::new();
    for class in VOTABLE_CLASSES {
        for name in ["otto", "vera", "otto/agent", "vera/agent"] {
            bench.vote("lior", name, class);
        }
    }
    bench.pass(10 * S);
    assert!(bench.acts.is_empty() && bench.challenges.is_empty());
    bench.kill("otto");
    bench.vote("lior", "otto", FaultClass::Crash);
    bench.tick(S);
    assert!(bench.acts.is_empty(), "one vote is no quorum, whatever systemd says");
}

#[test]
fn even_all_agents_cannot_certify_a_crash_of_a_running_unit() {
    let mut bench = Bench::new();
    bench.accuse("otto", FaultClass::Crash);
    bench.tick(S);
    assert!(bench.acts.is_empty());
}

#[test]
fn a_vendor_votes_on_its_own_wrapper_but_not_on_its_own_agent() {
    for (name, repairs) in [("otto", 1), ("otto/agent", 0)] {
        let mut bench = Bench::new();
        bench.kill(name);
        bench.vote("otto", name, FaultClass::Crash);
        assert_eq!(bench.acts, []);
        bench.vote("vera", name, FaultClass::Crash);
        assert_eq!((bench.acts.len(), bench.rejected("own_vendor")), (repairs, repairs == 0), "{name}");
    }
}

#[test]
fn a_withdrawn_vote_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    bench.vote("lior", "otto", FaultClass::Crash);
    let mut withdrawal = bench.make_vote("lior", "otto", FaultClass::Crash);
    withdrawal.choice = VoteChoice::Withdraw;
    bench.submit_vote("lior", &withdrawal);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty());
}

#[test]
fn a_withdrawal_removes_the_vote_even_if_its_other_fields_differ() {
    for change in [
        |vote: &mut Vote| vote.round = Round(vote.round.0 + 7),
        |vote: &mut Vote| vote.set_epoch = SetEpoch(vote.set_epoch.0 + 1),
        |vote: &mut Vote| vote.incarnation = Incarnation::default(),
    ] {
        let mut bench = Bench::new();
        bench.kill("otto");
        bench.vote("lior", "otto", FaultClass::Crash);
        let mut withdrawal = bench.make_vote("lior", "otto", FaultClass::Crash);
        withdrawal.choice = VoteChoice::Withdraw;
        change(&mut withdrawal);
        bench.submit_vote("lior", &withdrawal);
        bench.vote("vera", "otto", FaultClass::Crash);
        assert!(bench.acts.is_empty());
        bench.vote("lior", "otto", FaultClass::Crash);
        assert_eq!(bench.acts.len(), 1, "it may vote again");
    }
}

#[test]
fn a_later_heartbeat_that_says_up_withdraws_the_vote() {
    let mut bench = Bench::new();
    bench.kill("otto");
    bench.vote("lior", "otto", FaultClass::Crash);
    bench.heartbeat("lior", &[]);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty());
}

#[test]
fn a_vote_that_arrives_after_a_newer_up_verdict_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    let late = bench.make_vote("lior", "otto", FaultClass::Crash);
    bench.heartbeat("lior", &[]);
    bench.submit_vote("lior", &late);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty() && bench.rejected("stale"));
    bench.heartbeat("lior", &[("otto", FaultClass::Crash)]);
    bench.vote("lior", "otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_stale_or_future_observation_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    let mut old = bench.make_vote("lior", "otto", FaultClass::Crash);
    old.attestation.observed_at = bench.now - 3 * S;
    old.header.observed_at = old.attestation.observed_at;
    bench.submit_vote("lior", &old);
    let mut early = bench.make_vote("lior", "otto", FaultClass::Crash);
    early.attestation.observed_at = bench.now + S;
    early.header.observed_at = early.attestation.observed_at;
    bench.submit_vote("lior", &early);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty() && bench.rejected("not_fresh"));
    bench.tick(1900 * MS);
    bench.vote("lior", "otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1, "vera's vote is 1.9 s old and still counts");
}

#[test]
fn a_vote_whose_header_and_observation_times_differ_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    for voter in ["lior", "vera"] {
        let mut vote = bench.make_vote(voter, "otto", FaultClass::Crash);
        vote.header.observed_at = vote.header.observed_at + 60 * S;
        bench.submit_vote(voter, &vote);
    }
    assert!(bench.rejected("unsupported"));
    assert!(bench.acts.is_empty());
}

#[test]
fn votes_for_another_round_step_invocation_or_node_never_count() {
    let mut bench = Bench::new();
    bench.kill("otto");
    bench.vote("vera", "otto", FaultClass::Crash);

    type Change = fn(&mut Vote);
    let changes: [(&str, Change); 8] = [
        ("other_round", |vote| vote.nonce = Nonce([1; 16])),
        ("other_round", |vote| vote.round = Round(vote.round.0 + 1)),
        ("other_rung", |vote| vote.rung = Rung(1)),
        ("other_incarnation", |vote| vote.incarnation.invocation = InvocationId([77; 16])),
        ("unsupported", |vote| vote.attestation.verdict = Verdict::Up),
        ("unsupported", |vote| vote.attestation.class = Some(FaultClass::Hang)),
        ("other_set_epoch", |vote| vote.set_epoch = SetEpoch(vote.set_epoch.0 + 1)),
        ("inconsistent", |vote| vote.header.node = NodeId::new("n2").unwrap()),
    ];

    for (label, change) in changes {
        let mut vote = bench.make_vote("lior", "otto", FaultClass::Crash);
        change(&mut vote);
        bench.submit_vote("lior", &vote);

        assert!(bench.acts.is_empty(), "{label}");
        let rejections = bench.events.iter().filter(|e| matches!(e, WardenEvent::Rejected { .. })).count();
        assert!(rejections > 0, "{label}");
        if label != "inconsistent" {
            assert!(bench.rejected(label), "{label}");
        }
        bench.events.clear();
    }
}

/// If a vote with the wrong roster epoch counted, the repair's receipt would fail offline verification.
#[test]
fn a_vote_with_the_wrong_roster_epoch_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    bench.vote("vera", "otto", FaultClass::Crash);
    let mut vote = bench.make_vote("lior", "otto", FaultClass::Crash);
    vote.header.roster_epoch += 1;
    bench.submit_vote("lior", &vote);
    assert!(bench.acts.is_empty() && bench.rejected("policy_mismatch"));
}

#[test]
fn replayed_votes_do_not_cause_a_second_repair() {
    let mut bench = Bench::new();
    bench.kill("otto");
    let votes =
        [bench.make_vote("lior", "otto", FaultClass::Crash), bench.make_vote("vera", "otto", FaultClass::Crash)];
    bench.submit_vote("lior", &votes[0]);
    bench.submit_vote("vera", &votes[1]);
    assert_eq!(bench.acts.len(), 1);
    bench.pass(6 * S);
    bench.kill("otto");
    bench.submit_vote("lior", &votes[0]);
    bench.submit_vote("vera", &votes[1]);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn repairing_one_persona_invalidates_hang_votes_on_the_others() {
    let mut bench = Bench::new();
    bench.vote("otto", "vera", FaultClass::Hang);
    bench.crash_and_certify("otto");
    assert_eq!(bench.acts.len(), 1);
    bench.vote("lior", "vera", FaultClass::Hang);
    assert_ne!(bench.state("vera"), StateName::Challenged);
}

#[test]
fn repairing_one_persona_cancels_the_pending_hang_repair_of_another() {
    // Two repairs can run at once only with f = 2, which needs three votes each. Only three agents vote here, so clear
    // otto's and vera's vendor to let all three vote on them.
    let policy = policy(|policy| {
        policy.timing.cool_down = 20 * S;
        policy.timing.cool_down_max = 20 * S;
        for name in ["otto", "vera"] {
            policy.subjects.get_mut(&subject(name)).unwrap().vendor = None;
        }
    });

    let five = [&PERSONAS[..], &[("alexa", "alibaba-qwen"), ("riven", "xai-grok")]].concat();
    let statement = RosterStatement { f: 2, q: 3, ..fixture::statement(&five) };
    let roster = Roster::new(statement, fixture::DIGEST).unwrap();
    let mut bench =
        Bench::start_warden(policy, RecoveredJournal::default(), roster, WardenOptions::default(), Bench::start)
            .with_sessions(&[]);
    let vote = |bench: &mut Bench, about: &str, class| {
        for (voter, _) in PERSONAS {
            bench.vote(voter, about, class);
        }
    };

    for name in ["otto", "vera"] {
        bench.kill(name);
        vote(&mut bench, name, FaultClass::Crash);
    }
    bench.pass(18 * S);
    assert_eq!(bench.acts.len(), 2);

    for name in ["otto", "vera"] {
        vote(&mut bench, name, FaultClass::Hang);
        bench.tick(200 * MS);
        assert_eq!(bench.state(name), StateName::Certified);
    }

    bench.tick(S);
    for name in ["otto", "vera"] {
        vote(&mut bench, name, FaultClass::Hang);
    }
    bench.tick(S);
    assert_eq!((bench.acts.len(), bench.state("vera")), (3, StateName::Suspect));
}

#[test]
fn a_vote_that_arrives_after_its_own_withdrawal_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    let approval = bench.make_vote("lior", "otto", FaultClass::Crash);
    let withdrawal = Vote { choice: VoteChoice::Withdraw, ..bench.make_vote("lior", "otto", FaultClass::Crash) };
    bench.submit_vote("lior", &withdrawal);
    bench.submit_vote("lior", &approval);
    assert!(bench.rejected("stale"));
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty());
}

#[test]
fn a_vote_that_arrives_after_a_withdrawal_for_another_round_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    let approval = bench.make_vote("lior", "otto", FaultClass::Crash);
    let mut withdrawal = bench.make_vote("lior", "otto", FaultClass::Crash);
    withdrawal.choice = VoteChoice::Withdraw;
    withdrawal.round = Round(7);
    bench.submit_vote("lior", &withdrawal);
    bench.submit_vote("lior", &approval);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty());
}

#[test]
fn a_vote_signed_in_an_ended_session_never_counts() {
    let mut bench = Bench::new();
    bench.kill("otto");
    let old = bench.make_vote("lior", "otto", FaultClass::Crash);
    // Open a new session for lior with the same process and key.
    let number = PERSONAS.iter().position(|(name, _)| *name == "lior").expect("a member");
    bench.open_session("lior", 20 + u8::try_from(number).expect("few"));
    bench.submit_vote("lior", &old);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty() && bench.rejected("old_session"));
}

#[test]
fn a_new_session_discards_the_agents_earlier_votes() {
    let mut bench = Bench::new();
    bench.kill("otto");
    bench.vote("lior", "otto", FaultClass::Crash);
    bench.open_session("lior", 60);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert!(bench.acts.is_empty(), "the newer session has not voted");
    bench.vote("lior", "otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn every_round_has_its_own_nonce() {
    let mut bench = Bench::new();
    let episode = |bench: &Bench| bench.warden.subject(&subject("otto")).episode.clone();
    let before = episode(&bench);
    bench.crash_and_certify("otto");
    let after = episode(&bench);
    assert_eq!((bench.acts.len(), before.id), (1, after.id));
    assert!(before.round < after.round && before.nonce != after.nonce, "{before:?} {after:?}");
}

#[test]
fn withdrawing_a_vote_cancels_a_queued_repair() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    bench.crash_and_certify("vera");
    assert_eq!((bench.acts.len(), bench.state("vera")), (1, StateName::Certified));
    let withdrawal = Vote { choice: VoteChoice::Withdraw, ..bench.make_vote("lior", "vera", FaultClass::Crash) };
    bench.submit_vote("lior", &withdrawal);
    assert_eq!(bench.state("vera"), StateName::Suspect);
}

#[test]
fn alternating_votes_and_withdrawals_change_nothing_during_a_cool_down() {
    let mut bench = Bench::with(|policy| policy.timing.cool_down = 60 * S);
    bench.crash_and_certify("otto");
    bench.pass(6 * S);
    bench.crash_and_certify("otto");
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Certified, 1), "it cools down");

    let changes = |bench: &Bench| bench.events.iter().filter(|e| matches!(e, WardenEvent::StateChanged { .. })).count();
    let told = changes(&bench);
    let withdraw = |bench: &mut Bench| {
        let withdrawal = Vote { choice: VoteChoice::Withdraw, ..bench.make_vote("lior", "otto", FaultClass::Crash) };
        bench.submit_vote("lior", &withdrawal);
    };

    for _ in 0..10 {
        withdraw(&mut bench);
        bench.vote("lior", "otto", FaultClass::Crash);
    }
    assert_eq!((bench.state("otto"), changes(&bench)), (StateName::Certified, told));

    withdraw(&mut bench);
    bench.tick(55 * S);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert_eq!(
        (bench.state("otto"), bench.acts.len()),
        (StateName::Suspect, 1),
        "one vote is no quorum when it is its turn"
    );
}
