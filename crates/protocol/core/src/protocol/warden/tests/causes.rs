//! Tests that each kind of page is sent for its fault, stays unresolved during the fault, and resolves after recovery.

use super::bench::*;
use super::k3s::{k3s_policy, ladder};
use super::*;

const OTTO: Option<&str> = Some("otto");
const K3S: Option<&str> = Some("k3s");

fn has_ended(bench: &Bench, cause: &str, about: Option<&str>) -> bool {
    !bench.is_open(cause, about)
}

/// Repeats `fault` four times a second until the warden pages for `cause`, then runs `fix`. The page must resolve
/// within 90 s.
#[track_caller]
fn resolves(mut bench: Bench, cause: &str, about: Option<&str>, fault: impl Fn(&mut Bench), fix: impl Fn(&mut Bench)) {
    let has_paged = |bench: &Bench| bench.pages.contains(&cause) || (cause == "no_vote" && !bench.voteless.is_empty());
    let deadline = bench.now + 900 * S;
    while !has_paged(&bench) {
        assert!(bench.now < deadline, "{cause} is not among {:?}", bench.pages);
        bench.tick(250 * MS);
        fault(&mut bench);
    }
    assert!(!has_ended(&bench, cause, about), "{cause} has ended before recovery");
    fix(&mut bench);
    let deadline = bench.now + 90 * S;
    while !has_ended(&bench, cause, about) {
        assert!(bench.now < deadline, "{cause} is still open");
        bench.pass(S);
    }
}

fn no_fix(_: &mut Bench) {}

fn start_otto(bench: &mut Bench) {
    bench.start("otto");
}

fn crash_otto(bench: &mut Bench) {
    bench.crash_and_certify("otto");
}

/// Makes a quorum report this fault in otto and vote on it.
fn otto_is(class: FaultClass) -> impl Fn(&mut Bench) {
    move |bench| {
        ["lior", "vera"].iter().for_each(|voter| bench.heartbeat(voter, &[("otto", class)]));
        bench.accuse("otto", class);
    }
}

fn with_otto(change: impl FnOnce(&mut SubjectPolicy)) -> Bench {
    Bench::with(|policy| change(policy.subjects.get_mut(&subject("otto")).unwrap()))
}

fn with_k3s() -> Bench {
    Bench::recovered(k3s_policy(Mode::Act, ladder()), RecoveredJournal::default())
}

fn observing() -> Bench {
    Bench::with(|policy| policy.mode = Mode::Observe)
}

fn with_tunnel(mode: Mode) -> Bench {
    Bench::recovered(Policy { mode, ..super::lasting::with_tunnel(|_| {}) }, RecoveredJournal::default())
}

fn stop(bench: &mut Bench, name: &SubjectName) {
    bench.set(name.as_str(), |unit| {
        unit.activity = Activity::Inactive;
        unit.main_pid = None;
        unit.stop_requested = true;
    });
}

#[test]
fn observe_mode_pages_for_a_crashed_hung_or_broken_subject_until_it_works() {
    resolves(observing(), "failing", OTTO, crash_otto, start_otto);
    resolves(observing(), "failing", OTTO, otto_is(FaultClass::Hang), no_fix);
    resolves(observing(), "failing", OTTO, otto_is(FaultClass::Broken), no_fix);
    let bench = Bench::recovered(k3s_policy(Mode::Observe, ladder()), RecoveredJournal::default());
    let crash = |bench: &mut Bench| {
        bench.kill("k3s");
        bench.accuse_k3s(FaultClass::Crash, Reason::Killed);
    };
    resolves(bench, "failing", K3S, crash, |bench| bench.start("k3s"));
}

#[test]
fn observe_mode_repeats_its_page_hourly_unless_the_operator_holds_or_stops_the_subject() {
    let hold = |bench: &mut Bench| drop(bench.order(OperatorOrder::Hold { subject: None, until: None }));
    let answers: [&dyn Fn(&mut Bench); 3] = [&no_fix, &hold, &|bench| stop(bench, &subject("otto"))];
    for (answer, pages) in answers.into_iter().zip([2, 1, 1]) {
        let mut bench = observing();
        crash_otto(&mut bench);
        answer(&mut bench);
        bench.tick(3601 * S);
        assert_eq!(bench.pages, vec!["failing"; pages]);
    }
}

