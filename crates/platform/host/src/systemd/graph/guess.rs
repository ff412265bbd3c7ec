//! Works out how a run ended from systemd's timestamps, for a unit that went down while no signal could be seen.

use super::{EndingEvent, GraphUnit, MAX_DEPTH, UnitGraph};
use crate::systemd::facts::{ClockReadings, UnitPhase};
use std::time::Duration;
use zeta_bft_policy::types::Timestamp;

/// For this long after a boot, a required unit's automatic restart explains why a unit never started.
const BOOT_PERIOD: Duration = Duration::from_mins(10);

impl UnitGraph {
    /// Gives an ending to each unit that is down without one. Call it once all units are read.
    pub(in crate::systemd) fn guess_endings(&mut self, clocks: ClockReadings) {
        let is_booting = clocks.monotonic.saturating_since(self.booted_at()) < BOOT_PERIOD;
        let is_unexplained = |unit: &GraphUnit| {
            matches!(unit.phase, UnitPhase::Down | UnitPhase::AwaitingRestart) && unit.current_ending().is_none()
        };
        let unexplained = self.units.iter().filter(|(_, unit)| is_unexplained(unit));
        let guesses: Vec<_> =
            unexplained.map(|(name, _)| (name.clone(), self.guess_cause(name, is_booting, 0))).collect();

        for (name, cause) in guesses {
            self.record_ending(&name, cause);
        }
        self.revise_endings();
    }

    /// The earliest start of any unit. A container shares the host's clock, so its boot is not at zero.
    fn booted_at(&self) -> Timestamp {
        let starts = self.units.values().map(|unit| unit.properties.last_start_attempt_at()).filter(|at| *at != 0);
        Timestamp::from_nanos(starts.min().unwrap_or_default().saturating_mul(1000))
    }

    /// Guesses the unit and the event that ended this unit's last run, or that kept it from starting.
    fn guess_cause(&self, name: &str, is_booting: bool, depth: usize) -> Option<(String, EndingEvent)> {
        if depth >= MAX_DEPTH {
            return None;
        }
        let unit = self.units.get(name)?;
        if let Some(ending) = unit.current_ending() {
            return Some(ending.cause());
        }

        let properties = &unit.properties;
        let caused_by_itself = |event| Some((name.to_owned(), event));
        if properties.last_start_attempt_at() == 0 {
            let is_wanted = depth > 0 || self.is_wanted_by_started_unit(unit);
            return if is_wanted { self.cause_from_failed_requirement(unit, is_booting, depth) } else { None };
        }
        if self.is_known_as_stopped(name, unit) {
            return caused_by_itself(EndingEvent::Stopped);
        }
        // A stop after a refused start changes no property, and only a subject's stops are saved.
        let may_be_stopped = unit.subject.is_none() && properties.left_active_before_exit();
        if !properties.looks_stopped(name) && !may_be_stopped {
            return caused_by_itself(if properties.has_failed(name) {
                EndingEvent::Failed
            } else {
                EndingEvent::Ended
            });
        }

        let stopped_at_same_time = |other: &&String| {
            self.properties(other).is_some_and(|other| properties.was_stopping_around(other.left_active_at()))
        };
        match properties.links.stopped_with().find(stopped_at_same_time) {
            // The other unit runs again, so its properties no longer show why it stopped.
            Some(other) if self.units[other].phase == UnitPhase::Up => Some((other.clone(), EndingEvent::Ended)),
            Some(other) => self.guess_cause(other, is_booting, depth + 1).or(Some((other.clone(), EndingEvent::Ended))),
            None => {
                let cause = self.cause_from_being_unneeded(name).or_else(|| self.cause_from_unseen_conflict(unit));
                cause.or(caused_by_itself(EndingEvent::Stopped))
            }
        }
    }

    /// Whether a subject's saved ending says that the operator stopped this unit's latest run.
    fn is_known_as_stopped(&self, name: &str, unit: &GraphUnit) -> bool {
        self.units.values().any(|other| {
            other.was_ended_by(name, EndingEvent::Stopped)
                && unit.properties.last_start_attempt_at() < other.properties.left_active_at()
        })
    }

    /// Whether a unit that wants this one has started or is starting, so that systemd has tried to start this one too.
    fn is_wanted_by_started_unit(&self, unit: &GraphUnit) -> bool {
        let mut wanting = unit.properties.links.wanted_by.iter().filter_map(|name| self.units.get(name));
        wanting.any(|other| other.phase == UnitPhase::Up || other.properties.job_id() != 0)
    }

    /// Finds the required unit whose failure has kept `unit` from ever starting. Shortly after a boot, a required unit
    /// that systemd has restarted counts as failed, even if it is up now.
    fn cause_from_failed_requirement(
        &self,
        unit: &GraphUnit,
        is_booting: bool,
        depth: usize,
    ) -> Option<(String, EndingEvent)> {
        unit.properties.links.required().find_map(|name| {
            let required = self.units.get(name)?;
            if is_booting && required.properties.has_restarted() {
                return Some((name.clone(), EndingEvent::Failed));
            }

            if required.phase == UnitPhase::Up {
                return None;
            }

            self.guess_cause(name, is_booting, depth + 1).filter(|(_, event)| *event == EndingEvent::Failed)
        })
    }
}
