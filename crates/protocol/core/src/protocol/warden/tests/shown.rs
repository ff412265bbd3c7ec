//! Tests that the health which is shown follows the health that pages.

use super::bench::*;
use super::*;
use crate::protocol::health::Health;

const SECOND: Duration = Duration::from_secs(1);

fn shown(bench: &Bench, name: &str) -> (Health, Option<Reason>) {
    let status = bench.warden.view(bench.now).subjects.into_iter().find(|status| status.subject == subject(name));
    let health = status.unwrap().health;
    (health.health, health.reason)
}

fn observing() -> Bench {
    let mut bench = Bench::with(|policy| policy.mode = Mode::Observe);
    bench.pass(SECOND);
    bench
}

#[test]
fn a_crash_that_only_systemd_shows_is_failing() {
    let mut bench = observing();
    bench.kill("otto");
    assert_eq!(shown(&bench, "otto"), (Health::Failing, Some(Reason::Killed)));
}

#[test]
fn a_wrapper_in_a_crash_loop_is_failing_although_the_agents_report_it_up() {
    let mut bench = observing();
    for restarts in 1..=3 {
        bench.set("otto", |unit| unit.restarts = restarts);
        bench.pass(SECOND);
    }
    assert_eq!(shown(&bench, "otto"), (Health::Failing, Some(Reason::AutoRestart)));

    bench.pass(30 * SECOND);
    assert_eq!(shown(&bench, "otto").0, Health::Ok);
}

#[test]
fn a_paused_persona_is_paused_whatever_its_ticks_did_but_not_while_its_wrapper_hangs_or_has_crashed() {
    let mut bench = observing();
    bench.step(WardenInput::PausesRead([subject("otto")].into()));
    assert_eq!([shown(&bench, "otto").0, shown(&bench, "lior").0], [Health::Paused, Health::Ok]);

    for (class, wanted) in [
        (FaultClass::Environment, Health::Paused),
        (FaultClass::Broken, Health::Paused),
        (FaultClass::Hang, Health::Failing),
    ] {
        bench.pass_saying(SECOND, &[("otto", class)]);
        assert_eq!(shown(&bench, "otto").0, wanted, "{class}");
    }

    bench.kill("otto");
    assert_eq!(shown(&bench, "otto").0, Health::Failing);
    bench.start("otto");
    bench.pass(SECOND);
    assert_eq!(shown(&bench, "otto").0, Health::Paused);

    bench.step(WardenInput::PausesRead(BTreeSet::new()));
    assert_eq!(shown(&bench, "otto").0, Health::Ok);
}
