//! Tests the operator's holds, stops and approvals.

use super::bench::*;
use super::*;

/// A bench in which every repair of otto needs the operator's approval.
fn asking() -> Bench {
    Bench::with(|policy| {
        let rung = RungPolicy { action: Action::Restart, consent: Consent::QuorumAndOperator };
        policy.subjects.get_mut(&subject("otto")).unwrap().ladder = vec![rung];
    })
}

#[test]
fn a_hold_placed_just_before_a_repair_runs_aborts_it() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.crash_and_certify("otto");
    bench.step(WardenInput::Ordered {
        uid: 0,
        order: OperatorOrder::Hold { subject: Some(subject("otto")), until: None },
        reason: "upgrade".into(),
        reply: ReplyTo(3),
    });
    bench.unstall();
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::Abort)[0].detail, "hold");
    assert_eq!(bench.state("otto"), StateName::Held);
}

#[test]
fn a_held_subject_is_not_repaired_until_the_hold_ends() {
    let mut bench = Bench::new();
    let until = bench.wall_ms / 1000 + 60;
    let hold = OperatorOrder::Hold { subject: Some(subject("otto")), until: Some(until) };
    assert!(matches!(bench.order(hold), WardenAnswer::Done(_)));
    bench.crash_and_certify("otto");
    bench.pass_saying(30 * S, &[("otto", FaultClass::Crash)]);
    assert_eq!((bench.acts.len(), bench.state("otto")), (0, StateName::Held));
    bench.pass_saying(31 * S, &[("otto", FaultClass::Crash)]);
    bench.vote("lior", "otto", FaultClass::Crash);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

/// On a machine without a hardware clock, the wall clock may jump long after boot.
#[test]
fn a_wall_clock_jump_does_not_change_the_length_of_a_hold() {
    let day = 24 * 3600 * 1000;
    for jump in [day, -day] {
        let mut bench = Bench::new();
        let until = Some(bench.wall_ms / 1000 + 60);
        bench.order(OperatorOrder::Hold { subject: Some(subject("otto")), until });
        bench.wall_ms = bench.wall_ms.saturating_add_signed(jump);
        bench.crash_and_certify("otto");
        bench.tick(59 * S);
        bench.accuse("otto", FaultClass::Crash);
        assert_eq!((bench.acts.len(), bench.state("otto")), (0, StateName::Held), "{jump}");
        bench.tick(S);
        bench.accuse("otto", FaultClass::Crash);
        assert_eq!(bench.acts.len(), 1, "{jump}");
    }
}

/// The hold was placed for 60 s while the wall clock was a year ahead. After a warden restart it must still end within
/// 60 s.
#[test]
fn a_hold_restored_from_the_journal_lasts_no_longer_than_requested() {
    let placed = 1_700_000_000 + 365 * 24 * 3600;
    let subject = Some(subject("otto"));
    let until = Some(placed + 60);
    let hold = PlacedHold { uid: 0, subject, until, reason: "because".to_owned(), placed };
    let mut bench =
        Bench::recovered(policy(|_| {}), RecoveredJournal { holds: vec![hold], ..RecoveredJournal::default() });
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.tick(60 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

/// The node was off overnight, and its wall clock resumes from the time of the shutdown. The 8 h hold must end once the
/// clock is corrected.
#[test]
fn a_hold_restored_from_the_journal_expires_once_the_wall_clock_is_corrected() {
    let hour = 3600;
    let placed = 1_700_000_000 - 300;
    let subject = Some(subject("otto"));
    let until = Some(placed + 8 * hour);
    let hold = PlacedHold { uid: 0, subject, until, reason: "because".to_owned(), placed };
    let mut bench =
        Bench::recovered(policy(|_| {}), RecoveredJournal { holds: vec![hold], ..RecoveredJournal::default() });
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.wall_ms += 14 * hour * 1000;
    bench.tick(S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

#[test]
fn an_expired_hold_sets_no_timer_and_a_huge_one_does_not_overflow() {
    let mut bench = Bench::new();
    bench.order(OperatorOrder::Hold { subject: Some(subject("vera")), until: Some(u64::MAX) });
    let until = Some(bench.wall_ms / 1000 + 1);
    bench.order(OperatorOrder::Hold { subject: Some(subject("otto")), until });
    assert!(bench.warden.next_deadline().is_some_and(|at| at <= bench.now + S + MS));
    bench.tick(3 * S);
    assert_eq!((bench.state("otto"), bench.state("vera")), (StateName::Healthy, StateName::Held));
    assert!(bench.warden.next_deadline().is_none_or(|at| at > bench.now + S), "{:?}", bench.warden.next_deadline());
}

#[test]
fn a_unit_that_the_operator_stopped_stays_stopped() {
    let mut bench = Bench::new();
    bench.set("otto", |unit| {
        unit.activity = Activity::Inactive;
        unit.last_exit = LastExit::Code(0);
        unit.stop_requested = true;
        unit.main_pid = None;
    });
    assert_eq!(bench.state("otto"), StateName::Operator);
    // Make the stopped unit look crashed, and vote to repair it. The operator's stop must still prevent the repair.
    bench.crash_and_certify("otto");
    bench.set("otto", |unit| unit.stop_requested = false);
    bench.accuse("otto", FaultClass::Crash);
    assert!(bench.acts.is_empty());
    bench.start("otto");
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

#[test]
fn a_step_that_needs_approval_waits_for_it_and_then_for_fresh_votes() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Done(_)));
    assert!(bench.acts.is_empty());
    bench.accuse("otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

/// An agent that has not yet seen the crash still reports UP. The warden must ignore such verdicts for as long as
/// systemd reports the crash.
#[test]
fn stale_up_verdicts_do_not_cancel_a_pending_approval_request() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].clone();
    bench.pass(S);
    assert_eq!((bench.state("otto"), &bench.episodes[&subject("otto")]), (StateName::AwaitingApproval, &episode));
}

#[test]
fn an_approval_does_not_carry_over_to_a_later_fault() {
    for another_run in [true, false] {
        let mut bench = asking();
        bench.crash_and_certify("otto");
        let episode = bench.episodes[&subject("otto")].id;
        bench.order(OperatorOrder::Approve { episode });
        // Let otto recover before any agent votes again. Its next crash must need a new approval.
        if another_run {
            bench.start("otto");
        }
        bench.pass(2 * S);
        assert_eq!(bench.state("otto"), StateName::Healthy);
        bench.crash_and_certify("otto");
        assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
    }
}

/// The operator reads the page half an hour late, and tries to approve its outdated episode ID.
#[test]
fn an_old_episode_id_cannot_approve_a_later_fault() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].id;
    bench.start("otto");
    bench.pass(1800 * S);
    bench.crash_and_certify("otto");
    assert_eq!(bench.state("otto"), StateName::AwaitingApproval);
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Refused { .. }));
}

