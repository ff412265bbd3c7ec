//! Keeps the state of each wrapper's ticks for the status page, from the tick states that the agent reads anyway. The log
//! never affects a verdict.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use zeta_bft_core::protocol::evidence::TickState;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};

/// Maximum size of an error line in bytes, enough for the 300 characters that a wrapper may send. A longer line is
/// dropped rather than truncated, because a truncated secret might not be recognised and masked.
const MAX_ERROR_BYTES: usize = 1200;

/// Clones share the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct TickLog(Arc<Mutex<BTreeMap<SubjectName, LatestTick>>>);

#[derive(Clone, Debug, Default)]
pub(super) struct LatestTick {
    pub(super) running_since: Option<Timestamp>,
    /// The last tick's error line, if it failed. Untrusted, and secrets are not yet masked.
    pub(super) error_line: Option<String>,
}

impl TickLog {
    /// Records a tick state. The error line is kept only if the last tick failed.
    pub(crate) fn record(&self, subject: &SubjectName, state: &TickState, error_line: Option<String>) {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ticks = log.entry(subject.clone()).or_default();
        ticks.running_since = state.running_since;
        let failed = state.last.as_ref().is_some_and(|last| last.fault.is_some());
        ticks.error_line = error_line.filter(|line| failed && line.len() <= MAX_ERROR_BYTES);
    }

    /// The error line of the subject's last tick. Untrusted, and secrets are not yet masked.
    pub(crate) fn error_line(&self, subject: &SubjectName) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(subject)?.error_line.clone()
    }

    pub(super) fn snapshot(&self) -> BTreeMap<SubjectName, LatestTick> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
