//! Tests the repairs that would do harm, and the clock that pages a subject which is not shown to work.

use super::bench::*;
use super::*;
use crate::protocol::evidence::{DownCause, DownUnit, Enablement, RunResult, UnitContext, UnitNote};
use crate::protocol::statement::ActionKind;

const MIN: Duration = Duration::from_secs(60);

/// Adds the units `web` and `db`, with the default ladder and rules.
fn with_units(change: impl FnOnce(&mut RepairRules)) -> Bench {
    Bench::with_default_budgets(policy(|policy| {
        let persona = policy.subjects[&subject("otto")].clone();
        let mut unit =
            SubjectPolicy { kind: SubjectKind::Unit, vendor: None, rules: RepairRules::default(), ..persona };
        change(&mut unit.rules);
        policy.subjects.extend([(subject("web"), unit.clone()), (subject("db"), unit)]);
    }))
}

fn set_context(bench: &mut Bench, context: UnitContext) {
    bench.step(WardenInput::UnitContextRead { subject: subject("web"), context });
    bench.set("web", |_| {});
}

/// Lets `time` pass while two agents report this fault of `web` and vote on it, until it is repaired.
fn report(bench: &mut Bench, class: FaultClass, time: Duration) {
    let until = bench.now + time;
    let repairs = bench.acts.len();
    while bench.now < until && bench.acts.len() == repairs {
        bench.tick(S);
        ["lior", "vera"].iter().for_each(|voter| bench.heartbeat(voter, &[("web", class)]));
        if bench.state("web") != StateName::Held {
            ["lior", "vera"].iter().for_each(|voter| bench.vote(voter, "web", class));
        }
    }
}

/// Lets `time` pass while each agent reports `web` as BROKEN for its reason and votes on that, until it is repaired.
fn fail_probe(bench: &mut Bench, reasons: [Reason; 3], time: Duration) {
    let until = bench.now + time;
    let repairs = bench.acts.len();
    while bench.now < until && bench.acts.len() == repairs {
        bench.tick(S);
        for (voter, reason) in ["otto", "lior", "vera"].into_iter().zip(reasons) {
            let mut vote = bench.make_vote(voter, "web", FaultClass::Broken);
            vote.attestation.reason = reason;
            bench.submit_vote(voter, &vote);
            bench.send_verdicts(voter, &[("web", Verdict::Down, Some(FaultClass::Broken), reason)]);
            if bench.acts.len() > repairs {
                return;
            }
        }
    }
}

/// Lets `time` pass while the agents abstain on `web` for this reason.
fn abstain(bench: &mut Bench, reason: Reason, time: Duration) {
    for _ in 0..time.as_secs() {
        bench.tick(S);
        for voter in ["lior", "vera"] {
            bench.send_verdicts(voter, &[("web", Verdict::Unknown, Some(FaultClass::Unknown), reason)]);
        }
    }
}

fn needs_db(is_stopped: bool) -> UnitContext {
    let db = DownUnit { unit: "db.service".into(), subject: Some(subject("db")), is_stopped };
    UnitContext { would_start: vec![db], ..UnitContext::default() }
}

#[track_caller]
fn paged_restraint(bench: &Bench) -> &Restraint {
    let NextAction::NoRepair(RepairObstacle::Restrained { restraint, .. }) = &bench.paged().next_action else {
        panic!("{:?}", bench.paged())
    };
    restraint
}

#[test]
fn a_crash_whose_repair_would_do_harm_is_paged_and_is_repaired_once_the_harm_is_gone() {
    let with_cause = |cause| UnitContext { cause: Some(cause), ..UnitContext::default() };
    for (context, is_db_held, restraint) in [
        (needs_db(true), false, Restraint::NeedsStopped("db.service".into())),
        (needs_db(false), true, Restraint::NeedsHeld("db.service".into())),
        (
            UnitContext { would_stop: vec!["other.service".into()], ..UnitContext::default() },
            false,
            Restraint::WouldStop("other.service".into()),
        ),
        (UnitContext { is_job: true, ..UnitContext::default() }, false, Restraint::TimerJob),
        (with_cause(DownCause::PreventsRestart), false, Restraint::PreventsRestart),
        (with_cause(DownCause::AnnouncedStop), false, Restraint::AnnouncedStop),
    ] {
        let mut bench = with_units(|_| {});
        if is_db_held {
            bench.order(OperatorOrder::Hold { subject: Some(subject("db")), until: None });
        }
        bench.kill("web");
        set_context(&mut bench, context);
        report(&mut bench, FaultClass::Crash, 70 * S);
        assert_eq!((bench.acts.len(), &bench.pages[..]), (0, &["wants_human"][..]), "{restraint:?}");
        assert_eq!(paged_restraint(&bench), &restraint);

        set_context(&mut bench, UnitContext::default());
        report(&mut bench, FaultClass::Crash, 5 * S);
        assert_eq!(bench.acts.len(), 1, "{restraint:?}");
    }
}

