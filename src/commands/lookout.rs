//! `zeta-bft lookout`

use super::daemon;
use sd_notify::NotifyState;
use std::process::ExitCode;
use zeta_bft_cli::error::Failure;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::service_manager::{feed_watchdog, notify};
use zeta_bft_k3s::collector;

/// The exit status when no k3s is configured. The unit is not restarted after it.
const NOTHING_TO_DO: u8 = 77;

/// Collect the k3s files and log lines that only root can read, for the agents. Run by `zeta-bft-lookout.service`.
#[derive(Debug, clap::Args)]
pub struct Args {}

pub fn run(paths: &Paths, _: Args) -> Result<ExitCode, Failure> {
    daemon::start_log();
    if ServiceManager::for_paths(paths) == ServiceManager::Up {
        return Err(Failure::new("the collector cannot run with --dir or under `zeta-bft up`")
            .hint("there the agents read the k3s files themselves"));
    }

    let settings = zeta_bft_config::load(paths).map_err(super::config_failure)?;
    let watched = zeta_bft_config::k3s::collector_settings(&settings);
    if watched.is_empty() {
        tracing::info!("no k3s is configured; exiting");
        // Report readiness before exiting, or systemd would mark the unit as failed. Do not add STOPPING=1, because
        // systemd uses only the last state in a message and would miss READY=1.
        notify(&[NotifyState::Ready]);
        return Ok(ExitCode::from(NOTHING_TO_DO));
    }

    daemon::block_on(None, |shutdown| async move {
        notify(&[NotifyState::Ready]);
        tokio::select! {
            ended = collector::run(watched, settings.pods, shutdown) => ended.map_err(Failure::new)?,
            never = feed_watchdog() => match never {},
        }
        notify(&[NotifyState::Stopping]);
        Ok(())
    })?;
    Ok(ExitCode::SUCCESS)
}
