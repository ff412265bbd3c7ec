//! Tests faults that outlast the ladder: retries, recoveries and their pages.

use super::bench::*;
use super::k3s::{k3s_policy, ladder};
use super::*;

const MIN: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

pub(super) fn with_tunnel(change: impl FnOnce(&mut SubjectPolicy)) -> Policy {
    policy(|policy| {
        let mut tunnel =
            SubjectPolicy { kind: SubjectKind::Unit, vendor: None, ..policy.subjects[&subject("otto")].clone() };
        change(&mut tunnel);
        policy.subjects.insert(subject("tunnel"), tunnel);
    })
}

/// Adds the unit `tunnel`, with a budget that counts as written.
pub(super) fn with_hard_cap(change: impl FnOnce(&mut SubjectPolicy)) -> Bench {
    let mut bench = Bench::recovered(with_tunnel(change), RecoveredJournal::default());
    bench.on_act = crashes_again;
    bench
}

pub(super) fn with_defaults(change: impl FnOnce(&mut SubjectPolicy)) -> Bench {
    let mut bench = Bench::with_default_budgets(with_tunnel(change));
    bench.on_act = crashes_again;
    bench
}

pub(super) fn crashes_again(bench: &mut Bench, name: &SubjectName) {
    bench.start(name.as_str());
    bench.kill(name.as_str());
}

pub(super) fn starts(bench: &mut Bench, name: &SubjectName) {
    bench.start(name.as_str());
}

/// Lets `time` pass in strides, while two agents report and vote on the crash of `name` for as long as it lasts.
pub(super) fn stays_crashed(bench: &mut Bench, name: &str, time: Duration, stride: Duration) {
    let until = bench.now + time;
    while bench.now < until && !bench.units[&subject(name)].is_running() {
        bench.tick(stride);
        for voter in ["lior", "vera"] {
            bench.heartbeat(voter, &[(name, FaultClass::Crash)]);
        }
        if bench.state(name) != StateName::Held {
            ["lior", "vera"].iter().for_each(|voter| bench.vote(voter, name, FaultClass::Crash));
        }
    }
}

pub(super) fn spend_ladder(bench: &mut Bench, name: &str) {
    bench.kill(name);
    stays_crashed(bench, name, 20 * S, S);
    assert_eq!(bench.state(name), StateName::Held);
    bench.acts.clear();
}

fn has_ended(bench: &Bench, cause: &str, name: &str) -> bool {
    !bench.is_open(cause, Some(name))
}

#[test]
fn a_crashed_unit_is_retried_at_growing_intervals_until_it_recovers() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 50 * MIN, MIN);
    assert_eq!(bench.pages, ["ladder_spent"]);
    assert!(matches!(bench.paged().next_action, NextAction::Paused { outlook: RetryOutlook::Retry(_), .. }));

    stays_crashed(&mut bench, "tunnel", HOUR, MIN);
    bench.on_act = starts;
    stays_crashed(&mut bench, "tunnel", HOUR, MIN);
    let intents = bench.receipts(ReceiptKind::Intent);
    let minutes: Vec<_> =
        intents[1..].windows(2).map(|it| it[1].at.saturating_since(it[0].at).as_secs() / 60).collect();
    assert_eq!(minutes, [[1, 2, 4].as_slice(), &[5; 21]].concat());

    bench.pass(11 * S);
    assert_eq!(bench.state("tunnel"), StateName::Healthy);
    assert!(has_ended(&bench, "ladder_spent", "tunnel"));
}

#[test]
fn a_reload_of_systemd_during_a_recovery_sends_no_page_although_a_repeat_is_due() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 59 * MIN, MIN);
    bench.start("tunnel");
    bench.pass(8 * S);

    let state = Some(bench.units[&subject("tunnel")]);
    bench.make_unreadable("tunnel");
    bench.pass(50 * S);
    bench.step(WardenInput::UnitChanged { subject: subject("tunnel"), state });
    bench.pass(30 * S);

    assert_eq!(bench.pages, ["ladder_spent"]);
    assert!(has_ended(&bench, "ladder_spent", "tunnel"));
}

