//! What a timer's properties say about its next run.

use super::Facts;
use zbus::Variant;
use zeta_bft_policy::evidence::SubState;

impl Facts {
    /// Whether this is a timer without a next run.
    pub(in crate::systemd) fn has_elapsed(&self) -> bool {
        self.sub() == Some(SubState::Elapsed)
    }

    /// Whether this service stays active after its run, so that no timer can start it again.
    pub(in crate::systemd) const fn remains_after_exit(&self) -> bool {
        self.remain_after_exit
    }

    /// Whether this is a timer that is meant to fire more than once.
    pub(in crate::systemd) const fn repeats(&self) -> bool {
        self.repeats
    }
}

/// Whether `TimersMonotonic` or `TimersCalendar` has an entry that is meant to fire more than once. Each entry starts
/// with the name of its setting and that setting's value.
pub(super) fn repeats(entries: &Variant<'_>) -> bool {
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
