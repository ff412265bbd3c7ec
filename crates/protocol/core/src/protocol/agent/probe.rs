//! The verdict on a running service that has a probe.
//!
//! * The probe result is used only while systemd reports the unit as running.
//! * Without a fresh result for the unit's current invocation, the verdict is UNKNOWN, never UP.
//! * An agent that is overloaded does not report DOWN.
//!
//! For a probed service, BROKEN has the reason `wants_human` if the service answers with an error, and `cannot_see` if
//! the agent cannot tell whether it is dead or busy. The warden restarts a service promptly only if a quorum reports
//! BROKEN with neither of these reasons. A starved service or k3s is UNKNOWN, with the reason `host_in_doubt`. A
//! running service that does not answer is UNKNOWN until its `silence` is over.

use super::super::evidence::{EvidenceStrength, Reason, ServiceReading, Verdict};
use super::super::failure_detector::SelfHealth;
use super::super::types::{Digest, Incarnation, Timestamp};
use super::service::Assessment;
use std::time::Duration;

/// The latest probe result of one service.
#[derive(Clone, Debug, Hash)]
pub(super) struct LatestProbe {
    max_age: Duration,
    latest: Option<(Timestamp, ServiceReading)>,
}

impl LatestProbe {
    pub(super) fn new(max_age: Duration) -> Self {
        Self { max_age, latest: None }
    }

    pub(super) fn record(&mut self, now: Timestamp, reading: ServiceReading) {
        self.latest = Some((now, reading));
    }

    pub(super) fn reading_digest(&self) -> Option<Digest> {
        self.latest.as_ref().map(|(_, reading)| reading.digest)
    }

    /// Decides the verdict on the unit's current `run` from the latest probe result. It is UNKNOWN if that run has no
    /// fresh result, or if the result is DOWN but this agent is too overloaded to trust it.
    pub(super) fn assess(&self, now: Timestamp, run: Incarnation, health: &SelfHealth) -> Assessment {
        let unknown = |reason| Assessment::unknown(EvidenceStrength::Soft, reason, now);
        match self.latest.as_ref().filter(|(_, reading)| reading.run == run) {
            None => unknown(Reason::Grace),
            Some((received_at, _)) if now.saturating_since(*received_at) > self.max_age => unknown(Reason::CannotSee),
            Some((_, reading)) if reading.verdict == Verdict::Down && health.is_unwell() => unknown(Reason::SelfUnwell),
            Some((received_at, reading)) => Assessment::from_reading(reading, *received_at),
        }
    }
}
