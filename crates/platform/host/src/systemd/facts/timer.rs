//! What a timer's properties say about its next run.

use super::{UnitProperties, finite_limit};
use zbus::Variant;
use zeta_bft_policy::evidence::SubState;

/// The entries of a timer that are meant to fire more than once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TimerSchedule {
    /// `OnUnitActiveSec=` or `OnUnitInactiveSec=`.
    follows_runs: bool,
    /// `OnCalendar=` with a wildcard or a step.
    follows_calendar: bool,
    /// Whether the calendar had a date left when the timer last waited.
    has_next_date: bool,
}

impl TimerSchedule {
    pub(super) fn set_property(&mut self, name: &str, value: &Variant<'_>) {
        match name {
            "TimersMonotonic" => self.follows_runs = has_repeating_entry(value),
            "TimersCalendar" => self.follows_calendar = has_repeating_entry(value),
            // `NextElapseUSecRealtime` is 0 without a date, and infinite unless the timer waits.
            _ => {
                if let Some(date) = finite_limit(value) {
                    self.has_next_date = date != 0;
                }
            }
        }
    }
}

impl UnitProperties {
    /// Whether this is a timer without a next run.
    pub(in crate::systemd) fn has_elapsed(&self) -> bool {
        self.sub_state() == Some(SubState::Elapsed)
    }

    /// Whether this is a timer that has fired. It plans its next run, or elapses, only when its unit is down again.
    pub(in crate::systemd) fn awaits_end_of_run(&self) -> bool {
        self.sub_state() == Some(SubState::Running)
    }

    /// Whether this service stays active after its run, so that no timer can start it again.
    pub(in crate::systemd) const fn remains_after_exit(&self) -> bool {
        self.remain_after_exit
    }

    /// Whether this is a timer that is meant to fire more than once.
    pub(in crate::systemd) const fn repeats(&self) -> bool {
        self.schedule.follows_runs || self.schedule.follows_calendar
    }

    /// Whether a repeating entry of this timer will start `job` again. It is not enough that the timer waits, because
    /// it may be waiting for a one-time entry.
    pub(in crate::systemd) fn will_repeat(&self, job: &Self) -> bool {
        let TimerSchedule { follows_runs, follows_calendar, has_next_date } = self.schedule;
        // `OnUnitActiveSec=` and `OnUnitInactiveSec=` also count from a start that was skipped.
        let has_first_run = job.start_began_at() != 0 || job.is_skipped();
        let has_next_run = (follows_runs && has_first_run) || (follows_calendar && has_next_date);
        has_next_run && !self.has_elapsed()
    }
}

/// Whether `TimersMonotonic` or `TimersCalendar` has an entry that is meant to fire more than once. Each entry starts
/// with the name of its setting and that setting's value.
fn has_repeating_entry(entries: &Variant<'_>) -> bool {
    let Variant::Array(entries) = entries else { return false };
    entries.iter().any(|entry| {
        let Variant::Structure(entry) = entry else { return false };
        match entry.fields() {
            [_, Variant::Str(calendar), ..] => calendar.as_str().split(' ').any(is_pattern),
            [Variant::Str(setting), ..] => matches!(setting.as_str(), "OnUnitActiveUSec" | "OnUnitInactiveUSec"),
            _ => false,
        }
    })
}

/// Whether a word of a normalised calendar event has a wildcard or a step. A time zone may have a slash too.
fn is_pattern(word: &str) -> bool {
    word.contains(['*', '/']) && !word.starts_with(char::is_alphabetic)
}
