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
use zeta_bft_core::protocol::warden::gate::{FleetGateStatus, GRANT_LIFE, SlotGrant};

closed_set!(
    /// A group of nodes that take turns to restart k3s, by sharing one set of locks (repair slots).
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    SlotGroup {
        Server = "server",
        Worker = "worker",
    }
);

/// A slot's name, such as `server/0`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SlotId {
    pub group: SlotGroup,
    pub index: u32,
}

impl SlotId {
    /// Parses a slot's name. Only the canonical spelling is accepted, so `server/00` is not a slot.
    pub fn parse(text: &str) -> Option<Self> {
        let (group, index) = text.split_once('/')?;
        let slot = Self { group: SlotGroup::from_word(group)?, index: index.parse().ok()? };
        (slot.to_string() == text).then_some(slot)
    }
}

impl fmt::Display for SlotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.group, self.index)
    }
}

/// The value stored in a slot's etcd key. It identifies the slot's holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotClaim {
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
pub struct HeldSlot {
    pub slot: SlotId,
    /// The key's etcd revision. A conditional write checks the value as well as the revision, because etcd reuses
    /// revision numbers after a restore from backup.
    pub revision: i64,
    pub value: Vec<u8>,
}

impl HeldSlot {
    /// The slot's holder, or `None` if the value is unreadable. A slot with an unreadable value still counts as taken.
    pub(crate) fn parse_claim(&self) -> Option<SlotClaim> {
        serde_json::from_slice(&self.value).ok()
    }

    /// Names the slot's holder and how long it has held the slot.
    pub fn describe(&self, now_ms: u64) -> String {
        match self.parse_claim() {
            Some(SlotClaim { node, episode, since_ms, .. }) => {
                format!(
                    "{node} has held slot {} for {} (episode {episode})",
                    self.slot,
                    super::format_age(since_ms, now_ms)
                )
            }
            None => format!("slot {} holds an unreadable value", self.slot),
        }
    }
}

/// The record that `zeta-bft fleet unlock` writes when it frees a repair slot by force. It tells the node that held the
/// slot not to take it back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnlockRecord {
    pub claim: SlotClaim,
    pub by: String,
    pub reason: String,
    pub at_ms: u64,
}

/// The state that a node must save before it carries out a [`SlotStep`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotMemory {
    /// Identifies the newest k3s restart that the warden has reported; `None` before the first [`SlotKeeper::step`].
    last_restart: Option<u64>,
    /// True if k3s has not been seen healthy since `last_restart`.
    unconfirmed: bool,
    /// The [`SlotClaim::id`] of the slot that this node took last.
    claim: Option<u64>,
}

/// The input to one [`SlotKeeper::step`], besides the warden's status.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotStepInput<'a> {
    pub held_slots: &'a [HeldSlot],
    /// The latest `fleet unlock` of a slot that this node held.
    pub unlock: Option<&'a UnlockRecord>,
    /// False while a fleet hold, the circuit breaker or a back-off forbids a new k3s restart.
    pub may_restart: bool,
    pub now_ms: u64,
    pub new_claim_id: u64,
}

/// What a node has to do about its repair slot, as [`SlotKeeper::step`] decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SlotStep {
    Nothing,
    /// The node needs a repair slot to restart k3s, but all of the fleet's slots are taken.
    Wait,
    /// Take the slot by writing `claim` with a compare-and-swap. `replaces` is the slot's expected content, or `None`
    /// if the slot must be free.
    Take {
        slot: SlotId,
        replaces: Option<HeldSlot>,
        claim: SlotClaim,
        for_restart: bool,
    },
    Release(HeldSlot),
}

/// One node's state machine for taking, keeping and releasing a repair slot.
#[derive(Clone, Debug)]
pub(crate) struct SlotKeeper {
    node: String,
    key: String,
    group: SlotGroup,
    slot_count: u32,
    memory: SlotMemory,
    /// The time by which all permissions to restart k3s that the warden was given have expired. This includes those
    /// granted before this fleet process started.
    grants_expire_at: Timestamp,
}

impl SlotKeeper {
    pub(crate) fn new(
        node: String,
        key: String,
        group: SlotGroup,
        capacity: u32,
        memory: SlotMemory,
        now: Timestamp,
    ) -> Self {
        Self { node, key, group, slot_count: capacity, memory, grants_expire_at: now + GRANT_LIFE }
    }

    pub(crate) fn memory(&self) -> SlotMemory {
        self.memory
    }

