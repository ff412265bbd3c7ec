//! Tests how the warden decides whether a repair helped, and that every episode ends.

use super::bench::*;
use super::*;

/// Makes otto's second step one that also runs on a unit that is not failed.
fn with_two_restarts() -> Bench {
    Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder[1].action = Action::Restart)
}

#[test]
fn the_ladder_advances_if_a_subject_hangs_right_after_its_crash_was_repaired() {
    let mut bench = with_two_restarts();
    bench.crash_and_certify("otto");
    bench.pass_saying(6 * S, &[("otto", FaultClass::Hang)]);
    assert_eq!(bench.state("otto"), StateName::Suspect);
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    assert_eq!(bench.acts.len(), 2);
    assert_eq!(bench.acts[1].1.rung, Rung(1));
}

#[test]
fn failing_ticks_after_a_crash_repair_start_a_new_episode() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    let crashed = bench.episodes[&subject("otto")].id;
    bench.pass_saying(6 * S, &[("otto", FaultClass::Broken)]);
    assert_eq!(bench.state("otto"), StateName::Suspect);
    assert!(bench.episodes[&subject("otto")].id > crashed, "BROKEN belongs to a new episode");
}

#[test]
fn a_crash_after_an_unconfirmed_repair_is_repaired_at_once() {
    let mut bench = Bench::new();
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    bench.tick(6 * S);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Unconfirmed, 1));
    bench.kill("otto");
    bench.accuse("otto", FaultClass::Crash);
    assert_eq!(bench.acts.len(), 2);
}

#[test]
fn an_unconfirmed_repair_does_not_replace_the_page_about_the_outage() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    for _ in 0..301 * 4 {
        bench.tick(250 * MS);
        for voter in ["otto", "lior", "vera"] {
            bench.send_verdicts(voter, &[("otto", Verdict::Unknown, None, Reason::Grace)]);
        }
    }

    assert_eq!(
        (bench.pages.as_slice(), &bench.paged().next_action),
        (["still_down"].as_slice(), &NextAction::Unconfirmed)
    );
}

/// A rollback starts no new process, so agents keep reporting BROKEN until they learn that the step ended. Those
/// verdicts must not fail the repair.
#[test]
fn outdated_broken_verdicts_just_after_a_repair_do_not_fail_it() {
    let mut bench = Bench::new();
    for _ in 0..2 {
        for voter in ["lior", "vera"] {
            bench.vote(voter, "otto", FaultClass::Broken);
        }
    }
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Settling, 1));
    bench.pass_saying(500 * MS, &[("otto", FaultClass::Broken)]);
    assert_eq!(bench.state("otto"), StateName::Settling);
    // Keep reporting BROKEN for longer than `verdict_ttl`. The repair must now count as failed.
    bench.pass_saying(S, &[("otto", FaultClass::Broken)]);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Suspect, 1));
}

/// Until a wrapper's first tick ends, agents may report it with the reason `Running`, for example if the warden
/// restarted during the repair. That verdict must not confirm the repair.
#[test]
fn a_repair_for_failing_ticks_is_not_confirmed_until_a_tick_ends() {
    for (class, reason, ends, begins_anew) in [
        (None, Reason::Running, false, false),
        (None, Reason::TickOk, true, true),
        (Some(FaultClass::Environment), Reason::Quota, true, false),
    ] {
        let mut bench = Bench::new();
        for _ in 0..2 {
            for voter in ["lior", "vera"] {
                bench.vote(voter, "otto", FaultClass::Broken);
            }
        }
        assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Settling, 1));
        let verdict = if class.is_some() { Verdict::Down } else { Verdict::Up };
        for voter in ["lior", "vera"] {
            bench.send_verdicts(voter, &[("otto", verdict, class, reason)]);
        }
        let begun_anew = !bench.warden.subject(&subject("otto")).ledger.has_tried(Rung(0));
        assert_eq!((bench.state("otto") == StateName::Healthy, begun_anew), (ends, begins_anew), "{reason}");
    }
}

