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
            gate: self.gate.clone(),
            runbooks: self.runbooks.clone(),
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
            gate,
            runbooks,
        } = self;

        kernel.hash_future(into);
        (faults_certified, places_assigned, grace_until, mass_accusation, gate, runbooks).hash(into);
        kernel.subjects().values().for_each(|subject| hash_plan(&subject.plan, into));
    }
}

fn hash_plan(plan: &ProposerState, into: &mut impl Hasher) {
    let ProposerState {
        downtime,
        incidents,
        circumstances,
        observed: _,
        retries,
        retry_interval,
        has_acted,
        unjudged,
        needs_good_tick,
        was_rolled_back,
        has_lost_credit: _,
        approval_request,
        accused: _,
        answered_challenges,
        starved_challenges,
        challenge_from,
        recorded_faults,
    } = plan;

    (downtime, &incidents.repairs, circumstances, retries, retry_interval).hash(into);
    (has_acted, unjudged, needs_good_tick, was_rolled_back, approval_request).hash(into);
    (answered_challenges, starved_challenges, challenge_from, recorded_faults).hash(into);
}
