//! The version probe checks that a CLI still starts, to distinguish a damaged CLI from an unreachable vendor. When a
//! vendor's API is down, its CLI retries silently for minutes. So if a tick times out but the probe succeeds, the fault
//! is classed as ENVIRONMENT.

use super::outcome::{Ended, Outcome};
use super::reading::{self, Reading};
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The probe exited 0 and printed something.
    Starts,
    /// The probe failed or printed nothing.
    Fails,
    /// The probe timed out or ran out of memory. Inconclusive: the machine may be overloaded.
    Late,
}

impl Probe {
    pub fn read(run: Outcome<'_>) -> Self {
        match run.ended {
            Ended::Exited(0) if run.stdout.total() > 0 => Self::Starts,
            Ended::TimedOut | Ended::OutOfMemory { .. } => Self::Late,
            Ended::Exited(_) | Ended::Signalled(_) | Ended::NotStarted => Self::Fails,
        }
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starts => "starts",
            Self::Fails => "fails",
            Self::Late => "late",
        }
    }
}

/// Whether a version probe could change the tick's classification.
pub fn wants_probe(tick: Outcome<'_>, reading: Reading) -> bool {
    let silent = tick.printed() == 0;
    match reading.fault {
        // Probe after every BROKEN tick, unless the program could not even be started.
        Some(FaultClass::Broken) => tick.ended != Ended::NotStarted,
        // The CLI exited 0 without output. Either it hid an API error, or its executable is an empty file. The probe
        // tells which.
        Some(_) => silent && tick.ended == Ended::Exited(0),
        None => silent,
    }
}

#[must_use]
pub fn probed(reading: Reading, probe: Probe) -> Reading {
    match (probe, reading.reason) {
        (Probe::Fails, _) => reading::broken(Reason::CliBroken),
        (Probe::Starts, Reason::TickTimeout) => reading::environment(Reason::VendorSilent),
        (Probe::Starts | Probe::Late, _) => reading,
    }
}
