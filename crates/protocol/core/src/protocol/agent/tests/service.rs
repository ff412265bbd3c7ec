//! Tests an agent's verdicts and votes on k3s.

use super::alone::*;
use super::*;
use crate::protocol::evidence::ServiceReading;

const RUN: u8 = 40;

fn with_k3s() -> Alone {
    let mut policy = Policy::clone(&policy());
    let k3s = SubjectPolicy {
        kind: SubjectKind::K3s,
        vendor: None,
        unit: "k3s.service".into(),
        uid: None,
        exit_zero: ExitZero::Operator,
        ladder: Policy::persona_ladder(),
        budget: Policy::K3S_BUDGET,
        rules: crate::fixture::EAGER_RULES,
    };
    policy.subjects.insert(subject("k3s"), k3s);
    let mut alone = Alone::with(Arc::new(policy));
    alone.connect(10);
    alone.unit("k3s", Some(running(RUN)));
    alone.publish(episode("k3s", RUN, 0, StateName::Healthy));
    alone.run(5_000);
    alone.out.clear();
    alone
}

impl Alone {
    fn sample(&mut self, run: u8, class: Option<FaultClass>, reason: Reason, challenge: Option<Nonce>) {
        let verdict = match class {
            None => UP,
            Some(FaultClass::Unknown | FaultClass::Operator) => UNKNOWN,
            Some(_) => DOWN,
        };
        let digest = Digest::sha256(format!("{class:?} {reason} {}", self.now).as_bytes());
        let reading = ServiceReading { run: incarnation(run), verdict, class, reason, digest };
        self.step(AgentInput::ServiceRead { subject: subject("k3s"), reading, challenge });
    }
}

fn starting(run: u8) -> UnitState {
    UnitState { activity: Activity::Activating, job_pending: true, active_since: None, ..running(run) }
}

#[test]
fn k3s_is_reported_up_only_with_a_fresh_sample_even_if_its_unit_is_active() {
    let mut alone = with_k3s();
    assert_eq!(alone.says("k3s"), (UNKNOWN, Some(FaultClass::Unknown), Reason::CannotSee));
    alone.sample(RUN, None, Reason::Running, None);
    assert_eq!(alone.says("k3s"), (UP, None, Reason::Running));
    alone.run(13_000);
    assert_eq!(alone.says("k3s").0, UNKNOWN, "a stale sample is ignored");
}

#[test]
fn a_sample_of_another_k3s_invocation_is_ignored() {
    let mut alone = with_k3s();
    alone.sample(RUN + 1, Some(FaultClass::Broken), Reason::ProbeFailed, None);
    assert_eq!(alone.says("k3s").0, UNKNOWN);
    alone.sample(RUN, Some(FaultClass::Broken), Reason::ProbeFailed, None);
    assert_eq!(alone.says("k3s"), (DOWN, Some(FaultClass::Broken), Reason::ProbeFailed));
    alone.unit("k3s", Some(running(RUN + 1)));
    assert_eq!(alone.says("k3s").0, UNKNOWN, "the previous run's sample is discarded");
}

#[test]
fn a_vote_on_broken_k3s_names_the_cause_and_answers_a_challenge_only_after_a_new_sample() {
    let mut alone = with_k3s();
    alone.sample(RUN, Some(FaultClass::Broken), Reason::EmptyFile, None);
    let votes = alone.votes();
    assert_eq!((votes.len(), votes[0].class, votes[0].attestation.reason), (1, FaultClass::Broken, Reason::EmptyFile));
    let challenge = Nonce([77; 16]);
    alone.publish(EpisodeStatement { challenge: Some(challenge), ..episode("k3s", RUN, 0, StateName::Challenged) });
    assert!(alone.out.contains(&AgentEffect::Observe { subject: subject("k3s"), challenge }));
    alone.sample(RUN, Some(FaultClass::Broken), Reason::EmptyFile, None);
    assert_eq!(alone.votes(), [], "that sample was not made for the challenge");
    alone.sample(RUN, Some(FaultClass::Broken), Reason::EmptyFile, Some(challenge));
    assert_eq!(alone.votes()[0].challenge, Some(challenge));
}

