//! The policy, with its actions in their encoded form.

pub use zeta_bft_policy::encoding::EncodedAction as Action;

use crate::protocol::evidence::{Attestation, ExitZero, UnitReading, UnitState};
use crate::protocol::policy::{self as current, BudgetPolicy, Consent, Mode, NoSuchSubject, SubjectKind, Timing};
use crate::protocol::types::{Digest, SubjectName, VendorId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One step in a subject's ladder, the ordered list of repairs to try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RungPolicy {
    pub action: Action,
    pub consent: Consent,
}

impl From<RungPolicy> for current::RungPolicy {
    fn from(it: RungPolicy) -> Self {
        Self { action: it.action.into(), consent: it.consent }
    }
}

impl From<current::RungPolicy> for RungPolicy {
    fn from(it: current::RungPolicy) -> Self {
        Self { action: it.action.into(), consent: it.consent }
    }
}

/// One subject, as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubjectPolicy {
    pub kind: SubjectKind,
    pub vendor: Option<VendorId>,
    pub unit: String,
    pub uid: Option<u32>,
    pub exit_zero: ExitZero,
    pub ladder: Vec<RungPolicy>,
    pub budget: BudgetPolicy,
}

impl SubjectPolicy {
    pub fn longest(&self, action: &Action) -> Duration {
        self.current().longest(&action.clone().into())
    }

    pub fn may_be_unwell(&self, unit: &UnitState, reading: UnitReading) -> bool {
        self.current().may_be_unwell(unit, reading)
    }

    pub fn paced(&self, timing: &Timing) -> Timing {
        self.current().paced(timing)
    }

    pub fn says_it_works(&self, verdict: &Attestation) -> bool {
        self.current().says_it_works(verdict)
    }

    fn current(&self) -> current::SubjectPolicy {
        self.clone().into()
    }
}

impl From<SubjectPolicy> for current::SubjectPolicy {
    fn from(it: SubjectPolicy) -> Self {
        Self {
            kind: it.kind,
            vendor: it.vendor,
            unit: it.unit,
            uid: it.uid,
            exit_zero: it.exit_zero,
            ladder: it.ladder.into_iter().map(Into::into).collect(),
            budget: it.budget,
            written_keys: current::WrittenKeys::ALL,
        }
    }
}

impl From<current::SubjectPolicy> for SubjectPolicy {
    fn from(it: current::SubjectPolicy) -> Self {
        Self {
            kind: it.kind,
            vendor: it.vendor,
            unit: it.unit,
            uid: it.uid,
            exit_zero: it.exit_zero,
            ladder: it.ladder.into_iter().map(Into::into).collect(),
            budget: it.budget,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    pub digest: Digest,
    pub mode: Mode,
    pub subjects: BTreeMap<SubjectName, SubjectPolicy>,
    pub node_per_day: u32,
    pub drill: bool,
    pub timing: Timing,
}

impl Policy {
    pub const PERSONA_BUDGET: BudgetPolicy = current::Policy::PERSONA_BUDGET;
    pub const K3S_BUDGET: BudgetPolicy = current::Policy::K3S_BUDGET;
    pub const NODE_PER_DAY: u32 = current::Policy::NODE_PER_DAY;
    pub const DRILL_BUDGET: BudgetPolicy = current::Policy::DRILL_BUDGET;

    pub fn persona_ladder() -> Vec<RungPolicy> {
        current::Policy::persona_ladder().into_iter().map(Into::into).collect()
    }

    pub fn subject(&self, name: &SubjectName) -> Option<&SubjectPolicy> {
        self.subjects.get(name)
    }

    pub fn users(&self) -> impl Iterator<Item = u32> {
        self.subjects.values().filter_map(|subject| subject.uid)
    }

    pub fn named(&self, name: &str) -> Result<SubjectName, NoSuchSubject> {
        current_policy(self).named(name)
    }
}

impl From<Policy> for current::Policy {
    fn from(it: Policy) -> Self {
        Self {
            digest: it.digest,
            mode: it.mode,
            subjects: it.subjects.into_iter().map(|(name, subject)| (name, subject.into())).collect(),
            node_per_day: it.node_per_day,
            drill: it.drill,
            timing: it.timing,
        }
    }
}

impl From<current::Policy> for Policy {
    fn from(it: current::Policy) -> Self {
        Self {
            digest: it.digest,
            mode: it.mode,
            subjects: it.subjects.into_iter().map(|(name, subject)| (name, subject.into())).collect(),
            node_per_day: it.node_per_day,
            drill: it.drill,
            timing: it.timing,
        }
    }
}

pub fn current_policy(released: &Policy) -> Arc<current::Policy> {
    Arc::new(released.clone().into())
}

pub fn released_policy(current: &current::Policy) -> Arc<Policy> {
    Arc::new(current.clone().into())
}

/// Every repair step that runs in its own systemd unit, with the step's subject and index.
pub fn steps_with_units(policy: &Policy) -> impl Iterator<Item = (&SubjectName, usize, &RungPolicy)> {
    let steps = policy
        .subjects
        .iter()
        .flat_map(|(name, subject)| subject.ladder.iter().enumerate().map(move |(number, step)| (name, number, step)));
    steps.filter(|(_, _, step)| zeta_bft_policy::steps::runs_in_own_unit(&step.action.clone().into()))
}
