//! The token that authorises one action.

use super::SubjectRecord;
use crate::protocol::episode::{Attempt, RunningAction};
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::Action;
use crate::protocol::types::{Incarnation, SubjectName};
use std::time::Duration;
use zeta_bft_policy::steps::StepId;

/// Authorises one action. Only the kernel can create a permit, after the repair's start record (INTENT) is on
/// disk and a last check of the unit's state has passed.
///
/// Not `Clone`, so that a permit can be used only once.
#[derive(Debug, PartialEq, Eq)]
pub struct ActionPermit {
    attempt: Attempt,
    subject: SubjectName,
    unit: String,
    incarnation: Incarnation,
    class: FaultClass,
    action: Action,
}

impl ActionPermit {
    /// Creates the permit for a ladder step. Call this only after its INTENT is on disk and the unit's state has passed
    /// its final check.
    pub(super) fn for_step<P>(acting: &RunningAction, subject: &SubjectRecord<P>, action: Action) -> Self {
        Self {
            attempt: acting.attempt,
            subject: subject.name.clone(),
            unit: subject.policy.unit.clone(),
            incarnation: acting.incarnation,
            class: acting.class,
            action,
        }
    }

    /// Creates the permit for a runbook's step or undo. Call this only after its INTENT is on disk. `argv` is left
    /// empty, because [`Self::step`] selects the command.
    pub(super) fn for_runbook<P>(
        attempt: Attempt,
        subject: &SubjectRecord<P>,
        incarnation: Incarnation,
        class: FaultClass,
        limit: Duration,
    ) -> Self {
        let unit = subject.policy.unit.clone();
        let action = Action::Run { argv: Vec::new(), limit };
        Self { attempt, subject: subject.name.clone(), unit, incarnation, class, action }
    }

    pub fn attempt(&self) -> Attempt {
        self.attempt
    }
    pub fn step(&self) -> StepId {
        StepId::decode(self.attempt.rung.0 as usize)
    }
    pub fn subject(&self) -> &SubjectName {
        &self.subject
    }
    /// The subject's systemd unit name.
    pub fn unit(&self) -> &str {
        &self.unit
    }
    /// The unit invocation that may be repaired. The backend must refuse any other invocation.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }
    /// The confirmed fault. For HANG, the process is killed first.
    pub fn class(&self) -> FaultClass {
        self.class
    }
    pub fn action(&self) -> &Action {
        &self.action
    }
}
