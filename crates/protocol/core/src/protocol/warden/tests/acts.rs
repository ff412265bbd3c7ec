//! Tests that a repair runs at most once and only on the unit invocation that was voted on, and that concurrent repairs
//! are limited.

use super::bench::*;
use super::*;

#[test]
fn a_crash_seen_by_two_vendors_is_repaired_once_with_one_intent_and_one_outcome() {
    let mut bench = Bench::new();
    bench.crash_and_certify("otto");
    assert_eq!(bench.acts.len(), 1);
    assert_eq!(bench.state("otto"), StateName::Settling);
    bench.pass(6 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
    assert_eq!((bench.receipts(ReceiptKind::Intent).len(), bench.receipts(ReceiptKind::Outcome).len()), (1, 1));
    let certificate = bench.receipts(ReceiptKind::Intent)[0].certificate.clone().unwrap();
    assert_eq!((certificate.votes.len(), certificate.sessions.len()), (2, 2));
}

#[test]
fn a_repair_does_not_start_before_its_intent_record_is_on_disk() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.crash_and_certify("otto");
    assert_eq!(bench.receipts(ReceiptKind::Intent).len(), 1);
    bench.tick(S);
    assert!(bench.acts.is_empty());
    // Sync every record except INTENT. The warden must not yet reread the unit's state, which is its last step before
    // the repair.
    let last = bench.waiting.pop().expect("INTENT waits for the disk");
    bench.sync();
    assert!(bench.waiting.is_empty(), "the final check has not started: {:?}", bench.waiting);
    bench.waiting.push(last);
    bench.unstall();
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_repair_is_aborted_if_the_unit_changes_just_before_it_starts() {
    type Change = fn(&mut UnitState);
    let runs: Change = |unit| (unit.activity, unit.main_pid) = (Activity::Active, Some(77));
    let queued: Change = |unit| unit.job_pending = true;
    for (class, change, detail) in
        [(FaultClass::Crash, runs, "state_changed"), (FaultClass::Hang, queued, "job_pending")]
    {
        let mut bench = Bench::new();
        if class == FaultClass::Crash {
            bench.kill("otto");
        }
        bench.stalled = true;
        bench.accuse("otto", class);
        bench.tick(200 * MS);
        assert_eq!(bench.state("otto"), StateName::Acting, "{detail}");
        bench.set("otto", change);
        bench.unstall();
        assert!(bench.acts.is_empty(), "{detail}");
        assert_eq!(bench.receipts(ReceiptKind::Abort)[0].detail, detail);
    }
}

#[test]
fn a_repair_is_aborted_if_the_units_state_is_unreadable_just_before_it_starts() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.crash_and_certify("otto");
    bench.units.remove(&subject("otto"));
    bench.unstall();
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::Abort)[0].detail, "unit_unseen");
}

#[test]
fn a_repair_is_aborted_if_systemd_reports_the_units_state_too_late() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.crash_and_certify("otto");
    bench.sync();
    // Move the clock to the deadline without firing the warden's timer, then deliver systemd's answer. The repair must
    // be aborted even though no timeout has fired.
    bench.now = bench.now + bench.policy.timing.act_timeout;
    bench.unstall();
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::Abort)[0].detail, "too_late");
}

#[test]
fn a_hang_repair_ends_only_when_a_new_process_appears() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    assert_eq!((bench.acts.len(), bench.state("otto")), (1, StateName::Acting));
    assert!(bench.receipts(ReceiptKind::Outcome).is_empty());
    bench.start("otto");
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Ok));
}

#[test]
fn a_queued_repair_is_cancelled_if_the_unit_recovers() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    bench.crash_and_certify("vera");
    assert_eq!((bench.acts.len(), bench.state("vera")), (1, StateName::Certified));
    bench.set("vera", |unit| (unit.activity, unit.main_pid) = (Activity::Active, Some(77)));
    assert_eq!(bench.state("vera"), StateName::Suspect);
}

#[test]
fn a_repair_is_aborted_and_stops_blocking_others_if_systemd_never_reports_the_units_state() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.crash_and_certify("otto");
    bench.sync();
    bench.tick(11 * S);
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::Abort)[0].detail, "too_late");
    bench.unstall();
    assert!(bench.acts.is_empty());
}

#[test]
fn a_unit_that_came_back_by_itself_is_left_alone() {
    let mut bench = Bench::new();
    bench.stalled = true;
    bench.crash_and_certify("otto");
    bench.start("otto");
    bench.unstall();
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::Abort)[0].detail, "other_incarnation");
    bench.pass(3 * S);
    assert_eq!(bench.state("otto"), StateName::Healthy);
}

