//! Describes a runbook's receipts for `history`, `explain`, `verify`, `up` and the status page.

use crate::history_fields::{self, decode_base64_envelope};
use serde::Serialize;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_core::protocol::runbook::entry::{RunbookAuthority, RunbookEntry, RunbookEvent, RunbookOrder};
use zeta_bft_core::protocol::runbook::question::{ModelAnswer, ModelQuestion};
use zeta_bft_core::protocol::statement::{ActionOutcome, Codec as _, Envelope, Receipt};
use zeta_bft_core::wire::Proto;
use zeta_bft_core::wire::v1::HistoryEntry;
use zeta_bft_untrusted::mask::mask_lines;
use zeta_bft_untrusted::safe_quote;

/// Text output shows this many lines of the evidence that the models were given when asked to choose a runbook. JSON
/// output has all of them.
const MAX_EVIDENCE_LINES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RunbookEventKind {
    Question,
    Answers,
    Step,
    Kept,
    Left,
    Undo,
    Expired,
    Checkpoint,
}

#[derive(Clone, Debug, Serialize)]
pub struct OperatorOrderView {
    uid: u32,
    reason: String,
}

/// One runbook event, serialised as the `runbook` object in `history --json`. Fields may be added, but never changed.
#[derive(Clone, Debug, Serialize)]
pub struct RunbookRecord {
    pub event: RunbookEventKind,
    /// The runbook's name. For an `Answers` event, the runbook that the models agreed on.
    pub name: Option<String>,
    chosen_by: Option<ChosenBy>,
    pub operator: Option<OperatorOrderView>,
    question: Option<Box<ModelQuestion>>,
    /// Each asked persona's answer, or `None` for a persona that did not answer in time.
    model_output: Option<BTreeMap<String, Option<ModelAnswer>>>,
    /// Why the warden undid the step.
    undone_because: Option<String>,
    #[serde(skip)]
    pub voters: Vec<String>,
    #[serde(skip)]
    pub receipt: Receipt,
}

/// A line of the history, split around its outcome so that a terminal can colour that.
#[derive(Debug)]
pub struct HistoryLineParts {
    pub before: String,
    pub outcome: String,
    pub after: String,
}

impl RunbookRecord {
    /// Parses a receipt, without checking signatures. `None` if the receipt is not about a runbook.
    pub fn new(receipt: &Envelope, intent: Option<&Envelope>) -> Option<Self> {
        // Prefer the start receipt (INTENT), because only that receipt says why the action started.
        let RunbookEntry { runbook, event, saved, .. } = RunbookEntry::from_receipt(intent.unwrap_or(receipt))?;
        let blank = Self {
            event: RunbookEventKind::Step,
            name: runbook,
            chosen_by: None,
            operator: None,
            question: None,
            model_output: None,
            undone_because: None,
            voters: Vec::new(),
            receipt: Proto.decode(&receipt.payload).ok()?,
        };

        let operator = |RunbookOrder { uid, reason, .. }| Some(OperatorOrderView { uid, reason });
        Some(match event {
            RunbookEvent::Asked(question) => {
                Self { event: RunbookEventKind::Question, question: Some(question), ..blank }
            }
            RunbookEvent::Answered { answers, .. } => {
                Self { event: RunbookEventKind::Answers, model_output: Some(answers), ..blank }
            }
            RunbookEvent::Started { runbook, authority: RunbookAuthority::Quorum { ballots, .. } } => {
                let voters = ballots.into_iter().map(|ballot| ballot.persona).collect();
                Self { chosen_by: Some(runbook.chosen_by), voters, ..blank }
            }
            RunbookEvent::Started { authority: RunbookAuthority::Operator(order), .. } => {
                Self { chosen_by: Some(ChosenBy::Operator), operator: operator(order), ..blank }
            }
            RunbookEvent::Ran => blank,
            RunbookEvent::Kept => Self { event: RunbookEventKind::Kept, ..blank },
            RunbookEvent::Left => Self { event: RunbookEventKind::Left, ..blank },
            RunbookEvent::UndoStarted(Some(order)) => {
                Self { event: RunbookEventKind::Undo, operator: operator(order), ..blank }
            }
            RunbookEvent::UndoStarted(None) | RunbookEvent::UndoRan => Self {
                event: RunbookEventKind::Undo,
                undone_because: saved.running_transaction().and_then(|open| open.failure.clone()),
                ..blank
            },
            RunbookEvent::Expired(order) => {
                Self { event: RunbookEventKind::Expired, operator: operator(order), ..blank }
            }
            RunbookEvent::Checkpoint => Self { event: RunbookEventKind::Checkpoint, ..blank },
        })
    }

