//! Keeps each wrapper's latest ticks for the status page, from the tick states that the agent reads anyway. The log
//! never affects a verdict.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use zeta_bft_core::protocol::evidence::{TickEnd, TickState};
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};

/// Finished ticks kept per wrapper.
const MAX_TICKS: usize = 120;
/// Maximum size of an error line in bytes, enough for the 300 characters that a wrapper may send. A longer line is
/// dropped rather than truncated, because a truncated secret might not be recognised and masked.
const MAX_ERROR_BYTES: usize = 1200;

/// The recent ticks of each wrapper. Clones share the log.
#[derive(Clone, Debug, Default)]
pub(crate) struct TickLog(Arc<Mutex<BTreeMap<SubjectName, TickHistory>>>);

#[derive(Clone, Debug, Default)]
pub(super) struct TickHistory {
    /// The finished ticks, oldest first.
    pub(super) finished: VecDeque<TickEnd>,
    pub(super) running_since: Option<Timestamp>,
    /// The last tick's error line, if it failed. Untrusted, and secrets are not yet masked.
    pub(super) error_line: Option<String>,
}

impl TickLog {
    /// Updates the subject's history from a tick state. Its last finished tick is added if it is new, and the error
    /// line is kept only if that tick failed.
    pub(crate) fn record(&self, subject: &SubjectName, state: &TickState, error_line: Option<String>) {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ticks = log.entry(subject.clone()).or_default();
        ticks.running_since = state.running_since;
        let failed = state.last.as_ref().is_some_and(|last| last.fault.is_some());
        ticks.error_line = error_line.filter(|line| failed && line.len() <= MAX_ERROR_BYTES);

        if let Some(last) = &state.last
            && ticks.finished.back().is_none_or(|newest| newest.began_at < last.began_at)
        {
            if ticks.finished.len() == MAX_TICKS {
                ticks.finished.pop_front();
            }
            ticks.finished.push_back(last.clone());
        }
    }

    /// The error line of the subject's last tick. Untrusted, and secrets are not yet masked.
    pub(crate) fn error_line(&self, subject: &SubjectName) -> Option<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(subject)?.error_line.clone()
    }

    pub(super) fn snapshot(&self) -> BTreeMap<SubjectName, TickHistory> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
