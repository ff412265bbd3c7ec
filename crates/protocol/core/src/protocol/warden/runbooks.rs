//! The warden's runbooks: their state, their inputs and their journal entries.
//!
//! 1. [`evidence`] tells whether a subject has a problem that the ladder will not fix, and counts the agents' ballots
//!    (votes on runbooks).
//! 2. [`choice`] picks a runbook, with the help of [`models`], and [`limits`] says whether it may start.
//! 3. [`transaction`] runs its step or its undo.
//! 4. [`judgement`] verifies the step, and decides whether it is kept or undone. The subject's ladder waits meanwhile.
//! 5. [`blame`] tells whether the step harmed another subject.

mod blame;
mod choice;
mod evidence;
mod judgement;
mod limits;
mod models;
mod reporting;
mod transaction;

use super::{Attempt, Recovered, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::FaultClass;
use crate::protocol::policy::Mode;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::ballot::{Ballot, Report, SignedBallot};
use crate::protocol::runbook::entry::{Entry, Event, Mark, Order, PreventiveRuns, Saved, VERSION};
use crate::protocol::runbook::question::Note;
use crate::protocol::runbook::verification::Verification;
use crate::protocol::statement::{ActionKind, Outcome, Receipt, ReceiptKind};
use crate::protocol::types::{EpisodeId, Incarnation, Nonce, PersonaId, Round, Rung, SubjectName, Timestamp};
use std::collections::BTreeMap;
use std::sync::Arc;
use zeta_bft_policy::steps::{RunbookStep, StepId};

#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Runbooks {
    list: Arc<[Runbook]>,
    /// Makes untrusted text safe to put in a page.
    quote: Option<fn(&str) -> String>,
    cases: BTreeMap<SubjectName, Case>,
    saved: Saved,
    /// `saved` as it was last written to the journal.
    journaled: Saved,
    /// How many receipts have been written since the last one that recorded the runbook state.
    pub(super) receipts_since: usize,
    /// For each runbook that is barred from starting automatically (`saved.marks`), the time since which its problem
    /// has been gone.
    solved_since: BTreeMap<String, Timestamp>,
    /// The operator's request to run or undo a runbook, and when the request expires.
    order: Option<(Order, Timestamp)>,
    /// The run or undo of a runbook that is under way.
    action: Option<transaction::Action>,
    /// What has been seen since each open runbook's step, by name.
    verifications: BTreeMap<String, Verification>,
    /// The runbooks that are undone because another subject failed, by name.
    blamed: BTreeMap<String, blame::Blame>,
    /// After an abort, the earliest time for an undo, or for a step that has no cool-down.
    retry_from: Timestamp,
    /// Until this time, a runbook action whose result was lost still counts towards the limit on concurrent
    /// repairs. Its command may still be starting.
    interrupted_until: Timestamp,
    /// How many times in a row each runbook's step or undo was aborted before it started.
    aborts: BTreeMap<String, u32>,
    /// The subject whose runbook is ready to start and waits only for a repair slot, the fleet's permission to restart
    /// k3s.
    pub(super) wants_slot: Option<SubjectName>,
}

/// The state of the vote on which runbook to run for one subject.
#[derive(Clone, Debug, Default, Hash)]
struct Case {
    nonce: Nonce,
    /// When the subject's problem was first seen, or when the latest runbook step ended. `None` if no vote is open.
    opened_at: Option<Timestamp>,
    /// When the problem was last seen.
    seen_at: Timestamp,
    /// The start of the unbroken period in which a quorum has reported the subject as hung.
    hung_since: Option<Timestamp>,
    /// When each runbook last applied, by index. In a crash loop, a runbook applies only part of the time.
    applied_at: BTreeMap<usize, Timestamp>,
    /// Each agent's latest ballot.
    ballots: BTreeMap<PersonaId, Cast>,
    poll: Option<models::Poll>,
    /// Why no runbook was chosen automatically, so that the operator must decide. This text is added to the page.
    declined_because: Option<String>,
}

/// An agent's vote on runbooks (its ballot), after verification.
#[derive(Clone, Debug, Hash)]
struct Cast {
    ballot: Ballot,
    signed: SignedBallot,
    notes: Vec<Note>,
}

impl Runbooks {
    fn index_of(&self, name: &str) -> Option<usize> {
        self.list.iter().position(|runbook| runbook.name == name)
    }

    /// A subject's runbooks, with their indexes.
    fn of(&self, subject: &SubjectName) -> impl Iterator<Item = (usize, &Runbook)> {
        self.list.iter().enumerate().filter(move |(_, runbook)| runbook.subject == *subject)
    }

