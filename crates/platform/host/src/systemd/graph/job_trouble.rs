//! Finds a job that counts as working, although its timer will not start it again or its run does not end.

use super::{Graph, Reading, Unit};
use crate::systemd::facts::{Clocks, Phase};
use std::time::Duration;
use zeta_bft_policy::evidence::JobTrouble;
use zeta_bft_policy::types::Timestamp;

/// A timer with only `OnUnitActiveSec=` has no next run until its job has run once, which may follow in a moment.
const TIMER_GRACE: Duration = Duration::from_mins(1);

impl Graph {
    /// The trouble, when it began, and how long it must last to count.
    pub(super) fn job_trouble(
        &self,
        name: &str,
        unit: &Unit,
        reading: &Reading,
        clocks: Clocks,
    ) -> Option<(JobTrouble, Timestamp, Duration)> {
        let facts = &unit.facts;
        // systemd ends a stage that has a time limit. One without it may hang for ever.
        let long_run = |since: Option<Timestamp>| {
            Some((JobTrouble::LongRun(facts.missing_limit()?), since?, JobTrouble::LONG_RUN))
        };

        match unit.phase {
            _ if !reading.state.is_running() => None,
            Phase::Starting => long_run(reading.state.began_at),
            Phase::Stopping => long_run(Some(facts.changed_at(clocks))),
            Phase::Down if facts.job() == 0 => {
                let (timer, since) =
                    self.repeating_timer(name, unit, clocks).filter(|_| self.have_all_elapsed(name, unit))?;
                Some((JobTrouble::TimerElapsed(timer), since, TIMER_GRACE))
            }
            Phase::Up if facts.remains_without_process() => {
                let (timer, since) = self.repeating_timer(name, unit, clocks)?;
                Some((JobTrouble::TimerBlocked(timer), since, TIMER_GRACE))
            }
            Phase::Up if reading.context.is_job => {
                long_run(reading.state.active_since.filter(|_| self.is_started_repeatedly(name, unit)))
            }
            Phase::Up | Phase::Waiting | Phase::Down => None,
        }
    }

    /// A boot, a restart of the timer or a run by hand begins [`TIMER_GRACE`] again, and may have fixed nothing.
    pub(super) fn is_timer_in_doubt(&self, name: &str, unit: &Unit, clocks: Clocks) -> bool {
        let will_repeat = self.active_triggers(name, unit).any(|(_, trigger)| trigger.facts.will_repeat(&unit.facts));
        self.repeating_timer(name, unit, clocks).is_some() && (!will_repeat || unit.facts.remains_after_exit())
    }

    fn have_all_elapsed(&self, name: &str, unit: &Unit) -> bool {
        self.active_triggers(name, unit).all(|(_, trigger)| trigger.facts.has_elapsed())
    }

    /// Whether a path unit or a repeating timer starts the unit. A timer that fires once may have started a daemon.
    fn is_started_repeatedly(&self, name: &str, unit: &Unit) -> bool {
        self.active_triggers(name, unit).any(|(trigger, known)| trigger.ends_with(".path") || known.facts.repeats())
    }

    /// An active timer of the unit that is meant to repeat, and when it or the unit last changed.
    fn repeating_timer(&self, name: &str, unit: &Unit, clocks: Clocks) -> Option<(String, Timestamp)> {
        let (timer, known) = self.active_triggers(name, unit).find(|(_, trigger)| trigger.facts.repeats())?;
        Some((timer.to_owned(), known.facts.changed_at(clocks).max(unit.facts.changed_at(clocks))))
    }

    fn active_triggers<'a>(&'a self, name: &'a str, unit: &'a Unit) -> impl Iterator<Item = (&'a str, &'a Unit)> {
        self.triggers(name, unit).map(|trigger| (trigger, &self.units[trigger])).filter(|(_, it)| it.phase == Phase::Up)
    }
}
