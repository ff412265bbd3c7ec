//! Measures the downtime after each fault of the outcome test, with zeta-bft and with systemd alone.
//!
//! ```text
//! sudo -E cargo test --workspace --bench downtime    # needs root on Debian
//! ```
//!
//! Each round has two new nodes with the same units, all with `Restart=always`, and gives up to three subjects one
//! fault each. All rounds run side by side for `ZETA_BFT_MINUTES` (20). An external cause lasts for 30 % of that time.
//! No operator helps. `ZETA_BFT_BINARY` measures another build.

#[path = "../../tests/node/system/lab/mod.rs"]
#[allow(dead_code, unused_imports, reason = "shared with the system tests")]
mod lab;
#[path = "../../tests/node/system/node.rs"]
#[allow(dead_code, reason = "shared with the system tests")]
mod node;
#[path = "../../tests/node/system/outcomes/mod.rs"]
#[allow(dead_code, reason = "shared with the system tests")]
mod outcomes;
mod report;
#[path = "../../tests/node/system/stage.rs"]
#[allow(dead_code, reason = "shared with the system tests")]
mod stage;

use lab::{Lab, Unavailable};
use outcomes::faults::{Cause, FAULTS, Fault, SLOW_FAULTS};
use outcomes::plan::Action;
use outcomes::runner::Runner;
use outcomes::setup::Supervisor;
use outcomes::subjects::{SUBJECTS, Subject};
use report::{Outage, Row};
use stage::Stage;
use std::thread;
use std::time::Duration;

/// One subject of each kind that has `Restart=always`.
const MEASURED: [&str; 3] = ["api", "worker", "otto"];
/// The slow faults that are measured too: damaged settings that an error names, and some that none does.
const DAMAGED_SETTINGS: [&str; 2] = ["truncated state", "bad PATH"];
/// Outlasts a probe's grace, and ends half-way between two ticks.
const WARM_UP: Duration = Duration::from_secs(90);

#[derive(Clone, Copy)]
struct Trial {
    subject: &'static Subject,
    fault: &'static Fault,
}

fn main() -> Result<(), Unavailable> {
    let window = Duration::from_secs(60 * outcomes::setting("ZETA_BFT_MINUTES", 20));
    let stage: &'static Stage = Box::leak(Box::new(Stage::set(Lab::open()?)?));

    let rows = measure(stage, window);
    stage.lab.close();
    report::print(rows?);
    Ok(())
}

fn measure(stage: &'static Stage, window: Duration) -> Result<Vec<Row>, Unavailable> {
    // Boot one node at a time, because a start needs far more CPU than a run.
    let start = |number, supervisor, label| {
        let runner = Runner::boot(stage, supervisor)?;
        let name = format!("downtime-{number}-{label}");
        Ok::<_, Unavailable>(thread::spawn(move || run(runner, &round(number), window, &name)))
    };

    let mut running = Vec::new();
    for number in (0..faults().count()).take_while(|number| !round(*number).is_empty()) {
        let with = start(number, Supervisor::ZetaBft { mode: "act" }, "with")?;
        let without = start(number, Supervisor::SystemdAlone, "without")?;
        running.push((round(number), with, without));
    }

    let mut rows = Vec::new();
    for (trials, with, without) in running {
        let with = with.join().expect("the round ends")?;
        let without = without.join().expect("the round ends")?;
        for ((trial, with), without) in trials.into_iter().zip(with).zip(without) {
            rows.push(Row { fault: trial.fault.name, subject: trial.subject.name, with, without });
        }
    }
    Ok(rows)
}

fn faults() -> impl Iterator<Item = &'static Fault> {
    FAULTS.iter().chain(SLOW_FAULTS.iter().filter(|fault| DAMAGED_SETTINGS.contains(&fault.name)))
}

/// Gives each measured subject the fault with this number, among those that apply to it.
fn round(number: usize) -> Vec<Trial> {
    let trial = |subject: &'static Subject| {
        let fault = faults().filter(|fault| (fault.applies_to)(subject)).nth(number)?;
        Some(Trial { subject, fault })
    };
    SUBJECTS.iter().filter(|subject| MEASURED.contains(&subject.name)).filter_map(trial).collect()
}

fn run(mut runner: Runner, trials: &[Trial], window: Duration, name: &str) -> Result<Vec<Outage>, Unavailable> {
    let cause_lasts = window * 3 / 10;

    thread::sleep(WARM_UP);
    for trial in trials {
        runner.perform(Action::Inject(trial.subject, trial.fault))?;
    }

    thread::sleep(cause_lasts);
    for trial in trials.iter().filter(|trial| trial.fault.cause == Cause::External) {
        runner.perform(Action::Remove(trial.subject, trial.fault))?;
    }

    thread::sleep(window - cause_lasts);
    let end = runner.elapsed();
    runner.collect()?;
    runner.save_evidence(name)?;
    Ok(trials.iter().map(|trial| Outage::of(trial.subject, runner.timeline(), end)).collect())
}
