//! `zeta-bft hand`: runs the executor.

use super::daemon;
use crate::commands::error::Failure;
use std::process::ExitCode;
use zeta_bft_host::paths::Paths;
use zeta_bft_setup::root_policy;

/// Run the executor, which carries out authorised repairs as root (started by `zeta-bft-hand.service`).
#[derive(Debug, clap::Args)]
pub struct Args {}

/// Runs the executor in this process, for unit files that do not use the `zeta-bft-root` binary.
pub fn run(paths: &Paths, _: Args) -> Result<ExitCode, Failure> {
    daemon::start_log();
    zeta_bft_root::run_executor(&root_policy::new_store(paths), root_policy::save).map_err(to_cli_failure)?;
    Ok(ExitCode::SUCCESS)
}

pub(super) fn to_cli_failure(error: zeta_bft_root::RootFailure) -> Failure {
    let failure = Failure::new(error.message);
    match error.hint {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}
