//! Runs the operator's page command.
//!
//! Each attempt has a [`runner`] process of its own, which can tell the command's descendants from those of another.

pub mod runner;

use super::PageOrigin;
use crate::notice::{self, DeliveryError, Notice, Topic};
use crate::settings::CommandSettings;
use runner::CommandAttempt;
use std::process::Stdio;
use tokio::io::BufReader;
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::socket::{self, LineError};

/// Runs the page command once, with the details of `notice` in its environment. It fails unless the command exits with
/// status 0 within its time limit.
pub(super) async fn run(
    paths: &Paths,
    settings: &CommandSettings,
    token: &[u8],
    origin: PageOrigin<'_>,
    notice: &Notice,
) -> Result<(), DeliveryError> {
    // Every local user can read a process's arguments, so this one quotes nothing.
    let Notice { topic, .. } = notice;
    let summary = format!("{}: {}: {} ({})", origin.node, topic.subject_or_node(), topic.cause, notice.status());
    let variables = [
        ("TEXT", &notice.full_text()[..]),
        ("CAUSE", topic.cause.as_str()),
        ("SUBJECT", topic.subject_or_node()),
        ("NODE", origin.node),
        ("KEY", &problem_key(origin, topic)),
        ("STATUS", notice.status()),
        ("UPDATE", if notice.is_update { "1" } else { "" }),
        ("DIAGNOSIS", notice.diagnosis.as_deref().unwrap_or_default()),
        ("SEVERITY", notice.severity()),
        ("REASON", topic.reason.as_deref().unwrap_or_default()),
        ("STARTED_AT", &notice::format_rfc3339(notice.started_ms)),
    ]
    .map(|(name, value)| (format!("ZETA_BFT_PAGE_{name}"), value.to_owned()));

    let attempt = CommandAttempt {
        argv: settings.argv.iter().cloned().chain([summary]).collect(),
        environment: variables.into(),
        token: token.to_vec(),
        limit: settings.limit,
        limits_tasks: ServiceManager::for_paths(paths) == ServiceManager::Systemd,
    };
    match ask_runner(&attempt).await {
        Ok(Some(result)) => result,
        Ok(None) => Err("the page command was killed".into()),
        Err(error) => Err(format!("cannot run the page command: {error}").into()),
    }
}

/// Starts a runner, and waits for its answer. `None` if it has died.
async fn ask_runner(attempt: &CommandAttempt) -> Result<Option<Result<(), DeliveryError>>, LineError> {
    // This path still works after an upgrade has replaced the program.
    let mut command = tokio::process::Command::new("/proc/self/exe");
    command.arg0("zeta-bft").args(runner::ARGUMENTS).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn()?;
    let (Some(mut input), Some(output)) = (child.stdin.take(), child.stdout.take()) else { return Ok(None) };

    socket::write_line(&mut input, attempt).await?;
    let answer = socket::read_line(&mut BufReader::new(output)).await;
    child.wait().await?;
    answer
}

/// The key that all pages about one problem, and its resolved notice, share. An outage keeps it when its cause changes.
pub(super) fn problem_key(origin: PageOrigin<'_>, topic: &Topic) -> String {
    let mut parts = vec![origin.cluster, origin.node, topic.subject_or_node()];
    if topic.outage_subject().is_none() {
        parts.push(topic.cause.as_str());
        parts.extend(topic.reason.as_deref());
    }
    parts.join("/")
}
