//! Works out how a run ended from systemd's timestamps, for a unit that went down while no signal could be seen.

use super::{Event, Graph, MAX_DEPTH, Unit};
use crate::systemd::facts::{Clocks, Phase};
use std::time::Duration;
use zeta_bft_policy::types::Timestamp;

/// For this long after a boot, a required unit's automatic restart explains why a unit never started.
const BOOT: Duration = Duration::from_mins(10);

impl Graph {
    /// Gives an ending to each unit that is down without one. Call it once all units are read.
    pub(in crate::systemd) fn guess_endings(&mut self, clocks: Clocks) {
        let is_booting = clocks.monotonic.saturating_since(self.booted_at()) < BOOT;
        let is_unexplained =
            |unit: &Unit| matches!(unit.phase, Phase::Down | Phase::Waiting) && unit.current_ending().is_none();
        let unexplained = self.units.iter().filter(|(_, unit)| is_unexplained(unit));
        let guesses: Vec<_> = unexplained.map(|(name, _)| (name.clone(), self.guess(name, is_booting, 0))).collect();

        for (name, cause) in guesses {
            self.end(&name, cause);
        }
        self.revise_endings();
    }

    /// The earliest start of any unit. A container shares the host's clock, so its boot is not at zero.
    fn booted_at(&self) -> Timestamp {
        let starts = self.units.values().map(|unit| unit.facts.last_attempt_at()).filter(|at| *at != 0);
        Timestamp::from_nanos(starts.min().unwrap_or_default().saturating_mul(1000))
    }

    fn guess(&self, name: &str, is_booting: bool, depth: usize) -> Option<(String, Event)> {
        let unit = self.units.get(name).filter(|_| depth < MAX_DEPTH)?;
        if let Some(ending) = unit.current_ending() {
            return Some(ending.cause());
        }

        let facts = &unit.facts;
        let own = |event| Some((name.to_owned(), event));
        if facts.last_attempt_at() == 0 {
            let is_wanted = depth > 0 || self.is_wanted(unit);
            return self.failed_requirement(unit, is_booting, depth).filter(|_| is_wanted);
        }
        if self.is_known_as_stopped(name, unit) {
            return own(Event::Stopped);
        }
        // A stop after a refused start changes no property, and only a subject's stops are saved.
        let may_be_stopped = unit.subject.is_none() && facts.left_before_exit();
        if !facts.looks_stopped(name) && !may_be_stopped {
            return own(if facts.has_failed(name) { Event::Failed } else { Event::Ended });
        }

        let is_near =
            |other: &&String| self.facts(other).is_some_and(|other| facts.stopped_near(other.left_active_at()));
        match facts.links.stopped_with().find(is_near) {
            Some(other) if self.units[other].phase == Phase::Up => Some((other.clone(), Event::Ended)),
            Some(other) => self.guess(other, is_booting, depth + 1).or(Some((other.clone(), Event::Ended))),
            None => self.lost_need(name).or_else(|| self.unseen_start_of_rival(unit)).or(own(Event::Stopped)),
        }
    }

    /// Whether a subject's saved ending says that the operator stopped this unit's latest run.
    fn is_known_as_stopped(&self, name: &str, unit: &Unit) -> bool {
        self.units.values().any(|other| {
            other.current_ending().is_some_and(|it| it.origin == name && it.event == Event::Stopped)
                && unit.facts.last_attempt_at() < other.facts.left_active_at()
        })
    }

    /// Whether a unit that wants this one has started or is starting, so that systemd has tried to start this one too.
    fn is_wanted(&self, unit: &Unit) -> bool {
        let mut wanting = unit.facts.links.wanted_by.iter().filter_map(|name| self.units.get(name));
        wanting.any(|other| other.phase == Phase::Up || other.facts.job() != 0)
    }

    /// The failure that has kept a unit from ever starting.
    fn failed_requirement(&self, unit: &Unit, is_booting: bool, depth: usize) -> Option<(String, Event)> {
        unit.facts.links.required().find_map(|name| {
            let required = self.units.get(name)?;
            if is_booting && required.facts.has_restarted() {
                return Some((name.clone(), Event::Failed));
            }

            let cause = self.guess(name, is_booting, depth + 1).filter(|_| required.phase != Phase::Up);
            cause.filter(|(_, event)| *event == Event::Failed)
        })
    }
}
