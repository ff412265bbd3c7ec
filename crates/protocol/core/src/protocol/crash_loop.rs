//! Detects a unit that systemd keeps restarting, so that it is not shown as healthy between two crashes.
//!
//! A crash loop gets no ladder step, because systemd's restarts have not helped. It gets runbooks and a page.

use super::evidence::{ExitZero, LastExit, UnitState};
use super::types::Timestamp;
use std::time::Duration;

/// This many automatic restarts within [`WINDOW`] are a crash loop.
const RESTARTS: usize = 3;
const WINDOW: Duration = Duration::from_secs(300);
/// The minimum time that a unit must stay up for its crash loop to count as over. If its last [`RESTARTS`] restarts
/// were spread over a longer time, it must stay up for that long instead.
const MIN_STABLE: Duration = Duration::from_secs(10);

/// The latest automatic restarts of one unit.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct CrashLoop {
    counter: Option<u32>,
    /// When the current run became active, until its exit has been seen.
    active_since: Option<Timestamp>,
    /// The last run ended on purpose, as that of a worker with a time limit does.
    ended_cleanly: bool,
    /// The times of the latest restarts, oldest first.
    restarts: [Option<Timestamp>; RESTARTS],
}

impl CrashLoop {
    /// Records systemd's `NRestarts` counter, which a manual start resets.
    pub(super) fn count(&mut self, now: Timestamp, unit: &UnitState, exit_zero: ExitZero) {
        if unit.is_running() {
            self.active_since = unit.active_since;
        } else if unit.last_exit != LastExit::None
            && let Some(since) = self.active_since.take()
        {
            self.ended_cleanly =
                unit.last_exit == LastExit::Code(0) && exit_zero == ExitZero::Operator && now >= since + MIN_STABLE;
        }

        let counter = unit.restarts;
        match self.counter.replace(counter) {
            Some(before) if counter > before && self.ended_cleanly => self.ended_cleanly = false,
            Some(before) if counter > before => {
                self.restarts.rotate_left(1);
                self.restarts[RESTARTS - 1] = Some(now);
            }
            Some(before) if counter < before => self.forget(),
            _ => {}
        }
    }

    /// Forgets the restarts so far, because something has changed that may have ended the loop.
    pub(super) fn forget(&mut self) {
        self.restarts = Default::default();
    }

    pub(super) fn last_restart(&self) -> Option<Timestamp> {
        self.restarts[RESTARTS - 1]
    }

    /// Whether the current run has lasted so long that it may be the one that works.
    pub(super) fn may_have_ended(&self, now: Timestamp) -> bool {
        self.active_since.is_some_and(|since| now >= since + MIN_STABLE)
    }

    pub(super) fn is_looping(&self, now: Timestamp) -> bool {
        let [Some(first), .., Some(last)] = self.restarts else { return false };
        let took = last.saturating_since(first);
        took <= WINDOW && now.saturating_since(last) < took.max(MIN_STABLE)
    }
}