/// A BROKEN repair is confirmed by the first tick after it, which may take half an hour. A brief hang during that time
/// must not count as a failed repair, or it would use up otto's only repair step.
#[test]
fn a_brief_hang_before_the_first_tick_does_not_fail_a_repair() {
    let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder.truncate(1));
    for _ in 0..2 {
        for voter in ["lior", "vera"] {
            bench.vote(voter, "otto", FaultClass::Broken);
        }
    }
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Settling, 1));
    for voter in ["lior", "vera"] {
        bench.heartbeat(voter, &[("otto", FaultClass::Hang)]);
    }
    assert_eq!(bench.state("otto"), StateName::Suspect);
    bench.tick(30 * S);
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Settling, 2), "one that stays silent is repaired");
}

#[test]
fn the_ladder_advances_if_ticks_fail_after_a_repair_even_with_a_brief_hang_in_between() {
    let mut bench = with_two_restarts();
    let broken = |bench: &mut Bench| {
        for _ in 0..2 {
            bench.accuse("otto", FaultClass::Broken);
        }
    };
    broken(&mut bench);
    for voter in ["lior", "vera"] {
        bench.heartbeat(voter, &[("otto", FaultClass::Hang)]);
    }
    // Report UNKNOWN for 10 s, as agents do while otto's first tick after the repair runs.
    for _ in 0..40 {
        bench.tick(250 * MS);
        for voter in ["lior", "vera"] {
            bench.send_verdicts(voter, &[("otto", Verdict::Unknown, Some(FaultClass::Unknown), Reason::Grace)]);
        }
    }
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Healthy, 1));
    broken(&mut bench);
    broken(&mut bench);
    assert_eq!((bench.acts.len(), bench.acts[1].1.rung), (2, Rung(1)));
}

/// Otto's only repair step fails and otto is held. After the operator releases otto, that step must be available again.
#[test]
fn a_release_resets_the_ladder_even_after_a_brief_hang() {
    let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder.truncate(1));
    let broken = |bench: &mut Bench| {
        for _ in 0..2 {
            bench.accuse("otto", FaultClass::Broken);
        }
    };
    let silent = |bench: &mut Bench| {
        for voter in ["lior", "vera"] {
            bench.heartbeat(voter, &[("otto", FaultClass::Hang)]);
        }
        bench.tick(30 * S);
    };

    broken(&mut bench);
    silent(&mut bench);
    broken(&mut bench);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Held, 1));

    bench.order(OperatorOrder::Release { subject: Some(subject("otto")) });
    broken(&mut bench);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Settling, 2));

    silent(&mut bench);
    // `pass` makes the agents report a successful tick. That must confirm the repair and reset the ladder, although it
    // comes after the hang.
    bench.pass(S);
    assert!(!bench.warden.subject(&subject("otto")).ledger.has_tried(Rung(0)));

    broken(&mut bench);
    assert_eq!(bench.acts.len(), 3);
}

#[test]
fn a_subject_that_stays_broken_gets_every_step_and_is_then_held_with_a_page() {
    let mut bench = with_two_restarts();
    for _ in 0..12 {
        for _ in 0..2 {
            for voter in ["lior", "vera"] {
                if bench.state("otto") != StateName::Held {
                    bench.vote(voter, "otto", FaultClass::Broken);
                }
            }
        }
        bench.pass_saying(2 * S, &[("otto", FaultClass::Broken)]);
    }
    assert_eq!(bench.state("otto"), StateName::Held);
    assert_eq!(bench.acts.len(), 2, "two restarts, then a page");
    assert!(bench.pages.contains(&"ladder_spent"));
    // Pausing otto's repairs does not block the repair of vera.
    bench.crash_and_certify("vera");
    assert_eq!(bench.acts.len(), 3);
}

