//! Copies and hashes an agent's state for the model checker. Production never calls this.
//!
//! The hash function names every field, so that a new field fails to compile until it is hashed or skipped here.

use super::peers::Peer;
use super::{Agent, PublishedEpisode};
use crate::protocol::codec::StatementCodec;
use std::hash::{Hash, Hasher};

impl<C: StatementCodec> Agent<C> {
    /// Copies the state. For the model checker only: two live agents with one key would equivocate.
    pub fn fork(&self) -> Self {
        Self {
            config: self.config.clone(),
            warden_key: self.warden_key.clone(),
            session: self.session.clone(),
            own_statements: self.own_statements.clone(),
            observations: self.observations.clone(),
            episodes: self.episodes.clone(),
            votes: self.votes.clone(),
            pending_challenges: self.pending_challenges.clone(),
            peers: self.peers.clone(),
            last_receipt: self.last_receipt.clone(),
            ..*self
        }
    }

    /// Hashes the state that affects future behaviour. Signatures and chain hashes are omitted because they only record
    /// history. The roster, policy and keys are omitted because they are constant.
    pub fn hash_future(&self, into: &mut impl Hasher) {
        let Self {
            config: _,
            warden_key: _,
            warden_link: link,
            session,
            seq,
            own_statements: _,
            observations,
            episodes,
            votes,
            pending_challenges: observing,
            peers,
            health,
            abstention_reason: abstains,
            last_receipt_head: receipt,
            last_receipt: _,
            heartbeat_due,
            warden_interval_ms,
            idle_schedule: pace,
            stepped_at,
            step_due,
        } = self;

        let session_id = session.as_ref().map(|session| (session.incarnation, session.session_key));
        (link, session_id, seq, observations, votes, observing, health, abstains, receipt.seq).hash(into);
        (heartbeat_due, warden_interval_ms, pace, stepped_at, step_due).hash(into);

        for PublishedEpisode { statement, mismatch } in episodes.values() {
            (&**statement, mismatch).hash(into);
        }
        for (persona, peer) in peers {
            persona.hash(into);
            peer.hash_future(into);
        }
    }
}

impl Peer {
    /// Hashes the parts of this peer's state that affect the agent's future behaviour.
    fn hash_future(&self, into: &mut impl Hasher) {
        let Self {
            window,
            heartbeat,
            heartbeat_at,
            pulse_at: _,
            quarantined_session: quarantined,
            equivocation_proof: proof,
            forgiven_up_to: forgiven,
            unlisted_heads: unlisted,
            heads_to_relist: to_relist,
        } = self;
        let report = heartbeat.as_ref().map(|heartbeat| (&heartbeat.header, &heartbeat.attestations, heartbeat.health));
        (report, heartbeat_at, quarantined, proof.is_some(), forgiven, unlisted, to_relist).hash(into);
        if let Some(window) = window {
            window.hash_future(into);
        }
    }
}
