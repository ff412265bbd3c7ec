//! The order in which several subjects get the one slot for a repair.

use super::bench::*;
use super::*;

const SERVICES: [&str; 4] = ["a", "b", "c", "d"];

/// A warden with four services, whose repairs keep the slot until the test ends them.
fn bench() -> Bench {
    let mut bench = Bench::with(|policy| {
        let service =
            SubjectPolicy { kind: SubjectKind::Unit, vendor: None, ..policy.subjects[&subject("otto")].clone() };
        policy.subjects.extend(SERVICES.map(|name| (subject(name), service.clone())));
        policy.timing.cool_down = 100 * MS;
    });
    bench.on_act = |_, _| {};
    bench.acts_return = false;
    bench
}

/// Lets time pass, while the agents vote again on each of `names` in that order.
fn vote_for(bench: &mut Bench, seconds: u32, names: &[&str]) {
    let faults: Vec<_> = names.iter().map(|name| (*name, FaultClass::Crash)).collect();
    for _ in 0..seconds {
        bench.pass_saying(S, &faults);
        names.iter().for_each(|name| bench.accuse(name, FaultClass::Crash));
    }
}

fn end_repair(bench: &mut Bench) {
    let (name, attempt, _) = bench.acts.last().unwrap().clone();
    bench.start(name.as_str());
    bench.step(WardenInput::Acted { attempt, result: Ok(()), output: String::new() });
}

fn repaired(bench: &Bench) -> String {
    bench.acts.iter().map(|(name, ..)| name.as_str()).collect()
}

#[test]
fn a_subject_keeps_its_place_although_its_votes_lapse_or_it_waits_for_long() {
    let mut bench = bench();
    SERVICES.iter().for_each(|name| bench.crash_and_certify(name));

    vote_for(&mut bench, 3, &["d", "c"]);
    assert_ne!(bench.state("b"), StateName::Certified);
    vote_for(&mut bench, 3, &["d", "c", "b"]);
    let round = bench.episodes[&subject("d")].round;

    for waiting in [&["d", "c"][..], &["d"]] {
        end_repair(&mut bench);
        vote_for(&mut bench, 8, waiting);
    }
    assert_eq!(bench.episodes[&subject("d")].round, round);
    end_repair(&mut bench);
    assert_eq!(repaired(&bench), "abcd");
}

#[test]
fn a_first_step_goes_before_a_second() {
    let mut bench = bench();
    bench.crash_and_certify("a");
    bench.crash_and_certify("b");
    end_repair(&mut bench);

    bench.kill("a");
    vote_for(&mut bench, 3, &["a"]);
    assert_eq!(bench.state("a"), StateName::Certified);
    bench.crash_and_certify("c");
    end_repair(&mut bench);
    end_repair(&mut bench);
    assert_eq!(repaired(&bench), "abca");
}

#[test]
fn a_hang_that_has_waited_for_long_is_challenged_again() {
    let mut bench = bench();
    bench.crash_and_certify("a");
    bench.crash_and_certify("b");
    bench.accuse("otto", FaultClass::Hang);
    bench.tick(200 * MS);
    assert_eq!(bench.state("otto"), StateName::Certified);

    for quarter_second in 1..=48 {
        bench.accuse("otto", FaultClass::Hang);
        bench.accuse("b", FaultClass::Crash);
        bench.pass_saying(250 * MS, &[("otto", FaultClass::Hang), ("b", FaultClass::Crash)]);
        if quarter_second == 24 {
            end_repair(&mut bench);
        }
    }
    let has_expired =
        |event: &WardenEvent| matches!(event, WardenEvent::StateChanged { reason: StateReason::WaitedTooLong, .. });
    assert!(bench.events.iter().any(has_expired), "{:?}", bench.events);
    assert_eq!(repaired(&bench), "ab");
    assert_eq!(bench.challenges.len(), 2);
}
