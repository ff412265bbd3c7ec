//! Decides whether a stale lock kept a tick from its work.
//!
//! The tick must have run into the lock, and the lock must have outlasted both the wait before the tick and the tick.

use crate::inspect::stale_lock::{MIN_AGE, StaleLock, find_stale_lock_at};
use crate::run::FinishedTick;
use std::env;
use std::path::PathBuf;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::Harness;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_rollback::home::{cli_home, path_variable};

/// Finds the stale lock that blocks this tick.
///
/// `remembered` holds a lock that an otherwise good tick ran into. That lock blocks every good tick until it is
/// gone. Otherwise, a persona that commits only now and then would cause a new page each time.
pub(super) async fn find_stale(
    settings: &PersonaSettings,
    finished: &FinishedTick,
    remembered: &mut Option<StaleLock>,
) -> Option<StaleLock> {
    let is_good = finished.report.classification.fault.is_none();
    let suspects = suspected_locks(settings, finished);
    let earlier = if is_good { remembered.take() } else { None };
    if suspects.is_empty() && earlier.is_none() {
        return None;
    }

    let working_dir = settings.working_dir.clone().or_else(|| env::current_dir().ok())?;
    let min_age = MIN_AGE.min(settings.tick_interval) + finished.run.duration;
    let search = tokio::task::spawn_blocking(move || {
        let check = |path: &PathBuf| find_stale_lock_at(&working_dir.join(path), &working_dir, min_age);
        if let Some(lock) = earlier
            && check(&lock.path).as_ref() == Some(&lock)
        {
            return Some(lock);
        }
        suspects.iter().find_map(check)
    });

    let found = search.await.ok()?;
    if is_good {
        remembered.clone_from(&found);
    }
    found
}

/// The locks that the tick may have run into: the CLI's login lock after an OAuth error, or else the lock files that
/// its output names. An environment fault, other than one of the setup, has no such suspects.
fn suspected_locks(settings: &PersonaSettings, finished: &FinishedTick) -> Vec<PathBuf> {
    let is_about_login = finished.report.error_line.as_ref().is_some_and(|line| line.contains("OAuth"));
    if is_about_login
        && let Some(adapter) = settings.likely_cli().map(Harness::adapter)
        && let Some(lock) = adapter.login.refresh_lock
    {
        return vec![adapter.files.user_dir.path(&cli_home(), path_variable).join(lock)];
    }

    let reading = finished.report.classification;
    if reading.fault == Some(FaultClass::Environment) && reading.reason != Reason::Setup {
        return Vec::new();
    }

    let capture = &finished.run.capture;
    let mut suspects: Vec<_> = capture.blocking_lock_files().iter().map(PathBuf::from).collect();
    // git's error may have been discarded, or the output format may show only the model's answer.
    let hints_at_git = capture.tool_use().shell.all_failed() || capture.answer_or_stdout().contains("index.lock");
    if reading.fault.is_none() && hints_at_git {
        suspects.push(".git/index.lock".into());
    }
    suspects
}
