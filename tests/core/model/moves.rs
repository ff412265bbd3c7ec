//! The events (moves) that take the model checker from one state to the next.

use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::types::{PersonaId, SubjectName};

/// One atomic event in the model, such as a fault, a message delivery, a disk sync or a second passing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Move {
    /// A healthy unit gets a fault, or a faulty running unit crashes.
    Harm(SubjectName, FaultClass),
    /// A hang or a tick failure ends by itself, without a restart.
    Mend(SubjectName),
    /// Something other than the warden restarts a unit. The fault may or may not persist.
    Rerun(SubjectName, RunHealth),
    /// A unit's new state reaches the warden.
    WardenSees(SubjectName),
    /// A unit's new state reaches an agent.
    GuardSees(PersonaId, SubjectName),
    /// An agent reads its pending messages from the warden.
    GuardHears(PersonaId),
    /// An agent reads a wrapper's tick state again, to answer the warden's challenge.
    GuardLooks(PersonaId, SubjectName),
    /// Delivers the in-flight message with this index to the warden. Message loss is modelled by never choosing this
    /// move.
    Deliver(usize),
    /// A statement that was delivered before is delivered again.
    Replay(usize),
    /// A faulty agent sends a statement.
    Lie(PersonaId, Lie),
    Sync,
    /// systemd answers the warden's final check of a unit's state before a repair.
    Reread(SubjectName),
    /// The warden's final check before a repair fails to read the unit's state.
    Unseen(SubjectName),
    /// systemd handles the requested action.
    Act(SubjectName, ActionResult),
    /// The accused process answers the warden's challenge.
    Answer,
    /// The operator gives a command.
    Order(Order),
    /// The warden crashes and restarts. The value is how many of its unsynced journal records survive the crash.
    WardenDies(usize),
    /// The warden restarts on an older journal, which lacks the last synced record.
    RollBack,
    /// An agent restarts with a new session.
    GuardDies(PersonaId),
    /// An agent connects to a warden that has started.
    Connect(PersonaId),
    /// Delivers all pending unit states and messages in order, but does not sync the journal or run actions. The search
    /// never picks this move; tests use it to set up starting points.
    Spread,
    /// A second passes; nothing is delivered.
    Tick,
    /// All pending work completes in order, and the clock advances by one second.
    Calm,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum RunHealth {
    Well,
    SameFault,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ActionResult {
    /// The unit restarts, and systemd reports success.
    Done,
    /// The unit restarts, but has the same fault again.
    InVain,
    /// The action is refused.
    Untouched,
    /// The unit restarts, but systemd's reply is lost.
    Unanswered,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Order {
    Hold(SubjectName),
    Release(SubjectName),
    Approve(SubjectName),
    Readmit(PersonaId),
    /// `systemctl stop`, which bypasses the warden.
    Stop(SubjectName),
}

/// A statement that a faulty agent can send. There is no variant for silence, because the agent can simply send
/// nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Lie {
    /// An APPROVE vote for a real or invented fault. The vote also answers any open challenge.
    Approve(SubjectName, FaultClass),
    /// Withdraws the agent's vote.
    Withdraw(SubjectName, FaultClass),
    /// A heartbeat that reports one subject DOWN and the others UP.
    Accuse(SubjectName, FaultClass),
    /// A heartbeat that reports every subject UP.
    Deny,
    /// Two statements with the same sequence number.
    Twice(SubjectName, FaultClass),
    /// Like `Twice`, but one statement goes to the warden and the other to this peer.
    Apart(PersonaId, SubjectName, FaultClass),
    /// An APPROVE vote with one wrong field, which the `Binding` selects.
    Forge(SubjectName, FaultClass, Binding),
}

/// Selects which field of a forged vote is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Binding {
    Round,
    Nonce,
    Rung,
    Incarnation,
    /// The observation time is an hour in the future.
    Future,
    /// The observation is older than `vote_ttl`.
    Past,
    /// The vote names another persona as its author.
    Author,
    /// The verdict attached to the vote says UP.
    Attestation,
    /// The verdict inside the vote names a different fault class than the vote itself.
    Class,
    /// The vote's set epoch (a counter of persona repairs) is ahead of the warden's.
    Epoch,
}

impl Binding {
    pub const ALL: [Self; 10] = [
        Self::Round,
        Self::Nonce,
        Self::Rung,
        Self::Incarnation,
        Self::Future,
        Self::Past,
        Self::Author,
        Self::Attestation,
        Self::Class,
        Self::Epoch,
    ];
}
