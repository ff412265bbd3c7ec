//! Tests faults that follow one another: their pages, their steps, and the limits that stay.

use super::bench::*;
use super::k3s::{k3s_policy, ladder};
use super::*;
use crate::protocol::forecast::{RestartForecast, RestartObjection, TrialRestart};
use crate::protocol::warden::facts::{PlannedRepair, RestartBlocker};

const MIN: Duration = Duration::from_secs(60);
const COPY: u32 = 1;
const RESTART: u32 = 2;

/// A fault as the agents report it: its class, its reason and the cause that they found.
#[derive(Clone, Copy)]
struct Seen(FaultClass, Reason, &'static str);

const TYPO: Seen = Seen(FaultClass::Environment, Reason::Setup, "yaml: line #");
const NO_CGROUP: Seen = Seen(FaultClass::Environment, Reason::Setup, "failed to find memory cgroup");
const PORT_TAKEN: Seen = Seen(FaultClass::Environment, Reason::ProbeFailed, "address already in use");
const EMPTY_KEY: Seen = Seen(FaultClass::Unknown, Reason::WantsHuman, "missing content for serving cert");
const NOT_READY: Seen = Seen(FaultClass::Unknown, Reason::WantsHuman, "node-not-ready");
const LONG_NOT_READY: Seen = Seen(FaultClass::Broken, Reason::CannotSee, "node-not-ready");
const HANG: Seen = Seen(FaultClass::Broken, Reason::ProbeFailed, "api-silent");
const LINK_LOST: Seen = Seen(FaultClass::Broken, Reason::ProbeFailed, "flannel-link-lost");
const PANIC: Seen = Seen(FaultClass::Crash, Reason::Exited, "panic");
const OTHER_PANIC: Seen = Seen(FaultClass::Crash, Reason::Exited, "another panic");
const DAMAGE: Seen = Seen(FaultClass::Crash, Reason::Datastore, "database disk image is malformed");

fn with_k3s() -> Bench {
    Bench::recovered(k3s_policy(Mode::Act, ladder()), RecoveredJournal::default())
}

impl Bench {
    fn reports_fault(&mut self, voter: &str, name: &str, Seen(class, reason, cause): Seen) {
        let verdict = if class == FaultClass::Unknown { Verdict::Unknown } else { Verdict::Down };
        let observation = Digest::sha256(cause.as_bytes());
        let attestation = Attestation { verdict, reason, observation, ..self.attestation(name, Some(class)) };

        let all = self.policy.subjects.keys().map(SubjectName::as_str);
        let all = all.map(|about| if about == name { attestation.clone() } else { self.attestation(about, None) });
        self.beat(voter, all.collect(), Vec::new());

        if class.is_votable() && self.state(name) != StateName::Held {
            let vote = Vote { attestation, ..self.make_vote(voter, name, class) };
            self.submit_vote(voter, &vote);
        }
    }

    /// Lets two vendors report a fault of `name` for `time`, or until a step runs.
    fn subject_suffers(&mut self, name: &str, seen: Seen, time: Duration) {
        if seen.0 == FaultClass::Crash && self.units[&subject(name)].is_running() {
            self.kill(name);
        }

        let until = self.now + time;
        let steps = self.acts.len();
        for voter in ["lior", "vera"].into_iter().cycle() {
            if self.now >= until || self.acts.len() > steps {
                break;
            }
            self.tick(500 * MS);
            self.reports_fault(voter, name, seen);
        }
    }

    fn suffers(&mut self, seen: Seen, time: Duration) {
        self.subject_suffers("k3s", seen, time);
    }

    /// The agents announce a trial restart in a minute.
    fn forecast_restart(&mut self, is_known_fix: bool) -> PlannedRepair {
        let at = self.now + MIN;
        let restart = Some(TrialRestart::At { at_ns: at.as_nanos(), is_known_fix });
        self.forecasts.insert(subject("k3s"), RestartForecast { restart, failing_since_ns: None });
        PlannedRepair::Restart { at, is_known_fix }
    }

    fn is_fixed(&mut self, name: &str) {
        self.start(name);
        self.pass(12 * S);
    }

    fn steps(&self) -> Vec<u32> {
        self.acts.iter().map(|(_, attempt, _)| attempt.rung.0).collect()
    }

    /// The reason with which each judgement of a repair ended.
    fn judgements(&self) -> Vec<&'static str> {
        let ends = self.events.iter().filter_map(|event| match event {
            WardenEvent::StateChanged { from: StateName::Settling, reason, .. } => Some(reason.as_str()),
            _ => None,
        });
        ends.collect()
    }

    fn ledger(&self, name: &str) -> &RepairLedger {
        &self.warden.subject(&subject(name)).ledger
    }

    fn restart_warden(&self) -> Self {
        let receipts = self.records.iter().filter_map(|(_, record)| match record {
            Record::Receipt(envelope) => Some(envelope.clone()),
            _ => None,
        });
        let receipts = receipts.collect();
        let recovered = RecoveredJournal {
            ledgers: self.ledgers(),
            receipts,
            instance: WardenInstance(1),
            ..RecoveredJournal::default()
        };
        Self::recovered((*self.policy).clone(), recovered)
    }
}

