//! Keeps the runbooks' state in the journal. Every entry holds all of it, so the newest one is enough to recover.

use super::super::budgets::Credit;
use super::super::journal::truncate_detail;
use super::super::{Kernel, Recovered};
use super::Runbooks;
use crate::protocol::codec::StatementCodec;
use crate::protocol::episode::Attempt;
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::entry::{Entry, Event, Mark, Saved, VERSION};
use crate::protocol::statement::{ActionKind, Outcome, Receipt, ReceiptKind};
use crate::protocol::types::{EpisodeId, Incarnation, Round, Rung, SubjectName};
use zeta_bft_policy::steps::{RunbookStep, StepId};

impl<C: StatementCodec, P> Kernel<C, P> {
    pub(in super::super) fn recover_runbooks(&mut self, recovered: &Recovered) {
        let mut newest_first = recovered.receipts.iter().rev().enumerate();
        let Some((age, receipt)) = newest_first.find(|(_, receipt)| Entry::is_in(receipt)) else { return };
        let Some(Entry { saved, .. }) = Entry::of(receipt) else {
            self.journal.damage = Some("its last runbook entry was written by a newer version of zeta-bft".to_owned());
            return;
        };
        for open in &saved.transactions {
            if let Some(subject) = self.subjects.get_mut(&open.runbook.subject) {
                subject.runbook_credit = Credit::Pending;
            }
        }
        self.runbooks = Runbooks { journaled: saved.clone(), saved, receipts_since: age, ..Runbooks::default() };
    }

    /// Sets the node's runbooks. Saved state about any other runbook is dropped.
    pub(in super::super) fn use_runbooks(&mut self, list: Vec<Runbook>) {
        let is_listed = |name: &String| list.iter().any(|runbook| runbook.name == *name);
        let acts = self.policy.mode == Mode::Act;
        let saved = &mut self.runbooks.saved;
        saved.marks.retain(|name, mark| is_listed(name) && !(acts && *mark == Mark::Observed));
        saved.applied.retain(is_listed);
        saved.preventive_runs.counts.retain(|name, _| is_listed(name));

        self.runbooks.list = list.into();
        for runbook in self.runbooks.list.clone().iter() {
            if self.subjects.contains_key(&runbook.subject) {
                self.renew_ballots(&runbook.subject);
            }
        }
    }

    /// Journals the state if it has changed. A restarted warden reads only the newest [`Recovered::RECEIPTS`] receipts,
    /// so unchanged state is written again before it drops out of that range.
    pub fn save_runbooks(&mut self) {
        let Runbooks { saved, journaled, receipts_since, .. } = &self.runbooks;
        let is_ageing = *receipts_since >= Recovered::RECEIPTS / 2 && *saved != Saved::default();
        if saved == journaled && !is_ageing {
            return;
        }

        let with_runbooks = self.subjects.values().filter(|subject| subject.ballots.is_some());
        if let Some(name) = with_runbooks.chain(self.subjects.values()).next().map(|subject| subject.name.clone()) {
            self.record_event(&name, None, Event::Checkpoint, Outcome::Unconfirmed, "");
        }
    }

    /// Journals an event between commands. Its receipt neither begins nor ends an action.
    pub fn record_event(
        &mut self,
        name: &SubjectName,
        runbook: Option<&str>,
        event: Event,
        outcome: Outcome,
        why: &str,
    ) {
        if !self.journal.is_usable() {
            return;
        }

        let index = runbook.and_then(|runbook| self.runbooks.index_of(runbook)).unwrap_or_default();
        let step = RunbookStep { index, undo: false };
        let blank = self.runbook_receipt(name, ReceiptKind::Outcome, step, FaultClass::Unknown);
        self.append_entry(Receipt { outcome: Some(outcome), detail: truncate_detail(why), ..blank }, runbook, event);
    }

    /// A receipt about the subject's current episode, for the runbook step `step`.
    pub(super) fn runbook_receipt(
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
    pub(super) fn append_entry(&mut self, receipt: Receipt, runbook: Option<&str>, event: Event) -> u64 {
        let saved = self.runbooks.saved.clone();
        let entry = Entry { version: VERSION, runbook: runbook.map(str::to_owned), event, saved };
        let seq = self.append_extended_receipt(entry.encode(), receipt);
        self.runbooks.journaled = entry.saved;
        self.runbooks.receipts_since = 0;
        seq
    }
}
