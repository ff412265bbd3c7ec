//! Runs the version probe after a tick that failed for no known reason. The tick counts as running until the probe ends.

use super::process::{Limits, Runner};
use crate::harness::{Capture, Probe, error_line};
use std::time::Duration;

/// Longest run of a probe. Each of the vendors' CLIs is done in 0.1 to 4 s; gemini took 18 s on a machine with eight times the
/// work that it could do.
const LIMIT: Duration = Duration::from_secs(60);

/// Returns the probe's result and, if it failed, its error line. `None` if the wrapper is stopped first.
pub(super) async fn run(runner: &Runner<'_>, argv: &[String]) -> Option<(Probe, Option<String>)> {
    let mut run = runner.run(argv, Limits { total: LIMIT, after_success: None }, Capture::default(), None).await?;
    let probe = Probe::read(run.outcome());
    let line = run.spawn_error.take().or_else(|| error_line(run.outcome()));
    let said = line.as_deref().map(crate::sys::untrusted::line);
    let millis = u64::try_from(run.duration.as_millis()).unwrap_or(u64::MAX);
    tracing::info!(persona = %runner.persona, probe = probe.as_str(), millis, error = said, "ran the version probe");
    Some((probe, line.filter(|_| probe == Probe::Fails)))
}
