//! The safety kernel: the only code that counts votes, charges budgets, writes journal records and makes permits.
//!
//! The rest of the warden only *proposes*: it picks a step or a runbook, and says when. The kernel authorises or
//! refuses. A bug in a proposer may pick a poor step or none, but cannot break the rules below. Their numbers are those
//! of docs/protocol.md.
//!
//! # Rules
//!
//! * Upon a statement: count it only from the newest session of an agent that is not quarantined, and that has the
//!   warden's roster and policy ([`sessions`], [`statements`]). Keep each voter's latest vote ([`vote_keeper`]).
//! * Upon a proposed step ([`steps`]) or runbook ([`transactions`]), refuse unless:
//!   * the journal is usable, and the node is in act mode and not shutting down (**S10**);
//!   * q eligible vendors have fresh votes for this round, step and invocation, or [`ballots`] for this runbook
//!     ([`quorum`], [`counter`]; **S1**, **S4**). The operator's order replaces the ballots. An undo belongs to a step
//!     that has run;
//!   * the subject is not held, and a step that needs approval has it ([`orders`]). Only an undo that the operator
//!     ordered runs during a hold;
//!   * fewer than f repairs are under way (**S5**);
//!   * the [`budgets`] and the cool-down allow it (**S6**). An order and an undo cost nothing.
//! * Otherwise charge the budgets in the [`journal`], and then append INTENT with the votes (**S6**, **S9**).
//! * Upon INTENT reaching the disk: check the unit and the holds again (**S3**), and then make one [`ActionPermit`].
//!   It names a step of root's configuration, and nothing from a message (**S7**).
//! * Upon its result: append OUTCOME or ABORT ([`outcomes`]). A ladder step's next round begins once that is on disk,
//!   and a runbook's at once. The votes of a round therefore authorise one action (**S2**, **S9**).
//! * Upon a start: never repeat an INTENT that has no outcome (**S2**).
//! * Upon a receipt that this warden signed but the journal lacks, or one too large to read back: refuse everything
//!   (**S9**, **S10**).
//!
//! # The seal
//!
//! * The state is private. Proposers can read it through shared references, and keep their own in
//!   [`SubjectRecord::proposer`], whose type the kernel does not know.
//! * A method that takes [`TrustedInput`] passes in a fact from outside: the time, systemd, the disk, the executor, an
//!   agent or the operator. Only the warden's `inputs` module has that token.
//! * Any other method may be called at any time, with any arguments that name a configured subject or runbook. The
//!   simulator does that at random.
//! * The seal is against bugs. It does not stop code that invents an input and passes it to `Warden::step`.
//!
//! Challenges, freezes, restraints and the fleet's slots are outside the kernel. They can only withhold a proposal.
//!
//! The kernel also relies on the definitions of signed messages and their checks (`statement`, `signing`, `session`,
//! `equivocation`, `runbook::ballot`), and of a unit's state (`episode`, `crash_loop` and the policy crate).

mod ballots;
mod budgets;
mod counter;
mod effects;
mod episodes;
mod exploration;
mod journal;
pub mod ledger;
mod orders;
mod outcomes;
mod permit;
mod quorum;
mod refusal;
mod sessions;
mod statements;
mod steps;
mod subject;
mod transactions;
pub mod vote_keeper;

pub use ballots::{BallotBox, ModelChoice, RunbookProposal};
pub(crate) use budgets::RepairCost;
pub use counter::{EligibleVendors, VendorCount};
pub use effects::{FleetGateStatus, ReplyTo, WardenAnswer, WardenEffect, WardenEvent};
pub use journal::{JournalState, PlacedHold, RecoveredJournal};
pub(crate) use orders::{AppliedOrder, ReleaseProof};
pub use orders::{FleetHold, Hold, SAME_FAULT_WINDOW};
pub use outcomes::{ActionError, NextRound, StepEnd, StepEnding};
pub use permit::ActionPermit;
pub use refusal::{ProposalDenial, Refusal};
pub use sessions::{AgentRecord, PeerFacts, PeerUnit};
pub use steps::StepKind;
pub use subject::SubjectRecord;
pub use transactions::{RunbookCommandEnd, RunbookFate, RunbookStore};

