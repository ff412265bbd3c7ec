//! `zeta-bft checks`

use super::daemon;
use crate::commands::error::Failure;
use sd_notify::NotifyState;
use std::process::ExitCode;
use zeta_bft_config::Settings;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_host::service_manager::{feed_watchdog, notify};
use zeta_bft_runbooks::collector;
use zeta_bft_runbooks::node::Node;

/// Run the runbook checks that need root, for the agents. Run by `zeta-bft-checks.service`.
#[derive(Debug, clap::Args)]
pub struct Args {}

pub fn run(paths: &Paths, _: Args) -> Result<ExitCode, Failure> {
    daemon::start_log();
    if Manager::of(paths) == Manager::Up {
        return Err(Failure::new("the runbook collector cannot run with --dir or under `zeta-bft up`")
            .hint("there the agents run every check themselves"));
    }
    let Settings { paths, policy, runbooks, .. } = zeta_bft_config::load(paths).map_err(super::misconfigured)?;
    notify(&[NotifyState::Ready]);
    if !runbooks.iter().any(collector::serves) {
        tracing::info!("no runbook needs the collector; exiting");
        return Ok(ExitCode::from(collector::NOTHING_TO_DO));
    }
    daemon::block_on(None, |shutdown| async move {
        tokio::select! {
            () = shutdown => notify(&[NotifyState::Stopping]),
            never = collector::run(Node { paths, policy, runbooks }) => match never {},
            never = feed_watchdog() => match never {},
        }
        Ok(())
    })?;
    Ok(ExitCode::SUCCESS)
}
