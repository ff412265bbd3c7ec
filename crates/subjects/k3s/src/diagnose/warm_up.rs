//! Tells the errors of a good start from those of a fault.
//!
//! k3s reports that it is up before its kubelet and controllers run. As those start, they log errors and overload the
//! API server, and a saved log has no probe results to show that this has passed.

use crate::decision::causes::shows_known_cause;
use crate::log::ErrorLine;
use crate::log::record::{LogRecord, Severity};
use crate::settings::config::DEFAULT_GRACE;
use crate::settings::rules::RuleTable;
use std::time::Duration;

/// What k3s has logged since it reported that it is up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WarmUpStats {
    up_at: Duration,
    lasted: Duration,
    records: usize,
    failures: usize,
}

impl WarmUpStats {
    /// Counts a record, and whether it reports a failure. The counts start again when k3s reports that it is up.
    pub(super) fn note_k3s_line(&mut self, record: &LogRecord<'_>, now: Duration) {
        if record.reports_k3s_up() {
            *self = Self { up_at: now, ..Self::default() };
        }

        self.lasted = now.saturating_sub(self.up_at);
        self.records += usize::from(record.is_structured);
        self.failures += usize::from(record.severity > Severity::Waiting);
    }

    /// Removes the errors that ended within the grace period. One stays if it names a cause, or if it repeats in a
    /// log that has little but errors.
    pub(super) fn remove_startup_errors(self, errors: &mut Vec<ErrorLine>) {
        let table = RuleTable::built_in();
        let mostly_fails = self.failures * 2 > self.records;
        let shows_fault = |error: &ErrorLine| {
            let is_after_grace = error.age + DEFAULT_GRACE < self.lasted;
            is_after_grace || (mostly_fails && error.is_recurring()) || shows_known_cause(&table, &error.line)
        };

        errors.retain(shows_fault);
    }
}
