//! The model's state: the real warden and agents, the units, disk, network and checker.
//!
//! Each move is atomic. A move copies the state machines and steps the copies. Their effects are applied at once or
//! queued for a later move.

use crate::agents::AgentProcess;
use crate::history::History;
use crate::moves::RunHealth;
use crate::scope::{BOOT, MovesLeft, S, Scope};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use testkit::protocol::signatures::Scheme;
use zeta_bft_core::protocol::evidence::{Activity, FaultClass, LastExit, Reason, TickEnd, TickState, UnitState};
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::record::chain_hash;
use zeta_bft_core::protocol::statement::{Envelope, EquivocationProof, JournalHead};
use zeta_bft_core::protocol::types::{Digest, Incarnation, InvocationId, Nonce, PersonaId, SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::{Attempt, Warden};
use zeta_bft_journal::StoredRecord;

/// A message from an agent to the warden.
#[derive(Clone, Debug)]
pub enum Message {
    Statement(Envelope),
    Proof(EquivocationProof),
    Receipt(Envelope),
}

impl Hash for Message {
    fn hash<H: Hasher>(&self, into: &mut H) {
        match self {
            Self::Statement(envelope) => (0, &envelope.payload).hash(into),
            Self::Proof(proof) => (1, &proof.first.payload, &proof.second.payload).hash(into),
            // Leave the receipt out of the state hash, because the journal hashes in a receipt do not affect future
            // behaviour.
            Self::Receipt(_) => 2.hash(into),
        }
    }
}

/// A repair action that the warden has permitted but systemd has not yet carried out.
#[derive(Clone, Debug, Hash)]
pub struct PendingAction {
    pub attempt: Attempt,
    pub subject: SubjectName,
    pub run: Incarnation,
}

#[derive(Clone, Debug, Hash)]
pub struct Unit {
    pub state: UnitState,
    pub silent: bool,
    pub broken: bool,
    pub ticks: TickState,
    /// The warden has not seen the latest change yet.
    pub warden_stale: bool,
}

/// The journal's synced (`durable`) and unsynced (`loose`) records.
#[derive(Clone, Default)]
pub struct Disk {
    pub durable: Vec<Arc<StoredRecord>>,
    pub loose: Vec<Arc<StoredRecord>>,
}

impl Disk {
    pub fn end(&self) -> JournalHead {
        let last = self.loose.last().or(self.durable.last());
        last.map(|record| JournalHead { seq: record.seq, hash: record.hash }).unwrap_or_default()
    }

    pub fn synced(&self) -> JournalHead {
        self.durable.last().map(|record| JournalHead { seq: record.seq, hash: record.hash }).unwrap_or_default()
    }

    /// Appends an unsynced record, or fails if it does not continue the chain.
    pub fn append(&mut self, seq: u64, previous: Digest, encoded: Vec<u8>) -> Result<(), String> {
        let end = self.end();
        if seq != end.seq + 1 || previous != end.hash {
            return Err(format!("record {seq} does not follow {}", end.seq));
        }
        let hash = chain_hash(&previous, seq, &encoded);
        self.loose.push(Arc::new(StoredRecord { seq, previous, hash, carried: false, encoded, at: 0 }));
        Ok(())
    }

    pub fn sync(&mut self) {
        self.durable.append(&mut self.loose);
    }
}

/// A hasher that buffers its input and hashes it in one call, using code that is optimised even in debug builds.
/// Hashing field by field took a quarter of the run time.
struct BufferedHasher(Vec<u8>);

impl Hasher for BufferedHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        let Digest(digest) = Digest::sha256(&self.0);
        u64::from_le_bytes(*digest.first_chunk().expect("it has 32 bytes"))
    }
}

