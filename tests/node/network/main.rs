//! Tests the real program on a faulty network. Each agent has its own network namespace and uses TCP with mutual TLS,
//! through a router that can cut links and a proxy that can reset, stall, slow and misroute connections.
//!
//! The tests check safety (a network fault restarts nothing) and liveness (repairs still work, and the agents reconnect
//! afterwards). The warden and the wrappers use Unix sockets, which network faults do not affect.
//!
//! The tests need root and `ip`. The namespaces are named `zbftPID-…` and removed at the end.

mod caller;
mod claims;
mod committee;
mod net;
mod proxy;

use libtest_mimic::{Arguments, Failed, Trial};
use std::os::unix::process::CommandExt as _;
use std::panic::AssertUnwindSafe;
use std::process::{Command, ExitCode};
use std::sync::{Mutex, PoisonError};

/// One committee shared by all tests. Each test must leave it healthy.
static COMMITTEE: Mutex<Option<committee::Committee>> = Mutex::new(None);

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = args.iter().map(String::as_str).collect();
    match words[..] {
        // `up` starts this test binary in place of `zeta-bft` for each unit. Run each agent in its own network
        // namespace.
        ["--dir", _, "agent", "--persona", persona, ..] => {
            panic!(
                "{}",
                net::command_in(&net::of_agent(&net::inherited(), persona), testkit::program()).args(&args).exec()
            )
        }
        ["--dir", _, "up", ..] => {
            use clap::Parser as _;
            let words = std::iter::once(&"zeta-bft").chain(&words);
            let done = zeta_bft::commands::Cli::parse_from(words).run();
            done.unwrap_or_else(|failure| failure.report())
        }
        ["--dir", ..] => panic!("{}", Command::new(testkit::program()).args(&args).exec()),
        _ => run(),
    }
}

fn run() -> ExitCode {
    let mut args = Arguments::from_args();
    args.test_threads = Some(1);
    let trials = claims::ALL.iter().map(|(name, show)| Trial::test(*name, move || shown(*show)));
    let conclusion = libtest_mimic::run(&args, trials.collect());
    drop(COMMITTEE.lock().unwrap_or_else(PoisonError::into_inner).take());
    conclusion.exit_code()
}

fn shown(show: claims::Show) -> Result<(), Failed> {
    net::fit()?;
    let mut committee = COMMITTEE.lock().unwrap_or_else(PoisonError::into_inner);
    let committee = committee.get_or_insert_with(committee::Committee::set);
    let done = std::panic::catch_unwind(AssertUnwindSafe(|| show(committee)));
    if done.is_err() {
        committee.say_last();
    }
    // Restore the network for the next test, even after a failure.
    committee.net.heal();
    done.map_err(|_| "the claim does not hold: see above".into())
}
