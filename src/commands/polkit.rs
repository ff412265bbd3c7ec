//! `zeta-bft polkit`

use super::ask::print;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::polkit;

/// Print the polkit rule that allows the warden to send pages.
///
/// `init` and `init --refresh` write it to /etc/polkit-1/rules.d.
#[derive(Debug, clap::Args)]
pub struct Args {}

pub fn run(_: Args) -> Result<ExitCode, Failure> {
    print(&polkit::rule())?;
    Ok(ExitCode::SUCCESS)
}