#[derive(Clone)]
pub struct Node {
    /// Seconds since boot.
    pub now: u64,
    pub warden: Arc<Warden<Scheme>>,
    pub agents: BTreeMap<PersonaId, AgentProcess>,
    pub units: BTreeMap<SubjectName, Unit>,
    pub disk: Disk,
    /// Messages in flight to the warden.
    pub flight: Vec<(PersonaId, Message)>,
    /// Delivered votes, which can be replayed.
    pub seen: Vec<Envelope>,
    /// The newest episode of each subject, as this warden published it.
    pub published: BTreeMap<SubjectName, Envelope>,
    /// The warden's unanswered requests to read a unit's state one last time before a repair.
    pub rereads: Vec<(Attempt, SubjectName)>,
    pub pending_actions: Vec<PendingAction>,
    pub challenge: Option<(u32, Nonce)>,
    /// Challenges that agents must still answer by reading a wrapper's tick state again.
    pub looks: Vec<(PersonaId, SubjectName, Nonce)>,
    /// The number of unit starts so far.
    pub runs: u8,
    pub warden_runs: u8,
    pub left: MovesLeft,
    pub history: History,
    /// The number of moves so far. This field is left out of the state hash.
    pub made: usize,
    /// The situations that the last move reached, such as a warden state or a published fact. Tests require that certain ones
    /// occur. This field is left out of the state hash.
    pub facts: BTreeSet<String>,
    /// A hash of everything that affects future behaviour.
    pub fingerprint: u64,
}

impl Node {
    pub fn clock(&self) -> Timestamp {
        Timestamp::ZERO + self.now as u32 * S
    }

    pub fn fact(&mut self, fact: impl Into<String>) {
        self.facts.insert(fact.into());
    }

    /// Recomputes `fingerprint`. Call this at the end of every move.
    pub fn seal(&mut self) {
        let mut hasher = BufferedHasher(Vec::with_capacity(1 << 14));
        (self.now, &self.units, &self.flight, &self.rereads, &self.pending_actions).hash(&mut hasher);
        (self.challenge, &self.looks, self.runs, self.warden_runs, self.left, &self.history).hash(&mut hasher);
        self.warden.hash_future(&mut hasher);
        for (persona, agent) in &self.agents {
            persona.hash(&mut hasher);
            agent.hash(&mut hasher);
        }
        self.seen.iter().for_each(|envelope| envelope.payload.hash(&mut hasher));
        self.disk.durable.len().hash(&mut hasher);
        for record in &self.disk.loose {
            // Identify an unsynced record only by its position, kind (the first byte) and size. The journal's hash
            // chain is left out of the fingerprint.
            (record.seq, record.encoded.first(), record.encoded.len()).hash(&mut hasher);
        }
        self.fingerprint = hasher.finish();
    }

    /// Keeps only the fields that the checked properties read, for a state at the search's depth limit. Most states are
    /// at that limit, and storing them in full would exhaust memory.
    pub fn last(mut self, before: &Self) -> Self {
        let mut history = History::default();
        history.violation = self.history.violation.take();
        Self {
            warden: before.warden.clone(),
            agents: BTreeMap::new(),
            units: BTreeMap::new(),
            disk: Disk::default(),
            flight: Vec::new(),
            seen: Vec::new(),
            published: BTreeMap::new(),
            history,
            ..self
        }
    }

    fn new_run(&mut self) -> (Incarnation, u32) {
        self.runs += 1;
        (Incarnation { boot: BOOT, invocation: InvocationId([self.runs; 16]) }, 100 + u32::from(self.runs))
    }

    /// Starts a unit with a new invocation. The warden and the agents see the change in later moves.
    pub fn start(&mut self, subject: &SubjectName, run_health: RunHealth) {
        let (incarnation, pid) = self.new_run();
        let now = self.clock();
        let before = self.units.get(subject).cloned();

        let state = UnitState {
            activity: Activity::Active,
            main_pid: Some(pid),
            active_since: Some(now),
            began_at: Some(now),
            ..UnitState::never_started(incarnation)
        };
        let ticks = TickState { interval: S, ..TickState::default() };
        let unit = Unit { state, silent: false, broken: false, ticks, warden_stale: false };
        self.units.insert(subject.clone(), unit);
        self.history.new_run_started(subject);

        if let (RunHealth::SameFault, Some(before)) = (run_health, before) {
            let class = if !before.state.is_running() {
                FaultClass::Crash
            } else if before.silent {
                FaultClass::Hang
            } else {
                FaultClass::Broken
            };
            self.harm(subject, class);
        }
        self.changed(subject);
    }

