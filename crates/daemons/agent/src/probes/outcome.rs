//! The result of one probe.

use std::time::Duration;

/// The result of one probe. Its text can quote a service or a program, so pass it through `untrusted::line` for
/// display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    /// The service gave a wrong answer, or none.
    Failed(String),
    /// The agent could not run the probe, so the service's health is unknown.
    Unable(String),
}

impl Outcome {
    pub(super) fn timed_out(limit: Duration) -> Self {
        Self::Failed(format!("no answer within {}", humantime::format_duration(limit)))
    }
}