    fn mark(&self, runbook: &Runbook) -> Option<Mark> {
        self.saved.marks.get(&runbook.name).copied()
    }

    /// Whether a runbook is in progress or an operator's order is pending. The warden must then wake on a timer, so
    /// that the work advances even if no agent sends anything.
    pub(super) fn needs_timer(&self) -> bool {
        !self.saved.transactions.is_empty() || self.order.is_some()
    }

    pub(super) fn has_preventive_runs(&self) -> bool {
        !self.saved.preventive_runs.counts.is_empty()
    }

    /// The runbook whose command is running for `subject`, or for any subject if that is `None`.
    pub(super) fn running(&self, subject: Option<&SubjectName>) -> Option<&Runbook> {
        let open = self.saved.acting().filter(|_| self.action.is_some())?;
        subject.is_none_or(|subject| *subject == open.runbook.subject).then_some(&open.runbook)
    }

    fn quoted(&self, text: &str) -> String {
        self.quote.map_or_else(|| format!("{text:?}"), |quote| quote(text))
    }

    /// Applies `zeta-bft release`: lets the runbooks of one subject, or of all, start automatically again.
    pub(super) fn release(&mut self, subject: Option<&SubjectName>) {
        if subject.is_none() {
            self.saved.preventive_runs = PreventiveRuns::default();
        }
        self.start_over_if_safe(|runbook| subject.is_none_or(|subject| *subject == runbook.subject));
    }

    /// Like [`Self::start_over`], but excludes a runbook that was tried and not undone, because a second run could
    /// overwrite the files that its undo needs.
    fn start_over_if_safe(&mut self, test: impl Fn(&Runbook) -> bool) {
        let before = self.saved.clone();
        self.start_over(|runbook| {
            test(runbook)
                && !(before.applied.contains(&runbook.name) && before.marks.get(&runbook.name) == Some(&Mark::Tried))
                && before.chain(&runbook.subject).next().is_none()
        });
    }

