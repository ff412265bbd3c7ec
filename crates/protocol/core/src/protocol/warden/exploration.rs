//! Copies and hashes a warden's state for the model checker. Production never calls this.
//!
//! The hash function names every field, so that a new field fails to compile until it is hashed or skipped here.

use super::{Deferred, Subject, Warden};
use crate::protocol::codec::StatementCodec;
use std::hash::{Hash, Hasher};

impl<C: StatementCodec + Clone> Warden<C> {
    /// Returns an independent copy of the warden, for model checking only. Two real wardens on one journal could run a
    /// repair twice, which rule S2 forbids.
    pub fn fork(&self) -> Self {
        Self {
            key: self.key.clone(),
            roster: self.roster.clone(),
            policy: self.policy.clone(),
            codec: self.codec.clone(),
            damage: self.damage.clone(),
            subjects: self.subjects.clone(),
            default_limits: self.default_limits.clone(),
            downtimes: self.downtimes.clone(),
            incidents: self.incidents.clone(),
            circumstances: self.circumstances.clone(),
            observed: self.observed.clone(),
            retries: self.retries.clone(),
            without_credit: self.without_credit.clone(),
            node: self.node.clone(),
            agents: self.agents.clone(),
            nonces: self.nonces.clone(),
            holds: self.holds.clone(),
            after_sync: self.after_sync.clone(),
            known_receipts: self.known_receipts.clone(),
            disputes: self.disputes.clone(),
            broken: self.broken.clone(),
            restored: self.restored.clone(),
            gate: self.gate.clone(),
            runbooks: self.runbooks.clone(),
            // The effect buffer is always empty between steps.
            out: Vec::new(),
            ..*self
        }
    }

    /// Hashes the state that affects future steps. Signatures, chain hashes, published facts and display reasons are omitted
    /// because they only record history. The roster, policy, keys and entropy are omitted because they are constant.
    pub fn hash_future(&self, into: &mut impl Hasher) {
        let Self {
            key: _,
            roster: _,
            policy: _,
            default_limits: _,
            without_credit: _,
            codec: _,
            entropy: _,
            heartbeat_news: _,
            boot,
            nonces_issued,
            instance,
            sessions_opened,
            episodes_opened,
            head,
            boot_record,
            booted,
            damage,
            stopping,
            started_at,
            accumulated_before,
            accumulated_saved,
            now,
            wall_ms,
            set_epoch,
            certified,
            places,
            subjects,
            downtimes,
            incidents,
            circumstances,
            observed: _,
            blind_since: _,
            retries,
            node,
            agents,
            nonces,
            holds,
            after_sync,
            unsynced: _,
            known_receipts,
            known_from,
            soft_from,
            mass_accusation,
            disputes,
            broken,
            restored,
            gate,
            runbooks,
            out: _,
        } = self;

        (boot, nonces_issued, instance, sessions_opened, episodes_opened, head.seq).hash(into);
        (boot_record, booted, damage.is_some(), stopping, started_at, accumulated_before, accumulated_saved).hash(into);
        (now, wall_ms, set_epoch, certified, places, node, nonces, holds, known_from).hash(into);
        (soft_from, mass_accusation, disputes, broken).hash(into);
        (restored, runbooks, downtimes, circumstances, retries).hash(into);

        incidents.values().for_each(|incidents| incidents.repairs.hash(into));
        gate.iter().for_each(|gate| gate.hash(into));
        subjects.values().for_each(|subject| hash_subject(subject, into));
        for (persona, agent) in agents {
            persona.hash(into);
            agent.hash_future(into);
        }
        for (seq, deferred) in after_sync {
            (seq, matches!(deferred, Deferred::PublishReceipt(_))).hash(into);
        }
        for (seq, _) in known_receipts {
            seq.hash(into);
        }
    }
}

fn hash_subject(subject: &Subject, into: &mut impl Hasher) {
    let Subject {
        name,
        policy: _,
        unit,
        ledger,
        votes,
        words,
        state,
        since,
        reason: _,
        episode,
        published,
        approved,
        acted,
        unjudged,
        asked,
        accused: _,
        answered,
        kept,
        soft_from,
        would_have,
    } = subject;

    (name, unit, ledger, words, state, since, episode).hash(into);
    published.as_ref().map(|(statement, _)| statement).hash(into);
    (approved, acted, unjudged, asked, answered, kept, soft_from, would_have).hash(into);
    votes.hash_future(into);
}
