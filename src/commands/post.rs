//! `zeta-bft post`

use super::daemon;
use super::wrap::{BRIEF_EVIDENCE, FLUSH_LIMIT, log_through_relay};
use std::process::ExitCode;
use std::sync::Arc;
use zeta_bft_backend::process::ProcessBackend;
use zeta_bft_backend::systemd::SystemdBackend;
use zeta_bft_cli::error::Failure;
use zeta_bft_config::loaded::{self, Daemon};
use zeta_bft_harness::relay::OutputRelay;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_posts::daemon::{self as post, GuardPostConfig};

/// Run one guard post. `zeta-guard-post-N.service` and `zeta-bft up` start this command.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The number of the post, from 1.
    number: u32,
    /// Exit when this parent process exits.
    #[arg(long, value_name = "PID", hide = true)]
    parent: Option<u32>,
}

/// Runs the guard post with this number until it is stopped, on systemd or under `up`.
pub(super) fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    loaded::publish_stamp(paths, &Daemon::Post(args.number));
    let (settings, posts) = super::posts::load_settings(paths)?;
    let number = args.number;
    let count = posts.plan.post_count;
    if !(1..=count).contains(&number) {
        return Err(Failure::new(format!("there is no guard post {number}: [posts] has count = {count}")));
    }

    let (relay, written) = OutputRelay::start()?;
    log_through_relay(relay.clone());

    let output = if super::brief_log::is_selected() { OutputRelay::discarding() } else { relay.clone() };
    let config = GuardPostConfig {
        number,
        paths: paths.clone(),
        posts: Arc::new(posts),
        evidence: BRIEF_EVIDENCE,
        relay: output,
    };

    daemon::block_on(args.parent, |shutdown| async move {
        let policy = settings.policy;
        let result = if ServiceManager::for_paths(paths) == ServiceManager::Up {
            post::run(config, ProcessBackend::new(paths.pid1_socket(), policy.subjects.keys().cloned()), shutdown).await
        } else {
            post::run(config, SystemdBackend::new(policy, paths.clone()), shutdown).await
        };

        relay.close().await;
        written.wait(FLUSH_LIMIT).await;
        let dir = zeta_bft_posts::layout::run_dir(paths, number);
        result.map_err(|error| Failure::new(format!("guard post {number} cannot use {}: {error}", dir.display())))
    })?;
    Ok(ExitCode::SUCCESS)
}