/// A subject that is held after failed repairs can recover by itself, for example when an outage ends. Its next fault
/// must then be repaired.
#[test]
fn a_held_subject_is_repaired_again_after_ten_seconds_of_health() {
    let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder.truncate(1));
    bench.crash_and_certify("otto");
    bench.kill("otto");
    bench.tick(S);
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.pass_saying(30 * S, &[("otto", FaultClass::Crash)]);
    assert_eq!(bench.state("otto"), StateName::Held, "it is down");
    bench.start("otto");
    bench.pass(9 * S);
    assert_eq!(bench.state("otto"), StateName::Held);
    bench.pass(2 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
    bench.crash_and_certify("otto");
    assert_eq!(bench.acts.len(), 2);
    let called = |bench: &Bench| bench.pages.iter().filter(|cause| **cause == "ladder_spent").count();
    let before = called(&bench);
    bench.kill("otto");
    bench.tick(S);
    assert_eq!((bench.state("otto"), called(&bench)), (StateName::Held, before + 1));
}

/// The operator must hear that a released subject needs a person again. A retry needs none, so it is no news.
#[test]
fn a_failure_after_a_release_pages_again_if_nothing_is_left_to_try() {
    let run = Action::Run { argv: vec!["/usr/local/bin/fix".into()], limit: S };
    for (action, pages) in [(run, [1, 2, 3]), (Action::Restart, [1, 1, 1])] {
        let ladder = vec![RungPolicy { action, consent: Consent::Quorum }];
        let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder = ladder);
        for pages in pages {
            bench.order(OperatorOrder::Release { subject: Some(subject("otto")) });
            bench.crash_and_certify("otto");
            bench.kill("otto");
            bench.pass_saying(11 * S, &[("otto", FaultClass::Crash)]);
            assert_eq!((bench.state("otto"), bench.pages.clone()), (StateName::Held, vec!["ladder_spent"; pages]));
        }
    }
}

#[test]
fn repairs_pause_if_a_subject_crashes_before_any_agent_confirms_its_last_repair_step() {
    let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder.truncate(1));
    bench.crash_and_certify("otto");
    assert_eq!(bench.acts.len(), 1);
    // Let the recovery time pass without any verdict from the agents.
    bench.tick(6 * S);
    assert_eq!(bench.state("otto"), StateName::Unconfirmed);
    bench.kill("otto");
    bench.tick(MS);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Held, 1));
    assert!(bench.pages.contains(&"ladder_spent"));
}

