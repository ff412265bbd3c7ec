//! Detects a unit that systemd keeps restarting, so that it is not shown as healthy between two crashes.
//!
//! A crash loop gets no ladder step, because systemd's restarts have not helped. It gets runbooks and a page.

use super::evidence::{ExitZero, LastExit, UnitState};
use super::types::Timestamp;
use std::time::Duration;

/// This many automatic restarts within [`LOOP_WINDOW`] are a crash loop.
const LOOP_RESTARTS: usize = 3;
const LOOP_WINDOW: Duration = Duration::from_secs(300);
/// The minimum time that a unit must stay up for its crash loop to count as over. If its last [`LOOP_RESTARTS`]
/// restarts were spread over a longer time, it must stay up for that long instead.
const MIN_STABLE: Duration = Duration::from_secs(10);

/// The latest automatic restarts of one unit.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct CrashLoopDetector {
    /// The last value of systemd's `NRestarts` counter.
    systemd_restart_count: Option<u32>,
    /// When the current run became active, until its exit has been seen.
    active_since: Option<Timestamp>,
    /// Whether the last run exited on purpose, as a worker with a time limit does. If so, its restart is not counted.
    ended_cleanly: bool,
    /// The times of the latest restarts, oldest first.
    restarts: [Option<Timestamp>; LOOP_RESTARTS],
}

impl CrashLoopDetector {
    /// Records a restart if systemd's `NRestarts` counter has risen, unless the last run exited on purpose. A manual
    /// start resets that counter, and all restarts are then forgotten.
    pub(super) fn record_unit_state(&mut self, now: Timestamp, unit: &UnitState, exit_zero: ExitZero) {
        if unit.is_running() {
            self.active_since = unit.active_since;
        } else if unit.last_exit != LastExit::None
            && let Some(since) = self.active_since.take()
        {
            // An exit is on purpose if its status is 0, the configuration allows that, and the run was not too short.
            self.ended_cleanly =
                unit.last_exit == LastExit::Code(0) && exit_zero == ExitZero::Operator && now >= since + MIN_STABLE;
        }

        let counter = unit.restarts;
        match self.systemd_restart_count.replace(counter) {
            Some(before) if counter > before && self.ended_cleanly => self.ended_cleanly = false,
            Some(before) if counter > before => {
                self.restarts.rotate_left(1);
                self.restarts[LOOP_RESTARTS - 1] = Some(now);
            }
            Some(before) if counter < before => self.forget_restarts(),
            _ => {}
        }
    }

    /// Forgets the restarts so far, because something has changed that may have ended the loop.
    pub(super) fn forget_restarts(&mut self) {
        self.restarts = Default::default();
    }

    pub(super) fn last_restart_at(&self) -> Option<Timestamp> {
        self.restarts[LOOP_RESTARTS - 1]
    }

    /// Whether the crash loop may be over, because the current run has lasted at least [`MIN_STABLE`].
    pub(super) fn may_have_ended(&self, now: Timestamp) -> bool {
        self.active_since.is_some_and(|since| now >= since + MIN_STABLE)
    }

    /// Whether the last [`LOOP_RESTARTS`] restarts fell within [`LOOP_WINDOW`], and the unit has not stayed up long
    /// enough since.
    pub(super) fn is_looping(&self, now: Timestamp) -> bool {
        let [Some(first), .., Some(last)] = self.restarts else { return false };
        let span = last.saturating_since(first);
        span <= LOOP_WINDOW && now.saturating_since(last) < span.max(MIN_STABLE)
    }
}
