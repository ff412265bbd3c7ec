//! Finds a job that counts as working, although its timer will not start it again or its run does not end.

use super::{GraphUnit, JudgedUnit, UnitGraph};
use crate::systemd::facts::{ClockReadings, UnitPhase};
use std::time::Duration;
use zeta_bft_policy::evidence::JobTrouble;
use zeta_bft_policy::types::Timestamp;

/// A timer with only `OnUnitActiveSec=` has no next run until its job has run once, which may follow in a moment.
const TIMER_GRACE: Duration = Duration::from_mins(1);

impl UnitGraph {
    /// Finds a run that has no time limit, or a timer that will not start the job again. Returns that trouble, when it
    /// began, and how long it must last to count.
    pub(super) fn job_trouble(
        &self,
        name: &str,
        unit: &GraphUnit,
        reading: &JudgedUnit,
        clocks: ClockReadings,
    ) -> Option<(JobTrouble, Timestamp, Duration)> {
        let facts = &unit.facts;
        // systemd ends a stage that has a time limit. One without it may hang for ever.
        let long_run = |since: Option<Timestamp>| {
            Some((JobTrouble::LongRun(facts.missing_time_limit()?), since?, JobTrouble::LONG_RUN))
        };

        match unit.phase {
            _ if !reading.state.is_running() => None,
            UnitPhase::Starting => long_run(reading.state.began_at),
            UnitPhase::Stopping => long_run(Some(facts.changed_at(clocks))),
            UnitPhase::Down if facts.job_id() == 0 => {
                if !self.all_triggers_have_elapsed(name, unit) {
                    return None;
                }
                let (timer, since) = self.repeating_timer(name, unit, clocks)?;
                Some((JobTrouble::TimerElapsed(timer), since, TIMER_GRACE))
            }
            UnitPhase::Up if facts.remains_without_process() => {
                let (timer, since) = self.repeating_timer(name, unit, clocks)?;
                Some((JobTrouble::TimerBlocked(timer), since, TIMER_GRACE))
            }
            UnitPhase::Up if reading.context.is_job && self.is_started_repeatedly(name, unit) => {
                long_run(reading.state.active_since)
            }
            UnitPhase::Up | UnitPhase::Waiting | UnitPhase::Down => None,
        }
    }

    /// Whether the unit has a repeating timer that may still fail to start it again. This ignores [`TIMER_GRACE`]: a
    /// boot, a restart of the timer or a manual run begins that period again, although it may have fixed nothing.
    pub(super) fn is_timer_in_doubt(&self, name: &str, unit: &GraphUnit, clocks: ClockReadings) -> bool {
        let will_repeat = self.active_triggers(name, unit).any(|(_, trigger)| trigger.facts.will_repeat(&unit.facts));
        self.repeating_timer(name, unit, clocks).is_some() && (!will_repeat || unit.facts.remains_after_exit())
    }

    fn all_triggers_have_elapsed(&self, name: &str, unit: &GraphUnit) -> bool {
        self.active_triggers(name, unit).all(|(_, trigger)| trigger.facts.has_elapsed())
    }

    /// Whether a path unit or a repeating timer starts the unit. A timer that fires once may have started a daemon.
    fn is_started_repeatedly(&self, name: &str, unit: &GraphUnit) -> bool {
        self.active_triggers(name, unit).any(|(trigger, known)| trigger.ends_with(".path") || known.facts.repeats())
    }

    /// An active timer of the unit that is meant to repeat, and when it or the unit last changed.
    fn repeating_timer(&self, name: &str, unit: &GraphUnit, clocks: ClockReadings) -> Option<(String, Timestamp)> {
        let (timer, known) = self.active_triggers(name, unit).find(|(_, trigger)| trigger.facts.repeats())?;
        Some((timer.to_owned(), known.facts.changed_at(clocks).max(unit.facts.changed_at(clocks))))
    }

    fn active_triggers<'a>(
        &'a self,
        name: &'a str,
        unit: &'a GraphUnit,
    ) -> impl Iterator<Item = (&'a str, &'a GraphUnit)> {
        let triggers = self.triggers(name, unit).map(|trigger| (trigger, &self.units[trigger]));
        triggers.filter(|(_, trigger)| trigger.phase == UnitPhase::Up)
    }
}
