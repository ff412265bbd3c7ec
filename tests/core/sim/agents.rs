//! Simulated agent and warden processes: the state that the real daemons keep around the state machines.

use crate::actors::Liar;
use crate::network::End;
use crate::probes::Probe;
use std::collections::{BTreeMap, VecDeque};
use testkit::protocol::signatures::Scheme;
use zeta_bft_core::protocol::agent::{Agent, AgentInput};
use zeta_bft_core::protocol::evidence::TickState;
use zeta_bft_core::protocol::statement::Envelope;
use zeta_bft_core::protocol::types::{Nonce, PersonaId, PublicKey, SubjectName, Timestamp};
use zeta_bft_core::protocol::warden::{Warden, WardenInput};

/// The code that an agent process runs.
pub enum Role {
    Correct(Box<Agent<Scheme>>),
    Liar(Box<Liar>),
}

/// One agent process, from its start to its exit.
pub struct AgentProcess {
    pub pid: u32,
    pub role: Role,
    /// Inputs that wait while the process is stopped.
    pub backlog: VecDeque<AgentInput>,
    pub timer: Timer,
    pub has_session: bool,
    /// Whether the last session request was refused. If so, the agent retries on the same connection.
    pub refused: bool,
    /// A faulty agent's own session, kept to send to peers that connect later.
    pub own: Option<Envelope>,
    /// When this agent last wrote its liveness file (its pulse), and the pids of the peers whose files it read at that
    /// time.
    pub pulse: Option<(Timestamp, Vec<u32>)>,
    /// Lets an idle agent ping an unchanged wrapper only once per polling round. For each wrapper, holds the end of the
    /// round in which it was last pinged, and its pid and tick state at that time.
    pub pinged: BTreeMap<SubjectName, (Timestamp, u32, TickState)>,
    pub probes: BTreeMap<SubjectName, Probe>,
}

/// The wake-up timer of a simulated process. Each process has only one.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timer {
    pub seq: u64,
    pub due: Option<u64>,
    /// How many timer events in a row ended with a deadline that had already passed.
    stuck: u32,
}

impl Timer {
    /// Sets the deadline. For a new deadline, returns the `(due, seq)` of a timer event that the caller must schedule.
    /// Raising `seq` cancels any earlier event.
    pub fn arm(&mut self, due: Option<u64>) -> Option<(u64, u64)> {
        if due == self.due {
            return None;
        }
        self.due = due;
        self.seq += 1;
        due.map(|due| (due, self.seq))
    }

    /// Cancels the pending event.
    pub fn void(&mut self) {
        *self = Self { seq: self.seq + 1, ..Self::default() };
    }

    /// Detects a busy loop: returns true once more than 50 timer events in a row have ended with a deadline that had
    /// already passed. Call this after each timer event.
    pub fn is_stuck(&mut self, now: u64) -> bool {
        self.stuck = if self.due.is_some_and(|due| due <= now) { self.stuck + 1 } else { 0 };
        self.stuck > 50
    }
}

impl AgentProcess {
    pub fn new(pid: u32, role: Role) -> Self {
        Self {
            pid,
            role,
            backlog: VecDeque::new(),
            timer: Timer::default(),
            has_session: false,
            refused: false,
            own: None,
            pulse: None,
            pinged: BTreeMap::new(),
            probes: BTreeMap::new(),
        }
    }

    /// Answers a peer's request for a statement. A faulty agent never answers.
    pub fn fetch(&self, author: &PersonaId, key: &PublicKey, seq: u64) -> Option<(Envelope, Envelope)> {
        match &self.role {
            Role::Correct(machine) => machine.stored_statement(author, key, seq),
            Role::Liar(_) => None,
        }
    }
}

/// One warden process, from its start to its exit.
pub struct WardenProcess {
    pub run: u32,
    pub warden: Warden<Scheme>,
    pub frozen: bool,
    pub backlog: VecDeque<(Option<Via>, WardenInput)>,
    /// The challenges that could not be sent because the warden's process was suspended, each with its target's pid.
    pub unsent: Vec<(u32, Nonce)>,
    pub timer: Timer,
    /// The newest episode of each subject, for agents that connect later.
    pub published: BTreeMap<SubjectName, Envelope>,
}

/// The connection on which a message was sent.
#[derive(Clone, Copy, Debug)]
pub struct Via {
    pub from: End,
    pub to: End,
    pub epoch: u32,
}
