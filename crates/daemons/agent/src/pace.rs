//! Shares part of the agent's protocol state with its other tasks, which use it to decide how often to contact a
//! wrapper.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass};
use zeta_bft_core::protocol::types::SubjectName;

/// State that the agent's tasks share to decide how often to contact a wrapper: whether the agent is idle, whether its
/// timers fire late (`is_slow`), and which subjects are known to be down.
#[derive(Clone, Debug, Default)]
pub(super) struct PingPace(Arc<Mutex<PaceState>>);

#[derive(Debug, Default)]
struct PaceState {
    is_idle: bool,
    is_slow: bool,
    known_down: BTreeSet<SubjectName>,
}

impl PingPace {
    fn lock_state(&self) -> MutexGuard<'_, PaceState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.lock_state().is_idle
    }

    pub(super) fn set_idle(&self, is_idle: bool) {
        self.lock_state().is_idle = is_idle;
    }

    pub(super) fn is_slow(&self) -> bool {
        self.lock_state().is_slow
    }

    pub(super) fn set_slow(&self, is_slow: bool) {
        self.lock_state().is_slow = is_slow;
    }

    /// Marks the verdict's subject as known to be down if it is crashed, hung or stopped, and unmarks it otherwise.
    pub(super) fn record_verdict(&self, verdict: &Attestation) {
        if matches!(verdict.class, Some(FaultClass::Crash | FaultClass::Hang | FaultClass::Operator)) {
            self.lock_state().known_down.insert(verdict.subject.clone());
        } else {
            self.lock_state().known_down.remove(&verdict.subject);
        }
    }

    /// Whether the subject is already known to be crashed, hung or stopped. More unanswered pings would then add no
    /// information.
    pub(super) fn is_known_down(&self, subject: &SubjectName) -> bool {
        self.lock_state().known_down.contains(subject)
    }
}
