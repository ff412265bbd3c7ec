//! Tests which agents get a session, how equivocation is punished, and when implausible fault reports pause repairs.

use super::bench::*;
use super::*;

#[test]
fn a_process_that_is_not_the_units_main_process_gets_no_session() {
    let mut bench = Bench::new();
    let unit = SubjectName::agent(&persona("lior"));
    let here = PeerUnit { subject: unit.clone(), main_pid: 4242, invocation: InvocationId([1; 16]) };
    let restarted = PeerUnit { invocation: InvocationId([2; 16]), ..here.clone() };
    for (before, after, label) in [
        (Some(here.clone()), Some(here.clone()), "not_main_process"),
        (Some(here.clone()), Some(restarted), "unit_changed"),
        (None, None, "no_unit"),
        (Some(here.clone()), None, "unit_changed"),
    ] {
        let peer = PeerFacts { uid: 0, pid: 1, before, after };
        bench.step(WardenInput::NonceWanted { peer: peer.clone(), reply: ReplyTo(1) });
        let request = bench.session_request("lior", 50, Nonce::default());
        bench.step(WardenInput::SessionWanted { peer, request, reply: ReplyTo(2) });
        assert!(
            matches!(bench.answers.pop(), Some(WardenAnswer::Refused { reason, .. }) if reason == label),
            "{label}"
        );
    }
}

#[test]
fn a_request_with_the_wrong_nonce_gets_no_session() {
    let mut bench = Bench::new();
    let name = SubjectName::agent(&persona("lior"));
    let unit = bench.units[&name];
    let pid = unit.main_pid.expect("it runs");
    let here = PeerUnit { subject: name, main_pid: pid, invocation: unit.incarnation.invocation };
    let peer = PeerFacts { uid: 0, pid, before: Some(here.clone()), after: Some(here) };
    bench.step(WardenInput::NonceWanted { peer: peer.clone(), reply: ReplyTo(1) });
    let request = bench.session_request("lior", 60, Nonce([7; 16]));
    bench.step(WardenInput::SessionWanted { peer, request, reply: ReplyTo(2) });
    assert!(matches!(bench.answers.pop(), Some(WardenAnswer::Refused { reason: "wrong_nonce", .. })));
}

/// Any agent can request a session under another agent's public key. The owner's statements must still count.
#[test]
fn requesting_a_session_with_another_agents_key_does_not_silence_that_agent() {
    let mut bench = Bench::new();
    // Open a session for lior with otto's key (number 21). The warden tries lior's session first, because that name
    // sorts earlier, but must still accept otto's statements.
    bench.open_session("lior", 21);
    bench.tick(MS);
    bench.heartbeat("otto", &[]);
    assert_eq!(bench.warden.kernel.agents()[&persona("otto")].heartbeat_at, Some(bench.now));
    bench.kill("vera");
    bench.vote("otto", "vera", FaultClass::Crash);
    let counted =
        |event: &WardenEvent| matches!(event, WardenEvent::VoteCounted { persona: by, .. } if *by == persona("otto"));
    assert!(bench.events.iter().any(counted), "{:?}", bench.events);
}

#[test]
fn two_personas_that_fail_together_are_both_repaired_without_a_pause() {
    let mut bench = Bench::new();
    let broken = FaultClass::Broken;
    bench.heartbeat("lior", &[("otto", broken), ("vera", broken)]);
    bench.heartbeat("vera", &[("otto", broken)]);
    bench.heartbeat("otto", &[("vera", broken)]);

    for (voter, about) in [("lior", "otto"), ("vera", "otto"), ("lior", "vera"), ("otto", "vera")] {
        bench.vote(voter, about, broken);
    }
    bench.tick(200 * MS);

    for name in ["otto", "vera"] {
        assert!(bench.facts(name).next_action.is_repairing(), "{name} is {:?}", bench.state(name));
    }
}

#[test]
fn two_vendors_that_report_each_other_broken_repair_nothing_without_a_third() {
    let mut bench = Bench::new();
    for _ in 0..70 {
        for (voter, about) in [("vera", "otto"), ("otto", "vera")] {
            bench.heartbeat(voter, &[(about, FaultClass::Broken)]);
            bench.vote(voter, about, FaultClass::Broken);
        }
        bench.tick(S);
    }
    assert!(bench.acts.is_empty() && bench.challenges.is_empty());
}

