//! The `zeta-bft` binary: parses the arguments, runs the command and returns its exit code.
#![forbid(unsafe_code)]

use clap::Parser as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    match zeta_bft::commands::Cli::parse().run() {
        Ok(code) => code,
        Err(failure) => failure.report(),
    }
}
