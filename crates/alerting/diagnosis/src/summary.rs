//! An inquiry as the operator sees it: in `explain` and in a page. Others see only who has answered.

use crate::inquiry::{Inquiry, InquiryStage};
use crate::ledger::{InquiryLedger, InquiryRefusal};
use crate::selection::VENDORS_TO_ASK;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeta_bft_core::protocol::types::{DAY, time_between};
use zeta_bft_paging::notice::{SEPARATOR, format_rfc3339};
use zeta_bft_published::opinion::{self, Diagnosis, ModelReply, Opinion};
use zeta_bft_published::own_text::{self, TextReader};
use zeta_bft_untrusted as untrusted;

const RECURRED: &str = "These answers are about an earlier fault with the same error";
/// The most bytes of one quoted text in a page. Two whole answers then fit into Discord's 2,000 characters.
const MAX_PAGE_FIELD: usize = 320;
/// How long the answer to the operator's own question counts as current.
const OPERATOR_CURRENT_MS: u64 = 3600 * 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiagnosisState {
    Waiting,
    Asking,
    Done,
    NotAsked,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiagnosisSummary {
    pub id: u64,
    pub subject: String,
    pub workload: Option<String>,
    pub episode: String,
    by_operator: bool,
    has_recurred: bool,
    /// Whether a page about this fault is unresolved.
    pub page_open: bool,
    pub state: DiagnosisState,
    /// Why there are no answers, or none yet.
    pub note: Option<String>,
    pub asked_ms: Option<u64>,
    /// When the fault last paged or was resolved, or the operator asked, in Unix milliseconds.
    seen_ms: u64,
    pub opinions: Vec<Opinion>,
}

/// The inquiries that are worth showing, oldest first: the latest about each target, and those that explain an open
/// page.
pub(crate) fn visible_summaries(ledger: &InquiryLedger) -> Vec<DiagnosisSummary> {
    let all = ledger.inquiries();
    let is_shown = |(index, inquiry): &(usize, &Inquiry)| {
        let is_latest = all[index + 1..].iter().all(|later| later.target != inquiry.target || later.by_operator);
        is_latest || inquiry.by_operator || (inquiry.was_asked() && !inquiry.pages.is_empty())
    };
    all.iter().enumerate().filter(is_shown).map(|(_, inquiry)| DiagnosisSummary::new(inquiry)).collect()
}

impl DiagnosisSummary {
    pub(crate) fn new(inquiry: &Inquiry) -> Self {
        let (state, note) = state_and_note(inquiry);
        // No model may see another's answer before it has given its own.
        let opinions = if inquiry.stage == InquiryStage::Done { &inquiry.opinions[..] } else { &[] };

        Self {
            id: inquiry.id,
            subject: inquiry.target.subject.clone(),
            workload: inquiry.target.workload.clone(),
            episode: inquiry.episode.clone(),
            by_operator: inquiry.by_operator,
            has_recurred: inquiry.has_recurred,
            page_open: !inquiry.pages.is_empty(),
            state,
            note,
            asked_ms: inquiry.asked_ms,
            seen_ms: inquiry.seen_ms,
            opinions: opinions.to_vec(),
        }
    }

    /// Hides what the models wrote, unless `reader` may read the subject's own text.
    #[must_use]
    pub(crate) fn for_reader(mut self, reader: &TextReader) -> Self {
        for Opinion { persona, reply, vendor: _ } in &mut self.opinions {
            match reply {
                ModelReply::Diagnosed(Diagnosis { cause, evidence, next_step, lines: _ }) => {
                    if !reader.may_read(&self.subject) {
                        *cause = own_text::hidden(&self.subject);
                        evidence.clear();
                        next_step.clear();
                    }
                }
                // This can be the error line of the persona's CLI.
                ModelReply::Failed { why } if !reader.may_read(persona) => *why = own_text::hidden(&self.subject),
                ModelReply::Failed { .. }
                | ModelReply::Dropped { .. }
                | ModelReply::Unknown
                | ModelReply::OverLimit => {}
            }
        }
        self
    }

    pub fn has_answer(&self) -> bool {
        self.opinions.iter().any(|opinion| opinion.reply.is_valid())
    }

    /// When the models were asked, in RFC 3339 and whole seconds.
    fn asked_at(&self) -> Option<String> {
        self.asked_ms.map(|ms| format_rfc3339(ms / 1000 * 1000))
    }

    /// Whether it is about the subject's present state: its page is open, or the operator has asked within the last
    /// hour.
    pub fn is_current(&self, now_ms: u64) -> bool {
        self.page_open || (self.by_operator && now_ms.abs_diff(self.seen_ms) < OPERATOR_CURRENT_MS)
    }

    /// Whether the operator asked it before the fault that began at `since_ms`.
    pub fn was_asked_by_operator_before(&self, since_ms: u64) -> bool {
        self.by_operator && self.seen_ms < since_ms
    }

    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        !self.page_open && time_between(now_ms, self.seen_ms) >= DAY
    }

    pub fn title(&self) -> String {
        let target = self.workload.as_ref().unwrap_or(&self.subject);
        let earlier = if self.page_open || self.by_operator { "" } else { "an earlier fault of " };
        let by = if self.by_operator { " by the operator" } else { "" };
        let asked = self.asked_at().map(|at| format!(", asked{by} at {at}")).unwrap_or_default();
        format!("Diagnosis of {earlier}{target}{asked}")
    }

    /// The lines under the title: the models' answers and how to learn more, or a note that says why there are no
    /// answers.
    pub fn lines(&self) -> Vec<String> {
        if let Some(note) = &self.note {
            return vec![note.clone()];
        }

        let mut lines = opinion::render_with_quotes(&self.opinions);
        if self.has_recurred {
            lines.insert(1, RECURRED.to_owned());
        }

        if !self.by_operator {
            lines.push(self.how_to_ask_again());
        }
        lines
    }

    fn how_to_ask_again(&self) -> String {
        format!("If the fault has changed, ask again with `zeta-bft explain {} --ask`", self.subject)
    }

    /// The answers as fields of a page, without their quotes. `None` if there is no valid answer.
    pub(crate) fn page_text(&self) -> Option<String> {
        if !self.has_answer() {
            return None;
        }
        let asked_at = self.asked_at()?;

        let mut opinions = self.opinions.clone();
        opinions.sort_by_key(|opinion| !opinion.reply.is_valid());
        opinions.truncate(VENDORS_TO_ASK);
        for diagnosis in diagnoses_mut(&mut opinions) {
            shorten_for_page(&mut diagnosis.cause);
            shorten_for_page(&mut diagnosis.next_step);
        }

        let mut fields = opinion::render(&opinions);
        fields.push(format!("Asked at {asked_at}; for the quotes, run `zeta-bft explain {}`", self.subject));
        if self.has_recurred {
            fields.insert(1, RECURRED.to_owned());
            fields.push(self.how_to_ask_again());
        }
        Some(fields.join(SEPARATOR))
    }

    /// An entry of `diagnoses` in `explain --json`.
    pub fn to_json(&self) -> Value {
        let replies = |valid| {
            Value::from_iter(self.opinions.iter().filter(|opinion| opinion.reply.is_valid() == valid).map(opinion_json))
        };
        json!({
            "model_output": true,
            "workload": self.workload,
            "by_operator": self.by_operator,
            "has_recurred": self.has_recurred,
            "page_open": self.page_open,
            "state": self.state,
            "note": self.note,
            "asked_at": self.asked_at(),
            "same_evidence": opinion::do_all_quote_same_evidence(&self.opinions),
            "answers": replies(true),
            "no_answer": replies(false),
        })
    }
}

