//! Runs a runbook's step or undo under `up`, by the same rules as the executor.

use super::act::{describe_error_chain, run_command};
use super::pid1::{StopMode, SupervisorError, UnitClaim, UnitName, UnitSupervisor};
use std::error::Error;
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;
use zeta_bft_backend::process::protocol;
use zeta_bft_backend::process::runbook::{RunbookCommands, RunbookFailure, RunbookRequest};
use zeta_bft_config::Settings;
use zeta_bft_core::protocol::evidence::{ExitZero, FaultClass, UnitReading, UnitState, classify_unit};
use zeta_bft_host::clock;
use zeta_bft_policy::steps::RunbookFollowUp;
use zeta_bft_root::step::plain_command;
use zeta_bft_root::step::runbook::{sync_file_systems, unmet_precondition_message};
use zeta_bft_runbooks::settings::{CHECK_LIMIT, RunbookSettings};

/// Lets only one runbook step or undo run at a time, even if the warden restarts meanwhile. An in-process lock is
/// enough, because no command outlives `up`.
static RUNBOOK_LOCK: Mutex<()> = Mutex::const_new(());

/// Converts the configured runbooks to the form in which the warden sends them to `up`.
pub fn runbook_commands(settings: &Settings) -> Vec<RunbookCommands> {
    let commands = settings.runbooks.iter().cloned().map(|RunbookSettings { runbook, check, run, restart, .. }| {
        let subject = settings.policy.subject(&runbook.subject);
        let exit_zero_is_fault = subject.is_some_and(|subject| subject.exit_zero == ExitZero::Fault);
        RunbookCommands { check, run, undo: runbook.undo, limit: runbook.limit, restart, exit_zero_is_fault }
    });
    commands.collect()
}

/// Runs a runbook's step or its undo, flushes the changes to disk, and then starts or restarts the unit if that is
/// needed. Returns the command's output.
pub(super) async fn run_step_or_undo(
    supervisor: &UnitSupervisor,
    dir: &Path,
    request: &RunbookRequest,
) -> Result<String, RunbookFailure> {
    let RunbookRequest { runbook, undo, order: permit } = request;
    // An undo waits for a running runbook, while a step is refused.
    let busy = |_| RunbookFailure::Untouched("another runbook is running".into());
    let _exclusive = if *undo { RUNBOOK_LOCK.lock().await } else { RUNBOOK_LOCK.try_lock().map_err(busy)? };
    let claim =
        claim_and_check(supervisor, request).await.map_err(|error| RunbookFailure::Untouched(error.to_string()))?;

    let argv = if *undo { &runbook.undo } else { &runbook.run };
    tracing::info!(unit = %claim.unit, ?argv, undo, "running a runbook");
    let command = plain_command(argv).map_err(|error| RunbookFailure::Untouched(error.to_string()))?;
    let ran = run_command(supervisor, &command, runbook.limit).await;
    if ran.is_err() && supervisor.is_stopping() {
        return Err(RunbookFailure::Interrupted);
    }
    let mut output = ran.map_err(|error| RunbookFailure::Failed(describe_error_chain(&error)))?;

    let paths: Vec<_> = argv.iter().map(PathBuf::from).chain([dir.to_owned()]).chain(std::env::home_dir()).collect();
    let synced = tokio::task::spawn_blocking(move || sync_file_systems(paths.iter().map(PathBuf::as_path))).await;
    synced.unwrap_or_else(|error| Err(error.to_string())).map_err(RunbookFailure::Failed)?;

    // Ignore `job_pending`. It is true only because this runbook has locked the unit, not because of another job.
    let state = supervisor.state(&claim.unit).map(|state| UnitState { job_pending: false, ..state });
    let follow_up =
        state.map(|state| RunbookFollowUp::decide(&state, exit_zero_policy(runbook), runbook.restart, clock::now()));
    let is_still_hung_process = permit.class().is_ok_and(|class| class == FaultClass::Hang)
        && permit.incarnation().ok() == state.map(|state| state.incarnation);
    let stop_mode = if is_still_hung_process { StopMode::Kill } else { StopMode::Graceful };
    if matches!(follow_up, Some(RunbookFollowUp::Start | RunbookFollowUp::Restart))
        && let Err(error) = supervisor.restart(&claim, stop_mode).await
    {
        output += &format!("\n{} was not started: {error}", claim.unit);
    }
    Ok(output)
}

/// Locks the unit. Unless the request is an undo, also checks that the unit is not under operator control, that it has
/// not restarted since the vote (safety rule S3), and that the runbook's precondition holds.
async fn claim_and_check(
    supervisor: &UnitSupervisor,
    request: &RunbookRequest,
) -> Result<UnitClaim, Box<dyn Error + Send + Sync>> {
    let RunbookRequest { runbook, undo, order: permit } = request;
    let unit = UnitName::Subject(protocol::parse_subject(&permit.subject)?);
    let state = supervisor.state(&unit).ok_or_else(|| SupervisorError::NoSuchUnit(unit.to_string()))?;
    if *undo {
        return Ok(supervisor.claim_unit(unit, state.incarnation)?);
    }
    if let UnitReading::Operator(reason) = classify_unit(&state, exit_zero_policy(runbook), clock::now()) {
        return Err(format!("`{unit}` is under operator control ({reason})").into());
    }
    let claim = supervisor.claim_unit(unit, permit.incarnation()?)?;
    let check = plain_command(&runbook.check)?;
    run_command(supervisor, &check, CHECK_LIMIT).await.map_err(unmet_precondition_message)?;
    Ok(claim)
}

fn exit_zero_policy(runbook: &RunbookCommands) -> ExitZero {
    if runbook.exit_zero_is_fault { ExitZero::Fault } else { ExitZero::Operator }
}
