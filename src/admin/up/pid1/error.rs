//! Errors of the supervisor.

use super::{STOP_LIMIT, SWEEP_LIMIT, UnitName};
use crate::protocol::types::Incarnation;

/// PID 1 did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum Pid1Error {
    /// No such unit.
    #[error("unknown unit `{0}`")]
    NoSuchUnit(String),
    /// Another run than the one voted on (rule S3).
    #[error("`{unit}` has restarted since the vote (invocation {current}, expected {wanted})")]
    OtherRun {
        /// The unit.
        unit: UnitName,
        /// The run that runs, or ran last.
        current: Incarnation,
        /// The run that was voted on.
        wanted: Incarnation,
    },
    /// Something else is being done to it.
    #[error("another action on `{0}` is in progress")]
    Busy(UnitName),
    /// Everything is being stopped.
    #[error("`up` is stopping")]
    Stopping,
    /// A process outlived SIGKILL.
    #[error("process {pid} of `{unit}` still exists {seconds} s after SIGKILL", seconds = STOP_LIMIT.as_secs())]
    WillNotDie {
        /// The unit.
        unit: UnitName,
        /// Its main process.
        pid: u32,
    },
    /// Processes of dead units outlived SIGKILL.
    #[error("{left} processes of exited units still exist after {seconds} s, including pid {example}", seconds = SWEEP_LIMIT.as_secs())]
    StraysRemain {
        /// How many.
        left: usize,
        /// One.
        example: u32,
    },
    /// A program could not be started.
    #[error("cannot start `{program}`")]
    Start {
        /// Which.
        program: String,
        /// Why.
        source: std::io::Error,
    },
    /// The kernel refused something.
    #[error("{what}")]
    Kernel {
        /// What.
        what: &'static str,
        /// Why.
        source: std::io::Error,
    },
}

impl Pid1Error {
    pub(in crate::admin::up) fn kernel<E: Into<std::io::Error>>(what: &'static str) -> impl FnOnce(E) -> Self {
        move |error| Self::Kernel { what, source: error.into() }
    }
}