#[test]
fn one_lying_agent_cannot_make_an_old_episode_id_approve_a_later_fault() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].id;
    bench.start("otto");
    for _ in 0..4 * 660 {
        bench.tick(250 * MS);
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    }
    bench.crash_and_certify("otto");
    assert_eq!(bench.state("otto"), StateName::AwaitingApproval);
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Refused { .. }));
}

#[test]
fn each_step_needs_its_own_approval_with_a_new_episode_id() {
    let mut bench = Bench::with(|policy| {
        let otto = policy.subjects.get_mut(&subject("otto")).unwrap();
        otto.ladder.iter_mut().for_each(|rung| rung.consent = Consent::QuorumAndOperator);
    });
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].id;
    bench.order(OperatorOrder::Approve { episode });
    bench.accuse("otto", FaultClass::Crash);
    bench.crash_and_certify("otto");
    assert_eq!((bench.acts.len(), bench.state("otto")), (1, StateName::AwaitingApproval));
    assert_eq!(bench.pages.iter().filter(|cause| **cause == "approval_wanted").count(), 2);
    assert_ne!(bench.episodes[&subject("otto")].id, episode);
}

/// systemd restarts otto 30 s after each crash, and otto crashes again after two minutes. The episode ID from the first
/// page must still approve the repair.
#[test]
fn the_episode_id_from_the_first_page_still_approves_a_repair_during_a_crash_loop() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].id;
    for _ in 0..5 {
        bench.tick(30 * S);
        bench.start("otto");
        bench.pass(120 * S);
        bench.crash_and_certify("otto");
    }
    assert_eq!(bench.pages, ["approval_wanted"; 3], "the first two were resolved, and the third then stays open");
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Done(_)));
}

