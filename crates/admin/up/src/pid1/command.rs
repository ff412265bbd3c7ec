//! Waits for a command that [`Pid1::start_command`] has started.

use super::Pid1;
use rustix::process::WaitStatus;
use std::time::Duration;
use tokio::sync::oneshot;
use zeta_bft_root::step;

pub(crate) struct StartedCommand {
    pub(super) pid1: Pid1,
    pub(super) pid: u32,
    pub(super) end: oneshot::Receiver<WaitStatus>,
}

pub(crate) enum Ended {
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
    /// Kills the command's process group after `limit`. The next [`Pid1::kill_orphans`] kills its other descendants.
    pub(crate) async fn wait(self, limit: Duration) -> Ended {
        match tokio::time::timeout(limit, self.end).await {
            Ok(Ok(status)) if status.exit_status() == Some(0) => Ended::Succeeded,
            Ok(Ok(status)) => Ended::Failed { how: step::how(status.exit_status(), status.terminating_signal()) },
            Ok(Err(_)) => Ended::Interrupted,
            Err(_) => {
                self.pid1.table().kill_command(self.pid);
                Ended::TimedOut
            }
        }
    }
}
