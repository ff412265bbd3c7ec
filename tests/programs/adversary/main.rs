//! Tests a real committee in which lior's agent is replaced by an [`actor`] that signs with lior's real key.
//!
//! The actor must be the main process of lior's agent unit, because no other process gets a session. To arrange that,
//! this test binary itself runs as `up` ([`stage`]), which starts the same binary again for each unit. Started as
//! lior's agent, the binary runs the actor. Started as any other unit, it execs the real `zeta-bft`. These extra roles
//! are why the binary has its own `main`.

mod actor;
mod claims;
mod control;
mod stage;
mod twists;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    let words: Vec<&str> = args.iter().filter_map(|arg| arg.to_str()).collect();
    match words[..] {
        ["--dir", dir, "agent", "--persona", control::ACTOR, "--parent", parent] => {
            actor::run(dir.as_ref(), parent.parse().expect("`up` names its pid"))
        }
        ["--dir", _, "up", ..] => {
            use clap::Parser as _;
            let words = std::iter::once(&"zeta-bft").chain(&words);
            let done = zeta_bft::commands::Cli::parse_from(words).run();
            done.unwrap_or_else(|failure| failure.report())
        }
        ["--dir", ..] => panic!("{}", std::process::Command::new(testkit::program()).args(&args).exec()),
        _ => libtest_mimic::run(&libtest_mimic::Arguments::from_args(), claims::all()).exit_code(),
    }
}
