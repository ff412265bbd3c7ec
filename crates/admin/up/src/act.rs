//! Runs the repair steps that the warden authorises, on the child processes and files of `up`.
//!
//! An action first locks the unit, and is refused if the unit has restarted since the vote (rule S3 in
//! docs/protocol.md) or another action holds the lock. For a HANG the process gets SIGKILL at once, because a hung
//! process would use up the whole stop timeout.

use super::pid1::{StopMode, SupervisorError, UnitName, UnitSupervisor};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use zeta_bft_backend::process::protocol::{self, LineError, SerialisedAction, SerialisedPermit};
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::ActionKind;
use zeta_bft_host::output_tail::OutputTail;
use zeta_bft_policy::encoding::EncodedAction;
use zeta_bft_policy::steps::PersonaStep;
use zeta_bft_root::step::{self as rung, AsideTarget, RungError};

#[derive(Debug, thiserror::Error)]
pub enum ActError {
    #[error("invalid action request: {0}")]
    Order(#[from] LineError),
    #[error(transparent)]
    Pid1(#[from] SupervisorError),
    /// A command failed, or a file could not be moved or copied aside.
    #[error(transparent)]
    Rung(#[from] RungError),
}

/// An error and its causes in one line.
pub(super) fn describe_error_chain(error: &ActError) -> String {
    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

/// Carries out an action request and returns its output.
///
/// # Errors
/// Nothing has been changed if the request is invalid, the unit has restarted, or another action is in progress.
pub async fn run_action(
    supervisor: &UnitSupervisor,
    dir: &Path,
    permit: &SerialisedPermit,
) -> Result<String, ActError> {
    let unit = UnitName::Subject(protocol::parse_subject(&permit.subject)?);
    let stop_mode = if permit.class()? == FaultClass::Hang { StopMode::Kill } else { StopMode::Graceful };
    let incarnation = permit.incarnation()?;
    let claim = supervisor.claim_unit(unit, incarnation)?;

    tracing::info!(unit = %claim.unit, action = ?permit.action, class = permit.class, "acting");
    match &permit.action {
        SerialisedAction::Restart | SerialisedAction::ResetFailed => supervisor.restart(&claim, stop_mode).await?,
        SerialisedAction::Stop => supervisor.stop(&claim, stop_mode).await?,
        SerialisedAction::Run { argv, limit_ms } => {
            let limit = Duration::from_millis(*limit_ms);
            let action = EncodedAction::Run { argv: argv.clone(), limit }.into();
            // No user switch is needed: `up` and its personas run as the same user.
            let command = match PersonaStep::from_action(&action) {
                Some(step) => rung::persona::build_command(step, &permit.subject, supervisor.program(), Some(dir)),
                None => rung::plain_command(argv)?,
            };
            let printed = run_command(supervisor, &command, limit).await?;

            // Do not restart the unit if it has already restarted automatically while the command ran.
            let is_same_run = supervisor.state(&claim.unit).is_some_and(|state| state.incarnation == incarnation);
            if is_same_run && ActionKind::Run.starts_anew(permit.class()?) {
                supervisor.restart(&claim, StopMode::Graceful).await?;
            }
            return Ok(printed);
        }
        SerialisedAction::MoveAside { path } => {
            let moved = put_file_aside(dir, Path::new(path), rung::move_file).await?;
            supervisor.restart(&claim, stop_mode).await?;
            return Ok(moved);
        }
        SerialisedAction::CopyAside { path } => return put_file_aside(dir, Path::new(path), rung::copy_file).await,
        SerialisedAction::Page => {}
    }
    Ok(String::new())
}

/// Moves or copies a file aside on a blocking thread, so that a large file does not stall the supervisor.
async fn put_file_aside(dir: &Path, path: &Path, move_or_copy: rung::MoveOrCopy) -> Result<String, ActError> {
    let dir = dir.to_owned();
    let file = path.to_owned();
    let joined = tokio::task::spawn_blocking(move || {
        // Follow symbolic links in the state directory's own path, which the operator made, but not links below it.
        let real_dir = dir.canonicalize().map_err(|source| RungError::Aside { path: dir.clone(), source })?;
        let file = match file.strip_prefix(&dir) {
            Ok(relative) => real_dir.join(relative),
            Err(_) => file.clone(),
        };
        AsideTarget::open(&[real_dir], &file)?.put(move_or_copy)
    })
    .await;

    match joined {
        Ok(result) => Ok(result?),
        Err(error) => Err(RungError::Aside { path: path.to_owned(), source: error.into() }.into()),
    }
}

/// Runs a command until it exits or times out, then kills every process that the command left behind. Returns the end
/// of its output.
pub(super) async fn run_command(
    supervisor: &UnitSupervisor,
    command: &Command,
    limit: Duration,
) -> Result<String, ActError> {
    let (reader, writer) = std::io::pipe().map_err(SupervisorError::kernel("cannot create the output pipe"))?;
    let stderr = writer.try_clone().map_err(SupervisorError::kernel("cannot create the output pipe"))?;
    let started = supervisor.start_command(command, writer.into(), stderr.into())?;
    let output = OutputTail::collect(reader).map_err(SupervisorError::kernel("cannot read the output pipe"))?;

    let outcome = started.wait(limit).await;
    supervisor.kill_orphans().await?;
    let output = output.finish().await;

    let program = command.get_program().to_string_lossy().into_owned();
    let Some(status) = outcome? else { return Err(RungError::OverTime { program, limit, output }.into()) };
    if status.exit_status() == Some(0) {
        return Ok(output);
    }
    let how = rung::describe_exit(status.exit_status(), status.terminating_signal());
    Err(RungError::Failed { program, how, output }.into())
}