/// Cool-downs are disabled here, so that the test can try more repairs than the budget holds.
#[test]
fn an_unreachable_executor_pages_and_spends_no_budget() {
    let mut bench = Bench::with(|policy| [policy.timing.cool_down, policy.timing.cool_down_max] = [Duration::ZERO; 2]);
    bench.on_act = |_, _| {};
    bench.acts_return = false;
    let tokens = |bench: &Bench| bench.warden.subject(&subject("otto")).ledger.tokens;
    let full = tokens(&bench);
    bench.crash_and_certify("otto");
    for tries in 1..=2 * full as usize {
        assert_eq!(bench.acts.len(), tries, "{:?}", bench.state("otto"));
        let attempt = bench.acts[tries - 1].1;
        let result = Err(ActionError::NotAsked("the executor is unreachable".to_owned()));
        // Delay the disk sync until the warden has handled the executor's error.
        bench.stalled = true;
        bench.step(WardenInput::Acted { attempt, result, output: String::new() });
        bench.unstall();
        assert_eq!(tokens(&bench), full, "nothing was done");
        bench.accuse("otto", FaultClass::Crash);
        assert_eq!(bench.acts.len(), tries, "no immediate retry, because each attempt is journaled");
        bench.tick(S);
    }
    assert_eq!(bench.pages.iter().filter(|cause| **cause == "not_asked").count(), 1, "{:?}", bench.pages);
    assert!(!bench.pages.contains(&"budget_spent"));
}

#[test]
fn an_outdated_pre_repair_read_does_not_overwrite_a_newer_unit_state() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.acts_return = false;
    bench.stalled = true;
    bench.crash_and_certify("otto");
    bench.sync();
    bench.set("otto", |unit| unit.stop_requested = true);
    // The warden re-read the unit just before the operator stopped it. Deliver that stale result now. It must not
    // overwrite the newer, stopped state.
    bench.unstall();
    let attempt = bench.acts[0].1;
    let result = Err(ActionError::Untouched("a job is queued".to_owned()));
    bench.step(WardenInput::Acted { attempt, result, output: String::new() });
    bench.tick(MS);
    assert_eq!(bench.state("otto"), StateName::Operator, "systemd's newest state counts");
}

#[test]
fn an_operator_stop_just_before_a_repair_aborts_it_and_leaves_the_step_untried() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.acts_return = false;
    bench.crash_and_certify("otto");
    let attempt = bench.acts[0].1;
    bench.set("otto", |unit| unit.stop_requested = true);
    let why = "otto.service is the operator's (stopped)".to_owned();
    bench.step(WardenInput::Acted { attempt, result: Err(ActionError::Untouched(why.clone())), output: String::new() });
    bench.tick(MS);
    assert_eq!(bench.state("otto"), StateName::Operator);
    assert_eq!(bench.receipts(ReceiptKind::Abort)[0].detail, why);
    assert_eq!(bench.receipts(ReceiptKind::Outcome).len(), 0);
    assert_eq!(bench.episodes[&subject("otto")].rung, Rung(0));
}

#[test]
fn a_restart_that_starts_no_process_stops_blocking_other_repairs_after_act_timeout() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    bench.pass_saying(9 * S, &[("otto", FaultClass::Crash)]);
    bench.crash_and_certify("vera");
    assert_eq!(bench.acts.len(), 1);
    bench.tick(S);
    assert_eq!(bench.acts.len(), 2);
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Failed));
}

#[test]
fn a_slow_repair_command_keeps_running_but_stops_blocking_other_repairs_after_act_timeout() {
    let argv = vec!["/usr/bin/reinstall".into()];
    let mut bench = Bench::with(|policy| {
        let otto = policy.subjects.get_mut(&subject("otto")).unwrap();
        otto.ladder[0].action = Action::Run { argv, limit: 60 * S };
    });
    bench.on_act = |_, _| {};
    bench.acts_return = false;
    bench.crash_and_certify("otto");
    bench.pass_saying(11 * S, &[("otto", FaultClass::Crash)]);
    assert_eq!(bench.state("otto"), StateName::Acting);
    bench.crash_and_certify("vera");
    assert_eq!(bench.acts.len(), 2, "the slot is free after act_timeout");
    let attempt = bench.acts[0].1;
    let output = "reinstalled".to_owned();
    bench.step(WardenInput::Acted { attempt, result: Ok(()), output });
    assert_eq!(bench.state("otto"), StateName::Acting, "the crashed unit has yet to start");
    bench.start("otto");
    let outcome = bench.receipts(ReceiptKind::Outcome).into_iter().find(|receipt| receipt.subject == subject("otto"));
    let outcome = outcome.expect("an OUTCOME of otto's");
    assert_eq!((outcome.outcome, outcome.detail.as_str()), (Some(ActionOutcome::Ok), "reinstalled"));
}

