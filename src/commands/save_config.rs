//! `zeta-bft save-config`: saves a copy of the last valid configuration.

use super::daemon;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::paths::Paths;
use zeta_bft_setup::root_policy;

/// Save the configuration as the last valid one, if it is valid (run by the package before an upgrade restarts the daemons).
///
/// Exit code: 0 the daemons can load the configuration or its copy, 1 they cannot.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Save nothing, and print the policy for `zeta-bft-root` as JSON.
    #[arg(long, hide = true)]
    print_policy: bool,
}

pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    if args.print_policy {
        super::ask::print(&serde_json::to_string(&root_policy::new_store(paths).recompile()?)?)?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Err(error) = root_policy::save(paths) {
        complain!("warning: {error}");
    }
    daemon::load_committee(paths)?;
    Ok(ExitCode::SUCCESS)
}