#[test]
fn a_different_fault_after_a_recovery_gets_its_own_page_in_both_modes() {
    for mode in [Mode::Act, Mode::Observe] {
        let mut bench = Bench::recovered(k3s_policy(mode, ladder()), RecoveredJournal::default());
        for (number, fault) in (1..).zip([TYPO, EMPTY_KEY, NO_CGROUP, NOT_READY, PORT_TAKEN, TYPO]) {
            bench.suffers(fault, 8 * S);
            assert_eq!((bench.pages.len(), bench.facts("k3s").recovery_count), (number as usize, number - 1));

            bench.is_fixed("k3s");
            let has_returned = number == 6;
            assert_eq!((bench.facts("k3s").recovery_count, !bench.open_alerts.is_empty()), (number, has_returned));
        }
    }
}

#[test]
fn a_changed_cause_is_paged_at_once_and_resolves_nothing() {
    let mut bench = with_k3s();
    for (pages, fault) in (1..).zip([PORT_TAKEN, TYPO, NO_CGROUP, EMPTY_KEY]) {
        bench.suffers(fault, 6 * S);
        assert_eq!(bench.pages.len(), pages);
        assert!(bench.is_open("environment", Some("k3s")));
    }
    assert_eq!(bench.facts("k3s").recovery_count, 0);
}

#[test]
fn neither_a_passing_symptom_nor_one_vendor_changes_the_page() {
    let mut bench = with_k3s();
    for _ in 0..3 {
        bench.suffers(TYPO, 6 * S);
        bench.suffers(NO_CGROUP, 2 * S);
    }
    bench.suffers(TYPO, 2 * S);
    for _ in 0..20 {
        bench.tick(500 * MS);
        bench.reports_fault("lior", "k3s", TYPO);
        bench.reports_fault("vera", "k3s", NO_CGROUP);
    }
    assert_eq!(bench.pages, ["environment"]);
}

#[test]
fn a_subject_that_alternates_between_faults_pages_a_bounded_number_of_times() {
    for has_recoveries in [false, true] {
        let mut bench = with_k3s();
        for fault in [TYPO, NO_CGROUP].repeat(5) {
            bench.suffers(fault, 6 * S);
            if has_recoveries {
                bench.is_fixed("k3s");
            }
        }
        assert_eq!(bench.pages.len(), 4);

        bench.tick(15 * MIN);
        bench.suffers(TYPO, 6 * S);
        assert_eq!(bench.pages.iter().filter(|cause| **cause == "environment").count(), 5, "the page catches up");
    }
}

