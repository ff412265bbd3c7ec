//! Since when a problem has lasted, and for how much of that time its subject was down.

use crate::wording;
use std::time::Duration;
use zeta_bft_alerter::BadSpells;
use zeta_bft_settings::duration::human_duration;

/// A shorter outage is not given a length, because the page reports it as it begins.
const MIN_SHOWN_LENGTH: Duration = Duration::from_secs(10);

/// When an outage began, with the earlier downtime of a subject that comes and goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutageSpan {
    /// When the present bad spell began, in Unix milliseconds.
    pub since_ms: u64,
    /// The bad spells before it, if the subject comes and goes.
    pub earlier_spells: Option<BadSpells>,
}

impl OutageSpan {
    pub const fn unbroken(since_ms: u64) -> Self {
        Self { since_ms, earlier_spells: None }
    }

    /// When the first bad spell began, in Unix milliseconds.
    pub fn start_ms(self) -> u64 {
        self.earlier_spells.map_or(self.since_ms, |earlier| earlier.since_ms)
    }

    pub(crate) fn length(self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.start_ms()))
    }

    /// For how much of the span the subject was down. `None` if it was down for all of it.
    fn partial_downtime(self, now_ms: u64) -> Option<Duration> {
        let earlier_ms = self.earlier_spells?.down_ms;
        let present_ms = now_ms.saturating_sub(self.since_ms);
        Some(Duration::from_millis(earlier_ms.saturating_add(present_ms)))
    }

    /// The words that follow a subject's state in a headline, such as ` for 3 min`.
    pub(crate) fn headline_suffix(self, now_ms: u64) -> String {
        let length = self.length(now_ms);
        match self.partial_downtime(now_ms) {
            Some(down) => format!(", and was down for {} of the last {}", human_duration(down), human_duration(length)),
            None if length < MIN_SHOWN_LENGTH => String::new(),
            None => format!(" for {}", human_duration(length)),
        }
    }

    /// The field `Since`, such as `2026-12-25T21:58:04Z (14 min ago), down for 10 min of that time`.
    pub fn since_text(self, now_ms: u64) -> String {
        let down =
            self.partial_downtime(now_ms).map(|down| format!(", down for {} of that time", human_duration(down)));
        wording::start_and_age_text(self.start_ms(), now_ms) + &down.unwrap_or_default()
    }
}
