//! Measures the downtime after each fault of the outcome test, with zeta-bft and with systemd alone.
//!
//! ```text
//! sudo -E cargo test --workspace --bench downtime    # needs root on Debian
//! ```
//!
//! Each round has a new node for each supervisor, all with the same units, and gives up to three subjects one fault
//! each. All rounds run side by side for `ZETA_BFT_MINUTES` (20). An external cause lasts for 30 % of that time.
//! No operator helps. `ZETA_BFT_BINARY` measures another build, and `ZETA_BFT_PREVIOUS` adds an earlier one.

mod report;

use report::{Outage, Row};
use std::thread;
use std::time::Duration;
use testkit::system::lab::Unavailable;
use testkit::system::outcomes::faults::{Cause, FAULTS, Fault, SLOW_FAULTS};
use testkit::system::outcomes::plan::Action;
use testkit::system::outcomes::runner::Runner;
use testkit::system::outcomes::setup::Supervisor;
use testkit::system::outcomes::subjects::{SUBJECTS, Subject};
use testkit::system::stage::Stage;

/// One subject of each kind that has `Restart=always`.
const MEASURED: [&str; 3] = ["api", "worker", "otto"];
/// The slow faults that are measured too. Each costs a round.
const MEASURED_SLOW_FAULTS: [&str; 5] =
    ["truncated state", "bad PATH", "wrong base URL", "exit in .profile", "logged out"];
/// Unlike a hang by SIGSTOP, this cannot be told from a busy service.
static DEADLOCK: Fault = Fault {
    name: "deadlock",
    applies_to: Subject::has_probe,
    cause: Cause::Repairable,
    inject: "touch data/deadlock",
    remove: "",
};
/// The persona runs its model every minute, as the shell loop does. A quiet one would not meet most faults.
const ZETA_BFT: Supervisor<'_> = Supervisor::ZetaBft { config: "mode = 'act'\npersonas.otto.quiet_interval = '0s'" };
/// Outlasts a probe's grace, and ends half-way between two ticks.
const WARM_UP: Duration = Duration::from_secs(90);

#[derive(Clone, Copy)]
struct Trial {
    subject: &'static Subject,
    fault: &'static Fault,
}

fn main() -> Result<(), Unavailable> {
    let window = Duration::from_secs(60 * testkit::system::outcomes::setting("ZETA_BFT_MINUTES", 20));
    let stage = Stage::of_build(testkit::program().to_owned())?;
    let previous = std::env::var("ZETA_BFT_PREVIOUS").ok().map(Stage::of_build).transpose()?;

    let rows = measure(stage, previous, window);
    for stage in previous.into_iter().chain([stage]) {
        stage.lab.close();
    }
    report::print(rows?);
    Ok(())
}

fn measure(stage: &'static Stage, previous: Option<&'static Stage>, window: Duration) -> Result<Vec<Row>, Unavailable> {
    // Boot one node at a time, because a start needs far more CPU than a run.
    let start = |number, stage, supervisor, label| {
        let runner = Runner::boot(stage, supervisor)?;
        let name = format!("downtime-{number}-{label}");
        Ok::<_, Unavailable>(thread::spawn(move || run(runner, &round(number), window, &name)))
    };

    let mut running = Vec::new();
    for number in (0..faults().count()).take_while(|number| !round(*number).is_empty()) {
        let with = start(number, stage, ZETA_BFT, "with")?;
        let without = start(number, stage, Supervisor::SystemdAlone, "without")?;
        let earlier = previous.map(|stage| start(number, stage, ZETA_BFT, "previous")).transpose()?;
        running.push((round(number), with, without, earlier));
    }

    let mut rows = Vec::new();
    for (trials, with, without, earlier) in running {
        let with = with.join().expect("the round ends")?;
        let without = without.join().expect("the round ends")?;
        let earlier = earlier.map(|round| round.join().expect("the round ends")).transpose()?;

        let mut earlier = earlier.into_iter().flatten();
        for ((Trial { subject, fault }, with), without) in trials.into_iter().zip(with).zip(without) {
            rows.push(Row { fault: fault.name, subject: subject.name, with, without, earlier: earlier.next() });
        }
    }
    Ok(rows)
}

/// Whether an argument names the fault, or there is no argument.
fn is_wanted(fault: &str) -> bool {
    let wanted: Vec<_> = std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    wanted.is_empty() || wanted.iter().any(|name| name == fault)
}

fn faults() -> impl Iterator<Item = &'static Fault> {
    let slow = |name| SLOW_FAULTS.iter().find(|fault| fault.name == name).expect("the outcome test has this fault");
    let all = FAULTS.iter().chain(MEASURED_SLOW_FAULTS.map(slow)).chain([&DEADLOCK]);
    all.filter(|fault| is_wanted(fault.name))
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