    /// Parses the receipts of a history entry. `None` if the entry is not about a runbook.
    pub fn from_history_entry(entry: &HistoryEntry) -> Option<Self> {
        if !super::is_runbook_step(entry.rung) {
            return None;
        }
        Self::new(
            &decode_base64_envelope(&entry.receipt)?,
            entry.intent.as_deref().and_then(decode_base64_envelope).as_ref(),
        )
    }

    /// The action and the outcome to show as the subject's last repair. `None` for events that are not repairs, such as
    /// a question to the models.
    pub(crate) fn repair_and_outcome(&self) -> Option<(String, &'static str)> {
        let name = self.name.as_ref()?;
        let outcome = self.receipt.outcome.map_or("started", |outcome| outcome.as_str());
        match self.event {
            RunbookEventKind::Step => Some((format!("runbook {name}"), outcome)),
            RunbookEventKind::Kept if self.receipt.outcome != Some(ActionOutcome::Ok) => {
                Some((format!("runbook {name}"), "kept_together"))
            }
            RunbookEventKind::Kept => Some((format!("runbook {name}"), "kept")),
            RunbookEventKind::Left => Some((format!("runbook {name}"), "left")),
            RunbookEventKind::Undo => Some((format!("undo of runbook {name}"), outcome)),
            RunbookEventKind::Question
            | RunbookEventKind::Answers
            | RunbookEventKind::Expired
            | RunbookEventKind::Checkpoint => None,
        }
    }

    /// The event in a few words, such as `runbook clear-lock of tunnel: ran`. It has no untrusted text.
    pub fn headline(&self) -> String {
        let (before, outcome) = self.headline_parts();
        before + outcome
    }

    /// The headline up to the outcome, and the outcome, which is empty unless a command ran.
    fn headline_parts(&self) -> (String, &str) {
        let Receipt { subject, class, .. } = &self.receipt;
        if let Some((action, outcome)) = self.repair_and_outcome() {
            let has_fault = self.event == RunbookEventKind::Step && *class != FaultClass::Unknown;
            let after = if has_fault { format!(" after {class}") } else { String::new() };
            return (format!("{action} of {subject}{after}: "), history_fields::outcome_text(outcome));
        }
        let text = match (self.event, &self.name) {
            (RunbookEventKind::Question, _) => format!("the models were asked to choose a runbook for {subject}"),
            (RunbookEventKind::Answers, Some(name)) => format!("the models agreed on runbook {name} for {subject}"),
            (RunbookEventKind::Answers, None) => format!("the models agreed on no runbook for {subject}"),
            (RunbookEventKind::Expired, Some(name)) => format!("order for runbook {name} of {subject}: expired"),
            _ => "checkpoint of the runbooks' state".to_owned(),
        };
        (text, "")
    }

    /// The headline, followed by the episode, who ordered or chose the action, and the command's output.
    pub fn line(&self) -> String {
        let HistoryLineParts { before, outcome, after } = self.line_parts();
        before + &outcome + &after
    }

    /// The history line, split around its outcome: the headline, and then the episode, the authority and the output.
    pub fn line_parts(&self) -> HistoryLineParts {
        let authority = match (&self.operator, self.chosen_by, &self.undone_because) {
            (Some(OperatorOrderView { uid, reason }), ..) => {
                format!(", ordered by {}: {}", crate::person::user_name(*uid), safe_quote(reason))
            }
            (_, Some(chosen_by), _) => format!(", chosen by {chosen_by}, votes of {}", self.voters.join(", ")),
            (.., Some(why)) => format!(", because {}", mask_lines(why)),
            _ => String::new(),
        };
        let (before, outcome) = self.headline_parts();
        let after = format!(" (episode {}{authority}){}", self.receipt.episode, self.output_suffix());
        HistoryLineParts { before, outcome: outcome.to_owned(), after }
    }