    /// Records whether k3s has been restarted and has recovered since, according to the warden's `gate` status. This
    /// updates only local state, so it works while etcd is unreachable.
    pub(crate) fn track_restart(&mut self, gate: &FleetGateStatus) {
        let Some(known) = self.memory.last_restart else { return };
        // Ignore the value 0. A restarted warden reports 0 if the last k3s restart is older than the journal entries
        // that it read.
        if gate.last_restart != known && gate.last_restart != 0 {
            self.memory.last_restart = Some(gate.last_restart);
            self.memory.unconfirmed = true;
        }
        if gate.is_healthy {
            self.memory.unconfirmed = false;
        }
    }

    /// Whether a k3s restart is under way, or k3s has not been healthy since the last one. Without the warden's status
    /// (`gate`), uses the last known state.
    pub(crate) fn is_restarting(&self, gate: Option<&FleetGateStatus>) -> bool {
        self.memory.unconfirmed || gate.is_some_and(|gate| gate.is_repairing)
    }

    pub(crate) fn owns(&self, held: &HeldSlot) -> bool {
        held.parse_claim().is_some_and(|claim| claim.node == self.node && claim.key == self.key)
    }

    /// Decides whether to take, keep or release a slot. The warden's status (`gate`) must have been read before the
    /// etcd state in `round`.
    pub(crate) fn step(&mut self, gate: &FleetGateStatus, round: SlotStepInput<'_>) -> SlotStep {
        let own_slots: Vec<&HeldSlot> = round.held_slots.iter().filter(|held| self.owns(held)).collect();
        if self.memory.last_restart.is_none() {
            // No state was saved, so it is unknown whether this node has used its restart slot. If it holds one, assume
            // that it restarted k3s and that k3s has not recovered yet.
            self.memory.last_restart = Some(gate.last_restart);
            self.memory.unconfirmed = !own_slots.is_empty();
        }
        self.track_restart(gate);

        let claim = own_slots.first().and_then(|held| held.parse_claim());
        if let Some(claim) = &claim {
            self.memory.claim = Some(claim.id);
        } else if round.unlock.is_some_and(|unlock| Some(unlock.claim.id) == self.memory.claim) {
            // The operator has freed this node's slot by force, so the node must not take it back for the same restart.
            if gate.is_repairing {
                return SlotStep::Nothing;
            }
            self.memory.unconfirmed = false;
            self.memory.claim = None;
        }

        let for_restart = gate.wants_slot && round.may_restart;
        let restarting = self.is_restarting(Some(gate));
        if !for_restart && !restarting {
            // The slot is not in use. Release it, but only once the warden can no longer act on an earlier grant.
            return match own_slots.first() {
                Some(held) if gate.at >= self.grants_expire_at => SlotStep::Release((*held).clone()),
                _ => SlotStep::Nothing,
            };
        }

        // Use only the first slot that this node holds. If a delayed write gave the node a second slot, that slot is
        // released after the first.
        let replaces = own_slots.first().map(|held| (*held).clone());
        if replaces.is_some() && !for_restart {
            return SlotStep::Nothing;
        }
        let slot = match &replaces {
            Some(held) => Some(held.slot),
            None => self.find_free_slot(round.held_slots),
        };
        let Some(slot) = slot else { return SlotStep::Wait };

        let id = claim.as_ref().map_or(round.new_claim_id, |claim| claim.id);
        let since_ms = claim.as_ref().map_or(round.now_ms, |claim| claim.since_ms);
        self.memory.claim = Some(id);
        let node = self.node.clone();
        let key = self.key.clone();
        let episode = gate.episode.to_string();
        SlotStep::Take { slot, replaces, claim: SlotClaim { node, key, episode, id, since_ms }, for_restart }
    }

    /// Issues a short-lived permission for the warden to restart k3s. Call it once a [`SlotStep::Take`] has succeeded;
    /// `sent_at` is when that write was sent.
    pub(crate) fn issue_grant(&mut self, gate: &FleetGateStatus, sent_at: Timestamp) -> SlotGrant {
        let until = sent_at + GRANT_LIFE;
        self.grants_expire_at = self.grants_expire_at.max(until);
        SlotGrant { episode: gate.episode, until }
    }

    fn find_free_slot(&self, taken: &[HeldSlot]) -> Option<SlotId> {
        let mut all = (0..self.slot_count).map(|index| SlotId { group: self.group, index });
        all.find(|slot| taken.iter().all(|held| held.slot != *slot))
    }
}
