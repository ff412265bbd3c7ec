//! The proposers for runbooks, and their state.
//!
//! 1. [`evidence`] tells whether a subject has a problem that the ladder will not fix.
//! 2. [`choice`] picks a runbook, with the help of [`models`], and [`limits`] says whether it may start.
//! 3. [`commands`] proposes its step or its undo to the kernel, and follows up on the result.
//! 4. [`judgement`] verifies the step, and decides whether it is kept or undone. The subject's ladder waits meanwhile.
//! 5. [`blame`] tells whether the step harmed another subject.
//!
//! The operator's order goes first. Next come the runbooks with `chosen_by = "check"`, sorted by name, and then the
//! models' choice. Only one step or undo runs at a time on a node.

mod blame;
mod choice;
mod commands;
mod evidence;
mod judgement;
mod limits;
mod models;
mod reporting;

use super::{EpisodeState, Warden};
use crate::protocol::codec::StatementCodec;
use crate::protocol::kernel;
use crate::protocol::own_text::OwnText;
use crate::protocol::runbook::Runbook;
use crate::protocol::runbook::ballot::RunbookBallot;
use crate::protocol::runbook::entry::{RunbookMark, RunbookTransaction};
use crate::protocol::runbook::verification::RunbookVerification;
use crate::protocol::statement::StateName;
use crate::protocol::types::{PersonaId, SubjectName, Timestamp};
use std::collections::BTreeMap;

/// What the proposers remember of the node's runbooks. None of it is journaled.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct RunbookProposer {
    /// Makes untrusted text safe to put in a page.
    quote_untrusted: Option<fn(&str) -> String>,
    votings: BTreeMap<SubjectName, RunbookVoting>,
    /// For each runbook that is barred from starting automatically (`saved.marks`), the time since which its problem
    /// has been gone.
    solved_since: BTreeMap<String, Timestamp>,
    /// What has been seen since each open runbook's step, by name.
    verifications: BTreeMap<String, RunbookVerification>,
    /// The runbooks that are undone because another subject failed, by name.
    blamed: BTreeMap<String, blame::BlamedStep>,
    /// The subject whose runbook is ready to start and waits only for a repair slot, the fleet's permission to restart
    /// k3s.
    pub(super) subject_awaiting_slot: Option<SubjectName>,
}

/// The state of the vote on which runbook to run for one subject.
#[derive(Clone, Debug, Default, Hash)]
struct RunbookVoting {
    /// When the subject's problem was first seen, or when the latest runbook step ended. `None` if no vote is open.
    opened_at: Option<Timestamp>,
    /// When the problem was last seen.
    problem_seen_at: Timestamp,
    /// The start of the unbroken period in which a quorum has reported the subject as hung.
    hung_since: Option<Timestamp>,
    /// When each runbook last applied, by index. In a crash loop, a runbook applies only part of the time.
    last_applicable_at: BTreeMap<usize, Timestamp>,
    poll: Option<models::ModelPoll>,
    /// Why no runbook was chosen automatically, so that the operator must decide. The page gets this reason, and then
    /// the text that it quotes.
    declined_because: Option<(String, OwnText)>,
}

impl RunbookProposer {
    /// Makes untrusted text safe to put in a page.
    fn quoted(&self, text: &str) -> String {
        match self.quote_untrusted {
            Some(quote) => quote(text),
            None => format!("{text:?}"),
        }
    }
}

/// What the kernel's state means to the proposers.
impl kernel::RunbookStore {
    /// Why this runbook does not start automatically, if it is barred.
    fn runbook_mark(&self, runbook: &Runbook) -> Option<RunbookMark> {
        self.saved.marks.get(&runbook.name).copied()
    }

    /// Whether a runbook is in progress or an operator's order is pending. The warden must then wake on a timer, so
    /// that the work advances even if no agent sends anything.
    pub(super) fn needs_timer(&self) -> bool {
        !self.saved.transactions.is_empty() || self.operator_order.is_some()
    }

    /// Whether any runbook has an open transaction on the subject.
    pub(super) fn has_open_runbook(&self, subject: &SubjectName) -> bool {
        self.saved.transactions_on(subject).next().is_some()
    }

    /// Whether the subject's ladder must wait for one of its open runbooks.
    pub(super) fn blocks_ladder(&self, subject: &SubjectName) -> bool {
        self.saved.transactions_on(subject).any(RunbookTransaction::blocks_ladder)
    }

