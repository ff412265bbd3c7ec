//! Finds a model's answer in its CLI's output, and reads a choice of runbook.

use crate::OutputCapture;
use serde::Deserialize;
use serde::de::IgnoredAny;
use zeta_bft_core::protocol::runbook::question::{ModelQuestion, NO_RUNBOOK_ANSWER};

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunbookChoice {
    /// The name of one of the runbooks offered to the model, or [`NO_RUNBOOK_ANSWER`].
    pub runbook: String,
    /// The model's explanation of its choice. This text is untrusted.
    pub why: String,
}

/// The text that should be the answer, or `None` if the CLI did not finish. With structured output, that is the model's
/// last message. Otherwise it is all of stdout if that is JSON, or else its last line.
pub fn extract_answer(capture: &OutputCapture) -> Option<String> {
    if capture.last_event.is_some() {
        let text = capture.structured_answer.as_deref().unwrap_or(capture.answer());
        let is_finished = capture.is_finished() || capture.is_cancelled_after_answer();
        return is_finished.then(|| strip_code_fence(text).to_owned());
    }

    let lines = capture.stdout().lines();
    // Kiro starts its answer with `> `.
    let bare = |text: &str| strip_code_fence(text.trim_start_matches("> ")).to_owned();
    let whole = bare(&lines.join("\n"));
    let is_json = serde_json::from_str::<IgnoredAny>(&whole).is_ok();
    if is_json {
        return Some(whole);
    }

    let last_line = lines.last().map_or("", String::as_str);
    Some(bare(last_line))
}

/// Removes a Markdown code block that encloses all of `text`.
pub fn strip_code_fence(text: &str) -> &str {
    let text = text.trim();
    match text.strip_prefix("```").and_then(|rest| rest.strip_suffix("```")) {
        Some(block) => block.strip_prefix("json").unwrap_or(block).trim(),
        None => text,
    }
}

impl RunbookChoice {
    /// Parses a model's answer, which must be exactly one JSON object. An object inside other text is refused, because
    /// the model may only be quoting it from a log. The error may quote the untrusted text.
    pub fn parse(text: &str, question: &ModelQuestion) -> Result<Self, String> {
        if !text.starts_with('{') {
            return Err(format!("the output is not a JSON object: {text}"));
        }

        let choice: Self = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
        if choice.runbook != NO_RUNBOOK_ANSWER && question.runbooks.iter().all(|offer| offer.name != choice.runbook) {
            return Err(format!("the chosen runbook was not offered: {}", choice.runbook));
        }
        Ok(choice)
    }
}
