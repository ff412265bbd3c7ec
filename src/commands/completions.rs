//! `zeta-bft completions`: prints a shell completion script.

use super::ask::print;
use clap_complete::Shell;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;

/// Print a shell completion script.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The shell to generate the script for.
    shell: Shell,
}

pub fn run(args: &Args) -> Result<ExitCode, Failure> {
    let mut text = Vec::new();
    clap_complete::generate(args.shell, &mut super::command_line(), "zeta-bft", &mut text);
    print(&String::from_utf8_lossy(&text))?;
    Ok(ExitCode::SUCCESS)
}
