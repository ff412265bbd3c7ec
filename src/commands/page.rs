//! `zeta-bft page`

use crate::admin::notify;
use crate::admin::report::page as page_text;
use crate::commands::error::Failure;
use std::process::ExitCode;
use zeta_bft_backend::notice::{self, Notice, Topic, Undelivered};
use zeta_bft_backend::page::Page;
use zeta_bft_config::Settings;
use zeta_bft_config::page::{Destination, PageSettings, SecretFile};
use zeta_bft_config::settings::CommandSettings;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::{clock, files};

/// The maximum size of a queued page's file.
const MAX_BYTES: u64 = 16 * 1024;

/// Deliver one page as configured in `[page]` (started by `zeta-bft-page@.service`).
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of the queued page (the instance name of the unit).
    #[arg(value_parser = number)]
    number: String,
    /// The notice itself, from `up`. The reason for a failure goes to standard output.
    #[arg(long, hide = true, value_name = "JSON")]
    notice: Option<String>,
}

fn number(text: &str) -> Result<String, String> {
    let digits = (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    if digits { Ok(text.to_owned()) } else { Err("expected 1 to 32 digits".into()) }
}

pub fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let delivered = runtime.block_on(deliver_all(paths, args));
    // Do not wait for background tasks, because a DNS lookup that timed out may still be running.
    runtime.shutdown_background();
    match delivered {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(failure) if args.notice.is_some() => {
            say!("{}", failure.to_line());
            Ok(ExitCode::FAILURE)
        }
        Err(failure) => {
            // Save the failure for the warden to read. If saving fails, the warden refers the operator to this unit's
            // log.
            let _ = notice::write_failure(paths, &args.number, &failure.to_line());
            Err(Failure::new(failure.why))
        }
    }
}

async fn deliver_all(paths: &Paths, args: &Args) -> Result<(), Undelivered> {
    // Do not report the parser's error: it could quote a line with a secret URL.
    let loaded = zeta_bft_config::load(paths);
    let settings = loaded.map_err(|_| "cannot load the configuration; run `zeta-bft check-config`")?;
    let mut failures = Vec::new();
    for notice in notices(paths, args, &settings.page)? {
        failures.extend(deliver(&settings, notice).await.err());
    }
    let join = |all: Undelivered, next: Undelivered| format!("{}; {}", all.why, next.why).into();
    failures.into_iter().reduce(join).map_or(Ok(()), Err)
}

/// The notices to deliver. A page file from an older version names no destination, so that page goes to all
/// destinations.
fn notices(paths: &Paths, args: &Args, settings: &PageSettings) -> Result<Vec<Notice>, String> {
    if let Some(json) = &args.notice {
        return Ok(vec![serde_json::from_str(json).map_err(|error| format!("invalid notice: {error}"))?]);
    }
    if settings.destinations().is_empty() && settings.heartbeat_interval.is_none() {
        return Err("no page destination is configured; add a [page] table to node.toml".into());
    }
    let file = paths.page(&args.number);
    let unreadable = |error: std::io::Error| format!("cannot read page {}: {error}", file.display());
    let bytes = files::open_plain(&file).and_then(|file| files::read_limited(file, MAX_BYTES)).map_err(unreadable)?;
    if let Ok(notice) = serde_json::from_slice(&bytes) {
        return Ok(vec![notice]);
    }
    let (Page { cause, subject, text }, now_ms) = (Page::read(&file).map_err(unreadable)?, clock::unix_ms());
    let topic = Topic { cause, subject: Some(subject), reason: None };
    let notice = |destination| Notice {
        id: now_ms,
        destination,
        topic: topic.clone(),
        text: text.clone(),
        started_ms: now_ms,
        ended_ms: None,
        is_warning: false,
    };
    Ok(settings.destinations().into_iter().map(notice).collect())
}

async fn deliver(node: &Settings, mut notice: Notice) -> Result<(), Undelivered> {
    let page = &node.page;
    notice.text = match notice.ended_ms {
        _ if notice.destination == Destination::Heartbeat => String::new(),
        Some(_) => format!("{}: resolved: {}", node.node, page_text::headline(&notice.text)),
        None => page_text::complete(&node.paths, notice.page(), notice.started_ms, super::ask::PATIENCE).await.text,
    };
    let missing = || format!("[page] has no `{}`", notice.destination);
    match notice.destination {
        // Skip a "resolved" notice if the operator has turned `command_resolved` off since it was queued.
        Destination::Program if notice.ended_ms.is_some() && !page.command_resolved => Ok(()),
        Destination::Program => {
            Ok(run_command(page.command.as_ref().ok_or_else(missing)?, &node.paths, &notice).await?)
        }
        other => notify::send(node, page, page.addresses.get(&other).ok_or_else(missing)?, &notice).await,
    }
}

async fn run_command(settings: &CommandSettings, paths: &Paths, notice: &Notice) -> Result<(), String> {
    let mut command = notice.page().command(settings).ok_or("the page command is empty")?;
    command.env("ZETA_BFT_PAGE_STATUS", notice.status());
    command.env("ZETA_BFT_PAGE_SEVERITY", notice.severity());
    command.env("ZETA_BFT_PAGE_REASON", notice.topic.reason.as_deref().unwrap_or_default());
    command.env("ZETA_BFT_PAGE_STARTED_AT", notice::time(notice.started_ms));
    command.env("ZETA_BFT_PAGE_TOKEN_FILE", SecretFile::new(paths, Destination::Program, "token").readable);
    let program = command.get_program().display().to_string();
    let child = tokio::process::Command::from(command).kill_on_drop(true).spawn();
    let mut child = child.map_err(|error| format!("cannot run the page command {program}: {error}"))?;
    match tokio::time::timeout(settings.limit, child.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("the page command failed: {status}")),
        Ok(Err(error)) => Err(format!("cannot wait for the page command: {error}")),
        Err(_) => Err(format!(
            "the page command timed out after {} and was killed",
            humantime::format_duration(settings.limit)
        )),
    }
}
