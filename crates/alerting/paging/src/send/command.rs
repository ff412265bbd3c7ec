//! Runs the operator's page command.

use super::PageOrigin;
use super::secret::SecretFile;
use crate::destination::Destination;
use crate::notice::{self, DeliveryError, Notice, RetryAdvice, Topic};
use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;
use zeta_bft_backend::page::CommandSettings;
use zeta_bft_host::output_tail::OutputTail;
use zeta_bft_host::paths::Paths;

/// Runs the page command once, with the details of `notice` in its environment. It fails unless the command exits with
/// status 0 within its time limit.
pub(super) async fn run(
    settings: &CommandSettings,
    paths: &Paths,
    origin: PageOrigin<'_>,
    notice: &Notice,
) -> Result<(), DeliveryError> {
    let (program, args) = settings.argv.split_first().ok_or("the page command is empty")?;
    // Every local user can read a process's arguments, so this one quotes nothing.
    let Notice { topic, .. } = notice;
    let summary = format!("{}: {}: {} ({})", origin.node, topic.subject_or_node(), topic.cause, notice.status());
    let mut command = Command::new(program);
    command.args(args).arg(summary).stdin(Stdio::null());
    command.env("ZETA_BFT_PAGE_TEXT", notice.full_text());
    command.env("ZETA_BFT_PAGE_CAUSE", notice.topic.cause.as_str());
    command.env("ZETA_BFT_PAGE_SUBJECT", notice.topic.subject_or_node());
    command.env("ZETA_BFT_PAGE_NODE", origin.node);
    command.env("ZETA_BFT_PAGE_KEY", problem_key(origin, &notice.topic));
    command.env("ZETA_BFT_PAGE_STATUS", notice.status());
    command.env("ZETA_BFT_PAGE_UPDATE", if notice.is_update { "1" } else { "" });
    command.env("ZETA_BFT_PAGE_DIAGNOSIS", notice.diagnosis.as_deref().unwrap_or_default());
    command.env("ZETA_BFT_PAGE_SEVERITY", notice.severity());
    command.env("ZETA_BFT_PAGE_REASON", notice.topic.reason.as_deref().unwrap_or_default());
    command.env("ZETA_BFT_PAGE_STARTED_AT", notice::format_rfc3339(notice.started_ms));
    command.env("ZETA_BFT_PAGE_TOKEN_FILE", SecretFile::new(paths, Destination::Program, "token").readable);

    let (mut child, output) =
        spawn_with_output(command).map_err(|error| format!("cannot run the page command {program}: {error}"))?;
    match tokio::time::timeout(settings.limit, child.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(DeliveryError {
            reason: format!("the page command failed: {status}"),
            retry: retry_advice(&output.finish().await),
        }),
        Ok(Err(error)) => Err(format!("cannot wait for the page command: {error}").into()),
        Err(_) => Err(format!(
            "the page command timed out after {} and was killed",
            humantime::format_duration(settings.limit)
        )
        .into()),
    }
}

fn spawn_with_output(mut command: Command) -> io::Result<(tokio::process::Child, OutputTail)> {
    let (reader, writer) = io::pipe()?;
    command.stdout(writer);
    let child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
    Ok((child, OutputTail::collect(reader)?))
}

/// How to retry a command that failed. It can ask for a pause by ending its output with `retry-after SECONDS`.
fn retry_advice(output: &str) -> RetryAdvice {
    let seconds = output.lines().next_back().and_then(|line| line.strip_prefix("retry-after ")?.parse().ok());
    seconds.map_or(RetryAdvice::Soon, |seconds| RetryAdvice::After(Duration::from_secs(seconds)))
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
