//! Tests the Debian package on booted Debian nodes with systemd.
//!
//! The tests run on Debian 12 (systemd 252), except those that need systemd 254. Tests that depend on systemd's
//! behaviour are also run on Debian 13 (systemd 257), as `debian13::NAME`. `ZETA_BFT_DEBIAN=12` or `13` runs the whole
//! suite on that release alone.
//!
//! Needs root on Debian. Missing tools are installed with `apt-get`, and the image is built once with `debootstrap` and
//! cached ([`lab`]). Elsewhere, or with `ZETA_BFT_SYSTEM=0`, every test is skipped with a reason. With `CI=true` a
//! failed download fails the test instead of skipping it.
//!
//! The k3s tests also need `micromamba`, which fetches kube-apiserver once ([`kube`]).
//!
//! Each test gets its own nodes, with no internet access. They start in order of importance. [`admission`] decides how
//! many run at once, and skips those for which CI has no time left.

mod admission;
mod cases;
mod driver;
mod kube;
mod lab;
mod node;
mod outcomes;
mod packages;
mod stage;
mod vendors;

use admission::MAX_RUNNING;
use lab::{Lab, Release, Unavailable};
use libtest_mimic::{Arguments, Completion, Failed, Trial};
use stage::Stage;
use std::process::ExitCode;
use std::sync::OnceLock;

/// A test function. An error means that its node could not be created.
type TestFn = fn(&'static Stage) -> Result<(), Unavailable>;

/// The shared disk images, one set per Debian [`Release`].
static STAGES: [OnceLock<Result<Stage, Unavailable>>; 2] = [const { OnceLock::new() }; 2];

fn main() -> ExitCode {
    if let Some(done) = driver::run() {
        return done;
    }
    let mut args = Arguments::from_args();
    args.test_threads = Some(args.test_threads.unwrap_or(MAX_RUNNING).min(MAX_RUNNING));
    let trials = match Release::selected() {
        Ok(selected) => trials(selected),
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    let conclusion = libtest_mimic::run(&args, trials);
    for stage in STAGES.iter().filter_map(OnceLock::get).flatten() {
        stage.lab.close();
    }
    conclusion.exit_code()
}

fn trials(selected: Option<Release>) -> Vec<Trial> {
    let trial = |release, prefix: &str, (name, test)| {
        let demand = cases::demand_of(name);
        let name = format!("{prefix}{name}");
        Trial::ignorable_test(name.clone(), move || {
            let Some(_running) = admission::wait_for_turn(demand, admission::cutoff()) else {
                return Ok(Completion::ignored_with(admission::TOO_LATE));
            };

            let started = zeta_bft::clock::now();
            let result = run(release, test);
            println!("{name} took {} s", zeta_bft::clock::now().saturating_since(started).as_secs());
            result
        })
    };
    let on_12 = |case| trial(Release::Debian12, "", case);
    let on_13 = |case| trial(Release::Debian13, "debian13::", case);
    let mut trials: Vec<_> = match selected {
        Some(Release::Debian12) => cases::all().map(on_12).collect(),
        Some(Release::Debian13) => cases::all().chain(cases::since_systemd_254()).map(on_13).collect(),
        None => {
            let essential = cases::essential().map(on_12);
            let optional = cases::since_systemd_254().map(on_13).chain(cases::optional().map(on_12));
            let repeats = cases::systemd_facing().map(on_13);
            essential.chain(optional).chain(repeats).collect()
        }
    };

    trials.insert(0, Trial::test("no_test_starts_after_the_cutoff", admission::no_test_starts_after_the_cutoff));
    trials
}

fn run(release: Release, test: TestFn) -> Result<Completion, Failed> {
    // Prepare the images only when the first test runs, so that `--list` or a filter without matches installs nothing.
    let stage = STAGES[release as usize].get_or_init(|| {
        let stage = open(release);
        if let Err(unavailable) = &stage {
            println!("system tests skipped: {unavailable}");
        }
        stage
    });
    match stage.as_ref().map_err(Unavailable::clone).and_then(test) {
        Ok(()) => Ok(Completion::Completed),
        Err(unavailable) => unavailable.outcome(),
    }
}

fn open(release: Release) -> Result<Stage, Unavailable> {
    if std::env::var_os("ZETA_BFT_SYSTEM").is_some_and(|wanted| wanted == "0") {
        return Err(Unavailable::Unsupported("ZETA_BFT_SYSTEM=0".to_owned()));
    }
    Stage::on(Lab::open()?.frugal(), release)
}