#[test]
fn a_verdict_on_an_earlier_invocation_does_not_confirm_a_repair() {
    let mut bench = Bench::new();
    let earlier = bench.units[&subject("otto")].incarnation;
    bench.crash_and_certify("otto");
    let names: Vec<_> = bench.policy.subjects.keys().cloned().collect();
    for _ in 0..24 {
        bench.tick(250 * MS);
        for voter in ["lior", "vera"] {
            let mut words: Vec<_> = names.iter().map(|name| bench.attestation(name.as_str(), None)).collect();
            let about_otto =
                words.iter_mut().find(|word| word.subject == subject("otto")).expect("a verdict on each subject");
            about_otto.incarnation = earlier;
            bench.beat(voter, words, Vec::new());
        }
    }
    assert_eq!(bench.state("otto"), StateName::Unconfirmed);
    bench.pass(S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

#[test]
fn a_restarted_k3s_gets_its_full_recovery_time_before_another_repair_step_runs() {
    let mut bench = Bench::with(|policy| {
        let k3s = SubjectPolicy {
            kind: SubjectKind::K3s,
            vendor: None,
            unit: "k3s.service".into(),
            budget: Policy::K3S_BUDGET,
            ..policy.subjects[&subject("otto")].clone()
        };
        policy.subjects.insert(subject("k3s"), k3s);
    });
    for _ in 0..2 {
        for voter in ["lior", "vera"] {
            bench.vote(voter, "k3s", FaultClass::Broken);
        }
    }
    assert_eq!(bench.acts.len(), 1);
    bench.pass_saying(170 * S, &[("k3s", FaultClass::Broken)]);
    assert_eq!(bench.state("k3s"), StateName::Settling);
    bench.pass_saying(11 * S, &[("k3s", FaultClass::Broken)]);
    assert_eq!(bench.state("k3s"), StateName::Suspect);
    assert_eq!(bench.warden.subject(&subject("k3s")).episode.rung, Rung(1));
}

#[test]
fn a_repair_without_verdicts_ends_as_unconfirmed_and_is_not_repeated() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    // Let time pass without any verdict from the agents.
    bench.tick(6 * S);
    assert_eq!(bench.state("otto"), StateName::Unconfirmed);
    bench.tick(16 * 60 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[1].outcome, Some(ActionOutcome::Unconfirmed));
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_subject_returns_to_healthy_when_votes_expire_without_a_quorum() {
    let mut bench = Bench::new();
    bench.vote("lior", "otto", FaultClass::Crash);
    bench.tick(S);
    bench.vote("vera", "otto", FaultClass::Hang);
    for _ in 0..10 {
        if bench.state("otto") == StateName::Healthy {
            return;
        }
        let due = bench.warden.next_deadline().expect("a deadline while it is suspected");
        bench.tick(due.saturating_since(bench.now));
    }
    panic!("{} after ten deadlines", bench.state("otto"));
}

#[test]
fn an_environment_fault_pages_once_and_restarts_nothing() {
    let mut bench = Bench::new();
    bench.heartbeat("lior", &[("otto", FaultClass::Environment)]);
    assert!(bench.pages.is_empty(), "one agent cannot cause a page");
    bench.pass_saying(10 * S, &[("otto", FaultClass::Environment)]);
    assert_eq!(bench.pages, ["environment"]);
    assert!(bench.acts.is_empty());
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

#[test]
fn a_vendor_confirms_the_repair_of_its_own_persona_only_together_with_another() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    bench.tick(4900 * MS);
    bench.heartbeat("otto", &[]);
    bench.tick(200 * MS);
    assert_eq!(bench.state("otto"), StateName::Unconfirmed);

    bench.heartbeat("vera", &[]);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

#[test]
fn one_down_verdict_does_not_advance_the_ladder() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    bench.tick(4900 * MS);
    bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    bench.tick(200 * MS);
    assert_eq!(bench.state("otto"), StateName::Unconfirmed);
    assert_eq!(bench.warden.subject(&subject("otto")).episode.rung, Rung(0));
}

/// One agent votes for a repair, but no quorum forms. The second agent either disagrees, or reports the fault but never
/// votes.
#[test]
fn a_lasting_fault_without_a_quorum_pages_and_is_not_repaired() {
    for withholds in [false, true] {
        let mut bench = Bench::new();
        bench.kill("otto");
        let pass = |bench: &mut Bench, seconds| {
            for _ in 0..4 * seconds {
                bench.tick(250 * MS);
                bench.vote("lior", "otto", FaultClass::Crash);
                let says: &[_] = if withholds { &[("otto", FaultClass::Crash)] } else { &[] };
                bench.heartbeat("vera", says);
            }
        };
        pass(&mut bench, 59);
        assert_eq!((bench.state("otto"), bench.pages.as_slice()), (StateName::Suspect, [].as_slice()));
        pass(&mut bench, 120);
        assert_eq!((bench.acts.len(), bench.pages.as_slice()), (0, ["no_quorum"].as_slice()));
    }
}

/// systemd restarts otto every 30 s, and otto exits at once each time. The short healthy gaps must not prevent the
/// page.
#[test]
fn the_operator_is_paged_about_a_crash_loop_that_no_quorum_votes_on() {
    let mut bench = Bench::new();
    for _ in 0..10 {
        bench.kill("otto");
        for _ in 0..30 {
            bench.vote("lior", "otto", FaultClass::Crash);
            bench.heartbeat("vera", &[]);
            bench.tick(S);
        }
        bench.start("otto");
        bench.tick(S);
    }
    assert_eq!((bench.acts.len(), bench.pages.as_slice()), (0, ["no_quorum"].as_slice()));
}

/// otto's agent answers the warden but not the other agents. An agent may do this if it is malicious or has a different
/// roster.
#[test]
fn a_subject_that_answers_only_the_warden_pages_and_is_not_restarted() {
    let mut bench = Bench::new();
    for _ in 0..4 * 90 {
        bench.tick(250 * MS);
        for voter in ["lior", "vera"] {
            bench.heartbeat(voter, &[("otto/agent", FaultClass::Hang)]);
        }
        bench.accuse("otto/agent", FaultClass::Hang);
        for (pid, nonce) in std::mem::take(&mut bench.challenges) {
            bench.step(WardenInput::ChallengeAnswered { pid, nonce });
        }
    }
    assert_eq!((bench.acts.len(), bench.pages.as_slice()), (0, ["unheard"].as_slice()));
}

/// On a busy node, otto is often reported as hung but answers each challenge and then recovers.
#[test]
fn an_occasionally_slow_subject_that_answers_does_not_page() {
    let mut bench = Bench::new();
    for _ in 0..100 {
        for _ in 0..3 {
            bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
            bench.tick(250 * MS);
        }
        bench.accuse("otto", FaultClass::Hang);
        let (pid, nonce) = bench.challenges.pop().expect("it is asked");
        bench.step(WardenInput::ChallengeAnswered { pid, nonce });
        bench.pass(5 * S);
    }
    assert!(bench.pages.is_empty(), "{:?}", bench.pages);
}

/// Lior keeps reporting otto as hung. Vera agrees only briefly, and otto then answers the challenge. The page must be
/// `no_quorum`.
#[test]
fn a_fault_that_only_one_agent_keeps_reporting_pages_as_no_quorum() {
    let mut bench = Bench::new();
    let one_alone = |bench: &mut Bench, seconds| {
        for _ in 0..4 * seconds {
            bench.tick(250 * MS);
            bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
            bench.heartbeat("vera", &[]);
        }
    };
    for _ in 0..5 {
        one_alone(&mut bench, 30);
        for voter in ["lior", "vera"] {
            bench.heartbeat(voter, &[("otto", FaultClass::Hang)]);
        }
        bench.accuse("otto", FaultClass::Hang);
        let (pid, nonce) = bench.challenges.pop().expect("it is asked");
        bench.step(WardenInput::ChallengeAnswered { pid, nonce });
        bench.heartbeat("lior", &[("otto", FaultClass::Hang)]);
    }
    assert_eq!(bench.pages, ["no_quorum"]);
}

/// One voter is absent for 90 s, which causes a `no_quorum` page. The repair is then aborted once, as during a systemd
/// daemon-reload. The abort must not cause a second page.
#[test]
fn one_aborted_repair_does_not_page() {
    let mut bench = Bench::new();
    bench.acts_return = false;
    bench.on_act = |_, _| {};
    bench.kill("otto");
    let says = [("otto", FaultClass::Crash)];
    for _ in 0..4 * 90 {
        bench.tick(250 * MS);
        bench.heartbeat("lior", &says);
    }
    assert_eq!(bench.pages, ["no_quorum"]);
    bench.heartbeat("vera", &says);
    bench.accuse("otto", FaultClass::Crash);
    let attempt = bench.acts[0].1;
    let result = Err(ActionError::Untouched("its unit was not seen".into()));
    bench.step(WardenInput::Acted { attempt, result, output: String::new() });
    for voter in ["lior", "vera"] {
        bench.heartbeat(voter, &says);
    }
    assert_eq!(bench.pages, ["no_quorum"]);
}

/// Every repair is refused, as systemd does for a unit that may only be started as a dependency.
#[test]
fn the_operator_is_paged_if_repairs_are_aborted_repeatedly() {
    let mut bench = Bench::new();
    bench.acts_return = false;
    bench.on_act = |_, _| {};
    bench.kill("otto");
    let mut refused = 0;
    for _ in 0..900 {
        bench.tick(S);
        for voter in ["lior", "vera"] {
            bench.heartbeat(voter, &[("otto", FaultClass::Crash)]);
        }
        bench.accuse("otto", FaultClass::Crash);
        if bench.acts.len() > refused {
            let attempt = bench.acts[refused].1;
            refused += 1;
            let result = Err(ActionError::Untouched("it may be requested by dependency only".into()));
            bench.step(WardenInput::Acted { attempt, result, output: String::new() });
        }
    }
    assert!(refused > 3, "{refused}");
    assert_eq!(bench.pages, ["aborted"]);
}

/// otto has crashed, but one vendor reports BROKEN instead, so neither class has a quorum. The `no_quorum` page comes
/// much later for BROKEN than for a crash. The single BROKEN report must not delay it.
#[test]
fn one_vendor_cannot_suppress_the_no_quorum_page() {
    let mut bench = Bench::new();
    bench.kill("otto");
    for _ in 0..4 * 180 {
        bench.tick(250 * MS);
        bench.vote("lior", "otto", FaultClass::Crash);
        bench.heartbeat("lior", &[("otto", FaultClass::Crash)]);
        bench.heartbeat("vera", &[("otto", FaultClass::Broken)]);
    }
    assert_eq!(bench.pages, ["no_quorum"]);
}

#[test]
fn the_no_quorum_page_is_not_sent_when_most_subjects_are_reported_down() {
    let mut bench = Bench::new();
    let all = ["otto", "otto/agent", "lior", "lior/agent", "vera", "vera/agent"];
    for _ in 0..141 {
        for (voter, _) in PERSONAS {
            bench.heartbeat(voter, &all.map(|name| (name, FaultClass::Hang)));
        }
        all.iter().for_each(|name| bench.accuse(name, FaultClass::Hang));
        bench.tick(500 * MS);
    }
    assert!(bench.warden.facts().is_mass_accused && !bench.pages.contains(&"no_quorum"), "{:?}", bench.pages);
}

/// A quorum keeps forming but no repair runs, because the process is blocked on disk or the node is in observe mode.
#[test]
fn the_no_quorum_page_is_not_sent_while_a_quorum_exists() {
    for mode in [Mode::Observe, Mode::Act] {
        let mut bench = Bench::with(|policy| policy.mode = mode);
        bench.cpu = Some(CpuReading { standing: SchedulerState::Blocked, ran: Duration::ZERO, waited: Duration::ZERO });
        for _ in 0..60 {
            for _ in 0..16 {
                bench.accuse("otto", FaultClass::Hang);
                bench.tick(250 * MS);
            }
            bench.pass(4 * S);
        }
        assert!(!bench.pages.contains(&"no_quorum"), "{:?}", bench.pages);
    }
    let mut bench = Bench::with(|policy| policy.mode = Mode::Observe);
    for _ in 0..40 {
        bench.kill("otto");
        for _ in 0..29 {
            bench.accuse("otto", FaultClass::Crash);
            bench.tick(S);
        }
        bench.start("otto");
        bench.tick(S);
    }
    assert!(!bench.pages.contains(&"no_quorum"), "{:?}", bench.pages);
}

#[test]
fn a_crash_during_a_long_tick_is_repaired_without_a_page() {
    let mut bench = Bench::new();
    bench.pass_saying(300 * S, &[("otto", FaultClass::Broken)]);
    bench.crash_and_certify("otto");
    assert_eq!((bench.acts.len(), bench.pages.as_slice()), (1, [].as_slice()));
}

/// This matters because every `systemctl daemon-reload` makes unit states briefly unreadable.
#[test]
fn a_briefly_unreadable_unit_state_does_not_interrupt_the_subjects_healthy_time() {
    for blind in 0..3 {
        let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder.truncate(1));
        bench.crash_and_certify("otto");
        for (at, by) in [6 * S, 60 * S, 16 * 60 * S].into_iter().enumerate() {
            let seen = Some(bench.units[&subject("otto")]);
            let mut see = |state| bench.step(WardenInput::UnitChanged { subject: subject("otto"), state });
            if at == blind {
                see(None);
            }
            bench.tick(by);
            bench.step(WardenInput::UnitChanged { subject: subject("otto"), state: seen });
        }
        assert_eq!(bench.state("otto"), StateName::Healthy, "{blind}");
    }
}

/// Pages must repeat, because one can be lost if the warden restarts or the pager stays unreachable through all
/// retries.
#[test]
fn a_lasting_problem_pages_repeatedly_until_the_operator_holds_or_stops_the_subject() {
    let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder.truncate(1));
    let calls = |bench: &Bench| bench.pages.iter().filter(|cause| **cause == "ladder_spent").count();
    bench.crash_and_certify("otto");
    bench.kill("otto");
    bench.tick(S);
    let interval = bench.policy.timing.page_interval;
    bench.tick(interval - S * 2);
    assert_eq!(calls(&bench), 1);
    bench.tick(S);
    assert_eq!(calls(&bench), 2);
    let recovered =
        RecoveredJournal { ledgers: bench.ledgers(), instance: WardenInstance(1), ..RecoveredJournal::default() };
    let mut bench = Bench::recovered(Policy::clone(&bench.policy), recovered);
    assert_eq!((bench.state("otto"), calls(&bench)), (StateName::Held, 0), "it may be working again");
    bench.kill("otto");
    assert_eq!(calls(&bench), 1);
    bench.set("otto", |unit| unit.stop_requested = true);
    bench.tick(interval * 2);
    assert_eq!(calls(&bench), 1, "the operator stopped it");
    bench.order(OperatorOrder::Hold { subject: Some(subject("otto")), until: None });
    bench.set("otto", |unit| unit.stop_requested = false);
    bench.tick(interval * 2);
    assert_eq!(calls(&bench), 1, "the operator holds it");
}