#[test]
fn three_crashed_personas_are_repaired_one_at_a_time() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    for name in ["otto", "lior", "vera"] {
        bench.kill(name);
    }
    for name in ["otto", "lior", "vera"] {
        bench.accuse(name, FaultClass::Crash);
    }
    let order: Vec<_> = bench.acts.iter().map(|(name, ..)| name.to_string()).collect();
    assert_eq!(order, ["otto"], "the others wait for the slot");
    bench.start("otto");
    assert_eq!(bench.acts.len(), 2, "running gives the slot back");
    bench.start("lior");
    bench.start("vera");
    assert_eq!(bench.acts.len(), 3);
}

#[test]
fn waiting_repairs_run_in_the_order_of_their_faults() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    for name in ["otto", "vera", "lior"] {
        bench.crash_and_certify(name);
    }
    bench.start("otto");

    let order: Vec<_> = bench.acts.iter().map(|(name, ..)| name.to_string()).collect();
    assert_eq!(order, ["otto", "vera"]);
}

#[test]
fn a_repair_does_not_end_before_its_outcome_is_on_disk() {
    let mut bench = Bench::new();
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    bench.stalled = true;
    bench.start("otto");
    assert_eq!(bench.receipts(ReceiptKind::Outcome).len(), 1);

    assert!(bench.warden.kernel.start_round_after_step(&subject("otto")).is_none());
    bench.unstall();
    assert_eq!(bench.state("otto"), StateName::Settling);
}

#[test]
fn a_subject_in_cool_down_does_not_block_its_vendors_other_subjects() {
    let mut bench = Bench::new();
    for _ in 0..4 {
        bench.crash_and_certify("otto");
        bench.pass(6 * S);
    }
    assert_eq!(bench.acts.len(), 4);
    bench.crash_and_certify("otto");
    assert_eq!((bench.acts.len(), bench.state("otto")), (4, StateName::Certified), "it cools down for 2 s more");
    bench.crash_and_certify("otto/agent");
    assert_eq!(bench.acts.len(), 5);
}

#[test]
fn observe_mode_records_the_repair_once_and_changes_nothing() {
    let mut bench = Bench::with(|policy| policy.mode = Mode::Observe);
    for _ in 0..5 {
        bench.crash_and_certify("otto");
        bench.pass_saying(6 * S, &[("otto", FaultClass::Crash)]);
    }
    assert!(bench.acts.is_empty());
    assert_eq!(bench.receipts(ReceiptKind::WouldAct).len(), 1);
    assert_eq!(bench.warden.subject(&subject("otto")).ledger.tokens, 5);
    assert_ne!(bench.state("otto"), StateName::Held);
}

/// systemd restarts a failing unit twice a minute for an hour. The cool-down must limit the number of WOULD_ACT
/// receipts.
#[test]
fn observe_mode_records_no_more_often_than_act_mode_would_repair() {
    let mut bench = Bench::with(|policy| policy.mode = Mode::Observe);
    for _ in 0..120 {
        bench.crash_and_certify("otto");
        bench.tick(30 * S);
        bench.start("otto");
    }
    let written = bench.receipts(ReceiptKind::WouldAct).len();
    assert!((10..=20).contains(&written), "{written} in an hour, of {} bytes", bench.last_receipt().1.payload.len());
}

#[test]
fn observe_mode_records_each_fault_class_once_per_unit_invocation() {
    let mut bench = Bench::with(|policy| policy.mode = Mode::Observe);
    for _ in 0..3 {
        for class in [FaultClass::Hang, FaultClass::Broken] {
            for _ in 0..2 {
                bench.accuse("otto", class);
            }
            bench.tick(200 * MS);
            bench.pass(6 * S);
        }
    }
    assert_eq!(bench.receipts(ReceiptKind::WouldAct).len(), 2);
}

/// A repair step that runs a command does not start the crashed wrapper. systemd does that, up to 30 s later, and the
/// repair must not count as failed meanwhile.
#[test]
fn a_command_step_for_a_crash_waits_for_the_unit_to_start_again() {
    let mut bench = Bench::with(|policy| {
        let otto = policy.subjects.get_mut(&subject("otto")).unwrap();
        otto.ladder.truncate(1);
        otto.ladder[0].action = Action::Run { argv: vec!["/usr/bin/reinstall".into()], limit: 60 * S };
    });
    bench.on_act = |_, _| {};
    bench.crash_and_certify("otto");
    bench.pass_saying(25 * S, &[("otto", FaultClass::Crash)]);
    assert_eq!((bench.state("otto"), bench.acts.len()), (StateName::Acting, 1));
    bench.start("otto");
    bench.pass(6 * S);
    assert_eq!((bench.state("otto"), bench.pages.as_slice()), (StateName::Healthy, [].as_slice()));
}

