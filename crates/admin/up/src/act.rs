//! Runs the repair steps that the warden authorises, on the child processes and files of `up`.
//!
//! An action first locks the unit, and is refused if the unit has restarted since the vote (rule S3 in
//! docs/protocol.md) or another action holds the lock. For a HANG the process gets SIGKILL at once, because a hung
//! process would use up the whole stop timeout.

use super::pid1::{Ended, Pid1, Pid1Error, UnitName};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use zeta_bft_backend::page::Page;
use zeta_bft_backend::process::protocol::{self, ActOrder, ActionOrder, LineError};
use zeta_bft_config::settings::CommandSettings;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::ActionKind;
use zeta_bft_host::output_tail::Output;
use zeta_bft_policy::encoding::EncodedAction;
use zeta_bft_policy::steps::PersonaStep;
use zeta_bft_root::step::{self as rung, Place, RungError};

#[derive(Debug, thiserror::Error)]
pub enum ActError {
    #[error("invalid action request: {0}")]
    Order(#[from] LineError),
    #[error(transparent)]
    Pid1(#[from] Pid1Error),
    /// A command failed, or a file could not be moved or copied aside.
    #[error(transparent)]
    Rung(#[from] RungError),
}

/// An error and its causes in one line.
pub(super) fn describe(error: &ActError) -> String {
    let mut why = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        why = format!("{why}: {error}");
        cause = error.source();
    }
    why
}

/// Carries out an action request and returns its output.
///
/// # Errors
/// Nothing has been changed if the request is invalid, the unit has restarted, or another action is in progress.
pub async fn act(pid1: &Pid1, dir: &Path, order: &ActOrder) -> Result<String, ActError> {
    let unit = UnitName::Subject(protocol::subject(&order.subject)?);
    let hangs = order.class()? == FaultClass::Hang;
    let run = order.incarnation()?;
    let claim = pid1.claim(unit, run)?;

    tracing::info!(unit = %claim.unit, action = ?order.action, class = order.class, "acting");
    match &order.action {
        ActionOrder::Restart | ActionOrder::ResetFailed => pid1.restart(&claim, hangs).await?,
        ActionOrder::Stop => pid1.stop(&claim, hangs).await?,
        ActionOrder::Run { argv, limit_ms } => {
            let limit = Duration::from_millis(*limit_ms);
            let action = EncodedAction::Run { argv: argv.clone(), limit }.into();
            // No user switch is needed: `up` and its personas run as the same user.
            let command = match PersonaStep::of(&action) {
                Some(step) => rung::persona::command(step, &order.subject, pid1.program(), Some(dir)),
                None => rung::plain_command(argv)?,
            };
            let printed = run_command(pid1, &command, limit).await?;

            // Do not restart the unit if it has already restarted automatically while the command ran.
            let is_same_run = pid1.state(&claim.unit).is_some_and(|state| state.incarnation == run);
            if is_same_run && ActionKind::Run.starts_anew(order.class()?) {
                pid1.restart(&claim, false).await?;
            }
            return Ok(printed);
        }
        ActionOrder::MoveAside { path } => {
            let moved = aside(dir, Path::new(path), rung::move_file).await?;
            pid1.restart(&claim, hangs).await?;
            return Ok(moved);
        }
        ActionOrder::CopyAside { path } => return aside(dir, Path::new(path), rung::copy_file).await,
        ActionOrder::Page => {}
    }
    Ok(String::new())
}

/// Moves or copies a file aside on a blocking thread, so that a large file does not stall the supervisor.
async fn aside(dir: &Path, path: &Path, put: rung::Put) -> Result<String, ActError> {
    let dir = dir.to_owned();
    let file = path.to_owned();
    let done = tokio::task::spawn_blocking(move || {
        // Follow symbolic links in the state directory's own path, which the operator made, but not links below it.
        let real = dir.canonicalize().map_err(|source| RungError::Aside { path: dir.clone(), source })?;
        let file = file.strip_prefix(&dir).map_or_else(|_| file.clone(), |rest| real.join(rest));
        Place::open(&[real], &file)?.put(put)
    })
    .await;
    let broken = |broken: tokio::task::JoinError| RungError::Aside { path: path.to_owned(), source: broken.into() };
    Ok(done.unwrap_or_else(|error| Err(broken(error)))?)
}

/// Runs a command until it exits or times out, then kills every process that the command left behind.
pub(super) async fn run_command(pid1: &Pid1, command: &Command, limit: Duration) -> Result<String, ActError> {
    let (reader, writer) = std::io::pipe().map_err(Pid1Error::kernel("cannot create the output pipe"))?;
    let second = writer.try_clone().map_err(Pid1Error::kernel("cannot create the output pipe"))?;
    let started = pid1.start_command(command, [writer.into(), second.into()])?;
    let output = Output::collect(reader).map_err(Pid1Error::kernel("cannot read the output pipe"))?;
    let ended = started.wait(limit).await;
    pid1.kill_orphans().await?;
    let output = output.finish().await;
    let program = command.get_program().to_string_lossy().into_owned();
    match ended {
        Ended::Succeeded => Ok(output),
        Ended::Failed { how } => Err(RungError::Failed { program, how, output }.into()),
        Ended::TimedOut => Err(RungError::OverTime { program, limit, output }.into()),
        Ended::Interrupted => Err(Pid1Error::Stopping.into()),
    }
}

/// Starts the page command with its time limit, and does not wait for it. The command inherits this process's standard
/// error.
pub fn page(pid1: &Pid1, settings: &CommandSettings, page: &Page) -> Result<(), ActError> {
    let command = page.command(settings).ok_or(RungError::NoCommand)?;
    let program = command.get_program().to_string_lossy().into_owned();
    let started = pid1.start_command(&command, [Stdio::null(), Stdio::inherit()])?;

    let pid1 = pid1.clone();
    let limit = settings.limit;
    tokio::spawn(async move {
        match started.wait(limit).await {
            Ended::Succeeded | Ended::Interrupted => {}
            Ended::Failed { how } => tracing::warn!(program, end = how, "the page command failed"),
            Ended::TimedOut => tracing::warn!(program, ?limit, "the page command timed out and was killed"),
        }
        if let Err(error) = pid1.kill_orphans().await {
            tracing::error!(error = %error, "cannot kill the page command's remaining processes");
        }
    });
    Ok(())
}
