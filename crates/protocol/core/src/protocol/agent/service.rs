//! An agent's verdict on k3s, from systemd's state and the latest sample (probes and last error line).
//!
//! 1. An operator stop is decided from systemd's state alone, before this module is called.
//! 2. The verdict is UNKNOWN without a sample of the current k3s process that is fresh enough for a vote. systemd's
//!    state alone is not enough: `active` does not show that k3s works, and an exit does not show whether a restart
//!    would help.
//! 3. While k3s runs or starts, the sample decides the verdict. A k3s that is still starting is never UP.
//! 4. After an exit, the verdict is CRASH once a sample confirms the exit. If the sample shows a cause that a restart
//!    cannot fix, that cause is reported instead, even when systemd's own restart is too near for a vote. A sample
//!    from before the exit is ignored.
//! 5. An overloaded agent reports DOWN only for a crash that systemd confirms.

use super::super::evidence::{
    Activity, EvidenceStrength, FaultClass, Reason, ServiceReading, UnitReading, UnitState, Verdict,
};
use super::super::failure_detector::SelfHealth;
use super::super::policy::Timing;
use super::super::types::{Digest, Timestamp};

/// A sample and the time it was received.
#[derive(Clone, Debug, Hash)]
struct ReceivedSample {
    reading: ServiceReading,
    at: Timestamp,
}

impl ReceivedSample {
    /// Whether the sample shows a fault that is paged and never voted on.
    fn needs_operator(&self) -> bool {
        match self.reading.class {
            Some(FaultClass::Environment) => true,
            Some(FaultClass::Unknown) => self.reading.reason.calls_human(),
            _ => false,
        }
    }
}

/// The latest sample of one service.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct LatestSample {
    latest: Option<ReceivedSample>,
}

/// The fields of an attestation that a sample or probe determines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Assessment {
    pub(super) verdict: Verdict,
    pub(super) class: Option<FaultClass>,
    pub(super) evidence: EvidenceStrength,
    pub(super) reason: Reason,
    pub(super) observed_at: Timestamp,
}

impl Assessment {
    pub(super) const fn unknown(evidence: EvidenceStrength, reason: Reason, now: Timestamp) -> Self {
        Self { verdict: Verdict::Unknown, class: Some(FaultClass::Unknown), evidence, reason, observed_at: now }
    }

    /// The verdict of a reading that was received at `observed_at`.
    pub(super) const fn from_reading(reading: &ServiceReading, observed_at: Timestamp) -> Self {
        let ServiceReading { verdict, class, reason, .. } = *reading;
        Self { verdict, class, evidence: EvidenceStrength::Soft, reason, observed_at }
    }
}

impl LatestSample {
    /// Discards the stored sample, because the unit has restarted.
    pub(super) fn clear(&mut self) {
        self.latest = None;
    }

    /// Records a sample of the unit's current invocation.
    pub(super) fn record(&mut self, now: Timestamp, reading: ServiceReading) {
        self.latest = Some(ReceivedSample { reading, at: now });
    }

    pub(super) fn reading_digest(&self) -> Option<Digest> {
        self.latest.as_ref().map(|latest| latest.reading.digest)
    }

    /// Decides the verdict on k3s by combining the latest fresh sample with `unit_reading`, which classifies the unit's
    /// systemd state. The caller must not pass `UnitReading::Operator`.
    pub(super) fn assess(
        &self,
        now: Timestamp,
        unit: &UnitState,
        unit_reading: UnitReading,
        health: &SelfHealth,
        timing: &Timing,
    ) -> Assessment {
        let unknown = |evidence, reason| Assessment::unknown(evidence, reason, now);
        let ttl = timing.broken_k3s.vote_ttl;
        let is_fresh = |sample: &ReceivedSample| sample.at.age_at(now).is_some_and(|age| age <= ttl);
        let latest = self.latest.as_ref().filter(|sample| is_fresh(sample));

        // If systemd's state is inconclusive, so is the verdict. The sample decides nevertheless while k3s starts, or
        // if it shows that k3s exited for a cause that a restart cannot fix.
        let is_starting = unit.activity == Activity::Activating;
        let is_explained_exit = unit_reading == UnitReading::Unknown(Reason::AutoRestart)
            && latest.is_some_and(|latest| latest.needs_operator());
        let sample_decides = is_explained_exit || (is_starting && latest.is_some());
        if let UnitReading::Unknown(reason) = unit_reading
            && !sample_decides
        {
            return unknown(EvidenceStrength::Hard, reason);
        }

        let Some(ReceivedSample { reading: sample, at }) = latest else {
            return unknown(EvidenceStrength::Soft, Reason::CannotSee);
        };
        let as_sampled = Assessment::from_reading(sample, *at);

        match (unit_reading, sample.class) {
            (UnitReading::Crashed(_), Some(FaultClass::Crash)) => {
                Assessment { evidence: EvidenceStrength::Hard, observed_at: now, ..as_sampled }
            }
            // The sample disagrees with systemd about whether k3s is running, so it was taken before the latest exit or
            // start. Ignore it.
            (UnitReading::Crashed(_), None | Some(FaultClass::Broken))
            | (_, Some(FaultClass::Crash | FaultClass::Hang)) => unknown(EvidenceStrength::Soft, Reason::CannotSee),
            _ if health.is_unwell() && sample.verdict == Verdict::Down => {
                unknown(EvidenceStrength::Soft, Reason::SelfUnwell)
            }
            (UnitReading::Unknown(reason), None) => unknown(EvidenceStrength::Hard, reason),
            _ => as_sampled,
        }
    }
}
