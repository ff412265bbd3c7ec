//! Copies and hashes a kernel's state for the model checker. Production never calls this.
//!
//! The hash function names every field, so that a new field fails to compile until it is hashed or skipped here.

use super::{JournalState, Kernel, SubjectRecord, WardenEffect};
use crate::protocol::codec::StatementCodec;
use std::hash::{Hash, Hasher};

impl<C: StatementCodec + Clone, P: Clone> Kernel<C, P> {
    /// Returns an independent copy of the kernel, for model checking only. Two real kernels on one journal could run a
    /// repair twice, which rule S2 forbids.
    pub(in crate::protocol) fn fork(&self) -> Self {
        Self {
            key: self.key.clone(),
            roster: self.roster.clone(),
            policy: self.policy.clone(),
            codec: self.codec.clone(),
            agents: self.agents.clone(),
            session_nonces: self.session_nonces.clone(),
            subjects: self.subjects.clone(),
            node_ledger: self.node_ledger.clone(),
            holds: self.holds.clone(),
            fleet_hold: self.fleet_hold.clone(),
            runbooks: self.runbooks.clone(),
            journal: self.journal.clone(),
            // The effect buffer is always empty between steps.
            effects: Vec::new(),
            ..*self
        }
    }

    /// Hashes the state that affects future steps, except the proposers' own. Signatures, chain hashes and display
    /// reasons are omitted because they only record history. The roster, policy, keys and entropy are constant.
    pub(in crate::protocol) fn hash_future(&self, into: &mut impl Hasher) {
        let Self {
            key: _,
            roster: _,
            policy: _,
            boot,
            codec: _,
            instance,
            now,
            wall_ms,
            started_at,
            uptime_at_start: accumulated_before,
            is_stopping: stopping,
            entropy: _,
            nonces_issued,
            episodes_opened,
            sessions_opened,
            set_epoch,
            agents,
            session_nonces: nonces,
            status_version: _,
            subjects,
            node_ledger: node,
            holds,
            fleet_hold,
            runbooks,
            journal,
            effects: _,
        } = self;

        (boot, instance, now, wall_ms, started_at, accumulated_before, stopping).hash(into);
        (nonces_issued, episodes_opened, sessions_opened, set_epoch, nonces).hash(into);
        (node, holds, fleet_hold, runbooks).hash(into);
        hash_journal(journal, into);
        subjects.values().for_each(|subject| hash_subject(subject, into));
        for (persona, agent) in agents {
            persona.hash(into);
            agent.hash_future(into);
        }
    }
}

fn hash_journal(journal: &JournalState, into: &mut impl Hasher) {
    let JournalState {
        head,
        damage,
        unsynced_since: _,
        synced_seq: _,
        boot_record_seq: boot_record,
        is_booted,
        saved_uptime: accumulated_saved,
        deferred_effects: after_sync,
        known_receipts,
        receipts_known_from: known_from,
    } = journal;

    (head.seq, damage.is_some(), boot_record, is_booted, accumulated_saved, known_from).hash(into);
    for (seq, deferred) in after_sync {
        (seq, matches!(deferred.clone().into(), WardenEffect::PublishReceipt(_))).hash(into);
    }
    for (seq, _) in known_receipts {
        seq.hash(into);
    }
}

fn hash_subject<P>(subject: &SubjectRecord<P>, into: &mut impl Hasher) {
    let SubjectRecord {
        name,
        policy: _,
        unit,
        crash_loop,
        is_paused,
        episode,
        published,
        votes,
        verdicts,
        ballots,
        approval: approved,
        state,
        state_since: since,
        reason: _,
        step_under_way: under_way,
        ledger,
        used_copy_steps: copies,
        runbook_credit,
        failed_steps,
        retry_from,
        reserve_used_until,
        proposer: _,
    } = subject;

    (name, unit, crash_loop, is_paused, episode, verdicts, ballots, approved).hash(into);
    (state, since, under_way, ledger, copies, runbook_credit, failed_steps, retry_from, reserve_used_until).hash(into);
    published.as_ref().map(|(statement, _)| statement).hash(into);
    votes.hash_future(into);
}
