//! Finds a model's answer in its CLI's output, and reads a choice of runbook.

use crate::Capture;
use serde::Deserialize;
use serde::de::IgnoredAny;
use zeta_bft_core::protocol::runbook::question::{NONE, Question};

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Choice {
    /// The name of one of the runbooks offered to the model, or [`NONE`].
    pub runbook: String,
    /// The model's explanation of its choice. This text is untrusted.
    pub why: String,
}

/// The text that should be the answer, or `None` if the CLI did not finish. With structured output, that is the model's last
/// message. Otherwise it is all of stdout if that is JSON, or else its last line.
pub fn final_output(capture: &Capture) -> Option<String> {
    if capture.last_event.is_some() {
        let text = capture.structured_answer.as_deref().unwrap_or(capture.answer());
        let is_finished = capture.is_finished() || capture.is_cancelled_after_answer();
        return is_finished.then(|| unfenced(text).to_owned());
    }

    let lines = capture.stdout().lines();
    // Kiro starts its answer with `> `.
    let bare = |text: &str| unfenced(text.trim_start_matches("> ")).to_owned();
    let whole = bare(&lines.join("\n"));
    let is_json = serde_json::from_str::<IgnoredAny>(&whole).is_ok();
    Some(if is_json { whole } else { bare(lines.last().map_or("", String::as_str)) })
}

/// Removes a Markdown code block that encloses all of `text`.
pub fn unfenced(text: &str) -> &str {
    let block = text.trim().strip_prefix("```").and_then(|rest| rest.strip_suffix("```"));
    block.map_or(text, |block| block.strip_prefix("json").unwrap_or(block)).trim()
}

impl Choice {
    /// Accepts exactly one object. An object inside other text is refused, because the model may only be quoting it from a
    /// log. The error may quote the untrusted text.
    pub fn parse(text: &str, question: &Question) -> Result<Self, String> {
        if !text.starts_with('{') {
            return Err(format!("the output is not a JSON object: {text}"));
        }
        let choice: Self = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
        if choice.runbook != NONE && question.runbooks.iter().all(|offer| offer.name != choice.runbook) {
            return Err(format!("the chosen runbook was not offered: {}", choice.runbook));
        }
        Ok(choice)
    }
}
