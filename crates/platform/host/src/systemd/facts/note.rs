//! What a unit's properties show beyond its `UnitState`, for messages.

use super::{Clocks, Facts, Phase, whole_seconds};
use std::time::Duration;
use zeta_bft_policy::evidence::{RunResult, StopStage, UnitNote};
use zeta_bft_policy::types::Timestamp;

/// A stage of a stop that takes less than this is not worth a note.
const SLOW_STOP: Duration = Duration::from_secs(10);

impl Facts {
    /// `None` while the unit is up.
    pub(in crate::systemd) fn note(&self, clocks: Clocks) -> Option<UnitNote> {
        let unknown =
            |property: &str, value: &str| (!value.is_empty()).then(|| UnitNote::Unknown(format!("{property}={value}")));

        match (self.active(), self.phase()) {
            (None, _) => unknown("ActiveState", &self.active_state),
            (_, Phase::Up) => None,
            (_, Phase::Starting | Phase::Stopping) if self.sub().is_none() => unknown("SubState", &self.sub_state),
            (_, Phase::Starting | Phase::Stopping) => self.slow_stop(clocks),
            _ if self.hit_start_limit() => Some(UnitNote::Failed(RunResult::StartLimitHit)),
            _ if !self.has_bad_result() || self.only_cleanup_failed() => None,
            _ => self.result().map(UnitNote::Failed).or_else(|| unknown("Result", &self.result)),
        }
    }

    /// When the present stage of a stop begins to count as slow.
    pub(in crate::systemd) fn stop_is_slow_at(&self, clocks: Clocks) -> Option<Timestamp> {
        self.sub()?.stop_stage().map(|_| self.changed_at(clocks) + SLOW_STOP)
    }

    fn slow_stop(&self, clocks: Clocks) -> Option<UnitNote> {
        self.stop_is_slow_at(clocks).filter(|at| *at <= clocks.boot)?;
        let stage = self.sub()?.stop_stage()?;
        let limit = if stage == StopStage::Aborted { self.abort_limit } else { self.stop_limit };

        let until = limit.map(|limit| whole_seconds(self.changed_at(clocks) + Duration::from_micros(limit)));
        Some(UnitNote::SlowStop { stage, until })
    }
}
