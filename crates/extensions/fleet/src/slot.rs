//! Repair slots limit how many nodes restart k3s at once: a node must hold a slot to restart. This module is one node's
//! state machine.
//!
//! A slot is a key in etcd without a lease. The state machine runs in a loop, and each pass starts from the current
//! state of the warden and etcd. So a write with an unknown outcome needs no special case: if it commits, a later pass
//! finds it.
//!
//! 1. The warden gets a grant, a short-lived permission to restart, only after a successful compare-and-swap of the
//!    slot. That gives the key a new revision, so a release that is still in flight can no longer match it.
//! 2. A slot is in use from the restart's start receipt (INTENT) until the repair is aborted or a quorum sees k3s
//!    healthy. Only the operator can free it earlier.
//! 3. A slot is released only if the warden reports, after every grant has expired, that the slot is not in use.
//! 4. A node that is restarting without a slot (after an etcd restore or `fleet override`) takes one as soon as it can.

#[cfg(test)]
mod simulation;

use serde::{Deserialize, Serialize};
use std::fmt;
use zeta_bft_core::protocol::evidence::closed_set;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::gate::{GRANT_LIFE, GateStatus, Grant};

closed_set!(
    /// A group of nodes that take turns to restart k3s, by sharing one set of locks (repair slots).
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    Group {
        Server = "server",
        Worker = "worker",
    }
);

/// A slot's name, such as `server/0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotId {
    pub group: Group,
    pub index: u32,
}

impl SlotId {
    pub fn parse(text: &str) -> Option<Self> {
        let (group, index) = text.split_once('/')?;
        Some(Self { group: Group::from_word(group)?, index: index.parse().ok()? })
            .filter(|slot| slot.to_string() == text)
    }
}

impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.group, self.index)
    }
}

/// The value stored in a slot's etcd key. It identifies the slot's holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub node: String,
    /// The public key for the node's signed status. It tells apart two machines with the same name, so that they do not
    /// release each other's slots.
    pub key: String,
    pub episode: String,
    /// A random ID for this claim on a repair slot. It stays the same until the node releases the slot.
    pub id: u64,
    pub since_ms: u64,
}

/// A repair slot (a permission to restart k3s) that a node has taken, as read from etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub slot: SlotId,
    /// The key's etcd revision. A conditional write checks the value as well as the revision, because etcd reuses
    /// revision numbers after a restore from backup.
    pub revision: i64,
    pub value: Vec<u8>,
}

impl Held {
    /// The slot's holder, or `None` if the value is unreadable. A slot with an unreadable value still counts as taken.
    pub fn claim(&self) -> Option<Claim> {
        serde_json::from_slice(&self.value).ok()
    }

    /// Names the slot's holder and how long it has held the slot.
    pub fn describe(&self, now_ms: u64) -> String {
        match self.claim() {
            Some(Claim { node, episode, since_ms, .. }) => {
                format!("{node} has held slot {} for {} (episode {episode})", self.slot, super::age(since_ms, now_ms))
            }
            None => format!("slot {} holds an unreadable value", self.slot),
        }
    }
}

/// The record that `zeta-bft fleet unlock` writes when it frees a repair slot by force. It tells the node that held the
/// slot not to take it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unlock {
    pub claim: Claim,
    pub by: String,
    pub reason: String,
    pub at_ms: u64,
}

/// The state that a node must save before it carries out a [`Step`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Memory {
    /// Identifies the newest k3s restart that the warden has reported; `None` before the first [`SlotKeeper::step`].
    last_restart: Option<u64>,
    /// True if k3s has not been seen healthy since `last_restart`.
    unconfirmed: bool,
    /// The [`Claim::id`] of the slot that this node took last.
    claim: Option<u64>,
}

/// The input to one [`SlotKeeper::step`], besides the warden's status.
#[derive(Clone, Copy, Debug)]
pub struct Round<'a> {
    pub slots: &'a [Held],
    /// The latest `fleet unlock` of a slot that this node held.
    pub unlock: Option<&'a Unlock>,
    /// False while a fleet hold, the circuit breaker or a back-off forbids a new k3s restart.
    pub may_restart: bool,
    pub now_ms: u64,
    pub random: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Nothing,
    /// The node needs a repair slot to restart k3s, but all of the fleet's slots are taken.
    Wait,
    /// Take the slot by writing `claim` with a compare-and-swap. `replaces` is the slot's expected content, or `None`
    /// if the slot must be free.
    Take {
        slot: SlotId,
        replaces: Option<Held>,
        claim: Claim,
        for_restart: bool,
    },
    Release(Held),
}