#[test]
fn under_a_written_node_limit_a_lasting_fault_leaves_repairs_for_others_and_is_retried_the_next_day() {
    let mut bench =
        Bench::with_limits(with_tunnel(|_| {}), RecoveredJournal::default(), |limits| limits.node_per_day = Some(30));
    bench.on_act = crashes_again;
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 23 * HOUR, 10 * MIN);
    assert_eq!(bench.receipts(ReceiptKind::Intent).len(), 25);
    assert!(bench.paged().needs_person());

    bench.on_act = starts;
    bench.crash_and_certify("otto");
    assert!(bench.units[&subject("otto")].is_running());
    stays_crashed(&mut bench, "tunnel", 2 * HOUR, 10 * MIN);
    assert!(bench.units[&subject("tunnel")].is_running());
}

#[test]
fn services_that_keep_failing_spend_no_repairs_of_other_subjects() {
    let names = ["a", "b", "c", "d", "e", "f", "g"];
    let mut policy = with_tunnel(|_| {});
    let service = policy.subjects[&subject("tunnel")].clone();
    policy.subjects.extend(names.map(|name| (subject(name), service.clone())));
    let mut bench = Bench::with_default_budgets(policy);

    bench.on_act = crashes_again;
    for name in names {
        spend_ladder(&mut bench, name);
        stays_crashed(&mut bench, name, 20 * MIN, MIN);
    }
    assert_eq!(bench.receipts(ReceiptKind::Intent).len(), 49);

    bench.on_act = starts;
    bench.crash_and_certify("otto");
    names.iter().for_each(|name| stays_crashed(&mut bench, name, HOUR, MIN));
    assert!(bench.units.values().all(UnitState::is_running));
}

#[test]
fn retries_leave_the_ladder_for_the_next_fault_also_if_an_older_release_stored_the_ledger() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 5 * HOUR, 10 * MIN);
    assert!(bench.acts.len() > 24 && !bench.paged().needs_person());

    bench.start("tunnel");
    bench.pass(11 * S);
    bench.on_act = starts;
    bench.crash_and_certify("tunnel");
    assert!(bench.units[&subject("tunnel")].is_running());

    let receipts = bench.records.iter().filter_map(|(_, record)| match record {
        Record::Receipt(envelope) => Some(envelope.clone()),
        _ => None,
    });
    let recovered =
        RecoveredJournal { ledgers: bench.ledgers(), receipts: receipts.collect(), ..RecoveredJournal::default() };
    let warden = Bench::with_limits(with_tunnel(|_| {}), recovered, |_| {}).warden;
    assert_eq!(warden.subject(&subject("tunnel")).ledger.steps_today(warden.kernel.total_uptime()), 3);
}

#[test]
fn a_subject_gets_no_retry_after_320_repairs_in_a_day_however_often_the_warden_restarts() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    let mut ledgers = bench.ledgers();
    ledgers.iter_mut().for_each(|ledger| ledger.spent_today = 310);

    let mut retries = 0;
    for _ in 0..4 {
        let recovered = RecoveredJournal { ledgers: ledgers.clone(), ..RecoveredJournal::default() };
        let mut bench = Bench::with_limits(with_tunnel(|_| {}), recovered, |_| {});
        bench.on_act = crashes_again;
        bench.kill("tunnel");
        stays_crashed(&mut bench, "tunnel", 20 * MIN, MIN);

        retries += bench.acts.len();
        ledgers = [bench.ledgers(), ledgers].concat();
    }
    assert_eq!(retries, 10);
}

#[test]
fn a_recovery_gives_back_the_failed_starts_but_not_the_daily_count_and_not_to_a_hard_cap() {
    for (mut bench, tokens) in [(with_defaults(|_| {}), 5), (with_hard_cap(|_| {}), 3)] {
        spend_ladder(&mut bench, "tunnel");
        bench.start("tunnel");
        bench.pass(5 * S);
        assert_eq!(bench.warden.subject(&subject("tunnel")).ledger.tokens, 3);

        bench.pass(6 * S);
        let stored = bench.ledgers().into_iter().find(|it| it.subject == Some(subject("tunnel"))).unwrap();
        assert_eq!((stored.tokens, stored.spent_today), (tokens, 2));
    }
}

#[test]
fn the_failed_starts_come_back_after_a_release_too_but_the_start_that_helped_does_not() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    bench.on_act = starts;
    bench.order(OperatorOrder::Release { subject: Some(subject("tunnel")) });
    stays_crashed(&mut bench, "tunnel", MIN, S);
    bench.pass(11 * S);
    assert_eq!(bench.warden.subject(&subject("tunnel")).ledger.tokens, 4);
}

