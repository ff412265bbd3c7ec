//! The simulated world: a clock, an event queue, and the node around the real state machines.
//!
//! The simulation is deterministic: every choice is drawn from the seed, in queue order. Every step updates the trace
//! hash.

mod agents;
mod events;
mod faults;
mod healing;
mod links;
mod pulses;
mod services;
mod units;
mod warden;

pub use services::Repair;

use crate::actors::Fates;
use crate::agents::{AgentProcess, WardenProcess};
use crate::cli::{Cli, CliChange};
use crate::invariants::{Checker, Truth};
use crate::journal::VirtualJournal;
use crate::k3s::K3sFault;
use crate::network::{End, Network};
use crate::schedule::{self, ExternalRestart, Pace, Plan};
use crate::systemd::{OnExit, Systemd};
use crate::transitions::Seen;
use crate::wrapper::{Work, Wrapper};
use events::Event;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use testkit::protocol::pager::Pager;
use testkit::protocol::signatures::{Scheme, mix};
use testkit::rng::Rng;
use warden::{CrashPoint, Waiting};
use zeta_bft_core::protocol::evidence::Remedy;
use zeta_bft_core::protocol::policy::{Policy, SubjectKind};
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::statement::Envelope;
use zeta_bft_core::protocol::types::{BootId, SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::{Attempt, Warden, WardenEffect, WardenInput};
use zeta_bft_outages::ClockReading;

const MS: u64 = 1_000_000;
const START: u64 = 10_000 * MS;
/// How long systemd takes to answer the first read of a unit's state. This is shorter than the delay of a D-Bus signal,
/// so a later change cannot overtake the answer.
const READ: Duration = Duration::from_micros(300);

fn nanos(d: Duration) -> u64 {
    u64::try_from(d.as_nanos()).unwrap_or(u64::MAX / 4)
}

pub struct World {
    pub plan: Plan,
    pub now: u64,
    booted_at: u64,
    rng: Rng,
    queue: BTreeMap<(u64, u64), Event>,
    queued: u64,
    pub roster: Arc<Roster>,
    policy: Arc<Policy>,
    codec: Scheme,
    pub systemd: Systemd,
    pub network: Network,
    pub journal: VirtualJournal,
    wrappers: BTreeMap<SubjectName, Wrapper>,
    work: Vec<Work>,
    clis: Vec<Cli>,
    before_rollback: Option<CliChange>,
    pub pager: Pager,
    list: crate::list::ProblemList,
    /// When the pager was last polled, and when the machine that it then ran on had booted.
    polled: (u64, u64),
    /// The repairs since a test last took them.
    pub repairs: Vec<Repair>,
    ailment: K3sFault,
    /// For each kind of repair, the start and end of the last period in which k3s needed that repair.
    ailed: BTreeMap<Remedy, (u64, u64)>,
    agents: Vec<Option<AgentProcess>>,
    receipts: Vec<Option<Envelope>>,
    warden: Option<WardenProcess>,
    /// [`Warden::step`], unless a test has replaced the proposers.
    pub step_machine: fn(&mut Warden<Scheme>, Timestamp, u64, WardenInput) -> Vec<WardenEffect>,
    runs: u32,
    waiting: BTreeMap<u64, Waiting>,
    asked: u64,
    acting: BTreeMap<SubjectName, (u64, Attempt, u32)>,
    slow_start: BTreeMap<SubjectName, Duration>,
    refuse: BTreeMap<SubjectName, u32>,
    slow_disk_until: u64,
    deaf_until: u64,
    /// The processes whose connection to systemd is broken.
    blind: BTreeSet<End>,
    /// Whether systemd reports that the system is shutting down.
    stopping: bool,
    wall_offset: i64,
    crash_point: Option<CrashPoint>,
    meddle: Option<ExternalRestart>,
    booting: bool,
    healed: bool,
    pub checker: Checker,
    pub states: BTreeMap<&'static str, u64>,
    pub transitions: Seen,
    pub fates: Fates,
    pub log: Option<Vec<String>>,
    pub trace: u64,
    /// Whether the `trace` hash covers all inputs and effects in full, instead of only times, counts and signatures.
    pub hash_debug_text: bool,
    pub steps: u64,
}

impl World {
    pub fn new(seed: u64, plan: Plan) -> Self {
        let mut rng = Rng::new(seed);
        let codec = if plan.ed25519 { Scheme::Ed25519 } else { Scheme::Symbolic(rng.bytes()) };
        let roster = schedule::roster(plan.personas, plan.f, plan.q);
        let policy = Arc::new(plan.policy.clone());

        let mut systemd = Systemd::new(BootId(rng.bytes()));
        for (name, subject) in &policy.subjects {
            let on_exit = match subject.kind {
                SubjectKind::Agent(_) => OnExit::Restart { wait: plan.auto_restart },
                _ => plan.restart_sec.get(name).map_or(OnExit::Fail, |wait| OnExit::Restart { wait: *wait }),
            };
            systemd.add(name.clone(), subject.kind.clone(), on_exit);
        }

        // Use a separate generator, so that drawing the salt does not change the simulation's other random choices.
        let salt = Rng::new(rng.clone().next_u64()).bytes();
        let mut network = Network::new();
        network.weather = plan.weather;
        let checker = Checker::new(roster.clone(), policy.clone(), &plan, codec);
        let pager = Pager::new(policy.timing, Duration::ZERO, ClockReading { boot: Timestamp::ZERO, unix_ms: 0 });
        let mut world = Self {
            now: START,
            booted_at: 0,
            queue: BTreeMap::new(),
            queued: 0,
            roster,
            policy,
            work: vec![Work::Good; plan.personas],
            clis: vec![Cli::default(); plan.personas],
            before_rollback: None,
            pager,
            list: Default::default(),
            polled: (0, 0),
            repairs: Vec::new(),
            ailment: K3sFault::default(),
            ailed: BTreeMap::new(),
            agents: (0..plan.personas).map(|_| None).collect(),
            receipts: vec![None; plan.personas],
            codec,
            systemd,
            network,
            journal: VirtualJournal::new(salt),
            wrappers: BTreeMap::new(),
            warden: None,
            step_machine: Warden::step,
            runs: 0,
            waiting: BTreeMap::new(),
            asked: 0,
            acting: BTreeMap::new(),
            slow_start: BTreeMap::new(),
            refuse: BTreeMap::new(),
            slow_disk_until: 0,
            deaf_until: 0,
            blind: BTreeSet::new(),
            stopping: false,
            wall_offset: 0,
            crash_point: None,
            meddle: None,
            booting: false,
            healed: false,
            checker,
            states: BTreeMap::new(),
            transitions: Seen::default(),
            fates: Fates::default(),
            hash_debug_text: false,
            log: None,
            trace: seed,
            steps: 0,
            rng,
            plan,
        };

        let start = world.now;
        for (at, fault) in std::mem::take(&mut world.plan.faults) {
            world.at(start + nanos(at), Event::Fault(fault));
        }
        let heal_at = start + nanos(world.plan.heal_at);
        world.at(heal_at, Event::Heal);
        if world.plan.pace == Pace::Fast {
            world.after(Duration::from_secs(1), Event::OperatorLooks);
        }

        world.boot();
        world
    }

    /// Virtual time since the world began.
    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.now - START)
    }

    /// The node's boot clock.
    pub fn boottime(&self) -> Timestamp {
        Timestamp::from_nanos(self.now.saturating_sub(self.booted_at))
    }

    pub fn wall_ms(&self) -> u64 {
        (1_700_000_000_000 + self.now / MS).saturating_add_signed(self.wall_offset)
    }

    fn at(&mut self, at: u64, event: Event) {
        self.queued += 1;
        self.queue.insert((at.max(self.now), self.queued), event);
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.at(self.now + nanos(delay), event);
    }

    fn soon(&mut self, least_us: u64, most_us: u64, event: Event) {
        let delay = self.rng.between(Duration::from_micros(least_us), Duration::from_micros(most_us));
        self.after(delay, event);
    }

    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if self.log.is_some() {
            let line = format!("{:>10.6} {}", (self.now - START) as f64 / 1e9, text());
            if let Some(log) = &mut self.log {
                log.push(line);
            }
        }
    }

    fn mix(&mut self, value: u64) {
        self.trace = mix(self.trace, value);
    }

    /// Mixes a value's `Debug` text into the run's trace hash, but only if `hash_debug_text` is set, because it takes
    /// longer than the rest of the simulation.
    fn mix_debug_text(&mut self, what: &impl std::fmt::Debug) {
        struct DebugHasher<'a>(&'a mut World);
        impl std::fmt::Write for DebugHasher<'_> {
            fn write_str(&mut self, text: &str) -> std::fmt::Result {
                text.bytes().for_each(|byte| self.0.mix(byte.into()));
                Ok(())
            }
        }
        if self.hash_debug_text {
            std::fmt::Write::write_fmt(&mut DebugHasher(self), format_args!("{what:?}"))
                .expect("hashing does not fail");
        }
    }

    fn mix_envelope(&mut self, envelope: &Envelope) {
        let bytes: [u8; 8] = envelope.signature[..8].try_into().expect("a signature has 64 bytes");
        self.mix(u64::from_le_bytes(bytes));
    }

    /// Runs until the time `end`, or until a safety rule is violated.
    pub fn run_until(&mut self, end: u64) {
        while let Some(((at, _), event)) = self.queue.pop_first() {
            if at > end {
                self.queued += 1;
                self.queue.insert((at, 0), event);
                break;
            }
            self.now = at;
            self.steps += 1;
            self.mix(at);
            self.handle(event);
            if self.checker.violation.is_some() {
                return;
            }
        }
        self.now = self.now.max(end);
    }

    pub fn run_for(&mut self, lasts: Duration) {
        self.run_until(self.now + nanos(lasts));
    }

    fn checked(&mut self, check: impl FnOnce(&mut Checker, &Truth<'_>)) {
        let truth = Truth {
            world: self.now,
            now: Timestamp::from_nanos(self.now.saturating_sub(self.booted_at)),
            systemd: &self.systemd,
            ailed: &self.ailed,
        };
        check(&mut self.checker, &truth);
    }
}