    /// Whether a runbook's step or undo is running on the subject, or an undo may still follow. While this is true, the
    /// node keeps its fleet slot (its permission to restart k3s).
    pub(super) fn may_act_on(&self, subject: &SubjectName) -> bool {
        self.saved.transactions_on(subject).any(|transaction| !transaction.runbook.undo.is_empty())
            || self.running_runbook(Some(subject)).is_some()
    }

    /// The state to display for a subject whose runbook has started but has not yet been kept or undone. `None` if
    /// there is no such runbook, or if `ladder_state` should show instead because the ladder is at work.
    pub(super) fn displayed_state(&self, subject: &SubjectName, ladder_state: &EpisodeState) -> Option<StateName> {
        let is_shown =
            self.blocks_ladder(subject) || (*ladder_state == EpisodeState::Healthy && self.has_open_runbook(subject));
        if !is_shown {
            None
        } else if self.running_runbook(Some(subject)).is_some() {
            Some(StateName::Acting)
        } else {
            Some(StateName::Settling)
        }
    }
}

impl<C: StatementCodec> Warden<C> {
    pub(super) fn init_runbook_votings(&mut self, quote: Option<fn(&str) -> String>) {
        let with_runbooks = self.subject_names_where(|subject| subject.ballots.is_some());
        self.runbook_proposer.votings =
            with_runbooks.into_iter().map(|name| (name, RunbookVoting::default())).collect();
        self.runbook_proposer.quote_untrusted = quote;
    }

    /// Lets the runbooks that pass `test` start automatically again, like [`Self::rearm_runbooks`]. It skips a runbook
    /// that was tried and not undone, because a second run could overwrite the files that its undo needs. It also skips
    /// the runbooks of a subject with an open chain.
    pub(super) fn rearm_runbooks_if_safe(&mut self, test: impl Fn(&Runbook) -> bool) {
        let before = self.kernel.runbooks().saved.clone();
        self.rearm_runbooks(|runbook| {
            let is_still_applied =
                before.applied.contains(&runbook.name) && before.marks.get(&runbook.name) == Some(&RunbookMark::Tried);
            test(runbook) && !is_still_applied && before.transaction_chain(&runbook.subject).next().is_none()
        });
    }

    /// Allows the runbooks selected by the predicate `test` to start automatically again, except those that have
    /// not ended or that the operator undid.
    fn rearm_runbooks(&mut self, test: impl Fn(&Runbook) -> bool) {
        for runbook in self.kernel.runbooks().configured.clone().iter().filter(|runbook| test(runbook)) {
            if self.kernel.runbooks().saved.transaction(&runbook.name).is_none() {
                self.kernel
                    .runbook_marks_mut()
                    .retain(|name, mark| *name != runbook.name || *mark == RunbookMark::Undone);
            }
        }
    }

    /// Gives a new incident its own vote on runbooks, and its own attempts. If a runbook is still being verified, this
    /// is left to the judgement of that runbook.
    pub(super) fn renew_runbooks(&mut self, name: &SubjectName) {
        if self.runbook_proposer.votings.contains_key(name) && !self.kernel.runbooks().has_open_runbook(name) {
            self.rearm_runbooks_if_safe(|runbook| runbook.subject == *name && !runbook.preventive);
            self.reset_voting_and_ballots(name, false);
        }
    }

    /// Passes the model's answer in a verified ballot to the open question, if there is one.
    pub(super) fn note_model_answer(&mut self, persona: &PersonaId, ballot: &RunbookBallot) {
        let poll = self.runbook_proposer.votings.get_mut(&ballot.subject).and_then(|voting| voting.poll.as_mut());
        if let Some(poll) = poll
            && let Some(answer) = &ballot.answer
        {
            poll.record_answer(persona, answer);
        }
    }

    /// Advances the runbooks in progress, and chooses the next one.
    pub(super) fn advance_runbooks(&mut self) {
        self.runbook_proposer.subject_awaiting_slot = None;
        if !self.kernel.journal().is_usable() {
            return;
        }

        self.carry_out_runbook_order();
        let end = self.kernel.end_command_if_overdue();
        self.handle_command_end(end);

        self.judge_transactions();
        self.rearm_wrongly_blamed_runbooks();
        for name in self.runbook_proposer.votings.keys().cloned().collect::<Vec<_>>() {
            self.update_runbook_voting(&name);
            self.choose_runbook(&name);
        }
        self.kernel.save_runbooks();
    }
}