#[test]
fn a_different_fault_gets_its_own_restart_and_the_first_restart_keeps_its_credit() {
    for (first, second) in [(HANG, LINK_LOST), (HANG, PANIC), (PANIC, HANG), (PANIC, OTHER_PANIC)] {
        let mut bench = with_k3s();
        bench.suffers(first, MIN);
        bench.pass(20 * S);
        bench.suffers(second, MIN);

        assert_eq!((bench.steps(), bench.judgements()), (vec![RESTART; 2], vec!["recovered"]), "{}", second.2);
        assert_eq!(bench.pages, [""; 0]);
    }
}

#[test]
fn a_new_incident_renews_neither_the_budget_nor_the_cool_down() {
    let mut bench = with_k3s();
    for fault in [HANG, LINK_LOST, PANIC] {
        bench.suffers(fault, 20 * S);
        bench.pass(if fault.0 == FaultClass::Crash { Duration::ZERO } else { 20 * S });
    }
    assert_eq!((bench.steps(), bench.pages.as_slice()), (vec![RESTART; 2], ["budget_spent"].as_slice()));
    assert_eq!(bench.ledger("k3s").cool_down(), 2 * S);
}

#[test]
fn the_same_fault_soon_after_its_restart_pages_even_if_the_warden_restarted() {
    for (again, steps) in [(HANG, 0), (LINK_LOST, 1)] {
        let mut bench = with_k3s();
        bench.suffers(HANG, MIN);
        let mut bench = bench.restart_warden();
        bench.pass(20 * S);
        bench.suffers(again, 20 * S);
        assert_eq!((bench.steps().len(), bench.pages.len()), (steps, 1 - steps), "{}", again.2);
    }

    let mut bench = with_k3s();
    bench.suffers(PANIC, MIN);
    bench.pass(20 * S);
    bench.suffers(PANIC, 20 * S);
    assert_eq!((bench.steps(), bench.judgements()), (vec![RESTART], vec!["crashed_while_settling"]));
    assert_eq!(bench.pages, ["ladder_spent"]);
}

#[test]
fn a_new_symptom_during_an_outage_earns_no_restart() {
    for recovery in [Duration::ZERO, 20 * S] {
        let mut bench = with_k3s();
        bench.suffers(PANIC, MIN);
        bench.pass(recovery);
        for fault in [PANIC, OTHER_PANIC] {
            bench.suffers(fault, 10 * S);
        }
        bench.start("k3s");
        bench.suffers(HANG, 10 * S);
        assert_eq!((bench.steps(), bench.pages.as_slice()), (vec![RESTART], ["ladder_spent"; 3].as_slice()));
    }
}

/// Returns a k3s whose ladder or budget is spent.
fn held_k3s(by: HeldBy) -> Bench {
    let mut bench = with_k3s();
    if by == HeldBy::Budget {
        for fault in [HANG, LINK_LOST] {
            bench.suffers(fault, MIN);
            bench.pass(20 * S);
        }
    } else {
        bench.suffers(PANIC, MIN);
    }
    bench.suffers(PANIC, 10 * S);

    assert_eq!(bench.warden.subject(&subject("k3s")).state, EpisodeState::Held(by));
    bench.acts.clear();
    bench
}

#[test]
fn each_damaged_datastore_is_copied_once_whatever_was_spent_before() {
    for by in [HeldBy::Ladder, HeldBy::Budget] {
        let mut bench = held_k3s(by);
        let budget = bench.ledger("k3s").tokens;

        for copies in 1..=3 {
            for _ in 0..3 {
                bench.suffers(DAMAGE, 10 * S);
            }
            assert_eq!(bench.steps(), vec![COPY; copies]);
            assert_eq!(bench.pages.iter().filter(|cause| **cause == "copied_aside").count(), copies);
            bench.is_fixed("k3s");
        }
        assert_eq!(bench.ledger("k3s").tokens, budget);
    }
}

