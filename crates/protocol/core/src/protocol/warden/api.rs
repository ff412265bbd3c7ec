//! The warden's configuration and inputs.

use super::gate::{FleetHold, FleetOptions, FleetReport};
use crate::protocol::codec::StatementCodec;
use crate::protocol::cpu::CpuReading;
use crate::protocol::episode::Attempt;
use crate::protocol::evidence::{UnitContext, UnitState};
use crate::protocol::kernel::{ActionError, PeerFacts, RecoveredJournal, ReplyTo};
use crate::protocol::policy::Policy;
use crate::protocol::record::OperatorOrder;
use crate::protocol::roster::Roster;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::ballot::BallotReport;
use crate::protocol::runbook::entry::RunbookOrder;
use crate::protocol::signing::SigningKey;
use crate::protocol::statement::{Envelope, EquivocationProof, JournalHead};
use crate::protocol::types::{BootId, Nonce, SubjectName};
use std::sync::Arc;

/// Everything needed to start a warden.
pub struct WardenConfig<C: StatementCodec> {
    /// Signs sessions, episodes and receipts.
    pub key: SigningKey,
    pub roster: Arc<Roster>,
    pub policy: Arc<Policy>,
    pub boot: BootId,
    /// Encodes and decodes statements.
    pub codec: C,
    /// Secret random seed for nonces. Never used for keys.
    pub entropy: [u8; 32],
    pub recovered: RecoveredJournal,
    pub options: WardenOptions,
}

/// The settings that are not part of the [`Policy`].
#[derive(Clone, Debug, Default)]
pub struct WardenOptions {
    pub runbooks: Vec<Runbook>,
    /// Makes untrusted text safe to include in a receipt or a fact. Without it, such text is only escaped.
    pub quote_untrusted: Option<fn(&str) -> String>,
    /// Makes repairs of a running k3s wait for a fleet slot.
    pub fleet: Option<FleetOptions>,
}

/// An input to [`super::Warden::step`].
#[derive(Clone, Debug)]
pub enum WardenInput {
    /// All journal records up to this position are on disk.
    Synced(JournalHead),
    /// systemd reported a unit's state.
    UnitChanged {
        subject: SubjectName,
        /// `None` if the state cannot be read.
        state: Option<UnitState>,
    },
    /// Further facts about a unit, such as its dependencies. They belong to the [`Self::UnitChanged`] that follows.
    UnitContextRead { subject: SubjectName, context: UnitContext },
    /// An agent asks for a nonce to sign in its session request.
    NonceWanted { peer: PeerFacts, reply: ReplyTo },
    /// An agent asks for a session.
    SessionWanted { peer: PeerFacts, request: Envelope, reply: ReplyTo },
    /// Root's records show that these personas are paused, and no others.
    PausesRead(std::collections::BTreeSet<SubjectName>),
    /// All that the agents have submitted since the last such input. The warden proposes only after the last of them, so
    /// the further behind it is, the less time each one takes.
    Submissions(Vec<WardenInput>),
    /// An agent submitted a heartbeat or a vote.
    StatementSubmitted(Envelope),
    /// A proof of equivocation.
    ProofSubmitted(EquivocationProof),
    /// An agent sent back a receipt that it had saved. The warden uses it to detect that its journal was rolled back.
    SavedReceiptSubmitted(Envelope),
    /// The daemon has just sent the challenge to the process that is reported as hung.
    ChallengeSent { pid: u32, nonce: Nonce },
    /// A challenge was answered. `pid` is from the connection's peer credentials.
    ChallengeAnswered { pid: u32, nonce: Nonce },
    /// The challenged process could not answer, because the daemon refused its connection. The daemon sends this in
    /// place of the challenge's last [`Self::CpuRead`].
    ChallengeUnanswerable { nonce: Nonce },
    /// The kernel's CPU scheduling statistics for a process that the warden challenged.
    CpuRead {
        /// Identifies the challenge.
        nonce: Nonce,
        /// `None` if the statistics cannot be read.
        reading: Option<CpuReading>,
    },
    /// A unit's state, read from systemd for the final check before an action.
    Reread {
        attempt: Attempt,
        /// `None` if the state cannot be read.
        state: Option<UnitState>,
    },
    /// The executor finished an action.
    Acted {
        attempt: Attempt,
        result: Result<(), ActionError>,
        /// The output of a `run` step.
        output: String,
    },
    /// An action may or may not have run. It is not repeated; the subject's health decides what follows.
    ResultLost { attempt: Attempt, why: String },
    /// An executor that was stopped is back.
    ExecutorReturned,
    /// An agent's vote on runbooks. `pid` is from the connection's peer credentials.
    BallotCast { pid: u32, report: Box<BallotReport>, reply: ReplyTo },
    /// The operator asks to run or undo a runbook. With `dry_run`, the order is only checked.
    RunbookOrdered { order: RunbookOrder, dry_run: bool, reply: ReplyTo },
    /// The fleet process has reported, and waits for [`super::WardenAnswer::Gate`].
    FleetReported { report: FleetReport, reply: ReplyTo },
    /// The fleet-wide hold that is now in force, if any.
    FleetHoldSet { hold: Option<FleetHold>, reply: ReplyTo },
    /// The operator lets the waiting k3s repair run without a fleet slot.
    SlotOverridden { uid: u32, reason: String, reply: ReplyTo },
    /// A command arrived on the operator socket.
    Ordered {
        /// The caller's user ID, from the kernel's peer credentials.
        uid: u32,
        order: OperatorOrder,
        /// The operator's `--reason`.
        reason: String,
        reply: ReplyTo,
    },
    /// The node resumed from suspend.
    Resumed,
    /// Whether the system is shutting down. No new repair starts while it is.
    SystemStopping(bool),
    /// The time from [`super::Warden::next_deadline`] was reached.
    Timer,
}

impl WardenInput {
    /// Whether the warden only stores this input, and acts on it with the next one, such as a [`Self::Timer`].
    pub const fn is_only_stored(&self) -> bool {
        matches!(self, Self::BallotCast { .. } | Self::UnitContextRead { .. })
    }
}