/// Two agents report HANG for every subject but their own.
fn accuse_everybody(bench: &mut Bench) {
    let hang = FaultClass::Hang;
    bench.heartbeat("lior", &[("otto", hang), ("otto/agent", hang), ("vera", hang), ("vera/agent", hang)]);
    bench.heartbeat("vera", &[("otto", hang), ("otto/agent", hang), ("lior", hang), ("lior/agent", hang)]);
}

#[test]
fn repairs_pause_when_a_quorum_reports_most_subjects_down() {
    let mut bench = Bench::new();
    accuse_everybody(&mut bench);
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    assert!(bench.acts.is_empty() && bench.challenges.is_empty());
    assert_eq!((bench.state("otto"), bench.pages.as_slice()), (StateName::Frozen, [].as_slice()));
    assert_eq!(bench.facts("otto").next_action, NextAction::NoRepair(RepairObstacle::Freeze));
    bench.pass(S);
    assert_eq!(bench.state("otto"), StateName::Healthy, "it ends by itself");
}

#[test]
fn a_mass_accusation_freeze_lasts_a_minute_and_does_not_repeat_soon() {
    let mut bench = Bench::new();
    let began = bench.now;
    while bench.challenges.is_empty() {
        accuse_everybody(&mut bench);
        bench.accuse("otto", FaultClass::Hang);
        bench.tick(500 * MS);
        assert!(bench.now.saturating_since(began) <= 61 * S, "{:?}", bench.state("otto"));
    }
    assert!(bench.now.saturating_since(began) >= 60 * S);
    // Stop accusing every subject for 20 s, then start again. This second mass accusation must not pause repairs.
    bench.pass(20 * S);
    let asked = bench.challenges.len();
    accuse_everybody(&mut bench);
    bench.accuse("vera", FaultClass::Hang);
    assert_eq!(bench.challenges.len(), asked + 1, "{:?}", bench.state("vera"));
}

#[test]
fn the_warden_broadcasts_its_copy_of_a_statement_if_an_agent_lists_a_different_digest() {
    let mut bench = Bench::new();
    let vote = bench.make_vote("lior", "otto", FaultClass::Crash);
    bench.submit_vote("lior", &vote);
    let held = bench.seal("lior", &vote);
    let head = |digest| Head { persona: persona("lior"), session_key: held.key, seq: vote.header.seq, digest };
    bench.heartbeat_with("vera", &[], vec![head(held.digest())]);
    assert!(bench.shown.is_empty(), "they agree");
    bench.heartbeat_with("vera", &[], vec![head(Digest([7; 32])), head(Digest([8; 32]))]);
    assert_eq!(bench.shown, std::slice::from_ref(&held));
    bench.heartbeat_with("lior", &[], vec![head(Digest([7; 32]))]);
    assert_eq!(bench.shown.len(), 1, "an agent's digests of its own statements are ignored");
}

#[test]
fn the_warden_broadcasts_both_statements_if_one_heartbeat_lists_two_conflicting_digests() {
    let mut bench = Bench::new();
    let said = [("lior", "otto"), ("otto", "lior")].map(|(who, about)| {
        let vote = bench.make_vote(who, about, FaultClass::Crash);
        bench.submit_vote(who, &vote);
        (persona(who), vote.header.seq, bench.seal(who, &vote))
    });
    let head = |(persona, seq, held): &(PersonaId, u64, Envelope)| Head {
        persona: persona.clone(),
        session_key: held.key,
        seq: *seq,
        digest: Digest([7; 32]),
    };
    bench.heartbeat_with("vera", &[], said.iter().map(head).collect());
    assert_eq!(bench.shown, said.map(|(.., held)| held));
}

