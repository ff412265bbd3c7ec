//! A model's diagnosis of an evidence document: how it is checked, and how it is shown.
//!
//! A log line can steer a model, so a diagnosis is untrusted text. The check proves that its quotes are real, not that
//! its cause is right.
//!
//! * **One quote that is not in the evidence drops the answer.** The comparison ignores only escaping and the amount of
//!   white space.
//! * At least one quote must be more than a heading, a number or words such as "level" and "error".
//! * If `cause` is `"unknown"`, no quote is needed and the other fields are discarded.

mod quotes;
mod rendering;
#[cfg(test)]
mod tests;

pub use rendering::{HEADING, render, render_with_quotes};
pub use zeta_bft_core::protocol::runbook::question::MODEL_ANSWER_TIMEOUT;
pub use zeta_bft_net::grpc::sizes::MAX_EVIDENCE;

use quotes::NormalisedEvidence;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use zeta_bft_net::grpc::sizes::{MAX_DIAGNOSIS, MAX_LINE};
use zeta_bft_untrusted as untrusted;

/// The largest answer that is read, in bytes.
pub const MAX_ANSWER: usize = 16 * 1024;
/// All of an answer's quotes are checked, but only this many are kept.
const KEPT_QUOTES: usize = 4;
const _: () = assert!((KEPT_QUOTES + 2) * MAX_LINE <= MAX_DIAGNOSIS, "a diagnosis must fit in an agent's report");
/// The cause with which a model declines to guess.
const UNKNOWN: &str = "unknown";

/// The result of asking one model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opinion {
    /// The persona that was asked or, without a committee, the CLI.
    pub persona: String,
    pub vendor: String,
    #[serde(flatten)]
    pub reply: ModelReply,
}

/// A model's checked answer, or why there is none. A `why` never quotes the answer or the evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub enum ModelReply {
    Diagnosed(Diagnosis),
    /// The model says that the evidence does not show the cause.
    Unknown,
    /// The model answered, but the answer failed the check.
    Dropped {
        why: String,
    },
    /// The model did not answer.
    Failed {
        why: String,
    },
    /// The model was not asked, because its persona has reached a daily limit.
    OverLimit,
}

/// An answer whose quotes are in the evidence. Each text is one masked line of at most 300 characters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnosis {
    pub cause: String,
    pub evidence: Vec<String>,
    pub next_step: String,
    /// The lines of the document on which the quotes begin, counted from 1.
    #[serde(default)]
    pub lines: BTreeSet<usize>,
}

/// An answer as the model wrote it. Only an unknown cause may come without the other fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UncheckedAnswer {
    cause: String,
    #[serde(default)]
    evidence: Vec<String>,
    next_step: Option<String>,
}

impl ModelReply {
    /// Parses a model's `answer`, and checks its quotes against the `evidence` that it was sent.
    pub fn from_answer(answer: &str, evidence: &str) -> Self {
        parse_answer(answer)
            .and_then(|answer| answer.check(evidence))
            .unwrap_or_else(|why| Self::Dropped { why: why.to_owned() })
    }

    /// Whether the model gave a valid answer, which may be "unknown".
    pub fn is_valid(&self) -> bool {
        matches!(self, Self::Diagnosed(_) | Self::Unknown)
    }

    pub fn diagnosis(&self) -> Option<&Diagnosis> {
        match self {
            Self::Diagnosed(diagnosis) => Some(diagnosis),
            _ => None,
        }
    }
}

fn parse_answer(answer: &str) -> Result<UncheckedAnswer, &'static str> {
    if answer.len() > MAX_ANSWER {
        return Err("it is too long");
    }
    // serde would also read the fields from an array.
    if !answer.trim_start().starts_with('{') {
        return Err("it is not a JSON object");
    }

    // serde's own messages quote the input.
    serde_json::from_str(answer).map_err(|error| {
        if error.is_data() { "its fields are not cause, evidence (a list) and next_step" } else { "it is invalid JSON" }
    })
}

impl UncheckedAnswer {
    /// Turns the answer into a reply, if it has a cause and a next step, all its quotes are in `evidence`, and at least
    /// one of them is not trivial. An unknown cause needs none of that. The error says why the answer is dropped.
    fn check(self, evidence: &str) -> Result<ModelReply, &'static str> {
        let cause = untrusted::safe_line(&self.cause);
        if cause.trim_end_matches('.').eq_ignore_ascii_case(UNKNOWN) {
            return Ok(ModelReply::Unknown);
        }
        if cause.is_empty() {
            return Err("its cause is empty");
        }

        let next_step = untrusted::safe_line(&self.next_step.ok_or("it has no next_step")?);
        let mut diagnosis = Diagnosis { cause, next_step, ..Diagnosis::default() };

        let document = NormalisedEvidence::new(evidence);
        for quote in &self.evidence {
            let found = document.find(quote).ok_or("it quotes text that is not in the evidence")?;
            if found.is_substantial && diagnosis.evidence.len() < KEPT_QUOTES {
                diagnosis.evidence.push(untrusted::safe_line(&quotes::unescape(quote)));
                diagnosis.lines.insert(found.line);
            }
        }

        if diagnosis.evidence.is_empty() {
            return Err("it has no quote, or only trivial ones");
        }
        Ok(ModelReply::Diagnosed(diagnosis))
    }
}

impl Diagnosis {
    fn shares_evidence_with(&self, other: &Self) -> bool {
        let shares_line = !self.lines.is_disjoint(&other.lines);
        let is_quoted_by_other =
            |quote: &String| other.evidence.iter().any(|theirs| quotes::either_contains_other(quote, theirs));
        shares_line || self.evidence.iter().any(is_quoted_by_other)
    }
}

/// Whether there are several diagnoses, and every two of them quote a common line or text. Their causes may still
/// differ.
pub fn do_all_quote_same_evidence(opinions: &[Opinion]) -> bool {
    let all: Vec<_> = opinions.iter().filter_map(|opinion| opinion.reply.diagnosis()).collect();
    all.len() > 1 && all.iter().all(|one| all.iter().all(|other| one.shares_evidence_with(other)))
}