#[test]
fn a_k3s_exit_is_reported_as_a_crash_only_once_a_sample_shows_the_cause() {
    let mut alone = with_k3s();
    alone.sample(RUN, None, Reason::Running, None);
    alone.unit("k3s", Some(killed(RUN)));
    assert_eq!(alone.says("k3s").0, UNKNOWN, "the sample predates the exit");
    assert_eq!(alone.votes(), []);
    alone.sample(RUN, Some(FaultClass::Crash), Reason::Killed, None);
    assert_eq!(alone.says("k3s"), (DOWN, Some(FaultClass::Crash), Reason::Killed));
    assert_eq!(alone.attestation("k3s").evidence, EvidenceStrength::Hard);
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn a_k3s_exit_is_not_reported_as_a_crash_if_a_restart_cannot_fix_the_cause() {
    for class in [FaultClass::Environment, FaultClass::Unknown] {
        let mut alone = with_k3s();
        alone.unit("k3s", Some(killed(RUN)));
        alone.sample(RUN, Some(class), Reason::DiskFull, None);
        assert_eq!(alone.says("k3s").1, Some(class));
        alone.run(3_000);
        assert_eq!(alone.votes(), []);
    }
}

#[test]
fn just_before_systemd_restarts_k3s_only_a_cause_that_gets_no_vote_is_reported() {
    let waiting = (UNKNOWN, Some(FaultClass::Unknown), Reason::AutoRestart);
    for (class, reason, expected) in [
        (FaultClass::Environment, Reason::DiskFull, (DOWN, Some(FaultClass::Environment), Reason::DiskFull)),
        (FaultClass::Unknown, Reason::WantsHuman, (UNKNOWN, Some(FaultClass::Unknown), Reason::WantsHuman)),
        (FaultClass::Unknown, Reason::CannotSee, waiting),
        (FaultClass::Crash, Reason::Killed, waiting),
        (FaultClass::Broken, Reason::ProbeFailed, waiting),
    ] {
        let mut alone = with_k3s();
        let due = Timestamp::ZERO + Duration::from_millis(alone.now + 400);
        let activity = Activity::AutoRestart { due, wait: Duration::from_secs(5) };
        alone.unit("k3s", Some(UnitState { activity, ..killed(RUN) }));
        alone.sample(RUN, Some(class), reason, None);
        assert_eq!(alone.says("k3s"), expected);
        assert_eq!(alone.votes(), []);

        alone.run(13_000);
        assert_eq!(alone.says("k3s"), waiting, "a stale sample is ignored");
    }
}

#[test]
fn a_sample_that_reports_a_crash_is_ignored_while_the_unit_runs() {
    let mut alone = with_k3s();
    alone.sample(RUN, Some(FaultClass::Crash), Reason::Killed, None);
    assert_eq!(alone.says("k3s").0, UNKNOWN, "only systemd can report an exit");
    assert_eq!(alone.votes(), []);
}

#[test]
fn a_k3s_stuck_in_startup_can_be_voted_on_and_is_never_up() {
    let mut alone = with_k3s();
    alone.unit("k3s", Some(starting(RUN)));
    alone.sample(RUN, None, Reason::Running, None);
    assert_eq!(alone.says("k3s").0, UNKNOWN);
    alone.sample(RUN, Some(FaultClass::Broken), Reason::ProbeFailed, None);
    assert_eq!(alone.says("k3s").1, Some(FaultClass::Broken));
    assert_eq!(alone.votes().len(), 1);
}

#[test]
fn an_operator_stop_withdraws_the_vote_without_a_new_sample() {
    let mut alone = with_k3s();
    alone.sample(RUN, Some(FaultClass::Broken), Reason::ProbeFailed, None);
    alone.votes();
    alone.unit("k3s", Some(UnitState { stop_requested: true, ..killed(RUN) }));
    assert_eq!(alone.says("k3s").1, Some(FaultClass::Operator));
    assert_eq!(alone.votes()[0].choice, VoteChoice::Withdraw);
}

#[test]
fn a_crash_loop_is_reported_until_the_unit_stays_up() {
    let mut alone = with_k3s();
    for (restarts, reason) in [(1, Reason::Running), (2, Reason::Running), (3, Reason::AutoRestart)] {
        alone.run(8_000);
        alone.unit("k3s", Some(UnitState { restarts: restarts.into(), ..running(RUN + restarts) }));
        alone.sample(RUN + restarts, None, Reason::Running, None);
        assert_eq!(alone.says("k3s"), (UP, None, reason));
    }
    for (wait, reason) in [(15_000, Reason::AutoRestart), (2_000, Reason::Running)] {
        alone.run(wait);
        alone.sample(RUN + 3, None, Reason::Running, None);
        assert_eq!(alone.says("k3s"), (UP, None, reason));
    }
}
