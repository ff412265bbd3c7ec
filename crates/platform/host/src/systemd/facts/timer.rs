//! What a timer's properties say about its next run.

use super::{UnitProperties, finite_limit};
use zbus::Variant;
use zeta_bft_policy::evidence::SubState;

/// The entries of a timer that are meant to fire more than once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct TimerSchedule {
    /// `OnUnitActiveSec=` or `OnUnitInactiveSec=`.
    repeats_after_each_run: bool,
    /// `OnCalendar=` with a wildcard or a step.
    repeats_by_calendar: bool,
    /// Whether the calendar had a date left when the timer last waited.
    has_next_date: bool,
}

impl TimerSchedule {
    /// Stores one of a timer's properties: `TimersMonotonic`, `TimersCalendar` or `NextElapseUSecRealtime`.
    pub(super) fn set_property(&mut self, name: &str, value: &Variant<'_>) {
        match name {
            "TimersMonotonic" => self.repeats_after_each_run = has_repeating_entry(value),
            "TimersCalendar" => self.repeats_by_calendar = has_repeating_entry(value),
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
    pub(in crate::systemd) fn is_elapsed_timer(&self) -> bool {
        self.sub_state() == Some(SubState::Elapsed)
    }

    /// Whether this is a timer that has fired. It plans its next run, or elapses, only when its unit is down again.
    pub(in crate::systemd) fn is_fired_timer(&self) -> bool {
        self.sub_state() == Some(SubState::Running)
    }

    /// Whether this service stays active after its run, so that no timer can start it again.
    pub(in crate::systemd) const fn remains_after_exit(&self) -> bool {
        self.remain_after_exit
    }

    /// Whether this is a timer that is meant to fire more than once.
    pub(in crate::systemd) const fn is_repeating_timer(&self) -> bool {
        self.schedule.repeats_after_each_run || self.schedule.repeats_by_calendar
    }

    /// Whether a repeating entry of this timer will start `service` again. It is not enough that the timer waits,
    /// because it may be waiting for a one-time entry.
    pub(in crate::systemd) fn will_trigger_again(&self, service: &Self) -> bool {
        let TimerSchedule { repeats_after_each_run, repeats_by_calendar, has_next_date } = self.schedule;
        // `OnUnitActiveSec=` and `OnUnitInactiveSec=` also count from a start that was skipped.
        let has_first_run = service.start_began_at() != 0 || service.is_skipped();
        let has_next_run = (repeats_after_each_run && has_first_run) || (repeats_by_calendar && has_next_date);
        has_next_run && !self.is_elapsed_timer()
    }
}

/// Whether `TimersMonotonic` or `TimersCalendar` has an entry that is meant to fire more than once. Each entry starts
/// with the name of its setting and that setting's value.
fn has_repeating_entry(entries: &Variant<'_>) -> bool {
    let Variant::Array(entries) = entries else { return false };
    entries.iter().any(|entry| {
        let Variant::Structure(entry) = entry else { return false };
        match entry.fields() {
            [_, Variant::Str(calendar), ..] => calendar.as_str().split(' ').any(has_wildcard_or_step),
            [Variant::Str(setting), ..] => matches!(setting.as_str(), "OnUnitActiveUSec" | "OnUnitInactiveUSec"),
            _ => false,
        }
    })
}

/// Whether a word of a normalised calendar event has a wildcard or a step. A time zone may have a slash too.
fn has_wildcard_or_step(word: &str) -> bool {
    word.contains(['*', '/']) && !word.starts_with(char::is_alphabetic)
}
