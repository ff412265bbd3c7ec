//! Runs the version probe, which checks that the CLI still starts. When a tick fails for no known reason and the probe
//! runs after it, the tick is reported as still running until the probe ends.

use super::{CommandRunner, own_secrets};
use std::time::Duration;
use zeta_bft_harness::VersionProbeResult;

/// The time limit for the CLI's version probe. The probe normally takes 0.1 to 4 s, but gemini's took 18 s on a machine
/// overloaded eightfold.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct ProbeRun {
    pub result: VersionProbeResult,
    pub output: String,
    duration: Duration,
    /// The probe's error line. Set only if the probe failed.
    pub error_line: Option<String>,
}

/// Runs the probe for at most `limit` or [`TIME_LIMIT`], whichever is shorter, and logs the result. Returns `None` if
/// the wrapper is stopped first.
pub(crate) async fn run(runner: &CommandRunner<'_>, argv: &[String], limit: Duration) -> Option<ProbeRun> {
    let probed = run_unlogged(runner, argv, limit).await?;
    let error = probed.error_line.as_deref().map(zeta_bft_untrusted::safe_line);
    let millis = u64::try_from(probed.duration.as_millis()).unwrap_or(u64::MAX);
    tracing::info!(persona = %runner.persona, probe = probed.result.as_str(), millis, error, "ran the version probe");
    Some(probed)
}

/// Runs the probe like [`run`], but does not log the result.
pub(crate) async fn run_unlogged(runner: &CommandRunner<'_>, argv: &[String], limit: Duration) -> Option<ProbeRun> {
    let run = runner.run_check(argv, limit.min(TIME_LIMIT)).await?;
    let result = VersionProbeResult::read(run.outcome());
    let error_line = if result == VersionProbeResult::Fails { run.error_line() } else { None };
    let output = own_secrets::collect(runner.env).mask_known_values(&run.capture.stdout().lines().join("\n"));
    Some(ProbeRun { result, output, duration: run.duration, error_line })
}