#[test]
fn observe_mode_does_not_page_on_one_vote_or_an_answered_challenge() {
    let mut bench = observing();
    bench.heartbeat("lior", &[("otto", FaultClass::Broken)]);
    bench.vote("lior", "otto", FaultClass::Broken);
    otto_is(FaultClass::Hang)(&mut bench);
    let (pid, nonce) = bench.challenges[0];
    bench.step(WardenInput::ChallengeAnswered { pid, nonce });
    bench.pass(5 * S);
    assert_eq!(bench.pages, [""; 0]);
}

#[test]
fn pages_about_disputed_down_reports_resolve_after_recovery() {
    let hang = FaultClass::Hang;
    resolves(Bench::new(), "no_quorum", OTTO, |bench| bench.heartbeat("lior", &[("otto", hang)]), no_fix);
}

#[test]
fn pages_about_challenges_resolve_after_recovery() {
    let answer = |bench: &mut Bench| {
        otto_is(FaultClass::Hang)(bench);
        for (pid, nonce) in std::mem::take(&mut bench.challenges) {
            bench.step(WardenInput::ChallengeAnswered { pid, nonce });
        }
    };
    resolves(Bench::new(), "unheard", OTTO, answer, no_fix);
    let blocked = CpuReading { standing: SchedulerState::Blocked, ran: Duration::ZERO, waited: Duration::ZERO };
    for (cause, cpu) in [("kept_from_answering", Some(blocked)), ("cpu_time_unknown", None)] {
        let mut bench = Bench::new();
        bench.cpu = cpu;
        resolves(bench, cause, OTTO, otto_is(FaultClass::Hang), no_fix);
    }
}

#[test]
fn pages_about_repair_steps_resolve_after_recovery() {
    let release = |bench: &mut Bench| {
        bench.start("otto");
        bench.order(OperatorOrder::Release { subject: Some(subject("otto")) });
    };
    resolves(Bench::new(), "ladder_spent", OTTO, crash_otto, release);
    let budget = BudgetPolicy { capacity: 1, refill: 60 * S, per_day: 100, ..crate::fixture::CAPPED_BUDGET };
    resolves(with_otto(|otto| otto.budget = budget), "budget_spent", OTTO, crash_otto, start_otto);
    resolves(with_otto(|otto| otto.ladder[0].action = Action::Page), "ladder_page", OTTO, crash_otto, start_otto);
    let asking = with_otto(|otto| otto.ladder[0].consent = Consent::QuorumAndOperator);
    resolves(asking, "approval_wanted", OTTO, crash_otto, start_otto);
    let mut stopping = with_otto(|otto| otto.ladder[0].action = Action::Stop);
    stopping.on_act = stop;
    resolves(stopping, "left_stopped", OTTO, otto_is(FaultClass::Hang), start_otto);
}

#[test]
fn a_repair_that_no_tick_confirms_is_paged_as_an_outage() {
    let mut unjudged = Bench::with(|policy| policy.timing.tick_limit = S);
    (0..2).for_each(|_| unjudged.accuse("otto", FaultClass::Broken));
    let first_tick_runs = |bench: &mut Bench| {
        for (voter, _) in PERSONAS {
            bench.send_verdicts(voter, &[("otto", Verdict::Up, None, Reason::Starting)]);
        }
    };
    resolves(unjudged, "still_down", OTTO, first_tick_runs, no_fix);
}

#[test]
fn pages_about_the_executor_resolve_after_recovery() {
    let errors: [fn(String) -> ActionError; 2] = [ActionError::NotAsked, ActionError::Untouched];
    for (cause, error) in ["not_asked", "aborted"].into_iter().zip(errors) {
        let mut bench = Bench::new();
        bench.acts_return = false;
        bench.on_act = |_, _| {};
        bench.kill("otto");
        let refuse = |bench: &mut Bench| {
            otto_is(FaultClass::Crash)(bench);
            if let Some((_, attempt, _)) = bench.acts.pop() {
                let result = Err(error("no".into()));
                bench.step(WardenInput::Acted { attempt, result, output: String::new() });
            }
        };
        resolves(bench, cause, OTTO, refuse, start_otto);
    }
}

