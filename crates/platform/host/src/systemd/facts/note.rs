//! What a unit's properties show beyond its `UnitState`, for messages.

use super::{ClockReadings, UnitPhase, UnitProperties, truncate_to_seconds};
use std::time::Duration;
use zeta_bft_policy::evidence::{RunResult, StopStage, UnitNote};
use zeta_bft_policy::types::Timestamp;

/// A stage of a stop that takes less than this is not worth a note.
const SLOW_STOP: Duration = Duration::from_secs(10);

impl UnitProperties {
    /// Describes an unknown state, a slow stop or the result of a failed run. Returns `None` while the unit is up.
    pub(in crate::systemd) fn status_note(&self, clocks: ClockReadings) -> Option<UnitNote> {
        let unknown = |property: &str, value: &str| {
            if value.is_empty() { None } else { Some(UnitNote::Unknown(format!("{property}={value}"))) }
        };

        if self.active_state().is_none() {
            return unknown("ActiveState", &self.active_state);
        }

        match self.phase() {
            UnitPhase::Up => None,
            UnitPhase::Starting | UnitPhase::Stopping => match self.sub_state() {
                Some(_) => self.slow_stop_note(clocks),
                None => unknown("SubState", &self.sub_state),
            },
            UnitPhase::AwaitingRestart | UnitPhase::Down => {
                if self.hit_start_limit() {
                    return Some(UnitNote::Failed(RunResult::StartLimitHit));
                }
                if !self.has_bad_result() || self.only_cleanup_failed() {
                    return None;
                }
                match self.result() {
                    Some(result) => Some(UnitNote::Failed(result)),
                    None => unknown("Result", &self.result),
                }
            }
        }
    }

    /// When the present stage of a stop begins to count as slow.
    pub(in crate::systemd) fn slow_stop_deadline(&self, clocks: ClockReadings) -> Option<Timestamp> {
        let is_stopping = self.sub_state()?.stop_stage().is_some();
        is_stopping.then(|| self.state_changed_at(clocks) + SLOW_STOP)
    }

    /// A note with the present stage of the unit's stop and the time at which systemd gives up on it. `None` unless
    /// that stage has lasted [`SLOW_STOP`].
    fn slow_stop_note(&self, clocks: ClockReadings) -> Option<UnitNote> {
        if self.slow_stop_deadline(clocks)? > clocks.boot {
            return None;
        }

        let stage = self.sub_state()?.stop_stage()?;
        let limit = if stage == StopStage::Aborted { self.abort_timeout } else { self.stop_timeout };

        let until =
            limit.map(|limit| truncate_to_seconds(self.state_changed_at(clocks) + Duration::from_micros(limit)));
        Some(UnitNote::SlowStop { stage, until })
    }
}