#[test]
fn retries_stop_at_a_written_budget_with_a_page_that_says_so() {
    let mut bench = with_hard_cap(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 20 * MIN, MIN);
    assert_eq!(bench.pages, ["ladder_spent"; 2]);
    assert!(bench.paged().needs_person());
    stays_crashed(&mut bench, "tunnel", 5 * HOUR, 10 * MIN);
    assert_eq!(bench.receipts(ReceiptKind::Intent).len(), 5);
}

#[test]
fn a_default_budget_refills_while_the_subject_is_down() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 31 * MIN, MIN);
    assert_eq!(bench.warden.subject(&subject("tunnel")).ledger.tokens, 4);
}

#[test]
fn no_retry_follows_a_hold_or_a_stop_or_competes_with_systemd() {
    let cases: [fn(&mut Bench); 3] = [
        |bench| drop(bench.order(OperatorOrder::Hold { subject: None, until: None })),
        |bench| bench.set("tunnel", |unit| unit.stop_requested = true),
        |bench| {
            let due = bench.now + HOUR;
            bench.set("tunnel", |unit| unit.activity = Activity::AutoRestart { due, wait: 30 * S });
        },
    ];
    for change in cases {
        let mut bench = with_defaults(|_| {});
        spend_ladder(&mut bench, "tunnel");
        change(&mut bench);
        stays_crashed(&mut bench, "tunnel", 20 * MIN, MIN);
        assert_eq!(bench.acts, []);
    }
}

#[test]
fn a_retry_is_called_off_if_systemd_schedules_a_restart_during_the_vote() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    bench.tick(MIN);
    for voter in ["lior", "vera"] {
        bench.heartbeat(voter, &[("tunnel", FaultClass::Crash)]);
    }
    assert_eq!(bench.state("tunnel"), StateName::Suspect);

    let due = bench.now + 30 * S;
    bench.set("tunnel", |unit| unit.activity = Activity::AutoRestart { due, wait: 30 * S });
    stays_crashed(&mut bench, "tunnel", 20 * S, S);

    assert_eq!(bench.acts, []);
    assert_eq!(bench.state("tunnel"), StateName::Held);
    assert_eq!(bench.pages, ["ladder_spent"]);
}

#[test]
fn no_retry_follows_a_stop_step_or_a_ladder_without_a_restart() {
    let changes: [fn(&mut SubjectPolicy); 2] =
        [|tunnel| tunnel.ladder[1].action = Action::Stop, |tunnel| drop(tunnel.ladder.drain(..2))];
    for change in changes {
        let mut bench = with_defaults(change);
        spend_ladder(&mut bench, "tunnel");
        stays_crashed(&mut bench, "tunnel", 20 * MIN, MIN);
        assert_eq!(bench.acts, []);
        assert!(bench.paged().needs_person());
    }
}

#[test]
fn an_approved_restart_is_not_retried() {
    let mut bench = with_defaults(|tunnel| {
        tunnel.ladder = vec![RungPolicy { action: Action::Restart, consent: Consent::QuorumAndOperator }];
    });
    bench.crash_and_certify("tunnel");
    bench.order(OperatorOrder::Approve { episode: bench.episodes[&subject("tunnel")].id });
    bench.accuse("tunnel", FaultClass::Crash);
    stays_crashed(&mut bench, "tunnel", 20 * MIN, MIN);
    assert_eq!((bench.acts.len(), bench.state("tunnel")), (1, StateName::Held));
}

#[test]
fn k3s_is_retried_within_its_budget_unless_its_datastore_is_damaged() {
    for (reason, retries) in [(Reason::Exited, 1), (Reason::Datastore, 0)] {
        let mut bench = Bench::with_default_budgets(k3s_policy(Mode::Act, ladder()));
        bench.on_act = crashes_again;
        spend_ladder(&mut bench, "k3s");
        for voter in ["lior", "vera"] {
            bench.send_verdicts(voter, &[("k3s", Verdict::Down, Some(FaultClass::Crash), reason)]);
        }
        stays_crashed(&mut bench, "k3s", 8 * HOUR, 10 * MIN);
        assert_eq!(bench.acts.len(), retries, "{reason}");
    }
}