#[test]
fn a_restarted_warden_does_not_copy_the_same_datastore_again() {
    let mut bench = with_k3s();
    bench.suffers(DAMAGE, MIN);
    let mut bench = bench.restart_warden();
    bench.suffers(DAMAGE, 20 * S);
    assert_eq!(bench.steps(), [0; 0]);
}

#[test]
fn the_copy_obeys_a_hold_and_needs_a_quorum() {
    let mut bench = held_k3s(HeldBy::Ladder);
    for _ in 0..10 {
        bench.tick(500 * MS);
        bench.reports_fault("lior", "k3s", DAMAGE);
        bench.reports_fault("vera", "k3s", PANIC);
    }
    assert_eq!(bench.state("k3s"), StateName::Held);

    bench.order(OperatorOrder::Hold { subject: Some(subject("k3s")), until: None });
    bench.suffers(DAMAGE, 20 * S);
    assert_eq!(bench.steps(), [0; 0]);
}

#[test]
fn after_a_release_the_copy_waits_until_k3s_has_exited_again() {
    let exits = |bench: &mut Bench| {
        let due = bench.now + 5 * S;
        bench.set("k3s", |unit| {
            unit.activity = Activity::AutoRestart { due, wait: 5 * S };
            unit.last_exit = LastExit::Code(1);
            unit.main_pid = None;
            unit.active_since = None;
        });
    };

    let mut bench = with_k3s();
    bench.order(OperatorOrder::Hold { subject: Some(subject("k3s")), until: None });
    exits(&mut bench);
    bench.order(OperatorOrder::Release { subject: Some(subject("k3s")) });
    bench.suffers(DAMAGE, 4 * S);
    assert_eq!(bench.steps(), [0; 0]);

    bench.start("k3s");
    exits(&mut bench);
    bench.suffers(DAMAGE, 4 * S);
    assert_eq!(bench.steps(), [COPY]);
}

#[test]
fn an_unexplained_fault_gets_one_restart_and_its_page_does_not_wait() {
    let mut bench = with_k3s();
    bench.suffers(LONG_NOT_READY, MIN);
    assert_eq!((bench.steps(), bench.pages.as_slice()), (vec![RESTART], ["wants_human"].as_slice()));
    assert_eq!((bench.ledger("k3s").tokens, bench.paged().needs_person()), (1, false));

    bench.suffers(NOT_READY, 200 * S);
    for _ in 0..5 {
        bench.suffers(LONG_NOT_READY, 10 * S);
        bench.tick(10 * MIN);
    }
    bench.suffers(LONG_NOT_READY, 2 * S);
    assert_eq!((bench.steps(), bench.judgements()), (vec![RESTART], vec!["not_helped"]));
    assert_eq!((&bench.pages[..], bench.paged().needs_person()), (&["wants_human"; 2][..], true), "one update");

    assert_eq!(bench.facts("k3s").next_action, NextAction::NoRepair(RepairObstacle::NoStep(Reason::WantsHuman)));
}

#[test]
fn a_known_fix_pages_only_once_it_has_not_helped() {
    let mut bench = with_k3s();
    let plan = bench.forecast_restart(true);
    bench.suffers(NOT_READY, MIN);
    assert_eq!(bench.facts("k3s").planned_repair, Some(plan));

    bench.suffers(LONG_NOT_READY, MIN);
    assert_eq!((bench.steps(), bench.pages.len()), (vec![RESTART], 0));

    bench.suffers(NOT_READY, 5 * S);
    assert_eq!((&bench.pages[..], bench.paged().needs_person()), (&["wants_human"][..], true));
    assert_eq!(bench.paged().planned_repair, Some(PlannedRepair::Blocked(RestartBlocker::StepAlreadyRan)));
}

