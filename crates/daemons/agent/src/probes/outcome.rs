//! The result of one probe, and what a failure shows about the service.

use std::time::Duration;
use zeta_bft_backend::starvation::Processes;

/// The result of one probe. Its text can quote a service or a program, so pass it through `untrusted::line` for
/// display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed(Failure, String),
    /// The agent could not run the probe, so the service's health is unknown.
    Unable(String),
}

/// How a probe failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// A refused or closed connection, or an answer that shows a fault in the service itself.
    Broken,
    TimedOut,
    /// The service answers that it cannot serve: HTTP 502 to 504, or a TCP reply without the expected text.
    Unavailable,
    /// A command failed without waiting, which it does for a dead service and for a busy one.
    Unclear,
    /// A time-out while the service could not run.
    Starved,
}

impl Outcome {
    pub(super) fn timed_out(limit: Duration) -> Self {
        Self::Failed(Failure::TimedOut, format!("no answer within {}", humantime::format_duration(limit)))
    }

    /// Corrects a failure by what the kernel shows of the service.
    pub(super) fn given(self, processes: Processes) -> Self {
        match (self, processes) {
            (Self::Failed(Failure::Unclear, error), Processes::Stopped) => Self::Failed(Failure::Broken, error),
            (Self::Failed(Failure::TimedOut, error), Processes::Kept(kept)) => {
                Self::Failed(Failure::Starved, format!("{error}, and the service {}", kept.text()))
            }
            (outcome, _) => outcome,
        }
    }
}
