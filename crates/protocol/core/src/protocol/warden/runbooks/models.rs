//! Asks the models of different vendors which runbook should run.
//!
//! * The warden asks one healthy persona from each vendor other than the subject's own. Only its first answer counts.
//! * The answers are written to the journal, where others can read them, only after the warden has stopped accepting
//!   answers.
//! * Unless q vendors choose the same runbook, only the operator can start the offered runbooks in this episode.

use super::super::{Subject, Warden};
use super::limits::RunbookBlocker;
use crate::protocol::codec::StatementCodec;
use crate::protocol::evidence::{LastExit, Reason, Verdict};
use crate::protocol::kernel::{EligibleVendors, ModelChoice, ProposalDenial, VendorCount};
use crate::protocol::own_text::OwnText;
use crate::protocol::roster::Roster;
use crate::protocol::runbook::ChosenBy;
use crate::protocol::runbook::entry::{RunbookEvent, RunbookMark};
use crate::protocol::runbook::question::{
    EvidenceNote, MODEL_ANSWER_TIMEOUT, ModelAnswer, ModelQuestion, NO_RUNBOOK_ANSWER, OfferedRunbook,
};
use crate::protocol::statement::ActionOutcome;
use crate::protocol::types::{PersonaId, Rung, SubjectName, Timestamp, VendorId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Once a quorum of models agrees on a runbook, the others' answers are awaited only until this long after the
/// question. Before asking, the warden waits at most this long for a quorum of vendors to have a healthy persona.
const STRAGGLER_WAIT: Duration = Duration::from_secs(30);
/// How many bytes of an operator page the models' explanations may use, split evenly among the models. The whole page
/// is truncated at 1024 bytes.
const EXPLANATION_BYTES: usize = 450;

/// The question that asks the models to choose a runbook, and their answers.
#[derive(Clone, Debug, Hash)]
pub(super) struct ModelPoll {
    pub(super) question: ModelQuestion,
    pub(super) question_digest: String,
    /// The time from which timeouts are measured. At first it is when the question was asked. Once the models agree, it
    /// is the last time that a quorum of the agents' ballots supported their choice.
    timeout_from: Timestamp,
    /// The answer of each persona that was asked; `None` until it arrives.
    pub(super) answers: BTreeMap<String, Option<ModelAnswer>>,
    pub(super) agreed_runbook: Option<String>,
}

impl ModelPoll {
    /// Stores a persona's first answer to this question, unless the models have already agreed. A choice that was not
    /// on offer is stored as invalid.
    pub(super) fn record_answer(&mut self, persona: &PersonaId, answer: &ModelAnswer) {
        let is_offered =
            |name: &String| name == NO_RUNBOOK_ANSWER || self.question.runbooks.iter().any(|offer| offer.name == *name);
        if let Some(first @ None) = self.answers.get_mut(persona.as_str())
            && answer.question == self.question_digest
            && self.agreed_runbook.is_none()
        {
            *first = Some(ModelAnswer { runbook: answer.runbook.clone().filter(is_offered), ..answer.clone() });
        }
    }

    /// The personas whose first answer chose this runbook.
    fn personas_choosing(&self, runbook: &str) -> impl Iterator<Item = &String> {
        let chose = move |answer: &ModelAnswer| answer.runbook.as_deref() == Some(runbook);
        self.answers.iter().filter(move |(_, answer)| answer.as_ref().is_some_and(chose)).map(|(persona, _)| persona)
    }

    /// The models' choice, as the kernel needs it to count the ballots. `None` unless they have agreed on this runbook.
    pub(super) fn agreed_choice(&self, runbook: &str) -> Option<ModelChoice> {
        if self.agreed_runbook.as_deref() != Some(runbook) {
            return None;
        }

        let personas = self.personas_choosing(runbook).cloned().collect();
        Some(ModelChoice { question: self.question_digest.clone(), personas })
    }

    /// The runbook that a quorum of models chose. `None` if there is none, or if another quorum agrees on a different
    /// answer.
    fn winning_runbook(&self, roster: &Roster) -> Option<String> {
        let vendor_of = |persona: &String| Some(&roster.member(&PersonaId::new(persona).ok()?)?.vendor);
        let has_quorum = |choice: &&String| {
            EligibleVendors::all(roster).count(self.personas_choosing(choice).filter_map(vendor_of)).is_quorum()
        };

        let choices = self.answers.values().flatten().filter_map(|answer| answer.runbook.as_ref());
        let mut agreed = choices.filter(has_quorum);
        let first = agreed.next()?;
        let is_only_choice = agreed.all(|other| other == first);
        if first == NO_RUNBOOK_ANSWER || !is_only_choice {
            return None;
        }
        Some(first.clone())
    }
}

impl<C: StatementCodec> Warden<C> {
    /// Advances the subject's poll: asks the models, waits for their answers, and journals the result. Declines the
    /// offered runbooks if the models do not agree, or if the agents stop backing their choice.
    pub(super) fn consult_models(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let now = self.now();
        let Some(poll) = &self.runbook_proposer.votings[name].poll else { return self.ask_models(name) };
        let offered: Vec<_> = poll.question.runbooks.iter().map(|offer| offer.name.clone()).collect();
        let agreed = poll.winning_runbook(self.kernel.roster());

        // Once the models have agreed, their choice stands while the agents back it. Until then, wait for the answers.
        if let Some(index) = poll.agreed_runbook.as_ref().and_then(|agreed| self.kernel.runbooks().index_of(agreed)) {
            if self.quorum_backed_proposal(subject, index).is_none() {
                if now >= poll.timeout_from + MODEL_ANSWER_TIMEOUT {
                    let why = "The agents no longer confirm the models' choice.".to_owned();
                    self.decline_runbooks(name, offered, why, self.answers_text(poll));
                }
                return;
            }
        } else {
            let limit = if agreed.is_some() { STRAGGLER_WAIT } else { MODEL_ANSWER_TIMEOUT };
            if poll.answers.values().any(Option::is_none) && now < poll.timeout_from + limit {
                return;
            }

            let event = RunbookEvent::Answered { answers: poll.answers.clone(), agreed: agreed.clone() };
            if agreed.is_none() {
                self.decline_runbooks(
                    name,
                    offered,
                    "The models agreed on no runbook.".to_owned(),
                    self.answers_text(poll),
                );
            }
            self.kernel.record_runbook_event(name, agreed.as_deref(), event, ActionOutcome::Unconfirmed, "");
        }

        if let Some(poll) = self.runbook_proposer.votings.get_mut(name).and_then(|voting| voting.poll.as_mut()) {
            poll.agreed_runbook = agreed;
            poll.timeout_from = now;
        }
    }

    /// Opens a poll if only runbooks that the models choose could start, and a quorum of vendors has a healthy persona.
    fn ask_models(&mut self, name: &SubjectName) {
        let subject = self.subject(name);
        let offered = self.candidate_runbooks(subject, ChosenBy::Models);
        let could_start = |index: &usize| {
            matches!(
                self.check_runbook_limits(subject, &self.kernel.runbooks().configured[*index]),
                Ok(()) | Err(RunbookBlocker::Denied(ProposalDenial::CoolDown))
            )
        };
        if !offered.iter().any(could_start) || self.candidate_runbooks(subject, ChosenBy::Check).iter().any(could_start)
        {
            return;
        }

        let members = self.members_to_ask(subject);
        let count @ VendorCount { voted, required } = self.kernel.vendors_except_own(subject).count(members.keys());
        if !count.is_quorum() {
            if self.runbook_proposer.votings[name].opened_at.is_some_and(|at| self.now() >= at + STRAGGLER_WAIT) {
                let names =
                    offered.iter().map(|index| self.kernel.runbooks().configured[*index].name.clone()).collect();
                let why = format!("No model was asked: {voted} of the {required} required vendors are healthy");
                self.decline_runbooks(name, names, why, OwnText::default());
            }
            return;
        }

        let nonce = self.kernel.next_nonce().to_string();
        let question = self.build_question(self.subject(name), &offered, nonce);
        self.kernel.record_runbook_event(
            name,
            None,
            RunbookEvent::Asked(Box::new(question.clone())),
            ActionOutcome::Unconfirmed,
            "",
        );

        let answers = members.into_values().map(|persona| (persona, None)).collect();
        if let Some(voting) = self.runbook_proposer.votings.get_mut(name) {
            voting.poll = Some(ModelPoll {
                question_digest: question.digest(),
                question,
                timeout_from: self.kernel.now(),
                answers,
                agreed_runbook: None,
            });
        }
    }

    /// Stops `runbooks` from starting automatically for the rest of the episode. The operator can still run them.
    pub(super) fn decline_runbooks(&mut self, name: &SubjectName, runbooks: Vec<String>, why: String, quoted: OwnText) {
        for runbook in runbooks {
            self.kernel.runbook_marks_mut().entry(runbook).or_insert(RunbookMark::Declined);
        }
        if let Some(voting) = self.runbook_proposer.votings.get_mut(name) {
            voting.poll = None;
            voting.declined_because = Some((why, quoted));
        }
    }

    /// One healthy persona of each other vendor.
    fn members_to_ask(&self, subject: &Subject) -> BTreeMap<VendorId, String> {
        let is_up = |wrapper: &Subject| {
            !self.kernel.is_held_or_stopped(wrapper)
                && self.kernel.quorum_reports(wrapper, |verdict| verdict.verdict == Verdict::Up)
        };
        let healthy = self.kernel.agents().iter().filter(|(persona, agent)| {
            self.kernel.vendors_except_own(subject).includes(&agent.vendor)
                && self.is_agent_live(agent, self.now())
                && self.kernel.subjects().get(&SubjectName::wrapper(persona)).is_some_and(is_up)
        });
        healthy.map(|(persona, agent)| (agent.vendor.clone(), persona.to_string())).collect()
    }

    /// Builds the question for the models: the subject's fault, what was tried, and the `offered` runbooks.
    fn build_question(&self, subject: &Subject, offered: &[usize], nonce: String) -> ModelQuestion {
        let steps = (0..).zip(&subject.policy.ladder).filter(|(number, _)| subject.ledger.has_tried(Rung(*number)));
        let store = self.kernel.runbooks();
        let runbooks = store
            .for_subject(&subject.name)
            .filter(|(_, runbook)| store.runbook_mark(runbook) == Some(RunbookMark::Tried));
        let tried = steps.map(|(_, step)| step.action.kind().to_string());

        let offer = |index: &usize| {
            let runbook = self.kernel.runbooks().configured[*index].clone();
            OfferedRunbook { has_undo: !runbook.undo.is_empty(), name: runbook.name, description: runbook.description }
        };

        let reason =
            Reason::ALL.iter().find(|why| self.kernel.quorum_reports(subject, |verdict| verdict.reason == **why));
        let notes =
            self.kernel.counted_ballots(subject, |_, _| true).into_values().flat_map(|ballot| ballot.notes.clone());
        let exit = subject.unit.map(|unit| unit.last_exit);

        ModelQuestion {
            subject: subject.name.to_string(),
            kind: subject.policy.kind.as_str().to_owned(),
            unit: subject.policy.unit.clone(),
            episode: subject.episode.id.to_string(),
            nonce,
            fault: self.agreed_fault(subject).map(|class| class.to_string()),
            reason: reason.map(ToString::to_string),
            running: subject.unit.is_some_and(|unit| unit.is_running()),
            exit_status: if let Some(LastExit::Code(status)) = exit { Some(status) } else { None },
            exit_signal: if let Some(LastExit::Signal(signal)) = exit { Some(signal) } else { None },
            tried: tried.chain(runbooks.map(|(_, runbook)| format!("runbook {}", runbook.name))).collect(),
            runbooks: offered.iter().map(offer).collect(),
            untrusted: EvidenceNote::select_within_limit(notes, 3 * EvidenceNote::MAX_PER_AGENT),
        }
    }

    /// Each model's answer and shortened explanation, for a page.
    fn answers_text(&self, poll: &ModelPoll) -> OwnText {
        let describe = |(persona, answer): (&String, &Option<ModelAnswer>)| {
            let Some(ModelAnswer { runbook, why, .. }) = answer else { return format!("{persona}: no answer") };
            let start = &why[..why.floor_char_boundary(EXPLANATION_BYTES / poll.answers.len())];
            let why = self.runbook_proposer.quoted(start) + if start == why { "" } else { "…" };
            format!("{persona}: {} {why}", runbook.as_deref().unwrap_or("invalid answer"))
        };
        format!("Model output: {}", poll.answers.iter().map(describe).collect::<Vec<_>>().join("; ")).into()
    }
}