/// After a reload, systemd's timestamps are read before the D-Bus signals which show that there was no stop job.
#[test]
fn a_unit_that_only_looked_stopped_is_shown_as_crashed_once_its_cause_is_known() {
    for (cause, state) in [
        (Some(DownCause::AnnouncedStop), StateName::Healthy),
        (Some(DownCause::PreventsRestart), StateName::Healthy),
        (None, StateName::Operator),
    ] {
        let mut bench = with_units(|_| {});
        bench.kill("web");
        bench.set("web", |unit| unit.stop_requested = true);
        assert_eq!(bench.state("web"), StateName::Operator);

        set_context(&mut bench, UnitContext { cause: cause.clone(), ..UnitContext::default() });
        bench.set("web", |unit| unit.stop_requested = false);
        report(&mut bench, FaultClass::Crash, 70 * S);
        assert_eq!((bench.state("web"), bench.acts.len()), (state, 0), "{cause:?}");
    }
}

#[test]
fn a_stopped_unit_that_the_agents_take_for_crashed_is_not_down_while_systemd_reloads() {
    for is_stopped in [true, false] {
        let mut bench = with_units(|_| {});
        bench.kill("web");
        bench.set("web", |unit| unit.stop_requested = is_stopped);
        bench.pass_saying(2 * S, &[("web", FaultClass::Crash)]);

        bench.make_unreadable("web");
        bench.pass_saying(2 * S, &[("web", FaultClass::Crash)]);
        assert_eq!(bench.facts("web").health == facts::SubjectHealth::Down, !is_stopped, "stopped: {is_stopped}");
    }
}