#[derive(Clone, Debug)]
pub(crate) struct SlotKeeper {
    node: String,
    key: String,
    group: Group,
    capacity: u32,
    memory: Memory,
    /// The time by which all permissions to restart k3s that the warden was given have expired. This includes those
    /// granted before this fleet process started.
    grants_end: Timestamp,
}

impl SlotKeeper {
    pub(crate) fn new(node: String, key: String, group: Group, capacity: u32, memory: Memory, now: Timestamp) -> Self {
        Self { node, key, group, capacity, memory, grants_end: now + GRANT_LIFE }
    }

    pub(crate) fn memory(&self) -> Memory {
        self.memory
    }

    /// Records whether k3s has been restarted and has recovered since, according to the warden's `gate` status. This
    /// updates only local state, so it works while etcd is unreachable.
    pub(crate) fn observe(&mut self, gate: &GateStatus) {
        let Some(known) = self.memory.last_restart else { return };
        // Ignore the value 0. A restarted warden reports 0 if the last k3s restart is older than the journal entries
        // that it read.
        if gate.last_restart != known && gate.last_restart != 0 {
            self.memory.last_restart = Some(gate.last_restart);
            self.memory.unconfirmed = true;
        }
        self.memory.unconfirmed &= !gate.healthy;
    }

    /// Whether a k3s restart is under way, or k3s has not been healthy since the last one. Without the warden's status
    /// (`gate`), uses the last known state.
    pub(crate) fn is_restarting(&self, gate: Option<&GateStatus>) -> bool {
        self.memory.unconfirmed || gate.is_some_and(|gate| gate.acting)
    }

    pub(crate) fn owns(&self, held: &Held) -> bool {
        held.claim().is_some_and(|claim| claim.node == self.node && claim.key == self.key)
    }

    /// Decides whether to take, keep or release a slot. The warden's status (`gate`) must have been read before the
    /// etcd state in `round`.
    pub(crate) fn step(&mut self, gate: &GateStatus, round: Round<'_>) -> Step {
        let own: Vec<&Held> = round.slots.iter().filter(|held| self.owns(held)).collect();
        if self.memory.last_restart.is_none() {
            // No state was saved, so it is unknown whether this node has used its restart slot. If it holds one, assume
            // that it restarted k3s and that k3s has not recovered yet.
            self.memory.last_restart = Some(gate.last_restart);
            self.memory.unconfirmed = !own.is_empty();
        }
        self.observe(gate);
        let claim = own.first().and_then(|held| held.claim());
        if let Some(claim) = &claim {
            self.memory.claim = Some(claim.id);
        } else if round.unlock.is_some_and(|unlock| Some(unlock.claim.id) == self.memory.claim) {
            if gate.acting {
                return Step::Nothing;
            }
            self.memory.unconfirmed = false;
            self.memory.claim = None;
        }

        let for_restart = gate.wants_slot && round.may_restart;
        let restarting = self.is_restarting(Some(gate));
        if !for_restart && !restarting {
            let unused = own.first().filter(|_| gate.at >= self.grants_end);
            return unused.map_or(Step::Nothing, |held| Step::Release((*held).clone()));
        }
        // Use only the first slot that this node holds. If a delayed write gave the node a second slot, that slot is
        // released after the first.
        let replaces = own.first().map(|held| (*held).clone());
        if replaces.is_some() && !for_restart {
            return Step::Nothing;
        }
        let Some(slot) = replaces.as_ref().map(|held| held.slot).or_else(|| self.free_slot(round.slots)) else {
            return Step::Wait;
        };
        let (id, since_ms) = claim.map_or((round.random, round.now_ms), |claim| (claim.id, claim.since_ms));
        self.memory.claim = Some(id);
        let node = self.node.clone();
        let key = self.key.clone();
        let episode = gate.episode.to_string();
        Step::Take { slot, replaces, claim: Claim { node, key, episode, id, since_ms }, for_restart }
    }

    /// Issues a short-lived permission for the warden to restart k3s. Call it once a [`Step::Take`] has succeeded;
    /// `sent_at` is when that write was sent.
    pub(crate) fn grant(&mut self, gate: &GateStatus, sent_at: Timestamp) -> Grant {
        let until = sent_at + GRANT_LIFE;
        self.grants_end = self.grants_end.max(until);
        Grant { episode: gate.episode, until }
    }

    fn free_slot(&self, taken: &[Held]) -> Option<SlotId> {
        let mut all = (0..self.capacity).map(|index| SlotId { group: self.group, index });
        all.find(|slot| taken.iter().all(|held| held.slot != *slot))
    }
}
