//! Seeded simulation of the repair slots, which limit how many nodes restart k3s at once. It runs real [`SlotKeeper`]s
//! against a model of etcd and of the wardens.
//!
//! Every action is a separate event, so reads go stale, grants (permissions to restart k3s) arrive late, and writes
//! that timed out commit much later or never. Fleet processes and wardens restart at any point. `ZETA_BFT_FLEET_SEED=N`
//! replays one seed.

use super::*;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::types::EpisodeId;

const SEEDS: u64 = 150;
const EVENTS: u32 = 3000;
const NODES: usize = 4;

/// A deliberate defect, to show that the simulation can find one.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Defect {
    /// A repair slot expires like a lease, instead of staying taken until it is released.
    Expiry,
    /// Releasing a slot ignores the etcd revision of its key.
    BlindRelease,
    /// The warden accepts a permission to restart k3s that has expired.
    EndlessGrant,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum K3s {
    #[default]
    Healthy,
    Broken,
    Acting,
    /// k3s was restarted and has not been seen healthy since.
    Starting,
    /// The restart did not help, and the node wants another restart.
    BrokenAgain,
}

/// How far a fleet process is in one pass of its loop: ask the warden, read the repair slots from etcd, then send a
/// change.
#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    Asked(FleetGateStatus),
    Read(FleetGateStatus, Vec<HeldSlot>),
    Sending(FleetGateStatus, SlotStep, Timestamp),
}

struct Node {
    keeper: SlotKeeper,
    on_disk: SlotMemory,
    phase: Phase,
    k3s: K3s,
    /// The state to which `k3s` returns if the restart (`Acting`) is aborted.
    before: K3s,
    episode: u64,
    last_restart: u64,
    /// Permissions to restart k3s that have not reached the warden yet.
    grants: Vec<SlotGrant>,
}

impl Node {
    fn wants_slot(&self) -> bool {
        matches!(self.k3s, K3s::Broken | K3s::BrokenAgain)
    }

    fn is_restarting(&self) -> bool {
        matches!(self.k3s, K3s::Acting | K3s::Starting | K3s::BrokenAgain)
    }
}

struct World {
    rng: ChaCha8Rng,
    now: Timestamp,
    capacity: u32,
    defect: Option<Defect>,
    faults: bool,
    nodes: Vec<Node>,
    revision: i64,
    slots: BTreeMap<SlotId, HeldSlot>,
    /// Timed-out writes that may still commit.
    late: Vec<SlotStep>,
    restarts: u32,
}

fn keeper(n: usize, capacity: u32, memory: SlotMemory, now: Timestamp) -> SlotKeeper {
    SlotKeeper::new(format!("node-{n}"), format!("key-{n}"), SlotGroup::Worker, capacity, memory, now)
}