/// A subject may alternate between hanging and crashing, even on purpose. Only the newest episode ID can be approved,
/// and the error for an older ID must show the newest.
#[test]
fn alternating_faults_page_three_times_and_approving_an_old_episode_shows_the_current_id() {
    let mut bench = asking();
    let mut numbers = Vec::new();
    for class in [FaultClass::Hang, FaultClass::Crash].into_iter().cycle().take(10) {
        if class == FaultClass::Crash {
            bench.kill("otto");
        }
        bench.accuse("otto", class);
        bench.tick(200 * MS);
        assert_eq!((bench.acts.len(), bench.state("otto")), (0, StateName::AwaitingApproval));
        numbers.push(bench.episodes[&subject("otto")].id);
        if numbers.len() < 10 {
            bench.start("otto");
            bench.pass(30 * S);
        }
    }
    assert_eq!(bench.pages, ["approval_wanted"; 3], "each fault is resolved once, and the first return stays open");
    let WardenAnswer::Refused { text, .. } = bench.order(OperatorOrder::Approve { episode: numbers[0] }) else {
        panic!("another fault was approved")
    };
    assert!(text.contains(&format!("otto (episode {})", numbers[9])), "{text}");
    assert!(matches!(bench.order(OperatorOrder::Approve { episode: numbers[9] }), WardenAnswer::Done(_)));
}

#[test]
fn a_lying_agent_cannot_carry_an_approval_over_to_another_fault() {
    let mut bench = asking();
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Done(_)));
    for _ in 0..4 * 60 {
        bench.tick(250 * MS);
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    }
    bench.crash_and_certify("otto");
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
}

#[test]
fn an_approval_still_applies_if_the_hung_process_has_since_exited() {
    let mut bench = asking();
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    bench.kill("otto");
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Done(_)));
    bench.accuse("otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

/// An approved repair waits for the running tick to end, which may take half an hour. The approval must not expire
/// meanwhile.
#[test]
fn an_approval_stays_valid_while_a_quorum_reports_the_fault() {
    let mut bench = asking();
    let challenged = |bench: &mut Bench| {
        for _ in 0..2 {
            bench.accuse("otto", FaultClass::Broken);
        }
    };
    challenged(&mut bench);
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Done(_)));
    bench.pass_saying(1800 * S, &[("otto", FaultClass::Broken)]);
    challenged(&mut bench);
    assert_eq!(bench.acts.len(), 1);
}

/// A second repair needs a second approval. This tests the hard case: the first repair starts no new process, and a
/// lying agent stops the subject from returning to the Healthy state.
#[test]
fn an_approval_allows_only_one_repair() {
    let mut bench = Bench::with(|policy| {
        let run = Action::Run { argv: vec!["/usr/bin/true".into()], limit: S };
        policy.subjects.get_mut(&subject("otto")).unwrap().ladder =
            vec![RungPolicy { action: run, consent: Consent::QuorumAndOperator }; 2];
    });
    bench.on_act = |_, _| {};
    let broken = |bench: &mut Bench| {
        for _ in 0..2 {
            bench.accuse("otto", FaultClass::Broken);
        }
    };

    broken(&mut bench);
    let episode = bench.episodes[&subject("otto")].id;
    bench.order(OperatorOrder::Approve { episode });
    broken(&mut bench);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Settling, 1));

    bench.heartbeat("vera", &[("otto", FaultClass::Hang)]);
    for _ in 0..40 {
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
        bench.tick(250 * MS);
    }
    assert_eq!(bench.state("otto"), StateName::Suspect);

    // Pretend that a quorum has confirmed the effect of the first repair, by clearing `unjudged_step`. With one agent lying,
    // too few agents are left for a real quorum. The next fault must then need a new approval.
    bench.warden.proposer_state_mut(&subject("otto")).unjudged_step = None;
    broken(&mut bench);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 1));
}