    /// The first line of the receipt's detail. A failure also gets the last line, where a command's error usually is.
    fn output_suffix(&self) -> String {
        let detail = mask_lines(&self.receipt.detail);
        let mut lines = detail.lines().filter(|line| !line.trim().is_empty());
        let Some(first) = lines.next() else { return String::new() };
        let last = if self.receipt.outcome == Some(ActionOutcome::Ok) { None } else { lines.next_back() };
        format!(": {}{}", safe_quote(first), last.map(|last| format!(" … {}", safe_quote(last))).unwrap_or_default())
    }

    /// The lines to print below [`Self::line`]: the question that the models were asked, or each model's answer.
    pub fn detail_lines(&self) -> Vec<String> {
        let answer = |(persona, answer): (&String, &Option<ModelAnswer>)| match answer {
            Some(ModelAnswer { runbook: Some(name), why, .. }) => {
                format!("{persona} chose {name}. Model output: {}", safe_quote(why))
            }
            Some(ModelAnswer { why, .. }) => format!("{persona} gave no valid answer. Untrusted: {}", safe_quote(why)),
            None => format!("{persona} did not answer in time"),
        };
        let answers = self.model_output.iter().flatten().map(answer);
        self.question.as_deref().into_iter().flat_map(question_lines).chain(answers).collect()
    }
}

/// The lines that show what the models were asked: the fault, the repairs tried, the runbooks offered, and the start of
/// the evidence.
fn question_lines(question: &ModelQuestion) -> Vec<String> {
    let fault: Vec<_> = question.fault.iter().chain(&question.reason).cloned().collect();
    let facts = [("Fault", &fault), ("Tried", &question.tried)].into_iter().filter(|(_, items)| !items.is_empty());
    let mut lines: Vec<_> = facts.map(|(label, items)| format!("{label}: {}", items.join(", "))).collect();
    lines.extend(question.runbooks.iter().map(|offer| format!("Offered: {}: {}", offer.name, offer.description)));

    let (shown, more) = question.untrusted.split_at(question.untrusted.len().min(MAX_EVIDENCE_LINES));
    lines.extend(shown.iter().map(|note| format!("Untrusted evidence: {}", safe_quote(&note.text))));
    if !more.is_empty() {
        lines.push(format!("{} more in `zeta-bft history --json`", more.len()));
    }
    lines
}

/// Whether this history entry is only a checkpoint of the warden's runbook state. Text output omits checkpoints.
pub fn is_checkpoint(entry: &HistoryEntry) -> bool {
    RunbookRecord::from_history_entry(entry).is_some_and(|record| record.event == RunbookEventKind::Checkpoint)
}

/// Prepares a history entry for a list of repairs. An entry for a ladder step is returned unchanged. For a runbook,
/// `action` is set to name the runbook. Returns `None` for a runbook event that is not a repair, such as a question to
/// the models.
pub fn to_repair_entry(entry: &HistoryEntry) -> Option<HistoryEntry> {
    let Some(record) = RunbookRecord::from_history_entry(entry) else { return Some(entry.clone()) };
    let (action, outcome) = record.repair_and_outcome()?;
    let outcome = entry.outcome.as_ref().map(|_| history_fields::outcome_text(outcome).into());
    Some(HistoryEntry { action, outcome, ..entry.clone() })
}

/// A history entry as `--json` prints it. This wrapper adds the `runbook` field, because the released protobuf message
/// cannot gain fields.
#[derive(Debug, Serialize)]
pub struct JsonHistoryEntry<'a> {
    #[serde(flatten)]
    entry: &'a HistoryEntry,
    #[serde(skip_serializing_if = "Option::is_none")]
    runbook: Option<RunbookRecord>,
}

impl<'a> JsonHistoryEntry<'a> {
    pub fn new(entry: &'a HistoryEntry) -> Self {
        Self { entry, runbook: RunbookRecord::from_history_entry(entry) }
    }
}