/// The warden must detect a conflict even if a peer lists the statement's digest before the statement itself arrives.
#[test]
fn a_statement_that_conflicts_with_an_earlier_digest_is_broadcast_once() {
    let mut bench = Bench::new();
    let votes = [(); 2].map(|()| bench.make_vote("lior", "otto", FaultClass::Crash));
    let [same, other] = votes.each_ref().map(|vote| bench.seal("lior", vote));
    let head = |said: &Envelope, seq, digest| Head { persona: persona("lior"), session_key: said.key, seq, digest };
    let heads =
        vec![head(&same, votes[0].header.seq, same.digest()), head(&other, votes[1].header.seq, Digest([7; 32]))];
    bench.heartbeat_with("vera", &[], heads);
    let own = Head { persona: persona("vera"), ..head(&same, votes[0].header.seq, Digest([7; 32])) };
    bench.heartbeat_with("lior", &[], vec![own]);
    assert!(bench.shown.is_empty(), "neither statement has arrived");
    for said in [&same, &other, &other] {
        bench.step(WardenInput::StatementSubmitted(said.clone()));
    }
    assert_eq!(bench.shown, [other]);
}

#[test]
fn statements_of_an_ended_session_are_still_checked_for_equivocation() {
    let mut bench = Bench::new();
    let vote = bench.make_vote("lior", "otto", FaultClass::Crash);
    bench.submit_vote("lior", &vote);
    let held = bench.seal("lior", &vote);
    bench.open_session("lior", 61);
    bench.open_session("lior", 62);
    let seq = vote.header.seq;
    let head = Head { persona: persona("lior"), session_key: held.key, seq, digest: Digest([7; 32]) };
    bench.heartbeat_with("vera", &[], vec![head]);
    assert_eq!(bench.shown, std::slice::from_ref(&held));
    // Resubmit the vote from the ended session. The warden must reject it, although it still keeps a copy to detect
    // equivocation.
    bench.step(WardenInput::StatementSubmitted(held));
    assert!(bench.rejected("unknown_session"));
}

#[test]
fn an_agent_that_equivocates_cannot_vote_until_it_is_readmitted() {
    let mut bench = Bench::new();
    let first = bench.make_vote("lior", "otto", FaultClass::Crash);
    let mut second = first.clone();
    second.choice = VoteChoice::Withdraw;
    bench.submit_vote("lior", &first);
    bench.submit_vote("lior", &second);
    assert!(bench.pages.contains(&"equivocation"));
    assert!(bench.records.iter().any(|(_, record)| matches!(record, Record::Quarantine { .. })));
    bench.crash_and_certify("otto");
    assert!(bench.acts.is_empty() && bench.rejected("quarantined"));
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    bench.open_session("lior", 99);
    bench.accuse("otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

/// A proof that lior signed two different votes with the same sequence number.
fn proof_against_lior(bench: &mut Bench) -> EquivocationProof {
    let first = bench.make_vote("lior", "otto", FaultClass::Crash);
    let second = Vote { choice: VoteChoice::Withdraw, ..first.clone() };
    let session = bench.warden.kernel.agents()[&persona("lior")].session().unwrap().envelope().clone();
    EquivocationProof { session, first: bench.seal("lior", &first), second: bench.seal("lior", &second) }
}

/// The last readmission, as a restarted warden would read it from the journal.
fn readmitted(bench: &Bench, name: &str) -> RecoveredJournal {
    let forgiven = bench.records.iter().rev().find_map(|(_, record)| match record {
        Record::Operator { order: OperatorOrder::Readmit { persona: who }, forgiveness, .. }
            if *who == persona(name) =>
        {
            *forgiveness
        }
        _ => None,
    });
    let readmitted = vec![(persona(name), forgiven.expect("a readmission"))];
    RecoveredJournal { readmitted, instance: WardenInstance(4), ..RecoveredJournal::default() }
}

#[test]
fn a_proof_against_an_earlier_run_still_quarantines_the_agent() {
    let mut bench = Bench::new();
    let proof = proof_against_lior(&mut bench);
    bench.open_session("lior", 60);
    bench.step(WardenInput::ProofSubmitted(proof));
    bench.crash_and_certify("otto");
    assert!(bench.acts.is_empty() && bench.rejected("quarantined"));
}

#[test]
fn a_readmission_forgives_old_equivocations_but_not_new_ones() {
    let mut bench = Bench::new();
    bench.open_session("lior", 62);
    let old = proof_against_lior(&mut bench);
    let older = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(old.clone()));
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    bench.open_session("lior", 61);
    for proof in [old.clone(), older] {
        bench.step(WardenInput::ProofSubmitted(proof));
        assert!(!bench.warden.kernel.agents()[&persona("lior")].is_quarantined);
    }
    // The readmission also survives a restart of the warden.
    let recovered = readmitted(&bench, "lior");
    let mut again = Bench::recovered(policy(|_| {}), recovered);
    again.step(WardenInput::ProofSubmitted(old));
    assert!(!again.warden.kernel.agents()[&persona("lior")].is_quarantined);
    let new = proof_against_lior(&mut again);
    again.step(WardenInput::ProofSubmitted(new));
    assert!(again.warden.kernel.agents()[&persona("lior")].is_quarantined);
}

/// A readmission permanently forgives earlier equivocations, but does not forgive later ones.
#[test]
fn equivocation_after_a_readmission_counts_across_agent_and_warden_restarts() {
    let is_quarantined = |bench: &Bench| bench.warden.kernel.agents()[&persona("lior")].is_quarantined;
    let mut bench = Bench::new();
    bench.open_session("lior", 60);
    let proof = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(proof));
    assert!(is_quarantined(&bench));
    // Open a new session for lior before the readmission. Its key stays in use, so the readmission must not forgive
    // equivocations signed with it.
    bench.open_session("lior", 61);
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    let recovered = readmitted(&bench, "lior");
    let of_the_open_run = proof_against_lior(&mut bench);
    bench.open_session("lior", 62);
    let of_a_later_run = proof_against_lior(&mut bench);
    bench.open_session("lior", 63);

    // Both equivocations must still lead to quarantine after the warden has restarted.
    for lie in [&of_the_open_run, &of_a_later_run] {
        let mut again = Bench::recovered(policy(|_| {}), recovered.clone());
        again.step(WardenInput::ProofSubmitted(lie.clone()));
        assert!(is_quarantined(&again));
    }
    bench.step(WardenInput::ProofSubmitted(of_the_open_run));
    assert!(is_quarantined(&bench), "its agent was restarted");
}

