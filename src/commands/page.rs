//! `zeta-bft page`

use crate::backend::page::Page;
use crate::commands::error::Failure;
use crate::sys::paths::Paths;
use std::process::ExitCode;
use std::time::Duration;

/// Deliver one page with the `[page]` command (started by `zeta-bft-page@.service`).
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of the queued page (the instance name of the unit).
    #[arg(value_parser = number)]
    number: String,
}

fn number(text: &str) -> Result<String, String> {
    let digits = (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    if digits { Ok(text.to_owned()) } else { Err("expected 1 to 32 digits".into()) }
}

/// Runs the command.
///
/// # Errors
/// [`Failure`] for people.
pub fn run(paths: &Paths, args: &Args) -> Result<ExitCode, Failure> {
    let settings = crate::config::load(paths).map_err(super::misconfigured)?;
    let Some(command) = &settings.page else {
        return Err(Failure::new("no page command is configured").hint("add a [page] table to node.toml"));
    };
    let file = paths.page(&args.number);
    let page =
        Page::read(&file).map_err(|error| Failure::new(format!("cannot read page {}: {error}", file.display())))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let page = runtime.block_on(crate::admin::report::complete_page(paths, page, super::ask::PATIENCE));
    let Some(run) = page.command(command) else { return Err(Failure::new("the page command is empty")) };
    runtime.block_on(send(run, command.limit))
}

async fn send(command: std::process::Command, limit: Duration) -> Result<ExitCode, Failure> {
    let program = command.get_program().display().to_string();
    let child = tokio::process::Command::from(command).kill_on_drop(true).spawn();
    let mut child = child.map_err(|error| Failure::new(format!("cannot run the page command {program}: {error}")))?;
    match tokio::time::timeout(limit, child.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(ExitCode::SUCCESS),
        Ok(Ok(status)) => Err(Failure::new(format!("the page command failed: {status}"))),
        Ok(Err(error)) => Err(error.into()),
        Err(_) => Err(Failure::new(format!("the page command timed out after {} s and was killed", limit.as_secs()))),
    }
}
