//! What the proposers remember of one subject.

use super::downtime::Downtime;
use super::facts::health::Observed;
use super::incidents::Incidents;
use super::restraints::Circumstances;
use super::retries::Retries;
use crate::protocol::episode::{Accused, Asked, Fruitless};
use crate::protocol::evidence::FaultClass;
use crate::protocol::types::{Incarnation, Rung, Timestamp};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default)]
pub struct Plan {
    pub(super) downtime: Downtime,
    pub(super) incidents: Incidents,
    pub(super) circumstances: Circumstances,
    pub(super) observed: Observed,
    /// `None` unless the ladder or the budget has been spent since the subject last recovered.
    pub(super) retries: Option<Retries>,
    /// The position of the next retry in the list of intervals. It outlasts a brief recovery.
    pub(super) retry_interval: usize,

    /// Whether a repair was started in this episode. If so, the next fault after recovery gets a new episode ID.
    pub(super) acted: bool,
    /// The step that last ran to repair a BROKEN fault, if it is still unknown whether it helped. This happens when the
    /// subject hangs before its next tick ends.
    pub(super) unjudged: Option<Rung>,
    /// Whether it is a persona whose last fault was BROKEN. A good tick then returns it to its first step.
    pub(super) needs_good_tick: bool,
    /// Whether its last rollback ran without an error, or was interrupted by a reboot.
    pub(super) was_rolled_back: bool,
    /// Whether its last step gets no credit for a recovery, because it has failed again or was restarted since.
    pub(super) has_lost_credit: bool,

    /// The last request for approval.
    pub(super) asked: Option<Asked>,
    /// Set while the subject is reported down and no repair has followed.
    pub(super) accused: Option<Accused>,
    /// How many challenges the current process has answered, up to 3. Each answer doubles the wait before the next
    /// challenge.
    pub(super) answered: u32,
    /// How many challenges in a row the process had no chance to answer, for example for lack of CPU time.
    pub(super) kept: u32,
    /// The subject is not challenged for HANG or BROKEN before this time.
    pub(super) soft_from: Timestamp,
    /// In observe mode, the faults already recorded in a WOULD_ACT receipt. They are not recorded again.
    pub(super) would_have: BTreeSet<(Incarnation, FaultClass)>,
}

impl Plan {
    /// Forgets the challenges of the unit's previous invocation.
    pub(super) fn follow_new_run(&mut self, soft_from: Timestamp) {
        self.answered = 0;
        self.kept = 0;
        self.soft_from = soft_from;
    }

    pub(super) fn came_to(&mut self, fruitless: Fruitless, now: Timestamp) {
        self.accused = self.accused.map(|accused| accused.came_to(fruitless, now));
    }

    pub(super) fn would_have_acted(&mut self, run: Incarnation, class: FaultClass) {
        self.would_have.retain(|(of, _)| *of == run);
        self.would_have.insert((run, class));
    }
}
