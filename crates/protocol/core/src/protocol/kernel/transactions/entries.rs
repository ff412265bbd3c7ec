//! Keeps the runbooks' state in the journal. Every entry holds all of it, so the newest one is enough to recover.

use super::super::budgets::RunbookCredit;
use super::super::journal::truncate_detail;
use super::super::{Kernel, RecoveredJournal};
use super::RunbookStore;
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Attempt;
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{RunbookEntry, RunbookEvent, RunbookMark, SavedRunbookState, VERSION};
use crate::protocol::statement::{ActionKind, ActionOutcome, Receipt, ReceiptKind};
use crate::protocol::types::{EpisodeId, Incarnation, Round, Rung, SubjectName};
use zeta_bft_policy::steps::{RunbookStep, StepId};

impl<C: StatementCodec, P> Kernel<C, P> {
    /// Restores the runbooks' state from the newest runbook entry. An entry that cannot be read makes the journal
    /// unusable.
    pub(in super::super) fn recover_runbooks(&mut self, recovered: &RecoveredJournal) {
        let mut newest_first = recovered.receipts.iter().rev().enumerate();
        let Some((newer_receipts, receipt)) = newest_first.find(|(_, receipt)| RunbookEntry::is_in_receipt(receipt))
        else {
            return;
        };
        let Some(RunbookEntry { saved, .. }) = RunbookEntry::from_receipt(receipt) else {
            self.journal.damage = Some("its last runbook entry was written by a newer version of zeta-bft".to_owned());
            return;
        };
        for transaction in &saved.transactions {
            if let Some(subject) = self.subjects.get_mut(&transaction.runbook.subject) {
                subject.runbook_credit = RunbookCredit::Pending;
            }
        }
        self.runbooks = RunbookStore {
            journaled: saved.clone(),
            saved,
            receipts_since_save: newer_receipts,
            ..RunbookStore::default()
        };
    }

    /// Sets the node's runbooks. Saved state about any other runbook is dropped, and so are the marks that observe
    /// mode left, if the node is now in act mode.
    pub(in super::super) fn set_runbooks(&mut self, list: Vec<Runbook>) {
        let is_listed = |name: &String| list.iter().any(|runbook| runbook.name == *name);
        let is_act_mode = self.policy.mode == Mode::Act;
        let saved = &mut self.runbooks.saved;
        saved.marks.retain(|name, mark| is_listed(name) && !(is_act_mode && *mark == RunbookMark::Observed));
        saved.applied.retain(is_listed);
        saved.preventive_runs.counts.retain(|name, _| is_listed(name));

        self.runbooks.configured = list.into();
        for runbook in self.runbooks.configured.clone().iter() {
            if self.subjects.contains_key(&runbook.subject) {
                self.reset_ballot_box(&runbook.subject);
            }
        }
    }

    /// Journals the runbooks' state if it has changed. A restarted warden reads only the newest
    /// [`RecoveredJournal::RECEIPTS`] receipts, so unchanged state is written again before it drops out of that range.
    pub fn save_runbooks(&mut self) {
        let RunbookStore { saved, journaled, receipts_since_save: receipts_since, .. } = &self.runbooks;
        let is_ageing = *receipts_since >= RecoveredJournal::RECEIPTS / 2 && *saved != SavedRunbookState::default();
        if saved == journaled && !is_ageing {
            return;
        }

        // A receipt must name a subject. Prefer one that has runbooks.
        let with_runbooks = self.subjects.values().find(|subject| subject.ballots.is_some());
        if let Some(subject) = with_runbooks.or_else(|| self.subjects.values().next()) {
            let name = subject.name.clone();
            self.record_runbook_event(&name, None, RunbookEvent::Checkpoint, ActionOutcome::Unconfirmed, "");
        }
    }

    /// Journals an event between commands. Its receipt neither begins nor ends an action.
    pub fn record_runbook_event(
        &mut self,
        name: &SubjectName,
        runbook: Option<&str>,
        event: RunbookEvent,
        outcome: ActionOutcome,
        why: &str,
    ) {
        if !self.journal.is_usable() {
            return;
        }

        let index = runbook.and_then(|runbook| self.runbooks.index_of(runbook)).unwrap_or_default();
        let step = RunbookStep { index, undo: false };
        let blank = self.blank_runbook_receipt(name, ReceiptKind::Outcome, step, FaultClass::Unknown);
        self.append_runbook_entry(
            Receipt { outcome: Some(outcome), detail: truncate_detail(why), ..blank },
            runbook,
            event,
        );
    }

    /// A receipt about the subject's current episode, for the runbook step `step`.
    pub(super) fn blank_runbook_receipt(
        &self,
        name: &SubjectName,
        kind: ReceiptKind,
        step: RunbookStep,
        class: FaultClass,
    ) -> Receipt {
        let (episode, round, before) = match self.subjects.get(name) {
            Some(subject) => (subject.episode.id, subject.episode.round, subject.episode.incarnation),
            None => (EpisodeId::default(), Round::default(), Incarnation::default()),
        };
        let attempt = Attempt { episode, rung: Rung(StepId::Runbook(step).encode() as u32), round };
        Receipt { action: ActionKind::Run, ..self.blank_receipt(name, kind, attempt, class, before) }
    }

    /// Appends `receipt`, together with `event` and the runbooks' state. Returns the record's sequence number.
    pub(super) fn append_runbook_entry(&mut self, receipt: Receipt, runbook: Option<&str>, event: RunbookEvent) -> u64 {
        let saved = self.runbooks.saved.clone();
        let entry = RunbookEntry { version: VERSION, runbook: runbook.map(str::to_owned), event, saved };
        let seq = self.append_receipt_with_extra_fields(entry.encode(), receipt);
        self.runbooks.journaled = entry.saved;
        self.runbooks.receipts_since_save = 0;
        seq
    }
}
