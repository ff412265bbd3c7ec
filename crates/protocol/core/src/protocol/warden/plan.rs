//! What the proposers remember of one subject.

use super::downtime::Downtime;
use super::facts::health::TrackedFacts;
use super::incidents::Incidents;
use super::probation::Probation;
use super::restraints::UnitCircumstances;
use super::retries::Retries;
use crate::protocol::episode::{AccusationRecord, NoRepairCause, RequestedApproval};
use crate::protocol::evidence::FaultClass;
use crate::protocol::types::{Incarnation, Rung, Timestamp};
use std::collections::BTreeSet;

/// What the proposers remember of one subject. The kernel stores it, but never reads it.
#[derive(Clone, Debug, Default)]
pub struct ProposerState {
    pub(super) downtime: Downtime,
    pub(super) incidents: Incidents,
    pub(super) probation: Probation,
    pub(super) circumstances: UnitCircumstances,
    pub(super) tracked: TrackedFacts,
    /// `None` unless the ladder or the budget has been spent since the subject last recovered.
    pub(super) retries: Option<Retries>,
    /// The position of the next retry in the list of intervals. It outlasts a brief recovery.
    pub(super) retry_interval_index: usize,

    /// Whether a repair was started in this episode. If so, the next fault after recovery gets a new episode ID.
    pub(super) has_acted: bool,
    /// The step that last ran to repair a BROKEN fault, if it is still unknown whether it helped. This happens when the
    /// subject hangs before its next tick ends.
    pub(super) unjudged_step: Option<Rung>,
    /// Whether it is a persona whose last fault was BROKEN. A good tick then returns it to its first step.
    pub(super) needs_good_tick: bool,
    /// Whether its last rollback ran without an error, or was interrupted by a reboot.
    pub(super) was_rolled_back: bool,
    /// Whether its last step gets no credit for a recovery, because it has failed again or was restarted since.
    pub(super) has_step_lost_credit: bool,

    /// Its last place in the queue for a repair, and the run and the step for which it got that.
    pub(super) queue_place: Option<((Incarnation, Rung), u64)>,
    /// The last request for approval.
    pub(super) approval_request: Option<RequestedApproval>,
    /// Set while the subject is reported down and no repair has followed.
    pub(super) accusation: Option<AccusationRecord>,
    /// How many challenges the current process has answered, up to 3. Each answer doubles the wait before the next
    /// challenge.
    pub(super) answered_challenges: u32,
    /// How many challenges in a row the process had no chance to answer, for example for lack of CPU time.
    pub(super) starved_challenges: u32,
    /// The subject is not challenged for HANG or BROKEN before this time.
    pub(super) no_challenge_before: Timestamp,
    /// In observe mode, the faults already recorded in a WOULD_ACT receipt. They are not recorded again.
    pub(super) recorded_faults: BTreeSet<(Incarnation, FaultClass)>,
}

impl ProposerState {
    /// Forgets the challenges of the unit's previous invocation.
    pub(super) fn reset_challenges(&mut self, challenge_from: Timestamp) {
        self.answered_challenges = 0;
        self.starved_challenges = 0;
        self.no_challenge_before = challenge_from;
    }

    /// Records why a quorum led to no repair, if the subject is still reported down.
    pub(super) fn note_unrepaired_quorum(&mut self, cause: NoRepairCause, now: Timestamp) {
        self.accusation = self.accusation.map(|accused| accused.with_unrepaired_quorum(cause, now));
    }

    /// Observe mode: remembers that this fault is recorded for this invocation, and forgets those of earlier ones.
    pub(super) fn note_would_act(&mut self, run: Incarnation, class: FaultClass) {
        self.recorded_faults.retain(|(recorded_run, _)| *recorded_run == run);
        self.recorded_faults.insert((run, class));
    }
}
