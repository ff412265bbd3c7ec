//! What the model checker and the simulator need of a warden. Production never calls this.
//!
//! The hash function names every field, so that a new field fails to compile until it is hashed or skipped here.

use super::{ProposerState, Warden, WardenEffect, WardenInput};
use crate::protocol::codec::StatementCodec;
use crate::protocol::kernel::Kernel;
use crate::protocol::types::Timestamp;
use std::hash::{Hash, Hasher};

impl<C: StatementCodec + Clone> Warden<C> {
    /// Like [`Self::step`], but with `propose` in place of the warden's own proposers.
    pub fn step_with_proposer(
        &mut self,
        now: Timestamp,
        wall_ms: u64,
        input: WardenInput,
        propose: impl FnOnce(&mut Kernel<C, ProposerState>),
    ) -> Vec<WardenEffect> {
        self.step_with(now, wall_ms, input, |warden| propose(&mut warden.kernel))
    }

    /// Returns an independent copy of the warden, for model checking only. Two real wardens on one journal could run a
    /// repair twice, which rule S2 forbids.
    pub fn fork(&self) -> Self {
        Self {
            kernel: self.kernel.fork(),
            policy: self.policy.clone(),
            fleet_gate: self.fleet_gate.clone(),
            runbook_proposer: self.runbook_proposer.clone(),
            ..*self
        }
    }

    /// Hashes the state that affects future steps. Published facts and display reasons only record history.
    pub fn hash_future(&self, into: &mut impl Hasher) {
        let Self {
            kernel,
            token: _,
            policy: _,
            faults_certified,
            places_assigned,
            grace_until,
            mass_accusation,
            blind_since: _,
            fleet_gate: gate,
            runbook_proposer: runbooks,
        } = self;

        kernel.hash_future(into);
        (faults_certified, places_assigned, grace_until, mass_accusation, gate, runbooks).hash(into);
        kernel.subjects().values().for_each(|subject| hash_proposer_state(&subject.proposer, into));
    }
}

fn hash_proposer_state(proposer: &ProposerState, into: &mut impl Hasher) {
    let ProposerState {
        downtime,
        incidents,
        probation,
        circumstances,
        tracked: _,
        retries,
        retry_interval_index: retry_interval,
        has_acted,
        unjudged_step: unjudged,
        needs_good_tick,
        was_rolled_back,
        has_step_lost_credit: _,
        queue_place,
        approval_request,
        accusation: _,
        answered_challenges,
        starved_challenges,
        no_challenge_before: challenge_from,
        recorded_faults,
    } = proposer;

    (downtime, &incidents.repairs, probation, circumstances, retries, retry_interval).hash(into);
    (has_acted, unjudged, needs_good_tick, was_rolled_back, queue_place, approval_request).hash(into);
    (answered_challenges, starved_challenges, challenge_from, recorded_faults).hash(into);
}