#[test]
fn a_step_that_stops_the_unit_pages_the_operator() {
    let mut bench = Bench::with(|policy| {
        policy.subjects.get_mut(&subject("otto")).unwrap().ladder[0].action = Action::Stop;
    });
    bench.on_act = |bench, name| {
        bench.set(name.as_str(), |unit| {
            unit.activity = Activity::Inactive;
            unit.main_pid = None;
            unit.stop_requested = true;
        });
    };
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    assert_eq!((bench.state("otto"), bench.pages.as_slice()), (StateName::Operator, ["left_stopped"].as_slice()));
}

#[test]
fn the_ladder_advances_if_the_unit_exits_right_after_a_repair_command() {
    let mut bench = Bench::with(|policy| {
        let argv = vec!["/usr/bin/reinstall".into()];
        policy.subjects.get_mut(&subject("otto")).unwrap().ladder[0].action = Action::Run { argv, limit: 600 * S };
    });
    bench.on_act = |_, _| {};
    bench.acts_return = false;
    bench.crash_and_certify("otto");
    bench.start("otto");
    assert_eq!(bench.receipts(ReceiptKind::Outcome), [], "the command is still running");
    bench.kill("otto");
    let attempt = bench.acts[0].1;
    bench.step(WardenInput::Acted { attempt, result: Ok(()), output: String::new() });
    assert_eq!(
        (bench.warden.subject(&subject("otto")).episode.rung, bench.receipts(ReceiptKind::Outcome).len()),
        (Rung(1), 1)
    );
}

#[test]
fn a_failed_start_is_recorded_as_a_failed_repair() {
    let mut bench = Bench::new();
    bench.acts_return = false;
    bench.on_act = |bench, name| {
        bench.set(name.as_str(), |unit| {
            unit.incarnation.invocation = InvocationId([99; 16]);
            unit.last_exit = LastExit::Code(203);
        });
    };
    bench.crash_and_certify("otto");
    let attempt = bench.acts[0].1;
    let result = Err(ActionError::Failed("no such program".into()));
    bench.step(WardenInput::Acted { attempt, result, output: String::new() });
    let outcome = &bench.receipts(ReceiptKind::Outcome)[0];
    assert_eq!((outcome.outcome, outcome.detail.as_str()), (Some(ActionOutcome::Failed), "no such program"));
}

/// Returns a bench in which the executor has reported a successful restart. The warden has seen the unit's new
/// invocation ID, but the unit is not running yet.
fn restart_reported_before_it_is_seen() -> Bench {
    let mut bench = Bench::new();
    bench.acts_return = false;
    bench.on_act = |bench, name| {
        bench.set(name.as_str(), |unit| {
            unit.incarnation.invocation = InvocationId([99; 16]);
            unit.activity = Activity::Inactive;
            unit.job_pending = true;
        });
    };
    bench.crash_and_certify("otto");
    bench.step(WardenInput::Acted { attempt: bench.acts[0].1, result: Ok(()), output: String::new() });
    bench
}

#[test]
fn a_restart_does_not_count_as_failed_while_its_job_is_pending() {
    let mut bench = restart_reported_before_it_is_seen();
    bench.set("otto", |unit| (unit.activity, unit.job_pending) = (Activity::Active, false));
    bench.tick(MS);
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Ok));
}

/// systemd answers no question while it reloads its units, which takes seconds on a busy node.
#[test]
fn a_restart_is_still_awaited_if_its_deadline_passes_while_the_unit_cannot_be_read() {
    let mut bench = restart_reported_before_it_is_seen();
    bench.step(WardenInput::UnitChanged { subject: subject("otto"), state: None });
    bench.pass(bench.warden.policy.timing.act_timeout * 2);

    bench.set("otto", |unit| (unit.activity, unit.job_pending) = (Activity::Active, false));
    bench.tick(MS);
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Ok));
}

#[test]
fn a_restart_is_unconfirmed_if_the_unit_cannot_be_read_for_an_hour() {
    let mut bench = restart_reported_before_it_is_seen();
    bench.step(WardenInput::UnitChanged { subject: subject("otto"), state: None });
    for _ in 0..61 {
        bench.tick(60 * S);
    }
    assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Unconfirmed));
}

#[test]
fn a_repair_fails_with_the_exit_status_if_the_new_process_exits_at_once() {
    let mut bench = restart_reported_before_it_is_seen();
    bench.set("otto", |unit| {
        (unit.activity, unit.job_pending, unit.last_exit) = (Activity::Failed, false, LastExit::Code(203))
    });
    bench.tick(MS);
    let end = &bench.receipts(ReceiptKind::Outcome)[0];
    assert_eq!(
        (end.outcome, end.detail.as_str()),
        (Some(ActionOutcome::Failed), "the new process exited with status 203")
    );
}
