//! Formats the models' answers for pages and terminals.
//!
//! A model's text always stands in quotation marks that it cannot close, after the model's name. It is sanitised here
//! even though it was when it was checked, because it may since have passed through a faulty agent.

use super::{Diagnosis, KEPT_QUOTES, ModelReply, Opinion, do_all_quote_same_evidence};
use std::fmt;
use zeta_bft_untrusted::{escape_field_separator, safe_line, safe_quote};

pub const HEADING: &str = "Model output, not verified";

/// Returns [`HEADING`], one line per model, and a last line if they quote the same evidence. No line contains `|`.
pub fn render(opinions: &[Opinion]) -> Vec<String> {
    with_heading_and_footer(opinions, opinions.iter().map(Opinion::to_string))
}

/// Like [`render`], with each model's quotes below its answer. Only for readers who may see the evidence.
pub fn render_with_quotes(opinions: &[Opinion]) -> Vec<String> {
    let mut lines = Vec::new();
    for opinion in opinions {
        lines.push(opinion.to_string());
        let quotes = opinion.reply.diagnosis().into_iter().flat_map(|diagnosis| &diagnosis.evidence);
        lines.extend(quotes.take(KEPT_QUOTES).map(|quote| format!("  quotes: {}", safe_quote(quote))));
    }
    with_heading_and_footer(opinions, lines)
}

fn with_heading_and_footer(opinions: &[Opinion], answers: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut lines = vec![HEADING.to_owned()];
    lines.extend(answers);

    if do_all_quote_same_evidence(opinions) {
        let diagnoses = opinions.iter().filter_map(|opinion| opinion.reply.diagnosis()).count();
        let models = if diagnoses == 2 { "Both" } else { "All" };
        lines.push(format!("{models} quote the same evidence"));
    }
    lines
}

impl fmt::Display for Opinion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ({}) {}",
            escape_field_separator(&safe_line(&self.persona)),
            escape_field_separator(&safe_line(&self.vendor)),
            self.reply
        )
    }
}

/// The rest of a sentence that starts with the model's name.
impl fmt::Display for ModelReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Diagnosed(Diagnosis { cause, next_step, .. }) if next_step.is_empty() => {
                write!(f, "says: {}", safe_quote(cause))
            }
            Self::Diagnosed(Diagnosis { cause, next_step, .. }) => {
                write!(f, "says: {}, suggests: {}", safe_quote(cause), safe_quote(next_step))
            }
            Self::Unknown => f.write_str("says: \"unknown\""),
            Self::Dropped { why } => write!(f, "gave an answer that was dropped: {}", safe_quote(why)),
            Self::Failed { why } => write!(f, "gave no answer: {}", safe_quote(why)),
            Self::OverLimit => f.write_str("was not asked: its daily limit allows no question"),
        }
    }
}