/// A faulty agent could open two sessions with one key, and show its peers only the earlier session. A proof that cites
/// that session must still count.
#[test]
fn a_readmission_does_not_forgive_earlier_sessions_of_the_key_still_in_use() {
    let is_quarantined = |bench: &Bench| bench.warden.kernel.agents()[&persona("lior")].is_quarantined;
    let mut bench = Bench::new();
    bench.open_session("lior", 60);
    let proof = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(proof));
    bench.open_session("lior", 61);
    let lie = proof_against_lior(&mut bench);
    bench.open_session("lior", 61);
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    let recovered = readmitted(&bench, "lior");
    bench.step(WardenInput::ProofSubmitted(lie.clone()));
    assert!(is_quarantined(&bench));
    // The proof still leads to quarantine after both the warden and lior's agent restart.
    let mut again = Bench::recovered(policy(|_| {}), recovered);
    again.step(WardenInput::ProofSubmitted(lie));
    assert!(is_quarantined(&again));
}

/// A key that was caught equivocating must never get another session. Otherwise its old conflicting statements, already
/// forgiven, could be paired with the new session to prove equivocation again.
#[test]
fn a_banned_key_stays_banned_after_a_readmission_and_a_warden_restart() {
    let mut bench = Bench::new();
    bench.open_session("lior", 62);
    let proof = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(proof));
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    let burnt = |answer| matches!(answer, WardenAnswer::Refused { reason: "burnt_key", .. });
    assert!(burnt(bench.ask_session("lior", 62)));
    let mut again = Bench::recovered(policy(|_| {}), readmitted(&bench, "lior"));
    assert!(burnt(again.ask_session("lior", 62)));
    assert!(matches!(again.ask_session("lior", 63), WardenAnswer::Session(_)));
}

