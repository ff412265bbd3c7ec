//! The `zeta-bft` binary: parses the arguments, runs the command and returns its exit code.
#![forbid(unsafe_code)]

use std::process::ExitCode;

fn main() -> ExitCode {
    zeta_bft::commands::main()
}