#[test]
fn a_recovery_resolves_the_page_and_the_next_fault_gets_a_new_ladder_and_page() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "otto");
    bench.start("otto");
    bench.pass(11 * S);
    assert!(has_ended(&bench, "ladder_spent", "otto"));

    spend_ladder(&mut bench, "otto");
    let steps: Vec<_> = bench.receipts(ReceiptKind::Intent).iter().map(|intent| intent.rung.0).collect();
    assert_eq!((steps, bench.pages), (vec![0, 1, 0, 1], vec!["ladder_spent"; 2]));
}

#[test]
fn a_crash_loop_that_systemd_hides_pages_once_despite_a_release_and_resolves_when_it_ends() {
    let mut bench = with_defaults(|_| {});
    for restarts in 1..=30 {
        let now = bench.now;
        bench.set("tunnel", |unit| {
            unit.active_since = Some(now);
            unit.restarts = restarts;
            unit.incarnation.invocation = InvocationId([100 + restarts as u8; 16]);
        });
        if restarts == 28 {
            bench.order(OperatorOrder::Release { subject: None });
        }
        bench.pass(3 * S);
    }
    assert_eq!((&bench.pages[..], bench.acts.len()), (&["crash_loop"][..], 0));
    assert!(!has_ended(&bench, "crash_loop", "tunnel"));
    bench.pass(20 * S);
    assert!(has_ended(&bench, "crash_loop", "tunnel"));
}

#[test]
fn a_crash_loop_that_spends_the_ladder_pages_once_and_says_that_systemd_restarts_it() {
    fn exits(bench: &mut Bench) {
        let due = bench.now + 3 * S;
        bench.set("tunnel", |unit| {
            unit.activity = Activity::AutoRestart { due, wait: 3 * S };
            unit.last_exit = LastExit::Code(1);
            unit.main_pid = None;
            unit.active_since = None;
        });
    }

    // The page falls due at a different moment of the cycle for each lifetime.
    for lifetime in [0, 1, 2, 3, 4].map(Duration::from_secs) {
        let mut bench = with_defaults(|_| {});
        let running = bench.units[&subject("tunnel")];
        bench.on_act = |bench, name| {
            starts(bench, name);
            exits(bench);
        };

        for restarts in 1..=45 {
            exits(&mut bench);
            stays_crashed(&mut bench, "tunnel", 3 * S, S);
            bench.set("tunnel", |unit| {
                *unit = UnitState { restarts, ..running };
                unit.incarnation.invocation = InvocationId([100 + restarts as u8; 16]);
            });
            bench.pass(lifetime);
        }
        assert_eq!(bench.pages, ["ladder_spent"], "{lifetime:?}");
        assert!(bench.paged().restarts.is_some() && !bench.paged().needs_person(), "{lifetime:?}");
    }
}

#[test]
fn a_long_ladder_pages_after_five_minutes_with_the_step_that_is_next() {
    let mut bench = with_defaults(|tunnel| {
        tunnel.ladder = vec![tunnel.ladder[1].clone(); 8];
        tunnel.budget.capacity = 8;
    });
    bench.kill("tunnel");
    stays_crashed(&mut bench, "tunnel", 295 * S, 5 * S);
    assert_eq!(bench.pages, [""; 0]);
    stays_crashed(&mut bench, "tunnel", 5 * S, 5 * S);
    assert_eq!(bench.pages, ["still_down"]);
    assert_eq!(bench.paged().next_action, NextAction::Step);
}

#[test]
fn a_unit_that_a_failed_dependency_keeps_down_pages() {
    let mut bench = with_defaults(|_| {});
    bench.kill("tunnel");
    bench.set("tunnel", |unit| unit.last_exit = LastExit::Dependency);
    bench.tick(5 * MIN);
    assert_eq!(bench.pages, ["still_down"]);
    assert!(bench.paged().needs_person());
}

#[test]
fn a_step_whose_result_is_lost_or_cut_short_by_a_shutdown_is_unconfirmed() {
    for is_shutdown in [false, true] {
        let mut bench = with_defaults(|tunnel| tunnel.ladder[0].action = Action::Run { argv: Vec::new(), limit: S });
        bench.on_act = starts;
        bench.acts_return = false;
        bench.crash_and_certify("tunnel");
        let attempt = bench.acts[0].1;
        if is_shutdown {
            bench.step(WardenInput::SystemStopping(true));
            let result = Err(ActionError::Failed("cancelled".into()));
            bench.step(WardenInput::Acted { attempt, result, output: String::new() });
        } else {
            bench.step(WardenInput::ResultLost { attempt, why: "connection lost".into() });
        }
        bench.pass(6 * S);
        assert_eq!(bench.receipts(ReceiptKind::Outcome)[0].outcome, Some(ActionOutcome::Unconfirmed));
        assert_eq!((bench.state("tunnel"), bench.acts.len()), (StateName::Healthy, 1));
    }
}

