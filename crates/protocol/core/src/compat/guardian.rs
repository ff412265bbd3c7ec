//! The agent's state machine, with its released inputs and methods.

use super::policy::{Policy, current_policy};
use crate::protocol::agent::{self as current, AgentEffect};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{ServiceReading, TickState, UnitState};
use crate::protocol::roster::Roster;
use crate::protocol::signing::SigningKey;
use crate::protocol::statement::{Envelope, EquivocationProof, Head};
use crate::protocol::types::{BootId, Nonce, PersonaId, PublicKey, SubjectName, Timestamp};
use crate::protocol::view::AgentView;
use std::hash::Hasher;
use std::sync::Arc;
use std::time::Duration;

/// An agent's state machine. It does no I/O.
pub struct Guardian<C: StatementCodec>(current::Agent<C>);

impl<C: StatementCodec> Guardian<C> {
    pub fn new(config: GuardianConfig<C>) -> Self {
        Self(current::Agent::new(current::AgentConfig {
            persona: config.persona,
            persona_key: config.persona_key,
            session_key: config.session_key,
            roster: config.roster,
            policy: current_policy(&config.policy),
            boot: config.boot,
            codec: config.codec,
            last_receipt: config.last_receipt,
        }))
    }

    pub fn step(&mut self, now: Timestamp, input: GuardianInput) -> Vec<AgentEffect> {
        self.0.step(now, input.into())
    }

    pub fn require_probe(&mut self, subject: &SubjectName, max_age: Duration) {
        // This input does not read the time.
        self.0.step(Timestamp::ZERO, current::AgentInput::ProbeRequired { subject: subject.clone(), max_age });
    }

    pub fn set_pulse_is_read(&mut self, now: Timestamp, is_read: bool) {
        self.0.step(now, current::AgentInput::OwnPulseIsRead(is_read));
    }

    pub fn take_pulse(&mut self, now: Timestamp, peer: &PersonaId, at: Timestamp) -> bool {
        self.0.step(now, current::AgentInput::PulseRead { peer: peer.clone(), at });
        self.0.accepts_pulse(now, peer, at)
    }

    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.0.next_deadline()
    }

    pub fn view(&self) -> AgentView {
        self.0.view()
    }

    pub fn newest_heads(&self) -> Vec<Head> {
        self.0.newest_heads()
    }

    pub fn compare_heads(&self, peer: &PersonaId, heads: &[Head]) -> Vec<AgentEffect> {
        self.0.compare_heads(peer, heads)
    }

    pub fn held(&self, author: &PersonaId, key: &PublicKey, seq: u64) -> Option<(Envelope, Envelope)> {
        self.0.stored_statement(author, key, seq)
    }

    pub fn is_idle(&self, now: Timestamp) -> bool {
        self.0.is_idle(now)
    }

    pub fn idle_round(&self) -> Duration {
        self.0.idle_round()
    }

    #[must_use]
    pub fn fork(&self) -> Self {
        Self(self.0.fork())
    }

    pub fn hash_future(&self, hasher: &mut impl Hasher) {
        self.0.hash_future(hasher);
    }
}

/// The fixed inputs of a `Guardian`.
pub struct GuardianConfig<C: StatementCodec> {
    pub persona: PersonaId,
    pub persona_key: SigningKey,
    pub session_key: SigningKey,
    pub roster: Arc<Roster>,
    pub policy: Arc<Policy>,
    pub boot: BootId,
    pub codec: C,
    pub last_receipt: Option<Envelope>,
}

/// An event for `Guardian::step`.
#[derive(Clone, Debug)]
pub enum GuardianInput {
    WardenConnected { nonce: Nonce },
    WardenLost,
    SessionOpened(Envelope),
    FromWarden(Envelope),
    FromPeer { from: PersonaId, envelope: Envelope },
    ProofFromPeer(EquivocationProof),
    PeerConnected(PersonaId),
    PeerLost(PersonaId),
    Fetched { session: Envelope, statement: Envelope },
    UnitChanged { subject: SubjectName, state: Option<UnitState> },
    PingSent { subject: SubjectName },
    PingAnswered { subject: SubjectName, pid: u32, round_trip: Duration },
    TicksRead { subject: SubjectName, pid: u32, ticks: TickState, challenge: Option<Nonce> },
    ServiceRead { subject: SubjectName, reading: ServiceReading, challenge: Option<Nonce> },
    TimerLate(Duration),
    Resumed,
    Timer,
}

impl From<GuardianInput> for current::AgentInput {
    fn from(it: GuardianInput) -> Self {
        match it {
            GuardianInput::WardenConnected { nonce } => Self::WardenConnected { nonce },
            GuardianInput::WardenLost => Self::WardenLost,
            GuardianInput::SessionOpened(value) => Self::SessionOpened(value),
            GuardianInput::FromWarden(value) => Self::FromWarden(value),
            GuardianInput::FromPeer { from, envelope } => Self::FromPeer { from, envelope },
            GuardianInput::ProofFromPeer(value) => Self::ProofFromPeer(value),
            GuardianInput::PeerConnected(value) => Self::PeerConnected(value),
            GuardianInput::PeerLost(value) => Self::PeerLost(value),
            GuardianInput::Fetched { session, statement } => Self::Fetched { session, statement },
            GuardianInput::UnitChanged { subject, state } => Self::UnitChanged { subject, state },
            GuardianInput::PingSent { subject } => Self::PingSent { subject },
            GuardianInput::PingAnswered { subject, pid, round_trip } => Self::PingAnswered { subject, pid, round_trip },
            GuardianInput::TicksRead { subject, pid, ticks, challenge } => {
                Self::TicksRead { subject, pid, ticks, challenge }
            }
            GuardianInput::ServiceRead { subject, reading, challenge } => {
                Self::ServiceRead { subject, reading, challenge }
            }
            GuardianInput::TimerLate(value) => Self::TimerLate(value),
            GuardianInput::Resumed => Self::Resumed,
            GuardianInput::Timer => Self::Timer,
        }
    }
}