#[test]
fn a_release_gives_a_failing_k3s_one_more_restart() {
    // The fault returns at once, or so late that only the budget is in the way.
    for (pause, restarts) in [(Duration::ZERO, 1), (5 * MIN, 2)] {
        let mut bench = with_k3s();
        for _ in 0..3 {
            bench.forecast_restart(true);
            bench.suffers(NOT_READY, MIN);
            bench.suffers(LONG_NOT_READY, MIN);
            bench.pass(pause);
        }
        bench.suffers(LONG_NOT_READY, MIN);
        assert_eq!(bench.steps().len(), restarts, "{pause:?}");

        bench.order(OperatorOrder::Release { subject: Some(subject("k3s")) });
        bench.suffers(LONG_NOT_READY, 5 * MIN);
        bench.suffers(LONG_NOT_READY, MIN);
        assert_eq!(bench.steps().len(), restarts + 1, "{pause:?}");
    }
}

#[test]
fn only_a_known_fix_is_planned_before_the_fault_is_confirmed() {
    for is_known_fix in [true, false] {
        let mut bench = with_k3s();
        let plan = bench.forecast_restart(is_known_fix);
        bench.suffers(Seen(FaultClass::Unknown, Reason::CannotSee, ""), 10 * S);

        assert_eq!(bench.facts("k3s").planned_repair, is_known_fix.then_some(plan));
        assert_eq!((bench.steps().len(), bench.pages.len()), (0, 0));
    }
}

#[test]
fn a_known_fix_whose_first_start_exits_pages_only_when_it_is_overdue() {
    let mut bench = with_k3s();
    bench.forecast_restart(true);
    bench.suffers(NOT_READY, MIN);
    bench.suffers(LONG_NOT_READY, MIN);

    let due = bench.now + 5 * S;
    bench.set("k3s", |unit| {
        unit.activity = Activity::AutoRestart { due, wait: 5 * S };
        unit.last_exit = LastExit::Code(0);
    });
    bench.suffers(Seen(FaultClass::Unknown, Reason::AutoRestart, ""), 4 * S);
    bench.start("k3s");
    bench.suffers(Seen(FaultClass::Unknown, Reason::Grace, ""), MIN);
    assert_eq!(bench.facts("k3s").next_action, NextAction::Nothing);
    assert_eq!((bench.steps(), bench.pages.len()), (vec![RESTART], 0));

    bench.suffers(Seen(FaultClass::Unknown, Reason::Grace, ""), 4 * MIN);
    assert_eq!(bench.pages, ["wants_human"]);
    assert_eq!(bench.paged().planned_repair, None, "the restart is long over");
}

#[test]
fn the_plan_counts_on_the_steps_that_a_new_fault_will_get() {
    let mut bench = with_k3s();
    bench.suffers(HANG, MIN);
    bench.pass(12 * S);
    bench.forecast_restart(true);
    bench.suffers(NOT_READY, 5 * S);
    assert!(
        matches!(bench.facts("k3s").planned_repair, Some(PlannedRepair::Restart { .. })),
        "{:?}",
        bench.facts("k3s")
    );

    bench.suffers(LONG_NOT_READY, 2 * MIN);
    assert_eq!(bench.steps(), [RESTART; 2]);
}

#[test]
fn a_planned_restart_that_is_only_a_guess_pages_but_asks_for_no_person() {
    let mut bench = with_k3s();
    let plan = bench.forecast_restart(false);
    bench.suffers(NOT_READY, 5 * S);

    assert_eq!((&bench.paged().planned_repair, bench.paged().needs_person()), (&Some(plan), false));
}

#[test]
fn a_known_fix_that_is_blocked_or_overdue_pages() {
    let mut observing = Bench::recovered(k3s_policy(Mode::Observe, ladder()), RecoveredJournal::default());
    observing.forecast_restart(true);
    observing.suffers(NOT_READY, 5 * S);
    assert_eq!(observing.paged().planned_repair, Some(PlannedRepair::Blocked(RestartBlocker::ObserveMode)));

    let mut overdue = with_k3s();
    overdue.forecast_restart(true);
    overdue.suffers(NOT_READY, 305 * S);
    assert_eq!(overdue.pages, ["wants_human"]);
}