fn diagnoses_mut(opinions: &mut [Opinion]) -> impl Iterator<Item = &mut Diagnosis> {
    opinions.iter_mut().filter_map(|opinion| match &mut opinion.reply {
        ModelReply::Diagnosed(diagnosis) => Some(diagnosis),
        _ => None,
    })
}

/// Shortens a model's text until it fits into a page once it is quoted.
fn shorten_for_page(text: &mut String) {
    while untrusted::safe_quote(text).len() > MAX_PAGE_FIELD {
        text.truncate(text.floor_char_boundary(text.len() * 9 / 10));
        text.push('…');
    }
}

/// The state to show for `inquiry`, and a sentence that says why it has no answers. That is `None` once it has some.
fn state_and_note(inquiry: &Inquiry) -> (DiagnosisState, Option<String>) {
    let subject = &inquiry.target.subject;
    let pending = Vec::from_iter(inquiry.pending.iter().map(|member| member.persona.as_str())).join(" and ");
    let over_limit =
        |limit: String| format!("Not asked: {limit}. To ask anyway, run `zeta-bft explain {subject} --ask`.");

    let (state, note) = match inquiry.stage {
        InquiryStage::Waiting => {
            (DiagnosisState::Waiting, "Waiting until a healthy persona of another vendor is free.".to_owned())
        }
        InquiryStage::Collecting => (DiagnosisState::Waiting, "Collecting the evidence.".to_owned()),
        InquiryStage::Asking => (DiagnosisState::Asking, format!("Waiting for {pending} to answer.")),
        InquiryStage::Done if inquiry.opinions.is_empty() => {
            (DiagnosisState::NotAsked, format!("Not asked: {}.", InquiryRefusal::NoPersona))
        }
        InquiryStage::Done => return (DiagnosisState::Done, None),
        InquiryStage::NodeLimit(limit) => {
            (DiagnosisState::NotAsked, over_limit(format!("the daily limit is reached (per_day = {limit})")))
        }
        InquiryStage::SubjectLimit(limit) => {
            let about = if inquiry.target.workload.is_some() { "workloads" } else { subject };
            (
                DiagnosisState::NotAsked,
                over_limit(format!("the daily limit of {limit} questions about {about} is reached")),
            )
        }
    };
    (state, Some(note))
}

fn opinion_json(opinion: &Opinion) -> Value {
    let mut json = json!(opinion);
    match opinion.reply {
        ModelReply::Unknown => json["cause"] = json!("unknown"),
        ModelReply::OverLimit => json["why"] = json!("its daily limit allows no question"),
        ModelReply::Diagnosed(_) | ModelReply::Dropped { .. } | ModelReply::Failed { .. } => {}
    }
    json
}
