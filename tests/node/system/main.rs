//! Tests the Debian package on booted Debian nodes with systemd.
//!
//! The tests run on Debian 12 (systemd 252), except those that need systemd 254. Tests that depend on systemd's
//! behaviour are also run on Debian 13 (systemd 257), as `debian13::NAME`. `ZETA_BFT_DEBIAN=12` or `13` runs the whole
//! suite on that release alone.
//!
//! CI runs the tests named `essential::NAME`.
//!
//! Needs root on Debian, and the programs that `tests/setup` installs. The image is built once with `debootstrap`, and
//! cached. Each test gets its own nodes, with no internet access. [`admission`] decides how many run at once.

mod admission;
mod cases;
mod driver;
mod operator_key;
mod packages;

use admission::MAX_RUNNING;
use libtest_mimic::{Arguments, Failed, Trial};
use std::process::ExitCode;
use std::sync::OnceLock;
use testkit::system::lab::{Lab, Release, Unavailable};
use testkit::system::stage::Stage;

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
    let essential = |case| trial(Release::Debian12, "essential::", case);
    let on_12 = |case| trial(Release::Debian12, "", case);
    let on_13 = |case| trial(Release::Debian13, "debian13::", case);

    let all_on_12 = cases::essential().map(essential).chain(cases::others().map(on_12));
    let only_on_13 = cases::since_systemd_254().map(on_13);
    match selected {
        Some(Release::Debian12) => all_on_12.collect(),
        Some(Release::Debian13) => {
            let essential =
                cases::essential_on_13().map(|case| trial(Release::Debian13, "debian13::essential::", case));
            only_on_13.chain(essential).chain(cases::others().map(on_13)).collect()
        }
        None => only_on_13.chain(all_on_12).chain(cases::systemd_facing().map(on_13)).collect(),
    }
}

fn trial(release: Release, prefix: &str, (name, test): cases::Test) -> Trial {
    let demand = cases::demand_of(name);
    let name = format!("{prefix}{name}");

    Trial::test(name.clone(), move || {
        let _running = admission::wait_for_turn(demand);
        let started = zeta_bft_host::clock::now();
        let result = run(release, test);
        println!("{name} took {} s", zeta_bft_host::clock::now().saturating_since(started).as_secs());
        result
    })
}

fn run(release: Release, test: TestFn) -> Result<(), Failed> {
    // Prepare the images only when the first test runs, so that `--list` or a filter without matches downloads nothing.
    let stage = STAGES[release as usize].get_or_init(|| Stage::on(Lab::open()?.frugal(), release));
    Ok(test(stage.as_ref()?)?)
}
