//! How a tick ended, and what it printed.

use super::tail::StreamTail;
use std::time::Duration;

/// A command that exits 0 within this time and prints nothing is assumed to have done no work, like an empty
/// executable.
pub const HOLLOW: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessEnd {
    /// Exited with this status.
    Exited(i32),
    /// Killed by this signal, which the wrapper did not send.
    Signalled(i32),
    /// Killed by the kernel's OOM killer.
    OutOfMemory {
        /// Whether files that earlier ticks left in a tmpfs use most of the memory. If so, a restart would help.
        left_taken: bool,
    },
    /// Killed by the wrapper at the time limit.
    TimedOut,
    /// The program is missing or could not be executed.
    NotStarted,
}

impl ProcessEnd {
    /// Reclassifies SIGKILL (or a shell's exit 137) as out of memory. Call it if an OOM kill happened during the tick.
    /// For `left_taken`, see [`Self::OutOfMemory`].
    #[must_use]
    pub fn without_memory(self, left_taken: bool) -> Self {
        match self {
            Self::Signalled(9) | Self::Exited(137) => Self::OutOfMemory { left_taken },
            other => other,
        }
    }
}

/// How a command ended, how long it ran, and the end of its output.
#[derive(Clone, Copy, Debug)]
pub struct FinishedRun<'a> {
    pub ended: ProcessEnd,
    pub duration: Duration,
    pub stdout: &'a StreamTail,
    pub stderr: &'a StreamTail,
}

impl FinishedRun<'_> {
    /// Bytes printed on both streams.
    pub(super) fn printed_bytes(&self) -> u64 {
        self.stdout.total().saturating_add(self.stderr.total())
    }
}
