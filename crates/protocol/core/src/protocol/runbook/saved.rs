//! The runbook state that survives a restart of the warden. Every [`super::entry::Entry`] holds all of it.

use super::{Runbook, to_json};
use crate::protocol::types::SubjectName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The space that the open transactions may take in a receipt, in bytes of JSON. The first one always fits.
pub const MAX_OPEN_BYTES: usize = 8192;
/// The most that a transaction's keys, phase and failure add to its size.
const TRANSACTION_OVERHEAD: usize = 200;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Stored")]
pub struct Saved {
    /// The runbooks that must not start automatically, by name, each with the reason.
    pub marks: BTreeMap<String, Mark>,
    /// The names of the runbooks whose change is still in effect and can be undone.
    pub applied: Vec<String>,
    /// The runbooks that have started and not ended, oldest first.
    pub transactions: Vec<Transaction>,
    pub preventive_runs: PreventiveRuns,
}

/// [`Saved`] in any version of the entry.
#[derive(Deserialize)]
struct Stored {
    marks: BTreeMap<String, Mark>,
    applied: Vec<String>,
    /// Version 1 had at most one transaction.
    transaction: Option<Transaction>,
    #[serde(default)]
    transactions: Vec<Transaction>,
    #[serde(default)]
    preventive_runs: PreventiveRuns,
}

impl From<Stored> for Saved {
    fn from(Stored { marks, applied, transaction, mut transactions, preventive_runs }: Stored) -> Self {
        transactions.extend(transaction);
        Self { marks, applied, transactions, preventive_runs }
    }
}

impl Saved {
    pub fn open(&self, runbook: &str) -> Option<&Transaction> {
        self.transactions.iter().find(|open| open.runbook.name == runbook)
    }

    pub(crate) fn open_mut(&mut self, runbook: &str) -> Option<&mut Transaction> {
        self.transactions.iter_mut().find(|open| open.runbook.name == runbook)
    }

    pub(crate) fn open_on(&self, subject: &SubjectName) -> impl DoubleEndedIterator<Item = &Transaction> {
        self.transactions.iter().filter(move |open| open.runbook.subject == *subject)
    }

    /// The subject's open transactions that are kept or undone together, oldest first.
    pub(crate) fn chain(&self, subject: &SubjectName) -> impl DoubleEndedIterator<Item = &Transaction> {
        self.open_on(subject).filter(|open| !open.runbook.preventive)
    }

    /// The newest transaction that must end before `open` can.
    pub(crate) fn later_in_chain(&self, open: &Transaction) -> Option<&Transaction> {
        let newest = self.chain(&open.runbook.subject).next_back();
        newest.filter(|newest| !open.runbook.preventive && newest.runbook.name != open.runbook.name)
    }

    /// The transaction whose step or undo is under way. There is at most one.
    pub fn acting(&self) -> Option<&Transaction> {
        self.transactions.iter().find(|open| matches!(open.phase, Phase::Running | Phase::Undoing))
    }

    /// Whether a receipt has space for one more transaction, which watches these subjects.
    pub fn has_space_for<'a>(&self, runbook: &Runbook, watched: impl IntoIterator<Item = &'a SubjectName>) -> bool {
        if self.transactions.is_empty() {
            return true;
        }
        let size = |runbook, watched: &[String]| to_json(&(runbook, watched)).len() + TRANSACTION_OVERHEAD;
        let used: usize = self.transactions.iter().map(|open| size(&open.runbook, &open.healthy_before)).sum();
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
pub enum Mark {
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
pub struct Transaction {
    pub runbook: Runbook,
    pub phase: Phase,
    /// The subjects that were healthy before the runbook ran. If one of them now fails, the runbook counts as harmful.
    pub healthy_before: Vec<String>,
    /// Whether this run was charged to the repair budgets. A run that the operator ordered is not charged.
    pub charged: bool,
    /// Why the step did not help, once that is known.
    pub failure: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    Running,
    Verifying,
    UndoDue,
    Undoing,
    /// The undo may or may not have run. It is not repeated; the subject's health decides what follows.
    UndoLost,
}

impl Transaction {
    /// Whether the step ran because of a fault, and not on a healthy subject.
    pub(crate) fn had_fault(&self) -> bool {
        !self.healthy_before.iter().any(|name| name == self.runbook.subject.as_str())
    }

    /// Whether the subject's ladder must wait. A preventive runbook can take long to verify, so it holds up nothing.
    pub(crate) fn blocks_ladder(&self) -> bool {
        !(self.runbook.preventive && matches!(self.phase, Phase::Verifying | Phase::UndoLost))
    }
}
