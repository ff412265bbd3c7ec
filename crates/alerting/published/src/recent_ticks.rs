//! Notices a persona whose ticks keep failing between successes. Agents miss that, because they count only failures in
//! a row.
//!
//! The process that schedules a persona's ticks keeps the record: its wrapper, or the guard posts.

use serde::{Deserialize, Serialize};

/// How many of the latest ticks are remembered.
const WINDOW: usize = 20;
const MIN_FAILURES: usize = 5;
/// An outage is a series of failed ticks. One or two are not reported, however long they were.
const MIN_OUTAGES: usize = 3;
/// This many successful or skipped ticks in a row clear the record.
pub const RECOVERY_TICKS: usize = 5;

/// Which of a persona's latest ticks failed, and whether they are reported as failing often.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecentTicks {
    /// Whether each tick failed, oldest first.
    failures: Vec<bool>,
    /// Whether each of the latest failures was only a turn that the CLI stopped, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stopped_turns: Vec<bool>,
    ticks_since_failure: usize,
    last_error: Option<String>,
    is_reported: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_warning: bool,
}

/// The report that many of a persona's latest ticks failed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailingTicks {
    pub failed: usize,
    pub total: usize,
    /// The error line of the latest failed tick. It is untrusted text.
    pub error: Option<String>,
    /// Whether this is only a warning: without the turns that the CLI stopped, too few have failed for a report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_warning: bool,
}

impl RecentTicks {
    /// Records a failed tick. A report begins once enough ticks have failed, in several separate outages, and they are
    /// at least half of the remembered ones.
    ///
    /// `is_stopped_turn` says that the CLI only stopped the model's turn. If the report needs such ticks to reach its
    /// minimum, it is only a warning.
    pub fn record_failure(&mut self, error: Option<String>, is_stopped_turn: bool) {
        self.push_result(true);
        self.ticks_since_failure = 0;
        self.last_error = error;

        let failed = self.failure_count();
        self.stopped_turns.insert(0, is_stopped_turn);
        self.stopped_turns.truncate(failed);
        let real_failures = failed - self.stopped_turns.iter().filter(|is_stopped| **is_stopped).count();
        // A report that is an error is not lowered to a warning before it ends, so that its severity does not flap.
        self.is_warning = real_failures < MIN_FAILURES && (self.is_warning || !self.is_reported);

        let outages = self.failures.split(|failed| !failed).filter(|outage| !outage.is_empty()).count();
        let have_half_failed = 2 * failed >= self.failures.len();
        self.is_reported |= failed >= MIN_FAILURES && outages >= MIN_OUTAGES && have_half_failed;
    }

    pub fn record_success(&mut self) {
        self.push_result(false);
        // A report begins when half of the ticks fail and ends at a quarter, so that it does not flap near a limit.
        self.is_reported &= 4 * self.failure_count() > self.failures.len();
        self.advance_recovery();
    }

    /// Records a tick that did not run the model. Otherwise a persona without work would be reported for ever.
    pub fn record_skip(&mut self) {
        self.advance_recovery();
    }

    /// The report that many of the latest ticks failed, while one is in force.
    pub fn failure_report(&self) -> Option<FailingTicks> {
        if !self.is_reported {
            return None;
        }

        Some(FailingTicks {
            failed: self.failure_count(),
            total: self.failures.len(),
            error: self.last_error.clone(),
            is_warning: self.is_warning,
        })
    }

    /// Counts a tick that did not fail. Clears the record after [`RECOVERY_TICKS`] of them in a row, or if it has no
    /// failure.
    fn advance_recovery(&mut self) {
        self.ticks_since_failure = self.ticks_since_failure.saturating_add(1);
        if self.ticks_since_failure >= RECOVERY_TICKS || self.failure_count() == 0 {
            *self = Self::default();
        }
    }

    fn push_result(&mut self, failed: bool) {
        self.failures.push(failed);
        if self.failures.len() > WINDOW {
            self.failures.remove(0);
        }
    }

    fn failure_count(&self) -> usize {
        self.failures.iter().filter(|failed| **failed).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the ticks at which a report begins or ends. `F` fails, `.` succeeds and `-` is skipped.
    fn changes(ticks: &str) -> Vec<usize> {
        let mut recent = RecentTicks::default();
        let mut changes = Vec::new();
        for (number, tick) in (1..).zip(ticks.chars()) {
            let was_reported = recent.failure_report().is_some();
            match tick {
                'F' => recent.record_failure(None, false),
                '.' => recent.record_success(),
                _ => recent.record_skip(),
            }
            if recent.failure_report().is_some() != was_reported {
                changes.push(number);
            }
        }
        changes
    }

    #[test]
    fn frequent_failures_are_reported_without_a_gap() {
        assert_eq!(changes(&"FF.".repeat(500)), [7]);
        assert_eq!(changes(&"F.".repeat(500)), [9]);
        assert_eq!(changes(&"FFFFFFFFF.".repeat(100)), [21]);
        assert_eq!(changes(&"FF.FF.FF....".repeat(100)), [7]);
    }

    #[test]
    fn stopped_turns_only_warn_and_hide_no_other_failures() {
        for (failures, is_warning) in
            [("SSSSS", true), ("FFSFF", true), ("SSSSSFFFFF", false), ("FFFFFSSSSSSSS", false)]
        {
            let mut recent = RecentTicks::default();
            for failure in failures.chars() {
                recent.record_failure(None, failure == 'S');
                recent.record_success();
            }
            assert_eq!(recent.failure_report().unwrap().is_warning, is_warning, "{failures}");
        }
    }

    #[test]
    fn outages_and_occasional_failures_are_not_reported() {
        for ticks in ["FFFFFFFFFFFF.....", "FFFF.FFFF.....", "F.F.F.....", "F..."] {
            assert!(changes(&ticks.repeat(50)).is_empty(), "{ticks}");
        }
    }

    #[test]
    fn a_report_ends_when_ticks_work_are_skipped_or_rarely_fail() {
        assert_eq!(changes("FF.FF.FF.....F."), [7, 13]);
        assert_eq!(changes("FF.FF.FF.----"), [7, 13]);
        assert_eq!(changes(&format!("FF.FF.FF{}", "....F".repeat(50))), [7, 25]);
    }
}
