//! Waits for a command that [`UnitSupervisor::start_command`] has started.

use super::{SupervisorError, UnitSupervisor};
use rustix::process::WaitStatus;
use std::time::Duration;
use tokio::sync::oneshot;

pub(crate) struct StartedCommand {
    pub(super) supervisor: UnitSupervisor,
    pub(super) pid: u32,
    pub(super) exit_receiver: oneshot::Receiver<WaitStatus>,
}

impl StartedCommand {
    /// Waits for the command to exit, and kills its process group if that takes longer than `limit`. The next
    /// [`UnitSupervisor::kill_orphans`] kills its other descendants.
    ///
    /// Returns `None` after a timeout. Fails if `up` is stopping, because the result is then unknown.
    pub(crate) async fn wait(self, limit: Duration) -> Result<Option<WaitStatus>, SupervisorError> {
        let Ok(exit) = tokio::time::timeout(limit, self.exit_receiver).await else {
            self.supervisor.lock_table().kill_command(self.pid);
            return Ok(None);
        };
        exit.map(Some).map_err(|_| SupervisorError::Stopping)
    }
}