/// A lying agent can keep a subject in the Suspect state indefinitely. That must not keep an approval valid.
#[test]
fn an_approval_expires_even_if_one_agent_keeps_reporting_down() {
    let mut bench = asking();
    let accuse = |bench: &mut Bench| {
        bench.accuse("otto", FaultClass::Hang);
        bench.tick(200 * MS);
    };
    accuse(&mut bench);
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), WardenAnswer::Done(_)));
    for _ in 0..4 * 601 {
        bench.tick(250 * MS);
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    }
    accuse(&mut bench);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
}

/// One operator's release of the node must not end a hold that another operator placed on a subject, for example to
/// upgrade k3s.
#[test]
fn releasing_the_whole_node_keeps_holds_on_single_subjects() {
    let mut bench = Bench::new();
    bench.order(OperatorOrder::Hold { subject: Some(subject("otto")), until: None });
    bench.order(OperatorOrder::Hold { subject: None, until: None });
    let WardenAnswer::Done(text) = bench.order(OperatorOrder::Release { subject: None }) else { panic!("refused") };
    assert!(text.contains("otto"), "{text}");
    assert_eq!((bench.state("otto"), bench.state("vera")), (StateName::Held, StateName::Healthy));
}

#[test]
fn releasing_the_whole_node_also_resets_the_daily_repair_count_of_held_subjects() {
    // The three vendors share the node's daily limit equally, so a limit of three allows each one repair.
    let mut bench = Bench::with(|policy| policy.node_per_day = Some(3));
    bench.crash_and_certify("lior");
    bench.order(OperatorOrder::Hold { subject: Some(subject("lior")), until: None });
    bench.order(OperatorOrder::Release { subject: None });
    bench.crash_and_certify("lior/agent");
    assert_eq!(bench.acts.len(), 2, "{:?}", bench.state("lior/agent"));
}

#[test]
fn a_command_is_confirmed_only_when_all_its_records_are_on_disk() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.order_later(OperatorOrder::Release { subject: None });
    assert!(bench.waiting.len() > 1, "the command and the ledgers");
    while !bench.waiting.is_empty() {
        assert!(bench.answers.is_empty());
        let synced = bench.waiting.remove(0);
        bench.step(synced);
    }
    assert_eq!(bench.answers.len(), 1);
}

#[test]
fn only_releasing_all_subjects_resets_the_nodes_daily_limit() {
    let mut bench = Bench::with(|policy| policy.node_per_day = Some(1));
    bench.crash_and_certify("otto");
    bench.crash_and_certify("lior");
    assert_eq!((bench.acts.len(), bench.state("lior")), (1, StateName::Held));
    let release = |subject| OperatorOrder::Release { subject };
    let WardenAnswer::Done(text) = bench.order(release(Some(subject("lior")))) else { panic!("refused") };
    assert!(text.contains("release --all"), "{text}");
    bench.order(release(None));
    bench.accuse("lior", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 2);
}

#[test]
fn a_shorter_hold_leaves_a_longer_one_in_force_and_in_the_journal() {
    for (scope, first) in [(Some(subject("otto")), None), (Some(subject("otto")), Some(60)), (None, None)] {
        let mut bench = Bench::new();
        let now = bench.wall_ms / 1000;
        let hold =
            |seconds: Option<u64>| OperatorOrder::Hold { subject: scope.clone(), until: seconds.map(|it| now + it) };
        bench.order(hold(Some(5)));
        bench.order(hold(first));
        let records = bench.records.len();

        let answer = bench.order(hold(Some(20)));
        assert!(matches!(&answer, WardenAnswer::Done(text) if text.contains("longer hold stays")), "{answer:?}");
        bench.pass(30 * S);
        bench.crash_and_certify("otto");
        assert_eq!((bench.acts.len(), bench.records.len()), (0, records), "{scope:?} {first:?}");
    }
}

#[test]
fn a_release_while_a_repair_settles_renews_the_budget_and_lets_the_repair_be_judged() {
    for scope in [None, Some(subject("otto"))] {
        let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().budget.capacity = 1);
        bench.crash_and_certify("otto");
        bench.order(OperatorOrder::Release { subject: scope });
        assert_eq!(bench.state("otto"), StateName::Settling);

        bench.pass(6 * S);
        bench.crash_and_certify("otto");
        assert_eq!(bench.acts.len(), 2);
    }
}