    pub fn harm(&mut self, subject: &SubjectName, class: FaultClass) {
        let now = self.clock();
        let Some(unit) = self.units.get_mut(subject) else { return };
        match class {
            FaultClass::Crash => {
                unit.state.activity = Activity::Failed;
                unit.state.last_exit = LastExit::Signal(9);
                unit.state.main_pid = None;
                unit.state.active_since = None;
            }
            FaultClass::Hang => unit.silent = true,
            _ => {
                unit.broken = true;
                end_tick(&mut unit.ticks, now, Some(FaultClass::Broken));
            }
        }
        let run = unit.state.incarnation;
        self.history.harmed(subject, run, class);
        if class == FaultClass::Crash {
            self.changed(subject);
        }
    }

    pub fn mend(&mut self, subject: &SubjectName) {
        let now = self.clock();
        let Some(unit) = self.units.get_mut(subject) else { return };
        unit.silent = false;
        if std::mem::take(&mut unit.broken) {
            end_tick(&mut unit.ticks, now, None);
        }
    }

    pub fn stop(&mut self, subject: &SubjectName) {
        if let Some(Unit { state, .. }) = self.units.get_mut(subject) {
            state.activity = Activity::Inactive;
            state.last_exit = LastExit::Code(0);
            state.main_pid = None;
            state.active_since = None;
            state.stop_requested = true;
        }
        self.changed(subject);
    }

    /// Whether the unit can get this fault now.
    pub fn can_fail(&self, scope: &Scope, subject: &SubjectName, class: FaultClass) -> bool {
        let unit = &self.units[subject];
        let wrapper = matches!(scope.kind(subject), SubjectKind::Wrapper(_));
        let crash = class == FaultClass::Crash;
        let well = unit.state.is_running() && (crash || (!unit.silent && !unit.broken));
        scope.classes.contains(&class) && well && (wrapper || crash)
    }

    fn changed(&mut self, subject: &SubjectName) {
        if let Some(unit) = self.units.get_mut(subject) {
            unit.warden_stale = true;
        }
        for agent in self.agents.values_mut().filter(|agent| agent.is_honest()) {
            agent.stale.insert(subject.clone());
        }
    }

    /// Simulates one second of ticks: a newly started wrapper finishes its first tick, and a broken wrapper fails one
    /// more.
    pub fn work(&mut self) {
        let now = self.clock();
        for unit in self.units.values_mut().filter(|unit| unit.state.is_running() && !unit.silent) {
            if unit.ticks.last.is_none() || unit.broken {
                let fault = unit.broken.then_some(FaultClass::Broken);
                end_tick(&mut unit.ticks, now, fault);
            }
        }
    }
}

fn end_tick(ticks: &mut TickState, now: Timestamp, fault: Option<FaultClass>) {
    ticks.begun += 1;
    ticks.broken_in_a_row = if fault.is_some() { (ticks.broken_in_a_row + 1).min(3) } else { 0 };
    ticks.last_good_at = if fault.is_none() { Some(now) } else { ticks.last_good_at };
    ticks.last = Some(TickEnd {
        number: ticks.begun,
        began_at: now,
        duration: Duration::ZERO,
        exit_code: Some(i32::from(fault.is_some())),
        signal: None,
        fault,
        reason: if fault.is_some() { Reason::TickFailed } else { Reason::TickOk },
        resume_at: None,
    });
}

impl Hash for Node {
    fn hash<H: Hasher>(&self, into: &mut H) {
        self.fingerprint.hash(into);
    }
}

impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "second {}: {:?} {:?}", self.now, self.facts, self.history.violation)
    }
}