#[test]
fn the_plan_has_the_agents_objection_and_the_outage_their_first_failed_probe() {
    let mut bench = with_k3s();
    let first_failure_ms = bench.wall_ms;
    let restart = Some(TrialRestart::Blocked(RestartObjection::Edited));
    bench.forecasts.insert(subject("k3s"), RestartForecast { restart, failing_since_ns: Some(bench.now.as_nanos()) });
    bench.pass(MIN);
    bench.suffers(NOT_READY, 5 * S);

    assert_eq!(
        bench.paged().planned_repair,
        Some(PlannedRepair::Blocked(RestartBlocker::AgentsObject(RestartObjection::Edited)))
    );
    assert_eq!(bench.paged().outage.unwrap().since_ms / 1000, first_failure_ms / 1000);
}

#[test]
fn an_unexplained_fault_is_not_restarted_without_budget_or_after_another_step() {
    for by in [HeldBy::Ladder, HeldBy::Budget] {
        let mut bench = held_k3s(by);
        bench.start("k3s");
        bench.suffers(LONG_NOT_READY, 2 * MIN);
        assert_eq!((bench.steps(), bench.pages.contains(&"wants_human")), (vec![], true));
    }
}

#[test]
fn an_unexplained_fault_waits_for_a_fleet_slot_and_is_only_recorded_in_observe_mode() {
    let mut bench = with_k3s();
    bench.warden.join_fleet(0);
    bench.suffers(LONG_NOT_READY, 20 * S);
    assert!(bench.warden.awaits_fleet_slot(bench.warden.subject(&subject("k3s"))));
    assert_eq!((bench.steps(), bench.pages.as_slice()), (vec![], ["wants_human"].as_slice()));

    let mut bench = Bench::recovered(k3s_policy(Mode::Observe, ladder()), RecoveredJournal::default());
    bench.suffers(LONG_NOT_READY, 20 * S);
    assert_eq!((bench.receipts(ReceiptKind::WouldAct).len(), bench.steps()), (1, vec![]));
    assert_eq!(bench.pages, ["wants_human"]);
}

#[test]
fn a_persona_that_is_blocked_for_another_reason_pages_again() {
    let mut bench = Bench::new();
    for (pages, reason) in (1..).zip([Reason::Quota, Reason::Auth, Reason::DiskFull]) {
        bench.subject_suffers("otto", Seen(FaultClass::Environment, reason, ""), 20 * S);
        assert_eq!(bench.pages, vec!["environment"; pages]);
    }
}

#[test]
fn an_outage_is_dated_from_its_fault_although_the_subject_was_held() {
    for crashes_first in [true, false] {
        let mut bench = Bench::with(|policy| policy.mode = Mode::Observe);
        let otto = Some(subject("otto"));
        let crashed_ms = bench.wall_ms;
        if crashes_first {
            bench.kill("otto");
        }
        bench.order(OperatorOrder::Hold { subject: otto.clone(), until: None });
        bench.kill("otto");

        bench.pass_saying(20 * S, &[("otto", FaultClass::Crash)]);
        assert_eq!(bench.facts("otto").outage, None);
        bench.order(OperatorOrder::Release { subject: otto });
        let outage = bench.facts("otto").outage.unwrap();
        assert_eq!((outage.since_ms, outage.since), (crashed_ms, bench.now), "the page's wait starts again");
    }
}

#[test]
fn a_crash_without_a_quorum_is_dated_from_the_crash() {
    let mut bench = Bench::new();
    bench.tick(10 * S);
    let unseen = bench.facts("otto").outage.unwrap();

    bench.tick(100 * S);
    bench.kill("otto");
    let crashed_ms = bench.wall_ms;
    bench.tick(10 * S);
    bench.make_unreadable("otto");
    let outage = bench.facts("otto").outage.unwrap();
    assert_eq!((outage.since_ms, outage.since), (crashed_ms, unseen.since), "the page's wait goes on");
}

