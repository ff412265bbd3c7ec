//! The runbook state that survives a restart of the warden. Every [`super::entry::RunbookEntry`] holds all of it.

use super::{Runbook, to_json};
use crate::protocol::types::SubjectName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The space that the open transactions may take in a receipt, in bytes of JSON. The first one always fits.
pub const MAX_OPEN_BYTES: usize = 8192;
/// The most that a transaction's keys, phase and failure add to its size.
const TRANSACTION_OVERHEAD: usize = 200;

/// The state of all runbooks, as the warden saves it in its journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "AnyVersionState")]
pub struct SavedRunbookState {
    /// The runbooks that must not start automatically, by name, each with the reason.
    pub marks: BTreeMap<String, RunbookMark>,
    /// The names of the runbooks whose change is still in effect and can be undone.
    pub applied: Vec<String>,
    /// The runbooks that have started and not ended, oldest first.
    pub transactions: Vec<RunbookTransaction>,
    pub preventive_runs: PreventiveRuns,
}

/// A [`SavedRunbookState`] as it is read from an entry of any version.
#[derive(Deserialize)]
struct AnyVersionState {
    marks: BTreeMap<String, RunbookMark>,
    applied: Vec<String>,
    /// Version 1 had at most one transaction.
    transaction: Option<RunbookTransaction>,
    #[serde(default)]
    transactions: Vec<RunbookTransaction>,
    #[serde(default)]
    preventive_runs: PreventiveRuns,
}

impl From<AnyVersionState> for SavedRunbookState {
    fn from(state: AnyVersionState) -> Self {
        let AnyVersionState { marks, applied, transaction, mut transactions, preventive_runs } = state;
        transactions.extend(transaction);
        Self { marks, applied, transactions, preventive_runs }
    }
}

impl SavedRunbookState {
    /// The open transaction of the runbook with this name, if it has one.
    pub fn transaction(&self, runbook: &str) -> Option<&RunbookTransaction> {
        self.transactions.iter().find(|transaction| transaction.runbook.name == runbook)
    }

    pub(crate) fn transaction_mut(&mut self, runbook: &str) -> Option<&mut RunbookTransaction> {
        self.transactions.iter_mut().find(|transaction| transaction.runbook.name == runbook)
    }

    /// The open transactions of the subject's runbooks, oldest first.
    pub(crate) fn transactions_on(
        &self,
        subject: &SubjectName,
    ) -> impl DoubleEndedIterator<Item = &RunbookTransaction> {
        self.transactions.iter().filter(move |transaction| transaction.runbook.subject == *subject)
    }

    /// The subject's open transactions that are kept or undone together, oldest first. These are all but the
    /// preventive ones.
    pub(crate) fn transaction_chain(
        &self,
        subject: &SubjectName,
    ) -> impl DoubleEndedIterator<Item = &RunbookTransaction> {
        self.transactions_on(subject).filter(|transaction| !transaction.runbook.preventive)
    }

    /// The newest transaction in the same chain as `transaction`, unless that is `transaction` itself. It must end
    /// first. A preventive runbook is in no chain.
    pub(crate) fn later_transaction_in_chain(&self, transaction: &RunbookTransaction) -> Option<&RunbookTransaction> {
        if transaction.runbook.preventive {
            return None;
        }
        let newest = self.transaction_chain(&transaction.runbook.subject).next_back();
        newest.filter(|newest| newest.runbook.name != transaction.runbook.name)
    }

    /// The transaction whose step or undo is under way. There is at most one.
    pub fn running_transaction(&self) -> Option<&RunbookTransaction> {
        self.transactions
            .iter()
            .find(|transaction| matches!(transaction.phase, TransactionPhase::Running | TransactionPhase::Undoing))
    }

    /// Whether a receipt has space for one more transaction, of `runbook`. `watched` are the subjects that the
    /// transaction would list as healthy before it.
    pub fn has_space_for<'a>(&self, runbook: &Runbook, watched: impl IntoIterator<Item = &'a SubjectName>) -> bool {
        if self.transactions.is_empty() {
            return true;
        }
        let size = |runbook, watched: &[String]| to_json(&(runbook, watched)).len() + TRANSACTION_OVERHEAD;
        let used: usize =
            self.transactions.iter().map(|transaction| size(&transaction.runbook, &transaction.healthy_before)).sum();
        let watched: Vec<_> = watched.into_iter().map(ToString::to_string).collect();
        used + size(runbook, &watched) <= MAX_OPEN_BYTES
    }
}

/// How often each preventive runbook has started by itself in the current day of uptime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PreventiveRuns {
    /// The time of the day's first run, as uptime summed over all boots.
    pub day_began: Duration,
    pub counts: BTreeMap<String, u32>,
}

/// Why a runbook does not start automatically. Every mark except `Undone` is cleared when the episode ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunbookMark {
    Tried,
    /// In observe mode, the warden has already recorded that the runbook would have run.
    Observed,
    /// The models did not agree on the runbook, or the executor kept refusing to run it.
    Declined,
    /// The operator undid the runbook. It does not start automatically until the operator has run it again.
    Undone,
}

/// A runbook that has started and is not yet kept or undone.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunbookTransaction {
    pub runbook: Runbook,
    pub phase: TransactionPhase,
    /// The subjects that were healthy before the runbook ran. If one of them now fails, the runbook counts as harmful.
    pub healthy_before: Vec<String>,
    /// Whether this run was charged to the repair budgets. A run that the operator ordered is not charged.
    pub charged: bool,
    /// Why the step did not help, once that is known.
    pub failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransactionPhase {
    Running,
    Verifying,
    UndoDue,
    Undoing,
    /// The undo may or may not have run. It is not repeated; the subject's health decides what follows.
    UndoLost,
}

impl RunbookTransaction {
    /// Whether the step ran because of a fault: its subject is not among those that were healthy before it.
    pub(crate) fn had_fault(&self) -> bool {
        !self.healthy_before.iter().any(|name| name == self.runbook.subject.as_str())
    }

    /// Whether the subject's ladder must wait for this transaction. It need not wait while a preventive runbook is
    /// being verified, because that can take long.
    pub(crate) fn blocks_ladder(&self) -> bool {
        !(self.runbook.preventive && matches!(self.phase, TransactionPhase::Verifying | TransactionPhase::UndoLost))
    }
}
