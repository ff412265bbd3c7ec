//! Waits for a command that [`UnitSupervisor::start_command`] has started.

use super::UnitSupervisor;
use rustix::process::WaitStatus;
use std::time::Duration;
use tokio::sync::oneshot;
use zeta_bft_root::step;

pub(crate) struct StartedCommand {
    pub(super) supervisor: UnitSupervisor,
    pub(super) pid: u32,
    pub(super) exit_receiver: oneshot::Receiver<WaitStatus>,
}

pub(crate) enum CommandOutcome {
    Succeeded,
    /// `how` names the exit status or the signal.
    Failed {
        how: String,
    },
    TimedOut,
    /// `up` is stopping, so the result is unknown.
    Interrupted,
}

impl StartedCommand {
    /// Waits for the command to exit, and kills its process group if that takes longer than `limit`. The next
    /// [`UnitSupervisor::kill_orphans`] kills its other descendants.
    pub(crate) async fn wait(self, limit: Duration) -> CommandOutcome {
        match tokio::time::timeout(limit, self.exit_receiver).await {
            Ok(Ok(status)) if status.exit_status() == Some(0) => CommandOutcome::Succeeded,
            Ok(Ok(status)) => {
                CommandOutcome::Failed { how: step::describe_exit(status.exit_status(), status.terminating_signal()) }
            }
            Ok(Err(_)) => CommandOutcome::Interrupted,
            Err(_) => {
                self.supervisor.lock_table().kill_command(self.pid);
                CommandOutcome::TimedOut
            }
        }
    }
}