fn held_for_failing_ticks() -> Bench {
    let mut bench = Bench::with(|policy| policy.subjects.get_mut(&subject("otto")).unwrap().ladder.truncate(1));
    for _ in 0..2 {
        bench.accuse("otto", FaultClass::Broken);
    }
    bench.pass_saying(2 * S, &[("otto", FaultClass::Broken)]);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Held, 1));
    bench
}

#[test]
fn repairs_of_a_held_persona_resume_once_a_quorum_reports_successful_ticks() {
    let mut bench = held_for_failing_ticks();
    bench.heartbeat("otto", &[]);
    assert_eq!(bench.state("otto"), StateName::Held, "one vendor is no quorum");
    bench.heartbeat("lior", &[]);
    bench.heartbeat("vera", &[]);
    assert_eq!(bench.state("otto"), StateName::Healthy);
    bench.crash_and_certify("otto");
    assert_eq!(bench.acts.len(), 2);
    let otto = bench.warden.subject(&subject("otto"));
    assert_eq!(otto.ledger.tokens, otto.policy.budget.capacity - 2);
}

#[test]
fn successful_ticks_end_a_personas_hold_even_after_a_warden_restart() {
    let before = held_for_failing_ticks();
    let recovered = RecoveredJournal {
        ledgers: before.ledgers(),
        receipts: vec![before.last_receipt().1],
        ..RecoveredJournal::default()
    };
    let mut bench = Bench::recovered(Policy::clone(&before.policy), recovered);
    bench.pass(S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}
