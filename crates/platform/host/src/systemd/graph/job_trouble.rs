//! Finds a job that counts as working, although its timer will not start it again or its run does not end.

use super::{GraphUnit, JudgedUnit, UnitGraph};
use crate::systemd::facts::{ClockReadings, UnitPhase};
use std::time::Duration;
use zeta_bft_policy::evidence::JobTrouble;
use zeta_bft_policy::types::Timestamp;

/// A timer with only `OnUnitActiveSec=` has no next run until its job has run once, which may follow in a moment.
const TIMER_GRACE: Duration = Duration::from_mins(1);

/// Trouble with a scheduled job, which is reported only if it lasts.
pub(super) struct PendingTrouble {
    pub(super) trouble: JobTrouble,
    pub(super) since: Timestamp,
    /// How long the trouble must last to count.
    pub(super) grace: Duration,
}

/// An active timer that is meant to start its unit more than once.
struct RepeatingTimer {
    name: String,
    /// When the timer or its unit last changed state.
    changed_at: Timestamp,
}

impl UnitGraph {
    /// Finds a run that has no time limit, or a timer that will not start the job again.
    pub(super) fn job_trouble(
        &self,
        name: &str,
        unit: &GraphUnit,
        judged: &JudgedUnit,
        clocks: ClockReadings,
    ) -> Option<PendingTrouble> {
        let properties = &unit.properties;
        // systemd ends a stage that has a time limit. One without it may hang for ever.
        let long_run = |since: Option<Timestamp>| {
            let trouble = JobTrouble::LongRun(properties.missing_time_limit()?);
            Some(PendingTrouble { trouble, since: since?, grace: JobTrouble::LONG_RUN })
        };

        if !judged.state.is_running() {
            return None;
        }

        match unit.phase {
            UnitPhase::Starting => long_run(judged.state.began_at),
            UnitPhase::Stopping => long_run(Some(properties.state_changed_at(clocks))),
            UnitPhase::Down if properties.job_id() == 0 => {
                if !self.all_triggers_have_elapsed(name, unit) {
                    return None;
                }
                let timer = self.repeating_timer(name, unit, clocks)?;
                let trouble = JobTrouble::TimerElapsed(timer.name);
                Some(PendingTrouble { trouble, since: timer.changed_at, grace: TIMER_GRACE })
            }
            UnitPhase::Up if properties.remains_without_process() => {
                let timer = self.repeating_timer(name, unit, clocks)?;
                let trouble = JobTrouble::TimerBlocked(timer.name);
                Some(PendingTrouble { trouble, since: timer.changed_at, grace: TIMER_GRACE })
            }
            UnitPhase::Up if judged.context.is_job && self.is_started_repeatedly(name, unit) => {
                long_run(judged.state.active_since)
            }
            UnitPhase::Up | UnitPhase::AwaitingRestart | UnitPhase::Down => None,
        }
    }

    /// Whether the unit has a repeating timer that may still fail to start it again. This ignores [`TIMER_GRACE`]: a
    /// boot, a restart of the timer or a manual run begins that period again, although it may have fixed nothing.
    pub(super) fn may_timer_not_repeat(&self, name: &str, unit: &GraphUnit, clocks: ClockReadings) -> bool {
        let will_repeat = self
            .active_triggers(name, unit)
            .any(|(_, trigger)| trigger.properties.will_trigger_again(&unit.properties));
        self.repeating_timer(name, unit, clocks).is_some() && (!will_repeat || unit.properties.remains_after_exit())
    }

    fn all_triggers_have_elapsed(&self, name: &str, unit: &GraphUnit) -> bool {
        self.active_triggers(name, unit).all(|(_, trigger)| trigger.properties.is_elapsed_timer())
    }

    /// Whether a path unit or a repeating timer starts the unit. A timer that fires once may have started a daemon.
    fn is_started_repeatedly(&self, name: &str, unit: &GraphUnit) -> bool {
        self.active_triggers(name, unit)
            .any(|(trigger_name, trigger)| trigger_name.ends_with(".path") || trigger.properties.is_repeating_timer())
    }

    /// The unit's first active timer that is meant to repeat.
    fn repeating_timer(&self, name: &str, unit: &GraphUnit, clocks: ClockReadings) -> Option<RepeatingTimer> {
        let (timer_name, timer) =
            self.active_triggers(name, unit).find(|(_, trigger)| trigger.properties.is_repeating_timer())?;
        let changed_at = timer.properties.state_changed_at(clocks).max(unit.properties.state_changed_at(clocks));
        Some(RepeatingTimer { name: timer_name.to_owned(), changed_at })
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
