//! How a tick ended, and what it printed.

use super::tail::Tail;
use std::time::Duration;

/// A command that exits 0 within this time and prints nothing is assumed to have done no work, like an empty
/// executable.
pub const HOLLOW: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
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

impl Ended {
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

#[derive(Clone, Copy, Debug)]
pub struct Outcome<'a> {
    pub ended: Ended,
    pub duration: Duration,
    pub stdout: &'a Tail,
    pub stderr: &'a Tail,
}

impl Outcome<'_> {
    /// Bytes printed on both streams.
    pub(super) fn printed(&self) -> u64 {
        self.stdout.total().saturating_add(self.stderr.total())
    }
}
