//! `zeta-bft pager`

use super::daemon;
use std::path::Path;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::pager::PagerSettings;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::runtime;
use zeta_bft_host::service_manager::{feed_watchdog, notify};
use zeta_bft_paging::send::{Secrets, command};

/// Run the pager, which follows the warden and delivers pages as configured in `[page]`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Shut down when this `up` process exits.
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
    /// Run the page command once, for a pager.
    #[arg(long, hide = true)]
    run_command: bool,
    /// Print the secrets in this directory, for a pager.
    #[arg(long, value_name = "DIRECTORY", hide = true)]
    print_secrets: Option<String>,
}

pub fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    if args.run_command {
        runtime::block_on(command::runner::serve())?.map_err(Failure::new)?;
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(directory) = &args.print_secrets {
        say!("{}", serde_json::json!(Secrets::read(Path::new(directory))));
        return Ok(ExitCode::SUCCESS);
    }

    daemon::start_log();
    // Do not report the parser's error: it could quote a line with a secret URL.
    let settings = PagerSettings::load(paths).map_err(|_| {
        Failure::new("cannot load the configuration, nor its table [page]").hint("run `zeta-bft check-config`")
    })?;

    daemon::block_on(args.parent, |shutdown| async move {
        notify(&[sd_notify::NotifyState::Ready]);
        tokio::select! {
            () = zeta_bft_pager::run(settings, shutdown) => Ok(()),
            never = feed_watchdog() => match never {},
        }
    })?;
    Ok(ExitCode::SUCCESS)
}
