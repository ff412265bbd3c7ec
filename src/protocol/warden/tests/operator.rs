//! The operator wins: holds, stops and approvals.

use super::bench::*;
use super::*;

/// Whatever is to be done to otto, the operator is asked.
fn asking() -> Bench {
    Bench::with(|policy| {
        let rung = RungPolicy { action: Action::Restart, consent: Consent::QuorumAndOperator };
        policy.subjects.get_mut(&subject("otto")).unwrap().ladder = vec![rung];
    })
}

#[test]
fn a_hold_placed_after_intent_still_wins() {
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
fn a_held_subject_is_left_dead_until_it_is_released_or_the_hold_ends() {
    let mut bench = Bench::new();
    let until = bench.wall_ms / 1000 + 60;
    let hold = OperatorOrder::Hold { subject: Some(subject("otto")), until: Some(until) };
    assert!(matches!(bench.order(hold), Answer::Done(_)));
    bench.crash_and_certify("otto");
    bench.pass_saying(30 * S, &[("otto", FaultClass::Crash)]);
    assert_eq!((bench.acts.len(), bench.state("otto")), (0, StateName::Held));
    bench.pass_saying(31 * S, &[("otto", FaultClass::Crash)]);
    bench.vote("lior", "otto", FaultClass::Crash);
    bench.vote("vera", "otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

/// A board without a clock of its own is told the time of day by others, perhaps long after it has started.
#[test]
fn a_hold_lasts_as_long_as_was_asked_whatever_becomes_of_the_time_of_day() {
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

/// Its end was named by a clock that was a year ahead.
#[test]
fn a_hold_that_is_found_in_the_journal_lasts_no_longer_than_was_asked() {
    let placed = 1_700_000_000 + 365 * 24 * 3600;
    let (subject, until) = (Some(subject("otto")), Some(placed + 60));
    let hold = PlacedHold { uid: 0, subject, until, reason: "because".to_owned(), placed };
    let mut bench = Bench::recovered(policy(|_| {}), Recovered { holds: vec![hold], ..Recovered::default() });
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.tick(60 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

/// The node was off for a night, and its clock begins where it stood.
#[test]
fn a_hold_from_before_a_night_ends_when_the_time_of_day_is_set() {
    let (hour, placed) = (3600, 1_700_000_000 - 300);
    let (subject, until) = (Some(subject("otto")), Some(placed + 8 * hour));
    let hold = PlacedHold { uid: 0, subject, until, reason: "because".to_owned(), placed };
    let mut bench = Bench::recovered(policy(|_| {}), Recovered { holds: vec![hold], ..Recovered::default() });
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.wall_ms += 14 * hour * 1000;
    bench.tick(S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

#[test]
fn a_hold_that_ended_wakes_nobody_any_more_and_none_ends_too_late_to_be_counted() {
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
fn what_the_operator_stopped_stays_stopped_until_it_is_started_again() {
    let mut bench = Bench::new();
    bench.set("otto", |unit| {
        unit.activity = Activity::Inactive;
        unit.last_exit = LastExit::Code(0);
        unit.stop_requested = true;
        unit.main_pid = None;
    });
    assert_eq!(bench.state("otto"), StateName::Operator);
    // The same run now looks like a crash: it is still the operator's.
    bench.crash_and_certify("otto");
    bench.set("otto", |unit| unit.stop_requested = false);
    bench.accuse("otto", FaultClass::Crash);
    assert!(bench.acts.is_empty());
    bench.start("otto");
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

#[test]
fn a_rung_with_consent_waits_for_the_operator_and_for_fresh_votes_after() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Done(_)));
    assert!(bench.acts.is_empty());
    bench.accuse("otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

/// Whoever has not heard yet that it ended says what was true before.
#[test]
fn a_crash_waits_for_its_approval_whoever_still_calls_it_well() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].clone();
    bench.pass(S);
    assert_eq!((bench.state("otto"), &bench.episodes[&subject("otto")]), (StateName::AwaitingApproval, &episode));
}

#[test]
fn an_approval_is_for_the_fault_at_hand_and_for_no_later_one() {
    for another_run in [true, false] {
        let mut bench = asking();
        bench.crash_and_certify("otto");
        let episode = bench.episodes[&subject("otto")].id;
        bench.order(OperatorOrder::Approve { episode });
        // Before anybody votes again, it is well.
        if another_run {
            bench.start("otto");
        }
        bench.pass(2 * S);
        assert_eq!(bench.state("otto"), StateName::Healthy);
        bench.crash_and_certify("otto");
        assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
    }
}

/// The page that named the episode is read half an hour later.
#[test]
fn the_number_that_an_operator_was_told_is_never_that_of_another_fault() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].id;
    bench.start("otto");
    bench.pass(1800 * S);
    bench.crash_and_certify("otto");
    assert_eq!(bench.state("otto"), StateName::AwaitingApproval);
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Refused { .. }));
}

#[test]
fn no_lone_accuser_keeps_a_number_for_another_fault() {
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
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Refused { .. }));
}

#[test]
fn who_approved_one_step_is_called_for_the_next_under_a_number_of_its_own() {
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

/// systemd starts it again after half a minute, and each time it works for two.
#[test]
fn the_number_that_an_operator_was_told_stays_good_for_a_unit_that_ends_again_and_again() {
    let mut bench = asking();
    bench.crash_and_certify("otto");
    let episode = bench.episodes[&subject("otto")].id;
    for _ in 0..5 {
        bench.tick(30 * S);
        bench.start("otto");
        bench.pass(120 * S);
        bench.crash_and_certify("otto");
    }
    assert_eq!(bench.pages, ["approval_wanted"]);
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Done(_)));
}

