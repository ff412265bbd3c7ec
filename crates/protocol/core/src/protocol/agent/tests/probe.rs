//! Tests an agent's verdict on an ordinary service with a probe.

use super::alone::*;
use super::*;
use crate::protocol::evidence::ServiceReading;

const RUN: u8 = 40;

fn with_probe() -> Alone {
    let mut policy = Policy::clone(&policy());
    let web = SubjectPolicy { kind: SubjectKind::Unit, vendor: None, ..policy.subjects[&subject("otto")].clone() };
    policy.subjects.insert(subject("web"), web);
    let mut alone = Alone::with(Arc::new(policy));
    alone.machine.require_probe(&subject("web"), Duration::from_secs(5));
    alone.connect(10);
    alone.unit("web", Some(running(RUN)));
    alone.publish(episode("web", RUN, 0, StateName::Healthy));
    alone
}

fn probed(alone: &mut Alone, passed: bool) {
    let (verdict, class, reason) =
        if passed { (UP, None, Reason::Running) } else { (DOWN, Some(FaultClass::Broken), Reason::ProbeFailed) };
    let reading = ServiceReading { run: incarnation(RUN), verdict, class, reason, digest: Digest::default() };
    alone.step(AgentInput::ServiceRead { subject: subject("web"), reading, challenge: None });
}

#[test]
fn a_service_is_up_only_if_its_current_process_recently_passed_the_probe() {
    let mut alone = with_probe();
    assert_eq!(alone.says("web").0, UNKNOWN);
    probed(&mut alone, true);
    assert_eq!(alone.says("web").0, UP);
    alone.run(6_000);
    assert_eq!(alone.says("web").0, UNKNOWN);
    probed(&mut alone, true);
    alone.unit("web", Some(running(RUN + 1)));
    assert_eq!(alone.says("web").0, UNKNOWN);
}

#[test]
fn a_crash_or_an_operator_freeze_overrides_the_probe_result() {
    let mut alone = with_probe();
    probed(&mut alone, false);
    assert_eq!(alone.votes()[0].class, FaultClass::Broken);
    alone.unit("web", Some(UnitState { frozen: true, ..running(RUN) }));
    assert_eq!(alone.says("web"), (UNKNOWN, Some(FaultClass::Operator), Reason::FrozenUnit));
    alone.unit("web", Some(killed(RUN)));
    assert_eq!(alone.says("web"), (DOWN, Some(FaultClass::Crash), Reason::Killed));
}