#[test]
fn a_crashed_unit_that_was_stopped_is_repaired_once_the_start_limit_refuses_its_start() {
    let mut bench = with_units(|_| {});
    bench.kill("web");
    bench.set("web", |unit| unit.stop_requested = true);

    let note = Some(UnitNote::Failed(RunResult::StartLimitHit));
    set_context(&mut bench, UnitContext { note, ..UnitContext::default() });
    bench.set("web", |unit| unit.stop_requested = false);
    report(&mut bench, FaultClass::Crash, 5 * S);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_failed_job_is_run_again_if_its_rules_say_so() {
    let mut bench = with_units(|rules| rules.reruns_failed_job = true);
    set_context(&mut bench, UnitContext { is_job: true, ..UnitContext::default() });
    bench.kill("web");
    report(&mut bench, FaultClass::Crash, 5 * S);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_unit_that_a_failed_dependency_took_down_is_started_once_that_runs() {
    let mut bench = with_units(|_| {});
    set_context(
        &mut bench,
        UnitContext { cause: Some(DownCause::FailureOf("db.service".into())), ..Default::default() },
    );
    bench.set("web", |unit| (unit.activity, unit.last_exit) = (Activity::Inactive, LastExit::Dependency));
    assert_eq!(bench.state("web"), StateName::Operator);

    bench.kill("web");
    report(&mut bench, FaultClass::Crash, 5 * S);
    assert_eq!(bench.acts.len(), 1);
}

#[test]
fn a_run_that_has_not_passed_its_probe_is_paged_after_five_minutes_and_restarted_after_ten_and_then_twenty() {
    let mut bench = with_units(|_| {});
    bench.start("web");
    let began = bench.now;
    report(&mut bench, FaultClass::Broken, 299 * S);
    assert!(bench.pages.is_empty(), "{:?}", bench.pages);
    report(&mut bench, FaultClass::Broken, 3 * S);
    assert_eq!(bench.pages, ["still_down"]);
    assert_eq!(paged_restraint(&bench), &Restraint::SlowStart { until: began + 10 * MIN });

    for minutes in [10, 30] {
        report(&mut bench, FaultClass::Broken, 25 * MIN);
        assert_eq!(bench.now.saturating_since(began).as_secs() / 60, minutes);
    }
    assert_eq!(bench.acts.len(), 2);
}

#[test]
fn a_run_that_has_passed_its_probe_or_gets_no_slow_start_is_restarted_at_once_even_without_a_main_process() {
    for slow_start in [10 * MIN, Duration::ZERO] {
        let mut bench = with_units(|rules| rules.slow_start = slow_start);
        if slow_start.is_zero() {
            bench.start("web");
        }
        bench.set("web", |unit| unit.main_pid = None);
        report(&mut bench, FaultClass::Broken, 10 * S);
        assert_eq!(bench.acts.len(), 1, "{slow_start:?}");
    }
}

#[test]
fn a_service_that_answers_with_an_error_is_paged_after_five_minutes_and_restarted_only_once_it_hangs() {
    // One agent cannot turn the others' reports into a restart.
    for first in [Reason::WantsHuman, Reason::ProbeFailed, Reason::CannotSee] {
        let reasons = [first, Reason::WantsHuman, Reason::WantsHuman];
        let mut bench = with_units(|_| {});
        fail_probe(&mut bench, reasons, 299 * S);
        assert!(bench.pages.is_empty(), "{first}: {:?}", bench.pages);
        fail_probe(&mut bench, reasons, 6 * MIN);
        assert_eq!((bench.acts.len(), &bench.pages[..]), (0, &["still_down"][..]), "{first}");
        assert_eq!(paged_restraint(&bench), &Restraint::AnswersWithError);

        // Nor can it hold back the restart of a service that the others find hung.
        fail_probe(&mut bench, [Reason::WantsHuman, Reason::ProbeFailed, Reason::ProbeFailed], 10 * S);
        assert_eq!(bench.acts.len(), 1, "{first}");
    }
}

#[test]
fn a_command_that_fails_at_once_gets_as_long_as_a_slow_start() {
    for minutes in [10, 2] {
        let mut bench = with_units(|rules| rules.slow_start = Duration::from_mins(minutes));
        bench.set("web", |unit| unit.active_since = Some(Timestamp::ZERO));

        let began = bench.now;
        fail_probe(&mut bench, [Reason::CannotSee; 3], 15 * MIN);
        assert_eq!((bench.acts.len(), bench.now.saturating_since(began).as_secs() / 60), (1, minutes));
        assert_eq!(bench.pages, if minutes == 10 { &["still_down"][..] } else { &[] });
    }
}

#[test]
fn a_starved_service_is_paged_after_five_minutes_as_an_overloaded_host() {
    let mut bench = with_units(|_| {});
    abstain(&mut bench, Reason::HostInDoubt, 299 * S);
    assert!(bench.pages.is_empty(), "{:?}", bench.pages);
    abstain(&mut bench, Reason::HostInDoubt, 6 * MIN);
    assert_eq!((bench.acts.len(), &bench.pages[..]), (0, &["still_down"][..]));
    assert_eq!(bench.paged().next_action, NextAction::NoRepair(RepairObstacle::Starved));
}

#[test]
fn a_slow_restart_is_judged_when_its_job_ends() {
    let mut bench = with_units(|_| {});
    bench.acts_return = false;
    bench.on_act = |bench, name| {
        bench.set(name.as_str(), |unit| {
            unit.incarnation.invocation = InvocationId([200; 16]);
            unit.activity = Activity::Activating;
            unit.job_pending = true;
        });
    };
    bench.kill("web");
    report(&mut bench, FaultClass::Crash, 5 * S);
    abstain(&mut bench, Reason::Starting, 45 * S);
    assert_eq!(bench.state("web"), StateName::Acting);
    let hangs = RepairObstacle::StepHangs { step: ActionKind::Restart, class: FaultClass::Crash, is_stopping: false };
    assert_eq!(bench.facts("web").next_action, NextAction::NoRepair(hangs));

    bench.set("web", |unit| (unit.activity, unit.job_pending) = (Activity::Active, false));
    bench.pass(6 * S);
    let outcomes: Vec<_> = bench.receipts(ReceiptKind::Outcome).iter().map(|receipt| receipt.outcome).collect();
    assert_eq!((outcomes, bench.state("web")), (vec![Some(ActionOutcome::Ok)], StateName::Healthy));
    assert!(bench.pages.is_empty(), "{:?}", bench.pages);
}

#[test]
fn a_unit_that_is_not_shown_to_work_is_paged_with_its_cause() {
    type Change = fn(&mut UnitState);
    let left_down = RepairObstacle::LeftDown { cause: None, is_job: false, is_forgotten: false };
    let cases: [(Change, Reason, NextAction); 3] = [
        (|unit| unit.activity = Activity::Activating, Reason::Starting, NextAction::Nothing),
        (|unit| unit.activity = Activity::Inactive, Reason::Exited, NextAction::NoRepair(left_down)),
        (
            |unit| unit.enablement = Enablement::NotFound,
            Reason::NotFound,
            NextAction::NoRepair(RepairObstacle::UnitNotFound),
        ),
    ];
    for (change, reason, next) in cases {
        let mut bench = with_units(|_| {});
        bench.set("web", change);
        abstain(&mut bench, reason, 299 * S);
        assert!(bench.pages.is_empty(), "{reason}: {:?}", bench.pages);
        abstain(&mut bench, reason, 2 * S);
        assert_eq!((bench.acts.len(), &bench.pages[..]), (0, &["still_down"][..]), "{reason}");
        assert_eq!(bench.paged().next_action, next);
    }
}

#[test]
fn a_long_grace_delays_the_page_about_a_start() {
    let mut bench = with_units(|rules| rules.grace = 8 * MIN);
    bench.start("web");
    abstain(&mut bench, Reason::Grace, 400 * S);
    bench.make_unreadable("web");
    abstain(&mut bench, Reason::CannotSee, 79 * S);
    assert!(bench.pages.is_empty(), "{:?}", bench.pages);
    abstain(&mut bench, Reason::Grace, 2 * S);
    assert_eq!(bench.pages, ["still_down"]);
}

#[test]
fn a_clean_exit_that_turns_into_a_wait_for_an_automatic_restart_is_repaired_but_a_stop_is_not() {
    for (stop_requested, repairs) in [(false, 1), (true, 0)] {
        let mut bench = with_units(|_| {});
        let exited =
            UnitState { activity: Activity::Inactive, last_exit: LastExit::Code(0), ..bench.units[&subject("web")] };
        bench.set("web", |unit| *unit = UnitState { stop_requested, ..exited });

        let activity = Activity::AutoRestart { due: bench.now + MIN, wait: MIN };
        bench.set("web", |unit| *unit = UnitState { activity, ..exited });
        report(&mut bench, FaultClass::Crash, 5 * S);
        assert_eq!(bench.acts.len(), repairs);
    }
}

#[test]
fn a_crash_before_the_warden_started_is_dated_by_systemd_and_stays_so_through_a_repair() {
    const AGE: Duration = Duration::from_secs(3);

    let outage = |is_dated: bool| {
        let mut bench = Bench::recovered_where(policy(|_| {}), RecoveredJournal::default(), |bench, name| {
            if name != "otto" {
                return bench.start(name);
            }
            let context = UnitContext { trouble_since: is_dated.then(|| bench.now - AGE), ..UnitContext::default() };
            bench.step(WardenInput::UnitContextRead { subject: subject(name), context });
            bench.kill(name);
        });

        bench.start("otto");
        let context = UnitContext { trouble_since: Some(bench.now), ..UnitContext::default() };
        bench.step(WardenInput::UnitContextRead { subject: subject("otto"), context });
        bench.kill("otto");
        bench.facts("otto").outage.unwrap()
    };

    let [dated, undated] = [true, false].map(outage);
    assert_eq!((dated.is_only_noticed, undated.is_only_noticed), (false, true));
    assert_eq!(Duration::from_millis(undated.since_ms - dated.since_ms), AGE);
}