impl World {
    fn new(seed: u64, defect: Option<Defect>) -> Self {
        let capacity = 1 + u32::from(seed.is_multiple_of(3));
        let node = |n| Node {
            keeper: keeper(n, capacity, SlotMemory::default(), Timestamp::ZERO),
            on_disk: SlotMemory::default(),
            phase: Phase::Idle,
            k3s: K3s::Healthy,
            before: K3s::Healthy,
            episode: 1,
            last_restart: 0,
            grants: Vec::new(),
        };
        Self {
            rng: ChaCha8Rng::seed_from_u64(seed),
            now: Timestamp::ZERO,
            capacity,
            defect,
            faults: true,
            nodes: (0..NODES).map(node).collect(),
            revision: 1,
            slots: BTreeMap::new(),
            late: Vec::new(),
            restarts: 0,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.rng.next_u32() as usize % bound
    }

    /// Simulates one event. Fails if more nodes are restarting than there are slots.
    fn event(&mut self) -> Result<(), String> {
        let n = self.below(NODES);
        match self.below(100) {
            0..55 => self.advance_round(n),
            55..67 => self.deliver_grant(n),
            67..80 => self.change_k3s(n),
            80..90 => self.now = self.now + Duration::from_millis([50, 400, 3000][self.rng.next_u32() as usize % 3]),
            90..96 if !self.late.is_empty() => {
                let at = self.below(self.late.len());
                let step = self.late.swap_remove(at);
                self.commit(&step);
            }
            96 | 97 if self.faults => self.restart_fleet_process(n),
            98 if self.faults => self.restart_warden(n),
            99 if self.defect == Some(Defect::Expiry) => self.slots.clear(),
            _ => {}
        }
        let restarting = self.nodes.iter().filter(|node| node.is_restarting()).count();
        if restarting > self.capacity as usize { Err(format!("{restarting} nodes restart at once")) } else { Ok(()) }
    }

    fn advance_round(&mut self, n: usize) {
        let random = self.rng.next_u64();
        let fate = if self.faults { self.below(10) } else { 9 };
        let node = &mut self.nodes[n];

        self.nodes[n].phase = match std::mem::take(&mut node.phase) {
            Phase::Idle => {
                let gate = FleetGateStatus {
                    at: self.now,
                    episode: EpisodeId(node.episode),
                    wants_slot: node.wants_slot(),
                    is_repairing: node.k3s == K3s::Acting,
                    last_restart: node.last_restart,
                    is_healthy: node.k3s == K3s::Healthy,
                };
                node.keeper.track_restart(&gate);
                Phase::Asked(gate)
            }
            Phase::Asked(_) if fate == 0 => Phase::Idle,
            Phase::Asked(gate) => Phase::Read(gate, self.slots.values().cloned().collect()),
            Phase::Read(gate, slots) => {
                let round = SlotStepInput {
                    held_slots: &slots,
                    unlock: None,
                    may_restart: fate > 2,
                    now_ms: 0,
                    new_claim_id: random,
                };
                let step = node.keeper.step(&gate, round);
                if fate > 4 || matches!(step, SlotStep::Take { .. }) {
                    node.on_disk = node.keeper.memory();
                }
                Phase::Sending(gate, step, self.now)
            }
            Phase::Sending(gate, step, sent_at) => {
                self.send(n, &gate, step, sent_at, fate);
                Phase::Idle
            }
        };
    }

    fn send(&mut self, n: usize, gate: &FleetGateStatus, step: SlotStep, sent_at: Timestamp, fate: usize) {
        match fate {
            _ if matches!(step, SlotStep::Nothing | SlotStep::Wait) => {}
            // The request is lost.
            0 => {}
            1..4 => self.late.push(step),
            // The write commits, but the response is lost.
            4 => drop(self.commit(&step)),
            _ => {
                if self.commit(&step) && matches!(step, SlotStep::Take { for_restart: true, .. }) {
                    let grant = self.nodes[n].keeper.issue_grant(gate, sent_at);
                    self.nodes[n].grants.push(grant);
                }
            }
        }
    }

    /// Applies `step` the way etcd's compare-and-swap would. Returns whether it succeeded.
    fn commit(&mut self, step: &SlotStep) -> bool {
        match step {
            SlotStep::Take { slot, replaces, claim, .. } if self.slots.get(slot) == replaces.as_ref() => {
                self.revision += 1;
                let value = serde_json::to_vec(claim).unwrap();
                self.slots.insert(*slot, HeldSlot { slot: *slot, revision: self.revision, value });
                true
            }
            SlotStep::Release(held)
                if self.slots.get(&held.slot) == Some(held) || self.defect == Some(Defect::BlindRelease) =>
            {
                self.slots.remove(&held.slot).is_some()
            }
            _ => false,
        }
    }

    fn deliver_grant(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let Some(grant) = node.grants.pop() else { return };
        let is_live = self.now < grant.until || self.defect == Some(Defect::EndlessGrant);
        if is_live && node.wants_slot() && grant.episode.0 == node.episode {
            node.before = node.k3s;
            node.k3s = K3s::Acting;
        }
    }

    fn change_k3s(&mut self, n: usize) {
        let luck = if self.faults { self.below(6) } else { 5 };
        let node = &mut self.nodes[n];
        node.k3s = match (node.k3s, luck) {
            (K3s::Healthy, 0..4) => K3s::Broken,
            (K3s::Broken, 0) => K3s::Healthy,
            // The restart is aborted.
            (K3s::Acting, 0) => node.before,
            (K3s::Acting, _) => {
                node.last_restart += 1;
                self.restarts += 1;
                K3s::Starting
            }
            (K3s::Starting, 0) => K3s::BrokenAgain,
            (K3s::Starting, 3..) => {
                node.episode += 1;
                K3s::Healthy
            }
            (same, _) => same,
        };
    }

    fn restart_fleet_process(&mut self, n: usize) {
        let loses_memory = self.below(8) == 0;
        let node = &mut self.nodes[n];
        if let Phase::Sending(_, step, _) = std::mem::take(&mut node.phase) {
            self.late.push(step);
        }
        if loses_memory {
            node.on_disk = SlotMemory::default();
        }
        node.keeper = keeper(n, self.capacity, node.on_disk, self.now);
    }

    /// Restarts node `n`'s warden. The new warden assumes that a k3s restart which began but has no recorded result did
    /// happen.
    fn restart_warden(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        node.episode += 1;
        if node.k3s == K3s::Acting {
            node.k3s = K3s::Starting;
            node.last_restart += 1;
        }
    }

    fn is_at_rest(&self) -> bool {
        self.slots.is_empty() && self.late.is_empty() && self.nodes.iter().all(|node| node.k3s == K3s::Healthy)
    }
}

/// Runs the simulation for one seed. Returns the number of k3s restarts.
fn run(seed: u64, defect: Option<Defect>) -> Result<u32, String> {
    let mut world = World::new(seed, defect);
    (0..EVENTS).try_for_each(|_| world.event())?;
    world.faults = false;
    for _ in 0..EVENTS * 10 {
        world.event()?;
        if world.is_at_rest() {
            return Ok(world.restarts);
        }
    }
    Err(format!("not at rest after the faults ended; slots: {:?}", world.slots.keys()))
}

#[test]
fn restarts_never_outnumber_slots_and_every_slot_is_free_in_the_end() {
    let chosen = std::env::var("ZETA_BFT_FLEET_SEED").ok().map(|seed| seed.parse().expect("a number"));
    let seeds = chosen.map_or(0..SEEDS, |seed| seed..seed + 1);
    let restarts: u32 =
        seeds.clone().map(|seed| run(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"))).sum();
    println!("seeds {seeds:?}: {restarts} restarts");
    assert!(u64::from(restarts) >= 2 * (seeds.end - seeds.start), "only {restarts} restarts");
}

#[test]
fn the_simulation_finds_each_deliberate_defect() {
    for defect in [Defect::Expiry, Defect::BlindRelease, Defect::EndlessGrant] {
        let found = (0..SEEDS).find(|seed| run(*seed, Some(defect)).is_err_and(|why| why.contains("at once")));
        println!("{defect:?}: seed {found:?}");
        assert!(found.is_some(), "{defect:?} went unnoticed");
    }
}
