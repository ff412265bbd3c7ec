//! A seeded series of overlapping faults and operator actions, judged only by its outcome.
//!
//! `ZETA_BFT_SEED`, `ZETA_BFT_MINUTES` and `ZETA_BFT_MODE` select the run; see tests/README.md.

use std::collections::VecDeque;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::outcomes::judge::{Judge, Property, Violation};
use testkit::system::outcomes::plan::{self, Action};
use testkit::system::outcomes::runner::Runner;
use testkit::system::outcomes::setting;
use testkit::system::outcomes::setup::Supervisor;
use testkit::system::outcomes::subjects::SUBJECTS;
use testkit::system::outcomes::timeline::{self, Entry, Event};
use testkit::system::stage::Stage;

super::tests! {
    every_fault_ends_repaired_or_paged_and_no_repair_does_harm,
    the_judge_of_outcomes_reports_each_kind_of_violation,
}

/// A short run that release 229dd16 fails. A change to the tables changes what a seed draws, so check that again.
const DEFAULT_SEED: u64 = 1277;
const DEFAULT_MINUTES: u64 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than any deadline.
const MAX_OVERTIME: Duration = Duration::from_secs(70 * 60);

fn every_fault_ends_repaired_or_paged_and_no_repair_does_harm(stage: &'static Stage) -> Result<(), Unavailable> {
    let seed = setting("ZETA_BFT_SEED", DEFAULT_SEED);
    let minutes = setting("ZETA_BFT_MINUTES", DEFAULT_MINUTES);
    let mode = std::env::var("ZETA_BFT_MODE").unwrap_or_else(|_| "act".into());
    let settings = format!("ZETA_BFT_SEED={seed} ZETA_BFT_MINUTES={minutes} ZETA_BFT_MODE={mode}");
    let name = format!("seed-{seed}-{minutes}m-{mode}");
    println!("outcome test: {settings}");

    let length = Duration::from_secs(60 * minutes);
    let mut steps = VecDeque::from(plan::draw(seed, length));
    let mut runner = Runner::boot(stage, Supervisor::ZetaBft { config: &format!("mode = '{mode}'") })?;
    if length.as_secs() >= plan::LONG_RUN {
        runner.await_k3s_copy()?;
    }

    let mut judges: Vec<_> = SUBJECTS.iter().map(Judge::new).collect();
    let mut violations = Vec::new();
    let mut next_status = Duration::ZERO;

    while runner.elapsed() < length || !steps.is_empty() || !judges.iter().all(Judge::is_finished) {
        let now = runner.elapsed();
        assert!(now < length + MAX_OVERTIME, "{}{settings} does not end", timeline::render(runner.timeline()));

        if let Some(step) = steps.pop_front_if(|step| step.at <= now) {
            runner.perform(step.action)?;
        } else if let Some(judge) = judges.iter().find(|judge| judge.is_rescue_due(now)) {
            runner.perform(Action::Rescue(judge.subject))?;
        }

        let down: Vec<_> = judges.iter().filter(|judge| judge.is_down()).map(|judge| judge.subject).collect();
        if !down.is_empty() && now >= next_status {
            runner.sample_status(&down);
            next_status = now + STATUS_INTERVAL;
        }

        std::thread::sleep(POLL_INTERVAL);
        for violation in judge_new_events(&mut runner, &mut judges)? {
            println!("{name}: {violation}");
            runner.save_evidence(&name)?;
            violations.push(violation.to_string());
        }
    }

    let evidence = runner.save_evidence(&name)?;
    println!("{name}: {}; logs are in {}", summary(&runner), evidence.display());
    if !violations.is_empty() {
        println!("{}", timeline::render(runner.timeline()));
    }

    // A node that is dropped in a panic prints its log, which would bury the timeline.
    drop(runner);
    assert!(violations.is_empty(), "{settings}\n{}", violations.join("\n"));
    Ok(())
}

fn judge_new_events(runner: &mut Runner, judges: &mut [Judge]) -> Result<Vec<Violation>, Unavailable> {
    let now = runner.elapsed();
    let entries = runner.collect()?;

    for judge in judges.iter_mut() {
        entries.iter().for_each(|entry| judge.observe(entry));
        judge.advance(now);
    }
    Ok(judges.iter_mut().flat_map(Judge::take_violations).collect())
}

fn summary(runner: &Runner) -> String {
    let count =
        |is_wanted: fn(&Event) -> bool| runner.timeline().iter().filter(|entry| is_wanted(&entry.event)).count();
    let faults = count(|event| matches!(event, Event::ActionBegins(Action::Inject(..))));
    let pages = count(|event| matches!(event, Event::Paged(_)));
    let rescues = count(|event| matches!(event, Event::ActionBegins(Action::Rescue(_))));
    format!("{faults} faults and {pages} pages in {} s; {rescues} outages needed a person", runner.elapsed().as_secs())
}

/// The events are constructed, ten seconds apart.
fn the_judge_of_outcomes_reports_each_kind_of_violation(_: &'static Stage) -> Result<(), Unavailable> {
    use Event::{ActionEnds, Exits, GetsGoodRelease, Hangs, Starts, Works};
    use Property::{HonestStatus, Paged, Recovers, Unharmed};

    let subject = &SUBJECTS[0];
    let works = || Works { version: "1".into() };
    for (events, expected) in [
        (vec![Hangs, Exits, Starts, works()], &[][..]),
        (vec![Hangs], &[Paged, Recovers, HonestStatus]),
        (vec![Exits, Starts, works()], &[Unharmed]),
        (vec![ActionEnds(Action::Stop(subject)), Starts], &[Unharmed]),
        (vec![ActionEnds(Action::Hold(subject)), Hangs, Exits, Starts, works()], &[Unharmed, Unharmed]),
        (vec![GetsGoodRelease { version: "2".into() }, works()], &[Unharmed]),
    ] {
        let description = format!("{events:?}");
        let mut judge = Judge::new(subject);
        for (seconds, event) in (0..).step_by(10).zip(events) {
            judge.observe(&Entry { at: Duration::from_secs(seconds), subject: Some(subject.name.into()), event });
        }
        judge.advance(MAX_OVERTIME);

        let found: Vec<_> = judge.take_violations().iter().map(|violation| violation.property).collect();
        assert_eq!(found, expected, "{description}");
    }
    Ok(())
}
