//! Reads which runbook a model chose from its CLI's output.

use crate::Capture;
use serde::Deserialize;
use zeta_bft_core::protocol::runbook::question::{NONE, Question};

#[derive(Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Choice {
    /// The name of one of the runbooks offered to the model, or [`NONE`].
    pub runbook: String,
    /// The model's explanation of its choice. This text is untrusted.
    pub why: String,
}

/// Parses the model's choice. With structured output, reads the model's last message; otherwise tries all of stdout,
/// then its last line. The returned error may quote the untrusted output.
pub fn read_answer(capture: &Capture, question: &Question) -> Result<Choice, String> {
    if capture.last_event.is_some() {
        let text = capture.structured_answer.as_deref().unwrap_or(capture.answer());
        let is_finished = capture.is_finished() || capture.is_cancelled_after_answer();
        return if is_finished { parse(text, question) } else { Err("the CLI did not finish".to_owned()) };
    }
    let lines = capture.stdout().lines();
    // Kiro starts its answer with `> `.
    let parse = |text: &str| parse(text.trim_start_matches("> "), question);
    parse(&lines.join("\n")).or_else(|_| parse(lines.last().map_or("", String::as_str)))
}

/// Accepts exactly one object, alone or in a Markdown code block. An object inside other text is refused, because the
/// model may only be quoting it from a log.
pub(super) fn parse(text: &str, question: &Question) -> Result<Choice, String> {
    let block = text.trim().strip_prefix("```").and_then(|rest| rest.strip_suffix("```"));
    let text = block.map_or(text, |block| block.strip_prefix("json").unwrap_or(block)).trim();
    if !text.starts_with('{') {
        return Err(format!("the output is not a JSON object: {text}"));
    }
    let choice: Choice = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    if choice.runbook != NONE && question.runbooks.iter().all(|offer| offer.name != choice.runbook) {
        return Err(format!("the chosen runbook was not offered: {}", choice.runbook));
    }
    Ok(choice)
}
