//! The warden's released inputs and effects. The released `Warden` also pages, so it is in the alerter's `compat`.

use super::policy::{Action, Policy, current_policy};
use crate::protocol::codec::StatementCodec;
use crate::protocol::cpu::CpuReading;
use crate::protocol::evidence::{FaultClass, UnitState};
use crate::protocol::record::{OperatorOrder, Record};
use crate::protocol::rejection::Rejection;
use crate::protocol::roster::Roster;
use crate::protocol::signing::SigningKey;
use crate::protocol::statement::{ActionKind, ActionOutcome, Envelope, EquivocationProof, JournalHead, StateName};
use crate::protocol::types::{
    BootId, Digest, EpisodeId, Incarnation, Nonce, PersonaId, SessionIncarnation, SubjectName,
};
use crate::protocol::warden::{self as current, ActionError, Attempt, PeerFacts, RecoveredJournal, ReplyTo};
use crate::protocol::why::StateReason;
use std::sync::Arc;
use std::time::Duration;

/// Everything needed to start a warden.
pub struct WardenConfig<C: StatementCodec> {
    pub key: SigningKey,
    pub roster: Arc<Roster>,
    pub policy: Arc<Policy>,
    pub boot: BootId,
    pub codec: C,
    pub entropy: [u8; 32],
    pub recovered: RecoveredJournal,
}

pub fn current_config<C: StatementCodec>(config: WardenConfig<C>) -> current::WardenConfig<C> {
    current::WardenConfig {
        key: config.key,
        roster: config.roster,
        policy: current_policy(&config.policy),
        boot: config.boot,
        codec: config.codec,
        entropy: config.entropy,
        recovered: config.recovered,
        options: current::WardenOptions::default(),
    }
}

/// An input to `Warden::step`.
#[derive(Clone, Debug)]
pub enum WardenInput {
    Synced(JournalHead),
    UnitChanged { subject: SubjectName, state: Option<UnitState> },
    NonceWanted { peer: PeerFacts, reply: ReplyTo },
    SessionWanted { peer: PeerFacts, request: Envelope, reply: ReplyTo },
    Submitted(Envelope),
    ProofSubmitted(EquivocationProof),
    ReceiptShown(Envelope),
    ChallengeLeft { pid: u32, nonce: Nonce },
    ChallengeAnswered { pid: u32, nonce: Nonce },
    CpuRead { nonce: Nonce, reading: Option<CpuReading> },
    Reread { attempt: Attempt, state: Option<UnitState> },
    Acted { attempt: Attempt, result: Result<(), ActionError>, output: String },
    Ordered { uid: u32, order: OperatorOrder, reason: String, reply: ReplyTo },
    Resumed,
    SystemStopping(bool),
    Timer,
}

impl From<WardenInput> for current::WardenInput {
    fn from(it: WardenInput) -> Self {
        match it {
            WardenInput::Synced(value) => Self::Synced(value),
            WardenInput::UnitChanged { subject, state } => Self::UnitChanged { subject, state },
            WardenInput::NonceWanted { peer, reply } => Self::NonceWanted { peer, reply },
            WardenInput::SessionWanted { peer, request, reply } => Self::SessionWanted { peer, request, reply },
            WardenInput::Submitted(value) => Self::StatementSubmitted(value),
            WardenInput::ProofSubmitted(value) => Self::ProofSubmitted(value),
            WardenInput::ReceiptShown(value) => Self::SavedReceiptSubmitted(value),
            WardenInput::ChallengeLeft { pid, nonce } => Self::ChallengeSent { pid, nonce },
            WardenInput::ChallengeAnswered { pid, nonce } => Self::ChallengeAnswered { pid, nonce },
            WardenInput::CpuRead { nonce, reading } => Self::CpuRead { nonce, reading },
            WardenInput::Reread { attempt, state } => Self::Reread { attempt, state },
            WardenInput::Acted { attempt, result, output } => Self::Acted { attempt, result, output },
            WardenInput::Ordered { uid, order, reason, reply } => Self::Ordered { uid, order, reason, reply },
            WardenInput::Resumed => Self::Resumed,
            WardenInput::SystemStopping(value) => Self::SystemStopping(value),
            WardenInput::Timer => Self::Timer,
        }
    }
}

/// An alert for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The reason for the page, from a fixed set of names. Also used as a metric label.
    pub cause: &'static str,
    /// `None` means the whole node.
    pub subject: Option<SubjectName>,
    pub text: String,
}

/// Work that the warden asks its daemon to do.
#[derive(Debug, PartialEq)]
pub enum WardenEffect {
    Append { seq: u64, previous: Digest, record: Record },
    Publish { subject: SubjectName, episode: Envelope },
    PublishReceipt(Envelope),
    Show(Envelope),
    Reply { to: ReplyTo, answer: Answer },
    Challenge { pid: u32, nonce: Nonce },
    ReadCpu { pid: u32, nonce: Nonce, hear_out: bool },
    Reread { attempt: Attempt, subject: SubjectName },
    Act(ActionPermit),
    Page(Page),
    Event(WardenEvent),
}

