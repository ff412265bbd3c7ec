//! Tests the NixOS module by evaluating it with a real Nix against a small stand-in for nixpkgs (`system.nix`).
//! With `ZETA_BFT_NIXPKGS_LIB` set to a checkout of nixpkgs.lib, the real module system is used.
//!
//! Needs `nix-instantiate` and `jq`, but no nixpkgs, store or network. As root on Debian, they are installed if
//! missing. Elsewhere the tests are skipped with a reason. With `CI=true` a failed download fails the test
//! instead of skipping it.

/// Lists a module's tests, each under its function's name.
macro_rules! tests {
    ($($name:ident),* $(,)?) => {
        pub const TESTS: &[crate::Test] = &[$((stringify!($name), $name)),*];
    };
}

mod configuration;
mod examples;
mod flake;
mod fleet;
mod host;
mod k3s;
mod metrics;
mod nix;
mod personas;
mod posts;
#[path = "../../support/prerequisites.rs"]
mod prerequisites;
mod rollout;
mod units;

use libtest_mimic::{Arguments, Completion, Failed, Trial};
use prerequisites::Unavailable;
use std::process::ExitCode;
use std::sync::OnceLock;

/// A test's name and function.
type Test = (&'static str, fn());

static NIX: OnceLock<Result<(), Unavailable>> = OnceLock::new();

fn main() -> ExitCode {
    let arguments = Arguments::from_args();
    let areas = [
        configuration::TESTS,
        host::TESTS,
        units::TESTS,
        k3s::TESTS,
        personas::TESTS,
        flake::TESTS,
        examples::TESTS,
        metrics::TESTS,
        fleet::TESTS,
        posts::TESTS,
        rollout::TESTS,
    ];

    let trials = areas.concat().into_iter().map(|(name, test)| Trial::ignorable_test(name, move || with_nix(test)));
    libtest_mimic::run(&arguments, trials.collect()).exit_code()
}

/// Runs a test, or skips it if Nix is not available.
fn with_nix(test: fn()) -> Result<Completion, Failed> {
    // Install Nix only when the first test runs, so that `--list` or a filter without matches installs nothing.
    let nix = NIX.get_or_init(|| {
        let nix = prerequisites::install(&[(nix::PROGRAM, "nix-bin"), ("jq", "jq")]);
        if let Err(unavailable) = &nix {
            println!("the NixOS module is not evaluated: {unavailable}");
        }
        nix
    });
    if let Err(unavailable) = nix {
        return unavailable.outcome();
    }
    test();
    Ok(Completion::Completed)
}
