//! What a unit's properties show beyond its `UnitState`, for messages.

use super::{ClockReadings, UnitPhase, UnitProperties, whole_seconds};
use std::time::Duration;
use zeta_bft_policy::evidence::{RunResult, StopStage, UnitNote};
use zeta_bft_policy::types::Timestamp;

/// A stage of a stop that takes less than this is not worth a note.
const SLOW_STOP: Duration = Duration::from_secs(10);

impl UnitProperties {
    /// Describes an unknown state, a slow stop or the result of a failed run. Returns `None` while the unit is up.
    pub(in crate::systemd) fn note(&self, clocks: ClockReadings) -> Option<UnitNote> {
        let unknown = |property: &str, value: &str| {
            if value.is_empty() { None } else { Some(UnitNote::Unknown(format!("{property}={value}"))) }
        };

        match (self.active_state(), self.phase()) {
            (None, _) => unknown("ActiveState", &self.active_state),
            (_, UnitPhase::Up) => None,
            (_, UnitPhase::Starting | UnitPhase::Stopping) if self.sub_state().is_none() => {
                unknown("SubState", &self.sub_state)
            }
            (_, UnitPhase::Starting | UnitPhase::Stopping) => self.slow_stop_note(clocks),
            _ if self.hit_start_limit() => Some(UnitNote::Failed(RunResult::StartLimitHit)),
            _ if !self.has_bad_result() || self.only_cleanup_failed() => None,
            _ => match self.result() {
                Some(result) => Some(UnitNote::Failed(result)),
                None => unknown("Result", &self.result),
            },
        }
    }

    /// When the present stage of a stop begins to count as slow.
    pub(in crate::systemd) fn stop_is_slow_at(&self, clocks: ClockReadings) -> Option<Timestamp> {
        let is_stopping = self.sub_state()?.stop_stage().is_some();
        is_stopping.then(|| self.changed_at(clocks) + SLOW_STOP)
    }

    fn slow_stop_note(&self, clocks: ClockReadings) -> Option<UnitNote> {
        if self.stop_is_slow_at(clocks)? > clocks.boot {
            return None;
        }

        let stage = self.sub_state()?.stop_stage()?;
        let limit = if stage == StopStage::Aborted { self.abort_limit } else { self.stop_limit };

        let until = limit.map(|limit| whole_seconds(self.changed_at(clocks) + Duration::from_micros(limit)));
        Some(UnitNote::SlowStop { stage, until })
    }
}