#[test]
fn one_passed_probe_is_not_a_recovery() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    bench.start("tunnel");
    let passed = bench.attestation("tunnel", None);
    for _ in 0..15 {
        bench.tick(S);
        ["lior", "vera"].iter().for_each(|voter| bench.beat(voter, vec![passed.clone()], Vec::new()));
    }
    assert_eq!(bench.state("tunnel"), StateName::Held);
    bench.pass(S);
    assert_eq!(bench.state("tunnel"), StateName::Healthy);
}

#[test]
fn a_worker_that_exits_cleanly_is_in_a_crash_loop_only_if_its_runs_are_brief() {
    for (lifetime, runs, pages) in [(30 * S, 8, 0), (3 * S, 30, 1)] {
        let mut bench = with_defaults(|_| {});
        for restarts in 1..=runs {
            bench.tick(lifetime);
            let now = bench.now;
            let running = UnitState { restarts, active_since: Some(now), ..bench.units[&subject("tunnel")] };
            bench.set("tunnel", |unit| {
                unit.activity = Activity::AutoRestart { due: now, wait: 100 * MS };
                unit.last_exit = LastExit::Code(0);
            });
            bench.set("tunnel", |unit| *unit = running);
        }
        assert_eq!(bench.pages, vec!["crash_loop"; pages]);
    }
}

#[test]
fn a_release_after_a_long_fault_does_not_page_while_the_repair_runs() {
    let mut bench = with_defaults(|_| {});
    spend_ladder(&mut bench, "tunnel");
    stays_crashed(&mut bench, "tunnel", 10 * MIN, MIN);
    bench.on_act = starts;
    bench.order(OperatorOrder::Release { subject: Some(subject("tunnel")) });
    stays_crashed(&mut bench, "tunnel", MIN, S);
    bench.pass(11 * S);
    assert_eq!((bench.state("tunnel"), bench.pages), (StateName::Healthy, vec!["ladder_spent"]));
}

#[test]
fn a_restart_after_which_the_probe_still_failed_gets_no_credit_for_the_recovery() {
    for (failing, reason) in [(Duration::ZERO, "recovered"), (5 * S, "recovered_later")] {
        let mut bench = with_defaults(|_| {});
        bench.on_act = starts;
        for voter in ["lior", "vera"].repeat(2) {
            bench.vote(voter, "tunnel", FaultClass::Broken);
        }
        bench.pass_saying(failing, &[("tunnel", FaultClass::Broken)]);
        bench.pass(S);
        let judged = bench.events.iter().find_map(|event| match event {
            WardenEvent::StateChanged { from: StateName::Settling, reason, .. } => Some(reason.as_str()),
            _ => None,
        });
        assert_eq!((bench.acts.len(), judged), (1, Some(reason)));
    }
}

#[test]
fn a_crash_pages_once_while_the_executor_is_stopped_and_is_repaired_when_it_returns() {
    let mut bench = with_defaults(|_| {});
    bench.acts_return = false;
    bench.on_act = |_, _| {};
    bench.kill("tunnel");
    for second in 0..800 {
        stays_crashed(&mut bench, "tunnel", S, S);
        if let Some((_, attempt, _)) = bench.acts.pop() {
            let result = Err(ActionError::NotAsked("no socket".into()));
            bench.step(WardenInput::Acted { attempt, result, output: String::new() });
        }
        if second == 60 {
            bench.order(OperatorOrder::Release { subject: None });
        }
    }
    assert!(bench.warden.subject(&subject("tunnel")).ledger.cool_down_left(bench.warden.kernel.total_uptime()) > MIN);

    bench.step(WardenInput::ExecutorReturned);
    stays_crashed(&mut bench, "tunnel", 3 * S, S);
    assert_eq!(bench.acts.len(), 1);
    bench.pages.retain(|cause| *cause != "no_vote");
    assert_eq!(bench.pages, ["not_asked"]);
}
