//! Errors of the service manager that `zeta-bft up` runs in place of systemd.

use super::{ORPHAN_KILL_TIMEOUT, STOP_LIMIT, UnitName};
use zeta_bft_core::protocol::types::Incarnation;

#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    #[error("unknown unit `{0}`")]
    NoSuchUnit(String),
    /// The unit has restarted since the vote, so the repair is refused (rule S3 in docs/protocol.md).
    #[error("`{unit}` has restarted since the vote (invocation {current}, expected {wanted})")]
    OtherRun { unit: UnitName, current: Incarnation, wanted: Incarnation },
    #[error("another action on `{0}` is in progress")]
    Busy(UnitName),
    #[error("`up` is stopping")]
    Stopping,
    #[error("process {pid} of `{unit}` still exists {seconds} s after SIGKILL", seconds = STOP_LIMIT.as_secs())]
    WillNotDie { unit: UnitName, pid: u32 },
    #[error("{left} processes of exited units still exist after {seconds} s, including pid {example}", seconds = ORPHAN_KILL_TIMEOUT.as_secs())]
    StraysRemain {
        left: usize,
        /// The pid of one surviving process.
        example: u32,
    },
    #[error("cannot start `{program}`")]
    Start { program: String, source: std::io::Error },
    #[error("{what}")]
    Kernel { what: &'static str, source: std::io::Error },
}

impl SupervisorError {
    /// Returns a function that wraps a failed system call with the message `what`, for use with `map_err`.
    pub(crate) fn kernel<E: Into<std::io::Error>>(what: &'static str) -> impl FnOnce(E) -> Self {
        move |error| Self::Kernel { what, source: error.into() }
    }
}