use super::codec::StatementCodec;
use super::evidence::FaultClass;
use super::policy::Policy;
use super::roster::Roster;
use super::runbook::Runbook;
use super::signing::SigningKey;
use super::types::{BootId, Digest, Nonce, PersonaId, SetEpoch, SubjectName, Timestamp, WardenInstance};
use ledger::RepairLedger;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The fault classes that can be voted on, strongest evidence first.
pub const VOTABLE_CLASSES: [FaultClass; 3] = [FaultClass::Crash, FaultClass::Hang, FaultClass::Broken];

/// The right to tell the kernel what has happened outside. Only [`Kernel::start`] makes one.
#[derive(Clone, Copy, Debug)]
pub struct TrustedInput(());

/// Everything needed to start a kernel, apart from its journal.
pub struct KernelConfig<C> {
    /// Signs sessions, episodes and receipts.
    pub key: SigningKey,
    pub roster: Arc<Roster>,
    pub policy: Arc<Policy>,
    pub runbooks: Vec<Runbook>,
    pub boot: BootId,
    pub codec: C,
    /// Secret random seed for nonces. Never used for keys.
    pub entropy: [u8; 32],
}

/// A kernel that has appended its BOOT record. It publishes and authorises nothing until that is on disk.
pub struct StartedKernel<C, P> {
    pub kernel: Kernel<C, P>,
    pub trusted: TrustedInput,
    /// The runbook command that the last warden left without an outcome.
    pub interrupted_command: Option<RunbookCommandEnd>,
}

/// The state on which the safety rules rest. `P` is the state that the proposers keep for each subject.
pub struct Kernel<C, P> {
    key: Arc<SigningKey>,
    roster: Arc<Roster>,
    policy: Arc<Policy>,
    boot: BootId,
    codec: C,
    instance: WardenInstance,

    now: Timestamp,
    wall_ms: u64,
    started_at: Timestamp,
    /// The uptime, summed over all boots, at `started_at`.
    uptime_at_start: Duration,
    is_stopping: bool,

    entropy: [u8; 32],
    nonces_issued: u64,
    episodes_opened: u32,
    sessions_opened: u32,
    set_epoch: SetEpoch,

    agents: BTreeMap<PersonaId, AgentRecord>,
    /// The nonce for each process that is about to request a session.
    session_nonces: BTreeMap<u32, Nonce>,
    /// A counter that grows whenever a heartbeat changes the displayed status. It affects no decision.
    status_version: u64,

    subjects: BTreeMap<SubjectName, SubjectRecord<P>>,
    /// The daily repair count of the whole node.
    node_ledger: RepairLedger,
    /// The operator's holds. The key `None` stands for all subjects.
    holds: BTreeMap<Option<SubjectName>, Hold>,
    fleet_hold: Option<Hold>,
    runbooks: RunbookStore,
    journal: JournalState,
    /// The effects that [`Self::take_effects`] returns next.
    effects: Vec<WardenEffect>,
}

