//! The result of one probe, and what a failure shows about the service.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use zeta_bft_backend::starvation::ProcessCondition;
use zeta_bft_core::protocol::cpu::SilenceExcuse;

/// How many of a service's other addresses a failure names.
const MAX_ADDRESSES: usize = 4;

/// The result of one probe. Its text can quote a service or a program, so pass it through `untrusted::safe_line` for
/// display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ProbeOutcome {
    Passed,
    Failed(ProbeFailure, String),
    /// The agent could not run the probe, so the service's health is unknown.
    Unable(String),
}

/// How a probe failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeFailure {
    /// The connection is refused, or a process of the service is gone or stopped by a signal.
    Dead,
    /// The connection is refused, but the service listens on another address.
    Moved,
    /// [`Self::Moved`], in a run that is young and has not passed yet. A service may open its ports one by one.
    NotOpenYet,
    /// A time-out, or a connection that ends without a valid answer. The service may hang, or only be busy.
    Silent,
    /// The service answers with an error status, or with a TCP reply that lacks the expected text.
    Unavailable,
    /// A command failed without waiting, which it does for a dead service and for a busy one.
    Unclear,
    /// A refusal or [`Self::Unclear`], with no pass since a reload, which may have moved the service to another port.
    AfterReload,
    /// Silence while the service could not run.
    Starved,
}

impl ProbeOutcome {
    pub(super) fn timed_out(limit: Duration) -> Self {
        Self::Failed(ProbeFailure::Silent, format!("no answer within {}", humantime::format_duration(limit)))
    }

    /// A refused connection to a service that listens on `addresses`.
    pub(super) fn listens_elsewhere(failure: ProbeFailure, addresses: &BTreeSet<SocketAddr>) -> Self {
        let named = Vec::from_iter(addresses.iter().take(MAX_ADDRESSES).map(ToString::to_string)).join(", ");
        let more = if addresses.len() > MAX_ADDRESSES { " and more" } else { "" };
        Self::Failed(failure, format!("refused, but the service listens on {named}{more}"))
    }

    /// The outcome as it counts if the probe has not passed since a reload.
    pub(super) fn after_reload(self) -> Self {
        match self {
            Self::Failed(
                ProbeFailure::Dead | ProbeFailure::Moved | ProbeFailure::NotOpenYet | ProbeFailure::Unclear,
                error,
            ) => Self::Failed(ProbeFailure::AfterReload, error),
            outcome => outcome,
        }
    }

    /// Corrects a failure by what the kernel shows of the service's processes. If they are stopped, the service is
    /// dead. If they are stuck or kept from running, its silence is starvation and not its own fault.
    pub(super) fn corrected_by(self, processes: ProcessCondition) -> Self {
        let starved = |error: String, why: &str| Self::Failed(ProbeFailure::Starved, format!("{error}, and {why}"));
        match (self, processes) {
            (
                Self::Failed(
                    ProbeFailure::Unclear
                    | ProbeFailure::Silent
                    | ProbeFailure::Moved
                    | ProbeFailure::NotOpenYet
                    | ProbeFailure::AfterReload,
                    error,
                ),
                ProcessCondition::Stopped,
            ) => Self::Failed(ProbeFailure::Dead, error),
            (Self::Failed(ProbeFailure::Silent, error), ProcessCondition::Stuck) => {
                starved(error, "the service is stuck on a disk or mount")
            }
            (Self::Failed(ProbeFailure::Silent, error), ProcessCondition::CouldNotRun(excuse)) => {
                let load = if excuse == SilenceExcuse::Traced { "" } else { "the host is overloaded: " };
                starved(error, &format!("{load}the service {}", excuse.text()))
            }
            (outcome, _) => outcome,
        }
    }
}
