//! Tests the NixOS module by evaluating it with a real Nix against a small stub of nixpkgs (`stub.nix`, `lib.nix`).
//!
//! Needs `nix-instantiate`, but no nixpkgs, store or network. As root on Debian, `nix-bin` is installed if it is
//! missing. Elsewhere the tests that need it are skipped with a reason. With `CI=true` a failed download fails the test
//! instead of skipping it.

/// Lists a module's tests, each under its function's name.
macro_rules! tests {
    ($($name:ident),* $(,)?) => {
        pub const TESTS: &[crate::Test] = &[$((stringify!($name), $name)),*];
    };
}

mod configuration;
mod flake;
mod fleet;
mod host;
mod k3s;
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
    let evaluated = configuration::TESTS.iter().chain(host::TESTS).chain(units::TESTS).chain(k3s::TESTS);
    let evaluated = evaluated.chain(personas::TESTS).chain(flake::TESTS).chain(fleet::TESTS).chain(posts::TESTS);
    let trials = evaluated.map(|&(name, test)| Trial::ignorable_test(name, move || with_nix(test)));
    let plain = rollout::TESTS.iter().map(|&(name, test)| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
    });
    libtest_mimic::run(&arguments, trials.chain(plain).collect()).exit_code()
}

/// Runs a test, or skips it if Nix is not available.
fn with_nix(test: fn()) -> Result<Completion, Failed> {
    // Install Nix only when the first test runs, so that `--list` or a filter without matches installs nothing.
    let nix = NIX.get_or_init(|| {
        let nix = prerequisites::install(&[(nix::PROGRAM, "nix-bin")]);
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