impl From<current::WardenEffect> for WardenEffect {
    fn from(it: current::WardenEffect) -> Self {
        match it {
            // The released configuration has only hard caps, whose records have no extension.
            current::WardenEffect::Append { seq, previous, record, .. } => Self::Append { seq, previous, record },
            current::WardenEffect::Publish { subject, episode } => Self::Publish { subject, episode },
            current::WardenEffect::PublishReceipt(value) => Self::PublishReceipt(value),
            current::WardenEffect::ForwardStatement(value) => Self::Show(value),
            current::WardenEffect::Reply { to, answer } => Self::Reply { to, answer: answer.into() },
            current::WardenEffect::Challenge { pid, nonce } => Self::Challenge { pid, nonce },
            current::WardenEffect::ReadCpu { pid, nonce, hear_out } => Self::ReadCpu { pid, nonce, hear_out },
            current::WardenEffect::Reread { attempt, subject } => Self::Reread { attempt, subject },
            current::WardenEffect::Act(permit) => Self::Act(permit.into()),
            current::WardenEffect::Event(value) => Self::Event(value.into()),
        }
    }
}

/// Facts for logs and metrics.
#[derive(Clone, Debug, PartialEq)]
pub enum WardenEvent {
    StateChanged { subject: SubjectName, from: StateName, to: StateName, episode: EpisodeId, reason: &'static str },
    Rejected { reason: Rejection, persona: Option<PersonaId> },
    VoteCounted { subject: SubjectName, persona: PersonaId, kind: &'static str },
    SessionOpened { persona: PersonaId, incarnation: SessionIncarnation },
    Refused { subject: SubjectName, reason: &'static str },
    Repaired { subject: SubjectName, action: ActionKind, outcome: ActionOutcome, took: Duration, detection: Duration },
    Equivocated { persona: PersonaId },
}

impl From<current::WardenEvent> for WardenEvent {
    fn from(it: current::WardenEvent) -> Self {
        use current::WardenEvent as Current;
        match it {
            Current::StateChanged { subject, from, to, episode, reason } => {
                Self::StateChanged { subject, from, to, episode, reason: reason.as_str() }
            }
            Current::Rejected { reason, persona } => Self::Rejected { reason, persona },
            Current::VoteCounted { subject, persona, kind } => Self::VoteCounted { subject, persona, kind },
            Current::SessionOpened { persona, incarnation } => Self::SessionOpened { persona, incarnation },
            Current::Refused { subject, reason } => Self::Refused { subject, reason },
            Current::Repaired { subject, action, outcome, took, detection } => {
                Self::Repaired { subject, action, outcome, took, detection }
            }
            Current::Equivocated { persona } => Self::Equivocated { persona },
        }
    }
}

/// A reason that no warden gives becomes [`StateReason::Started`], so read its text from the released event.
pub fn current_event(released: &WardenEvent) -> current::WardenEvent {
    use current::WardenEvent as Current;
    match released.clone() {
        WardenEvent::StateChanged { subject, from, to, episode, reason } => {
            let reason = StateReason::from_word(reason).unwrap_or(StateReason::Started);
            Current::StateChanged { subject, from, to, episode, reason }
        }
        WardenEvent::Rejected { reason, persona } => Current::Rejected { reason, persona },
        WardenEvent::VoteCounted { subject, persona, kind } => Current::VoteCounted { subject, persona, kind },
        WardenEvent::SessionOpened { persona, incarnation } => Current::SessionOpened { persona, incarnation },
        WardenEvent::Refused { subject, reason } => Current::Refused { subject, reason },
        WardenEvent::Repaired { subject, action, outcome, took, detection } => {
            Current::Repaired { subject, action, outcome, took, detection }
        }
        WardenEvent::Equivocated { persona } => Current::Equivocated { persona },
    }
}

/// The warden's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Nonce(Nonce),
    Session(Envelope),
    Done(String),
    Refused { reason: &'static str, text: String },
}

impl From<current::WardenAnswer> for Answer {
    fn from(it: current::WardenAnswer) -> Self {
        match it {
            current::WardenAnswer::Nonce(value) => Self::Nonce(value),
            current::WardenAnswer::Session(value) => Self::Session(value),
            current::WardenAnswer::Done(value) => Self::Done(value),
            current::WardenAnswer::Refused { reason, text } => Self::Refused { reason, text },
            // No released input gets these answers.
            current::WardenAnswer::Accepted { .. } | current::WardenAnswer::Gate(_) => Self::Done(String::new()),
        }
    }
}

/// Authorises one action. Only the warden can create a permit.
#[derive(Debug, PartialEq, Eq)]
pub struct ActionPermit {
    current: current::ActionPermit,
    action: Action,
}

impl ActionPermit {
    pub fn attempt(&self) -> Attempt {
        self.current.attempt()
    }

    pub fn subject(&self) -> &SubjectName {
        self.current.subject()
    }

    pub fn unit(&self) -> &str {
        self.current.unit()
    }

    pub fn incarnation(&self) -> Incarnation {
        self.current.incarnation()
    }

    pub fn class(&self) -> FaultClass {
        self.current.class()
    }

    pub fn action(&self) -> &Action {
        &self.action
    }
}

impl From<current::ActionPermit> for ActionPermit {
    fn from(current: current::ActionPermit) -> Self {
        Self { action: current.action().clone().into(), current }
    }
}

impl From<ActionPermit> for current::ActionPermit {
    fn from(released: ActionPermit) -> Self {
        released.current
    }
}

pub fn current_permit(released: &ActionPermit) -> &current::ActionPermit {
    &released.current
}