    /// Allows the runbooks selected by the predicate `test` to start automatically again, except those that have
    /// not ended or that the operator undid.
    fn start_over(&mut self, test: impl Fn(&Runbook) -> bool) {
        for runbook in self.list.iter().filter(|runbook| test(runbook)) {
            if self.saved.open(&runbook.name).is_none() {
                self.saved.marks.retain(|name, mark| *name != runbook.name || *mark == Mark::Undone);
            }
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Sets the node's runbooks. Saved state about any other runbook is dropped.
    pub(super) fn use_runbooks(&mut self, list: Vec<Runbook>, quote: Option<fn(&str) -> String>) {
        let is_listed = |name: &String| list.iter().any(|runbook| runbook.name == *name);
        let acts = self.policy.mode == Mode::Act;
        self.runbooks.saved.marks.retain(|name, mark| is_listed(name) && !(acts && *mark == Mark::Observed));
        self.runbooks.saved.applied.retain(is_listed);
        self.runbooks.saved.preventive_runs.counts.retain(|name, _| is_listed(name));
        for runbook in &list {
            if self.subjects.contains_key(&runbook.subject) {
                let case = Case { nonce: self.next_nonce(), ..Case::default() };
                self.runbooks.cases.insert(runbook.subject.clone(), case);
            }
        }
        self.runbooks.list = list.into();
        self.runbooks.quote = quote;
    }

    /// Gives a new incident its own vote on runbooks, and its own attempts. If a runbook is still being verified, its
    /// judgement does that.
    pub(super) fn renew_runbooks(&mut self, name: &SubjectName) {
        if self.runbooks.cases.contains_key(name) && !self.runbooks.is_working_on(name) {
            self.runbooks.start_over_if_safe(|runbook| runbook.subject == *name && !runbook.preventive);
            self.renew_case(name, false);
        }
    }

    /// Stores a ballot (an agent's vote on runbooks). Its sender, `pid`, must be the main process of the agent that
    /// signed it.
    pub(super) fn take_runbook_report(&mut self, now: Timestamp, pid: u32, report: Report) -> Result<(), &'static str> {
        let (member, ballot) = report.ballot.open(&self.roster).ok_or("the ballot is invalid")?;
        let agent = self.subjects.get(&SubjectName::agent(&member.persona));
        if agent.and_then(|agent| agent.unit?.main_pid) != Some(pid) {
            return Err("the sender is not the signer's agent");
        }
        let case = self.runbooks.cases.get_mut(&ballot.subject).ok_or("the subject has no runbooks")?;
        let is_newest = case.ballots.get(&member.persona).is_none_or(|cast| cast.ballot.signed_at <= ballot.signed_at);
        let is_current = ballot.nonce == case.nonce.to_string() && ballot.policy == self.policy.digest.to_string();
        if !is_newest || !is_current || !ballot.is_fresh(now) {
            return Err("the ballot is outdated");
        }
        if let Some((poll, answer)) = case.poll.as_mut().zip(ballot.answer.as_ref()) {
            poll.take(&member.persona, answer);
        }
        let notes = Note::fitting(report.notes, Note::MAX_PER_AGENT);
        case.ballots.insert(member.persona.clone(), Cast { ballot, signed: report.ballot, notes });
        Ok(())
    }

    /// Restores the saved state from the newest runbook entry.
    pub(super) fn recover_runbooks(&mut self, recovered: &Recovered) {
        let mut newest_first = recovered.receipts.iter().rev().enumerate();
        let Some((age, receipt)) = newest_first.find(|(_, receipt)| Entry::is_in(receipt)) else { return };
        let Some(Entry { saved, .. }) = Entry::of(receipt) else {
            self.damage = Some("its last runbook entry was written by a newer version of zeta-bft".to_owned());
            return;
        };
        self.runbooks = Runbooks { journaled: saved.clone(), saved, receipts_since: age, ..Runbooks::default() };
    }

    /// Advances the runbooks in progress, and chooses the next one. Called at the end of each [`Warden::step`].
    pub(super) fn advance_runbooks(&mut self) {
        self.runbooks.wants_slot = None;
        if self.damage.is_some() || !self.booted {
            return;
        }
        let accumulated = self.accumulated();
        self.runbooks.saved.preventive_runs.end_day_if_due(accumulated);
        self.follow_order();
        self.time_out_runbook();
        self.judge_transactions();
        self.review_blame();
        for name in self.runbooks.cases.keys().cloned().collect::<Vec<_>>() {
            self.update_case(&name);
            self.choose_runbook(&name);
        }
        // Write the runbook state to the journal if it has changed. A restarted warden reads only the newest
        // `Recovered::RECEIPTS` receipts, so also write unchanged state again before it drops out of that range.
        let Runbooks { saved, journaled, receipts_since, .. } = &self.runbooks;
        let is_ageing = *receipts_since >= Recovered::RECEIPTS / 2 && *saved != Saved::default();
        if (saved != journaled || is_ageing)
            && let Some(name) = self.runbooks.cases.keys().chain(self.subjects.keys()).next().cloned()
        {
            self.journal_event(&name, None, Event::Checkpoint, Outcome::Unconfirmed, "");
        }
    }

    /// A receipt about the subject's current episode, for the runbook step `step`.
    fn runbook_receipt(&self, name: &SubjectName, kind: ReceiptKind, step: RunbookStep, class: FaultClass) -> Receipt {
        let (episode, round, before) = match self.subjects.get(name) {
            Some(subject) => (subject.episode.id, subject.episode.round, subject.episode.incarnation),
            None => (EpisodeId::default(), Round::default(), Incarnation::default()),
        };
        let attempt = Attempt { episode, rung: Rung(StepId::Runbook(step).encode() as u32), round };
        Receipt { action: ActionKind::Run, ..self.blank_receipt(name, kind, attempt, class, before) }
    }

    /// Writes a runbook event to the journal. Not for the start or end of an action.
    fn journal_event(&mut self, name: &SubjectName, runbook: Option<&str>, event: Event, outcome: Outcome, why: &str) {
        let index = runbook.and_then(|runbook| self.runbooks.index_of(runbook)).unwrap_or_default();
        let step = RunbookStep { index, undo: false };
        let blank = self.runbook_receipt(name, ReceiptKind::Outcome, step, FaultClass::Unknown);
        let detail = super::action::truncate_detail(why);
        self.journal_entry(Receipt { outcome: Some(outcome), detail, ..blank }, runbook, event);
    }

    /// Appends `receipt` to the journal, together with `event` and the runbooks' persistent state. Returns the record's
    /// sequence number.
    fn journal_entry(&mut self, receipt: Receipt, runbook: Option<&str>, event: Event) -> u64 {
        let saved = self.runbooks.saved.clone();
        let entry = Entry { version: VERSION, runbook: runbook.map(str::to_owned), event, saved };
        let seq = self.append_extended_receipt(entry.encode(), receipt);
        self.runbooks.journaled = entry.saved;
        self.runbooks.receipts_since = 0;
        seq
    }
}
