//! Keeps the public API `zeta_bft::harness` of earlier releases working.

pub use zeta_bft_harness::{
    BLOCKED_RETRY_MAX, FaultPattern, FinishedRun as Outcome, HOLLOW, Harness, LineRegex, Permissions,
    PresetOptions as Invocation, ProcessEnd as Ended, StreamTail as Tail, TickClassification as Reading,
    TokenUsage as Usage, UnsupportedPermissions as Unsupported, VersionProbeResult as Probe,
    apply_probe_result as probed, classify, parse_resume_time as resume_at, strip_controls as plain, wants_probe,
};

use std::time::Duration;

/// The last bytes of a tick's stdout and stderr, and a summary of its JSON events.
#[derive(Debug, Default)]
pub struct Capture(zeta_bft_harness::OutputCapture);

impl Capture {
    pub fn push_stdout(&mut self, bytes: &[u8]) {
        self.0.push_stdout(bytes);
    }

    pub fn push_stderr(&mut self, bytes: &[u8]) {
        self.0.push_stderr(bytes);
    }

    pub fn outcome(&self, ended: Ended, duration: Duration) -> Outcome<'_> {
        self.0.to_finished_run(ended, duration)
    }
}

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Report {
    pub reading: Reading,
    /// The line that best explains a failure. It is untrusted: sanitise it before showing it.
    pub error_line: Option<String>,
    /// Tokens and cost, if the CLI reported them.
    pub usage: Option<Usage>,
}

#[derive(Clone, Copy, Debug)]
pub struct Classifier<'a>(zeta_bft_harness::Classifier<'a>);

impl<'a> Classifier<'a> {
    /// The CLI is identified by `harness`, else by the program name in `command`, else by `vendor`.
    pub fn new(harness: Option<Harness>, command: &[String], vendor: &str, patterns: &'a [FaultPattern]) -> Self {
        Self(zeta_bft_harness::Classifier::new(harness, command, vendor, patterns))
    }

    pub fn capture(&self) -> Capture {
        Capture(self.0.capture())
    }

    /// Classifies a tick. `now` is the tick's end; its time zone is used to parse quota reset times.
    pub fn classify(&self, capture: &Capture, ended: Ended, duration: Duration, now: &jiff::Zoned) -> Report {
        let report = self.0.classify(&capture.0, ended, duration, now);
        Report { reading: report.classification, error_line: report.error_line, usage: report.usage }
    }
}