impl<C: StatementCodec, P: Clone> Kernel<C, P> {
    /// Starts from a recovered journal. Each subject gets a copy of `proposer_state`, which the kernel only stores.
    pub fn start(
        config: KernelConfig<C>,
        recovered: &RecoveredJournal,
        proposer_state: &P,
        now: Timestamp,
        wall_ms: u64,
    ) -> StartedKernel<C, P> {
        let KernelConfig { key, roster, policy, runbooks, boot, codec, entropy } = config;
        let total_uptime = recovered.ledgers.iter().map(|entry| entry.accumulated).max().unwrap_or_default();
        let mut kernel = Self {
            key: Arc::new(key),
            boot,
            codec,
            instance: WardenInstance(recovered.instance.0.saturating_add(1)),
            now,
            wall_ms,
            started_at: now,
            uptime_at_start: total_uptime,
            is_stopping: false,
            entropy,
            nonces_issued: 0,
            episodes_opened: 0,
            sessions_opened: 0,
            set_epoch: SetEpoch(0),
            agents: sessions::recover_agents(&roster, recovered),
            session_nonces: BTreeMap::new(),
            status_version: 0,
            subjects: BTreeMap::new(),
            node_ledger: budgets::recover_ledger(recovered, None, &budgets::NODE_BUDGET, total_uptime),
            holds: orders::recover_holds(recovered, now, wall_ms),
            fleet_hold: None,
            runbooks: RunbookStore::default(),
            journal: JournalState::new(recovered, total_uptime),
            effects: Vec::new(),
            roster,
            policy,
        };
        for name in kernel.policy.clone().subjects.keys() {
            let subject = kernel.recover_subject(name, recovered, proposer_state.clone());
            kernel.subjects.insert(name.clone(), subject);
        }
        kernel.recover_receipts(recovered);
        kernel.recover_retries(recovered);
        kernel.recover_runbooks(recovered);

        let mut interrupted = None;
        if kernel.journal.damage.is_none() {
            kernel.append_boot_record();
            for open in &recovered.open_intents {
                interrupted = kernel.recover_open_intent(open).or(interrupted);
            }
        }
        kernel.set_runbooks(runbooks);
        StartedKernel { kernel, trusted: TrustedInput(()), interrupted_command: interrupted }
    }
}

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Advances the kernel's clock, which never goes back. `wall_ms` is Unix time, and is used only for the length of
    /// holds and for display.
    pub(crate) fn set_time(&mut self, _: TrustedInput, now: Timestamp, wall_ms: u64) {
        self.now = self.now.max(now);
        self.wall_ms = wall_ms;
    }

    /// Records whether the system is shutting down. No repair starts while it is.
    pub(crate) fn set_stopping(&mut self, _: TrustedInput, stopping: bool) {
        self.is_stopping = stopping;
    }

    /// Discards the verdicts and the healthy time after a suspend, so that time spent suspended earns no budget. The
    /// timer of a pending journal write starts over.
    pub(crate) fn resume_after_suspend(&mut self, _: TrustedInput) {
        self.journal.unsynced_since = self.journal.unsynced_since.map(|_| self.now);
        for subject in self.subjects.values_mut() {
            subject.verdicts.clear();
            subject.ledger.inactive();
        }
    }

    /// The effects since the last call, in the order in which they must be carried out.
    pub(crate) fn take_effects(&mut self, _: TrustedInput) -> Vec<WardenEffect> {
        // The count of preventive runs must survive a restart, even if no proposer asks to save it.
        self.save_runbooks();
        std::mem::take(&mut self.effects)
    }

    /// An unpredictable nonce: SHA-256 in counter mode over the entropy given at start-up.
    pub(crate) fn next_nonce(&mut self) -> Nonce {
        self.nonces_issued += 1;
        let mut bytes = [0; 40];
        bytes[..32].copy_from_slice(&self.entropy);
        bytes[32..].copy_from_slice(&self.nonces_issued.to_be_bytes());
        Nonce::from_slice(&Digest::sha256(&bytes).0[..16]).expect("16 of 32 bytes")
    }

    pub fn now(&self) -> Timestamp {
        self.now
    }

    pub fn wall_ms(&self) -> u64 {
        self.wall_ms
    }

    /// The uptime, summed over all boots.
    pub fn total_uptime(&self) -> Duration {
        self.uptime_at_start + self.now.saturating_since(self.started_at)
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub fn instance(&self) -> WardenInstance {
        self.instance
    }

    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    pub fn codec(&self) -> &C {
        &self.codec
    }
}