/// The warden must remember every banned key. If it kept only the latest, a faulty agent could get a throwaway key
/// banned and then use its first key again.
#[test]
fn banning_a_second_key_does_not_unban_the_first() {
    let is_quarantined = |bench: &Bench| bench.warden.kernel.agents()[&persona("lior")].is_quarantined;
    let mut bench = Bench::new();
    bench.open_session("lior", 60);
    let first = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(first.clone()));
    bench.open_session("lior", 61);
    let thrown_away = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(thrown_away));
    assert!(matches!(bench.ask_session("lior", 60), WardenAnswer::Refused { reason: "burnt_key", .. }));
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    bench.open_session("lior", 62);
    bench.step(WardenInput::ProofSubmitted(first));
    assert!(!is_quarantined(&bench), "it was forgiven, and this is a new run");
}

/// A restarted agent has a new key, and normally gets a session. Once 65 of the agent's keys are banned for
/// equivocation, even a new key must be refused.
#[test]
fn too_many_banned_keys_block_sessions_until_a_readmission() {
    let mut bench = Bench::new();
    let keys = 100..=164;
    for key in keys.clone() {
        bench.open_session("lior", key);
        let lie = proof_against_lior(&mut bench);
        bench.step(WardenInput::ProofSubmitted(lie));
    }
    let WardenAnswer::Refused { reason: "burnt_key", text } = bench.ask_session("lior", 200) else {
        panic!("it got a session after {} lies", keys.count())
    };
    assert!(text.contains("`zeta-bft readmit lior`") && !text.contains("restart"), "{text}");
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    assert!(matches!(bench.ask_session("lior", 200), WardenAnswer::Session(_)));
}

/// While quarantined, lior equivocates again with a second key. Readmitting lior forgives both equivocations, but the
/// second key stays banned. Once lior has a fresh key, resending the second proof must not cause another quarantine.
#[test]
fn a_key_that_equivocates_during_quarantine_stays_banned_after_readmission() {
    let burnt = |answer| matches!(answer, WardenAnswer::Refused { reason: "burnt_key", .. });
    let mut bench = Bench::new();
    bench.open_session("lior", 60);
    let first = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(first.clone()));
    bench.open_session("lior", 61);
    let second = proof_against_lior(&mut bench);

    // Also test a warden that restarted during the quarantine. It gets the second proof either before (`early`) or
    // after (`late`) the faulty agent opens a session.
    let quarantined = vec![(persona("lior"), first)];
    let recovered = RecoveredJournal { quarantined, instance: WardenInstance(4), ..RecoveredJournal::default() };
    let early = Bench::start_warden(
        policy(|_| {}),
        recovered.clone(),
        fixture::roster(),
        WardenOptions::default(),
        Bench::start,
    )
    .with_sessions(&["lior"]);
    let mut late = Bench::recovered(policy(|_| {}), recovered);
    late.open_session("lior", 61);

    for mut bench in [bench, early, late] {
        bench.step(WardenInput::ProofSubmitted(second.clone()));
        assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));

        let again = Bench::recovered(policy(|_| {}), readmitted(&bench, "lior"));
        for mut bench in [bench, again] {
            assert!(burnt(bench.ask_session("lior", 61)));
            bench.open_session("lior", 62);
            bench.step(WardenInput::ProofSubmitted(second.clone()));
            assert!(!bench.warden.kernel.agents()[&persona("lior")].is_quarantined);
        }
    }
}

/// lior equivocates with session key 61, then with key 62, and is readmitted, which forgives both. If lior uses key 61
/// again, the proof against that key must quarantine it.
#[test]
fn a_forgiven_equivocation_counts_again_if_the_agent_reuses_that_key() {
    let mut bench = Bench::new();
    bench.open_session("lior", 61);
    let lie = proof_against_lior(&mut bench);
    bench.open_session("lior", 62);
    let proof = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(proof));
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    bench.open_session("lior", 61);
    bench.step(WardenInput::ProofSubmitted(lie));
    assert!(bench.warden.kernel.agents()[&persona("lior")].is_quarantined);
}

