//! Looks, after a tick, for a cause on this node that no restart removes: a missing working directory, the limit of
//! processes, a broken interpreter or a stale lock.
//!
//! Such a tick is blocked, and its error line names the file. The file is never touched. A BROKEN tick stays BROKEN if
//! some repair may help.

mod interpreter;
mod lock;

use super::stale_lock::StaleLock;
use crate::job::TickJob;
use crate::process::own_secrets;
use crate::run::FinishedTick;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_harness::ProcessEnd;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_published::wrapper_notes::TickObstacle;
use zeta_bft_rollback::CliKeeper;

/// Directories that systemd can empty when it restarts a wrapper (`PrivateTmp=`, `RuntimeDirectory=`).
const EMPTIED_BY_RESTART: [&str; 3] = ["/tmp", "/var/tmp", "/run"];

/// Finds the obstacle that blocks the tick, and names it in the tick's error line. If a repair may remove the obstacle,
/// it is only named and not returned. `was_refused_a_process` says that the wrapper's unit hit its limit of tasks.
pub(super) async fn find_obstacle(
    job: &TickJob,
    finished: &mut FinishedTick,
    cli: &CliKeeper,
    known_lock: &mut Option<StaleLock>,
    was_refused_a_process: bool,
) -> Option<TickObstacle> {
    let is_broken = finished.report.classification.fault == Some(FaultClass::Broken);
    let repair_may_help = is_broken && job.wrapper.has_custom_repair;
    let settings = &job.wrapper.settings;

    if is_broken
        && lacks_working_dir(settings)
        && let Some(dir) = &settings.working_dir
    {
        finished.report.error_line = Some(format!("its working_dir {} is missing", dir.display()));
        return (!repair_may_help).then_some(TickObstacle::WorkingDir);
    }

    let has_hung = finished.run.ended == ProcessEnd::TimedOut && finished.report.classification.fault.is_some();
    // Under `up`, the control group is not the persona's own.
    if was_refused_a_process
        && (is_broken || has_hung)
        && ServiceManager::for_paths(&job.wrapper.paths) == ServiceManager::Systemd
    {
        let error = take_error_suffix(finished);
        finished.report.error_line = Some(format!("its tick reached the unit's limit of processes (TasksMax){error}"));
        return (!repair_may_help && !cli.is_on_trial()).then_some(TickObstacle::TaskLimit);
    }

    if is_broken && let Some(line) = interpreter::find_broken(job, &job.runner()).await {
        finished.report.error_line = Some(line);
        // An update may have brought its own interpreter, or may ask for another one.
        return (!repair_may_help && !cli.is_on_trial()).then_some(TickObstacle::Interpreter);
    }

    let lock = lock::find_stale(settings, finished, known_lock).await?;
    let error = take_error_suffix(finished);
    finished.report.error_line = Some(own_secrets::collect(&job.env).mask_known_values(&format!("{lock}{error}")));

    let restart_helps = is_broken
        && ServiceManager::for_paths(&job.wrapper.paths) == ServiceManager::Systemd
        && EMPTIED_BY_RESTART.iter().any(|dir| lock.path.starts_with(dir));
    (!repair_may_help && !restart_helps).then_some(TickObstacle::StaleLock)
}

/// Removes the tick's error line and returns it after a colon, to be appended to a new one. Empty if there was none.
fn take_error_suffix(finished: &mut FinishedTick) -> String {
    finished.report.error_line.take().map(|line| format!(": {line}")).unwrap_or_default()
}

pub(crate) fn lacks_working_dir(settings: &PersonaSettings) -> bool {
    settings.working_dir.as_ref().is_some_and(|dir| !dir.is_dir())
}