/// It may hang, be well and crash in turn, out of malice too. Only the newest number is good, and whoever was told an older one hears it.
#[test]
fn whatever_its_faults_are_a_human_is_called_once_an_hour_and_told_the_present_number() {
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
    assert_eq!(bench.pages, ["approval_wanted"]);
    let Answer::Refused { text, .. } = bench.order(OperatorOrder::Approve { episode: numbers[0] }) else {
        panic!("another fault was approved")
    };
    assert!(text.contains(&format!("otto (episode {})", numbers[9])), "{text}");
    assert!(matches!(bench.order(OperatorOrder::Approve { episode: numbers[9] }), Answer::Done(_)));
}

#[test]
fn an_approval_is_spent_on_no_other_fault_though_a_liar_calls_it_down_in_between() {
    let mut bench = asking();
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Done(_)));
    for _ in 0..4 * 60 {
        bench.tick(250 * MS);
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    }
    bench.crash_and_certify("otto");
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
}

#[test]
fn an_approval_holds_though_what_was_silent_has_ended_meanwhile() {
    let mut bench = asking();
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    bench.kill("otto");
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Done(_)));
    bench.accuse("otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 1);
}

/// A tick is not interrupted, and may take half an hour.
#[test]
fn an_approval_waits_for_a_running_tick_as_long_as_a_quorum_sees_the_fault() {
    let mut bench = asking();
    let challenged = |bench: &mut Bench| {
        for _ in 0..2 {
            bench.accuse("otto", FaultClass::Broken);
        }
    };
    challenged(&mut bench);
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Done(_)));
    bench.pass_saying(1800 * S, &[("otto", FaultClass::Broken)]);
    challenged(&mut bench);
    assert_eq!(bench.acts.len(), 1);
}

/// The command starts no new process, and a liar keeps what was repaired suspect.
#[test]
fn an_approval_is_for_one_repair() {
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
    // As where more vendors are, and a quorum has seen it work since.
    bench.warden.subjects.get_mut(&subject("otto")).unwrap().unjudged = None;
    broken(&mut bench);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 1));
}

/// One that lies may keep it suspect for as long as it likes.
#[test]
fn an_approval_ends_though_somebody_calls_it_down_for_ever() {
    let mut bench = asking();
    let accuse = |bench: &mut Bench| {
        bench.accuse("otto", FaultClass::Hang);
        bench.tick(200 * MS);
    };
    accuse(&mut bench);
    let episode = bench.episodes[&subject("otto")].id;
    assert!(matches!(bench.order(OperatorOrder::Approve { episode }), Answer::Done(_)));
    for _ in 0..4 * 601 {
        bench.tick(250 * MS);
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    }
    accuse(&mut bench);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::AwaitingApproval, 0));
}

/// Two operators: one upgrades k3s, the other changes keys.
#[test]
fn releasing_all_ends_no_hold_that_somebody_placed_on_one() {
    let mut bench = Bench::new();
    bench.order(OperatorOrder::Hold { subject: Some(subject("otto")), until: None });
    bench.order(OperatorOrder::Hold { subject: None, until: None });
    let Answer::Done(text) = bench.order(OperatorOrder::Release { subject: None }) else { panic!("refused") };
    assert!(text.contains("otto"), "{text}");
    assert_eq!((bench.state("otto"), bench.state("vera")), (StateName::Held, StateName::Healthy));
}

#[test]
fn releasing_all_begins_the_day_of_what_stays_held_too() {
    // One repair a day for each vendor.
    let mut bench = Bench::with(|policy| policy.node_per_day = 3);
    bench.crash_and_certify("lior");
    bench.order(OperatorOrder::Hold { subject: Some(subject("lior")), until: None });
    bench.order(OperatorOrder::Release { subject: None });
    bench.crash_and_certify("lior/agent");
    assert_eq!(bench.acts.len(), 2, "{:?}", bench.state("lior/agent"));
}

#[test]
fn nobody_is_sent_to_release_all_for_what_that_does_not_give_back() {
    let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().budget.capacity = 1);
    bench.crash_and_certify("otto");
    let release = OperatorOrder::Release { subject: Some(subject("otto")) };
    let Answer::Done(text) = bench.order(release) else { panic!("refused") };
    assert!(text.contains("repairs is spent") && !text.contains("--all"), "{text}");
}

/// Else a power loss takes back what was confirmed.
#[test]
fn an_order_is_confirmed_when_all_that_it_changed_is_on_the_disk() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.order_later(OperatorOrder::Release { subject: None });
    assert!(bench.waiting.len() > 1, "the order, and accounts");
    while !bench.waiting.is_empty() {
        assert!(bench.answers.is_empty());
        let synced = bench.waiting.remove(0);
        bench.step(synced);
    }
    assert_eq!(bench.answers.len(), 1);
}

#[test]
fn a_release_says_when_the_nodes_day_is_spent_and_releasing_all_begins_it_anew() {
    let mut bench = Bench::with(|policy| policy.node_per_day = 1);
    bench.crash_and_certify("otto");
    bench.crash_and_certify("lior");
    assert_eq!((bench.acts.len(), bench.state("lior")), (1, StateName::Held));
    let release = |subject| OperatorOrder::Release { subject };
    let Answer::Done(text) = bench.order(release(Some(subject("lior")))) else { panic!("refused") };
    assert!(text.contains("release --all"), "{text}");
    bench.order(release(None));
    bench.accuse("lior", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 2);
}
