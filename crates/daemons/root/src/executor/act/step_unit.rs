//! Runs the systemd unit of a step, and learns how it ended even if the D-Bus connection is lost meanwhile.

use super::{ActionExecution, POLL_INTERVAL};
use std::io::Read as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};
use tokio::time::Instant;
use zeta_bft_host::systemd::bus::{is_from_systemd, manager_proxy};
use zeta_bft_host::systemd::proxy::JOB_MODE_FAIL;
use zeta_bft_host::systemd::{ActReport, BackendError, failed_call_error, is_outcome_unknown};
use zeta_bft_host::{clock, files};
use zeta_bft_policy::types::Timestamp;

/// The maximum number of bytes to read from a step's output.
const MAX_OUTPUT_BYTES: usize = 4096;

/// How far the latest run of a systemd unit has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UnitProgress {
    Running,
    Succeeded,
    Failed,
}

impl ActionExecution<'_> {
    /// Starts a step's unit, waits up to `limit` for it to end, and returns the output that it saved.
    pub(super) async fn run_unit(
        &mut self,
        unit: &str,
        instance: &str,
        limit: Duration,
    ) -> Result<ActReport, BackendError> {
        let output_file = self.executor.store.paths.rung_output(instance);
        let written_at = || output_file.metadata().and_then(|metadata| metadata.modified()).ok();
        let earlier_written_at = written_at();
        let deadline = clock::deadline(limit);

        let mut ended = self.run_start_job(unit, limit).await;
        if ended.as_ref().is_err_and(is_outcome_unknown) {
            let progress = self.wait_until_down(unit, deadline).await;
            // A step saves its output last. Without new output, it was stopped or it never started.
            if progress.is_some() && written_at().is_some_and(|at| Some(at) != earlier_written_at) {
                self.has_acted = true;
                let has_failed = progress == Some(UnitProgress::Failed);
                ended = if has_failed { Err(BackendError::Refused(format!("{unit} failed"))) } else { Ok(()) };
            }
        }

        let output = read_step_output(&output_file);
        match ended {
            Err(BackendError::Refused(why)) if self.has_acted => Err(BackendError::Refused(format!("{why}: {output}"))),
            ended => ended.map(|()| ActReport { output }),
        }
    }

    /// Queues the unit's start job, and waits up to `limit` for it to succeed.
    async fn run_start_job(&mut self, unit: &str, limit: Duration) -> Result<(), BackendError> {
        let manager = manager_proxy(&self.systemd.connection).await.map_err(failed_call_error)?;
        let job = manager.start_unit(unit, JOB_MODE_FAIL).await;
        self.was_start_rejected = job.as_ref().is_err_and(is_from_systemd);

        let job = job.map_err(failed_call_error)?;
        self.has_acted = true;

        match self.wait_for_job_success(job.to_string(), limit, || unit.to_owned()).await {
            // A shutdown or the operator cancelled the job. The command may have done its work by then.
            Err(BackendError::Untouched(why)) => Err(BackendError::Nonsense(why)),
            result => result,
        }
    }

    /// Polls a unit whose job's result was missed, until it is down. Returns `None` at the deadline.
    pub(super) async fn wait_until_down(&mut self, unit: &str, deadline: Instant) -> Option<UnitProgress> {
        while !clock::is_past(deadline) {
            match self.read_progress(unit).await {
                None | Some(UnitProgress::Running) => tokio::time::sleep(POLL_INTERVAL).await,
                ended => return ended,
            }
        }
        None
    }

    /// How far a unit's latest run has come, or `None` while systemd is unreachable.
    async fn read_progress(&mut self, unit: &str) -> Option<UnitProgress> {
        self.use_newest_connection();
        let manager = manager_proxy(&self.systemd.connection).await.ok()?;
        let (_, _, _, active_state, _, _, _, job_id, ..) = manager.list_units_by_names(&[unit]).await.ok()?.pop()?;
        // A job ID of 0 means that the unit has no pending job.
        Some(match (active_state.as_str(), job_id) {
            ("inactive", 0) => UnitProgress::Succeeded,
            ("failed", 0) => UnitProgress::Failed,
            _ => UnitProgress::Running,
        })
    }
}

/// Works out when a step ended from the age of its `output_file`, because a busy systemd reports the end seconds
/// late. Returns the current time if the file was not written during the step.
pub(super) fn step_end_time(output_file: &Path, began_at: Timestamp) -> Timestamp {
    let now = clock::now();
    let Some(age) = file_age(output_file) else { return now };

    let took = now.saturating_since(began_at).checked_sub(age);
    took.map_or(now, |took| began_at + took)
}

/// The time since the file was last written, or `None` if that time is unknown or in the future.
fn file_age(path: &Path) -> Option<Duration> {
    let written = path.metadata().ok()?.modified().ok()?;
    clock::since_unix_epoch().checked_sub(written.duration_since(UNIX_EPOCH).ok()?)
}

/// Reads a step's saved output, which may be missing.
pub(super) fn read_step_output(path: &Path) -> String {
    let mut bytes = Vec::new();
    match files::open_no_follow(path).and_then(|file| file.take(MAX_OUTPUT_BYTES as u64 + 1).read_to_end(&mut bytes)) {
        Ok(_) => zeta_bft_host::text::truncate_at_word(&String::from_utf8_lossy(&bytes), MAX_OUTPUT_BYTES).to_owned(),
        Err(error) => format!("(no output: {error})"),
    }
}
