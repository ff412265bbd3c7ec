//! What an agent plans for a failing k3s.

use serde::{Deserialize, Serialize};

/// What agents publish about a failing k3s beside their verdicts. It is unsigned, so no repair depends on it. Times are
/// nanoseconds of `CLOCK_BOOTTIME`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forecast {
    pub restart: Option<TrialRestart>,
    /// When a probe first failed, if the fault counted only later.
    pub failing_since_ns: Option<u64>,
}

/// When an agent will ask for the one restart of a k3s whose fault no rule repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrialRestart {
    At { at_ns: u64, is_known_fix: bool },
    Blocked(Objection),
}

/// Why an agent will not ask for that restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Objection {
    /// k3s's configuration or binary has changed since it started.
    Edited,
    NoNetwork,
    /// A worker reaches no server.
    NoServer,
    SlowStart,
    JobPending,
    /// The cluster may have other servers, but there is neither `others` nor a fleet.
    OthersUnlisted,
    OthersNotReady,
    /// Servers take turns by the clock, which is not synchronised.
    Clock,
    /// A probe or the collector's report is missing.
    #[serde(other)]
    Unseen,
}
