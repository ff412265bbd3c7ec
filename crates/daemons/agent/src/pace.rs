//! Shares part of the agent's protocol state with its other tasks, which use it to decide how often to contact a
//! wrapper.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use zeta_bft_core::protocol::evidence::{Attestation, FaultClass};
use zeta_bft_core::protocol::types::SubjectName;

/// State that the agent's tasks share to decide how often to contact a wrapper: whether the agent is idle, whether its
/// timers fire late (`is_slow`), and which subjects are known to be down.
#[derive(Clone, Debug, Default)]
pub(super) struct Pace(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    is_idle: bool,
    is_slow: bool,
    silent: BTreeSet<SubjectName>,
}

impl Pace {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.state().is_idle
    }

    pub(super) fn set_idle(&self, is_idle: bool) {
        self.state().is_idle = is_idle;
    }

    pub(super) fn is_slow(&self) -> bool {
        self.state().is_slow
    }

    pub(super) fn set_slow(&self, is_slow: bool) {
        self.state().is_slow = is_slow;
    }

    pub(super) fn set_verdict(&self, verdict: &Attestation) {
        match verdict.class {
            Some(FaultClass::Crash | FaultClass::Hang | FaultClass::Operator) => {
                self.state().silent.insert(verdict.subject.clone())
            }
            _ => self.state().silent.remove(&verdict.subject),
        };
    }

    /// Whether the subject is already known to be crashed, hung or stopped. More unanswered pings would then add no
    /// information.
    pub(super) fn is_silent(&self, subject: &SubjectName) -> bool {
        self.state().silent.contains(subject)
    }
}