/// After being readmitted, lior's agent goes back to an earlier session key (61), equivocates with it and restarts. The
/// proof cites that key's old session, from before the readmission. Lior must be quarantined anyway.
#[test]
fn equivocation_with_a_reused_key_counts_after_an_agent_restart() {
    let mut bench = Bench::new();
    bench.open_session("lior", 61);
    let session = bench.warden.kernel.agents()[&persona("lior")].session().unwrap().envelope().clone();
    bench.open_session("lior", 62);
    let proof = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(proof));
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    bench.open_session("lior", 61);
    let lie = EquivocationProof { session, ..proof_against_lior(&mut bench) };
    bench.step(WardenInput::StatementSubmitted(lie.first.clone()));
    bench.open_session("lior", 63);
    bench.step(WardenInput::ProofSubmitted(lie));
    assert!(bench.warden.kernel.agents()[&persona("lior")].is_quarantined);
}

#[test]
fn a_quarantined_agents_verdicts_do_not_confirm_a_repair() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    assert_eq!(bench.acts.len(), 1);
    let first = bench.make_vote("lior", "vera", FaultClass::Crash);
    let second = Vote { choice: VoteChoice::Withdraw, ..first.clone() };
    bench.submit_vote("lior", &first);
    bench.submit_vote("lior", &second);
    bench.tick(6 * S);
    ["lior", "vera"].iter().for_each(|voter| bench.heartbeat(voter, &[]));
    assert_eq!(bench.state("otto"), StateName::Unconfirmed, "vera alone is no quorum");
}

#[test]
fn an_out_of_order_heartbeat_does_not_refresh_liveness() {
    let mut bench = Bench::new();
    let words = vec![bench.attestation("otto", None)];
    let header = bench.header("lior");
    let late = Heartbeat {
        header,
        attestations: words,
        health: 7,
        heads: Vec::new(),
        receipt: JournalHead::default(),
        interval_ms: 1000,
    };
    let late = bench.seal("lior", &late);
    bench.heartbeat("lior", &[]);
    let last = bench.warden.kernel.agents()[&persona("lior")].heartbeat_at;
    bench.tick(S);
    bench.step(WardenInput::StatementSubmitted(late));
    let lior = &bench.warden.kernel.agents()[&persona("lior")];
    assert_eq!((lior.heartbeat_at, lior.overload_score), (last, 0));
}

/// An agent's unit can keep restarting in a way that systemd never reports as a crash. No repair follows then, so the
/// warden must page about the missing agent.
#[test]
fn the_operator_is_paged_if_an_agent_is_absent_for_five_minutes() {
    let mut bench = Bench::new();
    let two = |bench: &mut Bench, seconds| {
        for _ in 0..4 * seconds {
            bench.tick(250 * MS);
            ["lior", "otto"].iter().for_each(|voter| bench.heartbeat(voter, &[]));
        }
    };
    two(&mut bench, 295);
    assert!(bench.voteless.is_empty());
    two(&mut bench, 60);
    assert_eq!(bench.voteless, [subject("vera/agent")]);
}

#[test]
fn a_stopped_or_quarantined_agent_raises_no_missing_vote_page() {
    let mut bench = Bench::new();
    bench.set("vera/agent", |unit| {
        unit.activity = Activity::Inactive;
        unit.stop_requested = true;
        unit.main_pid = None;
    });
    let proof = proof_against_lior(&mut bench);
    bench.step(WardenInput::ProofSubmitted(proof));
    for _ in 0..4 * 310 {
        bench.tick(250 * MS);
        bench.heartbeat("otto", &[]);
    }
    bench.set("vera/agent", |unit| (unit.activity, unit.job_pending) = (Activity::Activating, true));
    assert!(matches!(bench.order(OperatorOrder::Readmit { persona: persona("lior") }), WardenAnswer::Done(_)));
    bench.tick(S);
    assert!(bench.voteless.is_empty(), "{:?}", bench.voteless);
}

#[test]
fn an_agent_with_a_different_policy_cannot_vote() {
    let mut bench = Bench::new();
    Arc::make_mut(&mut bench.policy).digest = Digest::sha256(b"as it was before");
    bench.pass(10 * S);
    assert_eq!(
        (bench.warden.view(bench.now).vendors_live, bench.facts("otto/agent").vote),
        (0, Some(facts::VoteStatus::Missing))
    );
    assert_eq!(bench.warden.facts().blindness, Some(facts::Blindness::TooFewVoters));
}