#[test]
fn an_outage_of_failing_ticks_is_dated_from_the_first_unless_the_wrapper_crashes() {
    for (seen, has_earlier_start) in [(Seen(FaultClass::Broken, Reason::TickFailed, ""), true), (PANIC, false)] {
        let mut bench = Bench::new();
        bench.pass(5 * S);
        let first_failure_ms = bench.wall_ms + 1000;
        for _ in 0..120 {
            bench.tick(S);
            for agent in ["lior", "otto", "vera"] {
                bench.send_verdicts(agent, &[("otto", Verdict::Up, None, Reason::Running)]);
            }
        }
        assert_eq!(bench.facts("otto").outage, None);

        bench.subject_suffers("otto", seen, 2 * S);
        assert_eq!(bench.facts("otto").outage.unwrap().since_ms == first_failure_ms, has_earlier_start);
    }
}

#[test]
fn a_k3s_that_a_failed_dependency_keeps_down_pages_at_once() {
    let mut bench = with_k3s();
    bench.kill("k3s");
    bench.set("k3s", |unit| unit.last_exit = LastExit::Dependency);
    for agent in ["lior", "vera"] {
        bench.send_verdicts(agent, &[("k3s", Verdict::Unknown, Some(FaultClass::Operator), Reason::Dependency)]);
    }
    bench.tick(S);
    assert_eq!(bench.pages, ["wants_human"]);
    assert!(matches!(bench.paged().next_action, NextAction::NoRepair(RepairObstacle::LeftDown { .. })));
}

fn with_tunnel() -> Bench {
    Bench::with(|policy| {
        let unit = SubjectPolicy { kind: SubjectKind::Unit, vendor: None, ..policy.subjects[&subject("otto")].clone() };
        policy.subjects.insert(subject("tunnel"), unit);
    })
}

#[test]
fn a_unit_that_fails_its_probe_after_a_crash_is_restarted_again_only_if_it_worked_in_between() {
    for (worked, steps, pages) in [(Duration::ZERO, 1, 1), (12 * S, 2, 0)] {
        let mut bench = with_tunnel();
        bench.subject_suffers("tunnel", PANIC, 30 * S);
        bench.pass(worked);
        bench.subject_suffers("tunnel", HANG, 30 * S);
        assert_eq!((bench.steps(), bench.pages.len()), (vec![0; steps], pages));
    }
}

#[test]
fn after_a_recovery_a_fault_without_a_known_cause_is_not_taken_for_the_last_one() {
    let mut bench = with_k3s();
    bench.suffers(EMPTY_KEY, 6 * S);
    bench.is_fixed("k3s");
    for _ in 0..12 {
        bench.tick(500 * MS);
        bench.reports_fault("lior", "k3s", Seen(FaultClass::Unknown, Reason::WantsHuman, "lior's whole sample"));
        bench.reports_fault("vera", "k3s", Seen(FaultClass::Unknown, Reason::WantsHuman, "vera's whole sample"));
    }
    assert_eq!(bench.pages, ["wants_human"; 2]);
}

#[test]
fn a_unit_that_exits_with_another_status_pages_again_and_keeps_its_cool_down() {
    let mut bench = with_tunnel();
    for _ in 0..3 {
        bench.subject_suffers("tunnel", PANIC, 30 * S);
    }
    assert_eq!((bench.steps(), bench.pages.as_slice()), (vec![0, 1], ["ladder_spent"].as_slice()));

    bench.start("tunnel");
    bench.kill("tunnel");
    bench.set("tunnel", |unit| unit.last_exit = LastExit::Code(78));
    bench.subject_suffers("tunnel", PANIC, 6 * S);
    assert_eq!((bench.steps(), bench.pages.as_slice()), (vec![0, 1], ["ladder_spent"; 2].as_slice()));

    bench.is_fixed("tunnel");
    bench.subject_suffers("tunnel", PANIC, 6 * S);
    assert_eq!((bench.steps(), bench.ledger("tunnel").cool_down()), (vec![0, 1, 0], 40 * S));
}
