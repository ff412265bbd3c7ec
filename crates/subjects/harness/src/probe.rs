//! The version probe checks that a CLI still starts, to distinguish a damaged CLI from an unreachable vendor. When a
//! vendor's API is down, its CLI retries silently for minutes. So if a tick times out but the probe succeeds, the fault
//! is classed as ENVIRONMENT.

use super::outcome::{FinishedRun, ProcessEnd};
use super::reading::{self, TickClassification};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, closed_set};

closed_set!(
    VersionProbeResult {
        /// The probe exited 0 and printed something.
        Starts = "starts",
        /// The probe failed or printed nothing.
        Fails = "fails",
        /// The probe timed out or ran out of memory. Inconclusive: the machine may be overloaded.
        Late = "late",
    }
);

impl VersionProbeResult {
    /// Classifies a finished run of the probe command.
    pub fn read(run: FinishedRun<'_>) -> Self {
        match run.ended {
            ProcessEnd::Exited(0) if run.stdout.total() > 0 => Self::Starts,
            ProcessEnd::TimedOut | ProcessEnd::OutOfMemory { .. } => Self::Late,
            ProcessEnd::Exited(_) | ProcessEnd::Signalled(_) | ProcessEnd::NotStarted => Self::Fails,
        }
    }
}

/// Whether a version probe could change the tick's classification.
pub fn wants_probe(tick: FinishedRun<'_>, classification: TickClassification) -> bool {
    let silent = tick.printed_bytes() == 0;
    match classification.fault {
        // Probe after every BROKEN tick, unless the program could not even be started.
        Some(FaultClass::Broken) => tick.ended != ProcessEnd::NotStarted,
        // The CLI exited 0 without output. Either it hid an API error, or its executable is an empty file. The probe
        // tells which.
        Some(_) => silent && tick.ended == ProcessEnd::Exited(0),
        None => silent,
    }
}

/// Revises a tick's classification with the result of the version probe that followed it.
#[must_use]
pub fn apply_probe_result(classification: TickClassification, probe: VersionProbeResult) -> TickClassification {
    match (probe, classification.reason) {
        (VersionProbeResult::Fails, _) => reading::broken(Reason::CliBroken),
        (VersionProbeResult::Starts, Reason::TickTimeout) => reading::environment(Reason::VendorSilent),
        (VersionProbeResult::Starts | VersionProbeResult::Late, _) => classification,
    }
}
