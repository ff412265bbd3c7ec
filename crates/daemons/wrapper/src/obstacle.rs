//! Looks, after a tick, for a cause on this node that no restart removes: a stale lock or a broken interpreter.
//!
//! Such a tick is blocked, and its error line names the file. The file is never touched. A BROKEN tick stays BROKEN if
//! some repair may help.

mod interpreter;
mod lock;

use crate::process::Runner;
use crate::tick::{Finished, Job, TickLoop};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::reading;
use zeta_bft_host::paths::Manager;
use zeta_bft_published::wrapper_notes::Obstacle;

/// Directories that systemd can empty when it restarts a wrapper (`PrivateTmp=`, `RuntimeDirectory=`).
const EMPTIED_BY_RESTART: [&str; 3] = ["/tmp", "/var/tmp", "/run"];

impl TickLoop {
    pub(super) async fn find_obstacle(&mut self, job: &Job<'_>, runner: &Runner<'_>, finished: &mut Finished) {
        let is_broken = finished.end.fault == Some(FaultClass::Broken);

        if is_broken && let Some(line) = interpreter::find_broken(job, runner).await {
            finished.report.error_line = Some(line);
            // An update may have brought its own interpreter, or may ask for another one.
            if !self.config.has_custom_repair && !self.keeper.is_on_trial() {
                block(finished, Obstacle::Interpreter);
            }
        } else if let Some(lock) = lock::find_stale(&self.config.settings, finished, &mut self.stale_lock).await {
            let error = finished.report.error_line.take().map(|line| format!(": {line}")).unwrap_or_default();
            finished.report.error_line = Some(format!("{lock}{error}"));

            let restart_helps = Manager::of(&self.config.paths) == Manager::Systemd
                && EMPTIED_BY_RESTART.iter().any(|dir| lock.path.starts_with(dir));
            if !(is_broken && (restart_helps || self.config.has_custom_repair)) {
                block(finished, Obstacle::StaleLock);
            }
        }

        self.obstacle = finished.obstacle;
    }
}

fn block(finished: &mut Finished, obstacle: Obstacle) {
    finished.reclassify(reading::environment(Reason::Setup));
    finished.obstacle = Some(obstacle);
}