#[test]
fn pages_about_unrepairable_faults_resolve_after_recovery() {
    let blocked = |bench: &mut Bench| bench.pass_saying(S, &[("otto", FaultClass::Environment)]);
    resolves(Bench::new(), "environment", OTTO, blocked, no_fix);
    let says = [("k3s", Verdict::Unknown, Some(FaultClass::Unknown), Reason::WantsHuman)];
    let wants_human = |bench: &mut Bench| ["lior", "otto"].iter().for_each(|voter| bench.send_verdicts(voter, &says));
    resolves(with_k3s(), "wants_human", K3S, wants_human, no_fix);
    let mut bench = with_k3s();
    bench.on_act = stop;
    bench.kill("k3s");
    let damaged = |bench: &mut Bench| bench.accuse_k3s(FaultClass::Crash, Reason::Datastore);
    resolves(bench, "copied_aside", K3S, damaged, |bench| bench.start("k3s"));
}

#[test]
fn pages_about_agents_resolve_after_recovery() {
    let without_lior = |bench: &mut Bench| ["otto", "vera"].iter().for_each(|voter| bench.heartbeat(voter, &[]));
    resolves(Bench::new(), "no_vote", Some("lior/agent"), without_lior, no_fix);
    let equivocate = |bench: &mut Bench| {
        let first = bench.make_vote("lior", "otto", FaultClass::Crash);
        bench.submit_vote("lior", &first);
        bench.submit_vote("lior", &Vote { choice: VoteChoice::Withdraw, ..first });
    };
    let readmit = |bench: &mut Bench| {
        bench.order(OperatorOrder::Readmit { persona: persona("lior") });
        bench.open_session("lior", 99);
    };
    resolves(Bench::new(), "equivocation", Some("lior/agent"), equivocate, readmit);
}

fn damaged_journal() -> Bench {
    Bench::recovered(policy(|_| {}), RecoveredJournal { damage: Some("damaged".into()), ..RecoveredJournal::default() })
}

fn hung_disk() -> Bench {
    let mut bench = Bench::new();
    bench.stalled = true;
    crash_otto(&mut bench);
    bench.pass(10 * S);
    bench
}

#[test]
fn pages_about_a_wait_for_the_fleet_resolve_after_recovery() {
    let in_fleet = || {
        let mut bench = with_k3s();
        bench.warden.join_fleet(0);
        bench
    };
    for (cause, reason) in [("fleet_wait", Reason::ProbeFailed), ("fleet_certificate", Reason::CertificateEnds)] {
        let broken = |bench: &mut Bench| bench.accuse_k3s(FaultClass::Broken, reason);
        resolves(in_fleet(), cause, K3S, broken, no_fix);
    }
}

#[test]
fn the_warden_reports_an_outage_if_it_loses_the_journal_the_quorum_or_systemd() {
    assert_eq!(observing().warden.unavailable_reason(), None);
    for bench in [damaged_journal(), hung_disk()] {
        assert_eq!(bench.warden.unavailable_reason(), Some("the journal is unusable"));
    }
    let mut bench = Bench::new();
    bench.tick(5 * S);
    bench.heartbeat("lior", &[]);
    assert_eq!(bench.warden.unavailable_reason(), Some("too few vendors can vote"));
    bench.heartbeat("vera", &[]);
    assert_eq!(bench.warden.unavailable_reason(), None);
    for subject in bench.policy.clone().subjects.keys().cloned() {
        bench.step(WardenInput::UnitChanged { subject, state: None });
    }
    assert_eq!(bench.warden.unavailable_reason(), Some("the service manager reports no unit state"));
}

#[test]
fn one_dissenting_agent_is_a_fact_about_that_agent_and_no_outage() {
    let mut bench = with_tunnel(Mode::Act);
    for _ in 0..800 {
        bench.tick(500 * MS);
        bench.heartbeat("lior", &[("tunnel", FaultClass::Broken)]);
        ["otto", "vera"].iter().for_each(|agent| bench.heartbeat(agent, &[]));
    }
    assert_eq!((bench.warden.facts().dissents, bench.pages), (vec![(persona("lior"), subject("tunnel"))], vec![]));
}

#[test]
fn the_exit_status_that_a_restart_leaves_behind_is_no_new_fault() {
    for (last_exit, job_pending) in [(LastExit::Code(0), false), (LastExit::Signal(15), true)] {
        let mut bench = with_tunnel(Mode::Observe);
        bench.crash_and_certify("tunnel");
        let fault = bench.facts("tunnel").fault.unwrap();

        bench.set("tunnel", |unit| {
            *unit = UnitState { activity: Activity::Deactivating, last_exit, job_pending, ..*unit }
        });
        assert_eq!(bench.facts("tunnel").fault, Some(fault));
    }
}
