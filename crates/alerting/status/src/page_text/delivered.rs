//! Renders the page that is delivered about a subject. Its first line is the outage: what is down, and why. Then follow
//! what zeta-bft does about it, since when, what was tried, whether a person must act, and the next step.

use super::{HeadlineParts, PageField, PageText, SEPARATOR};
use crate::response::{FaultEvidence, FaultResponse, HeadlineCause, LineLabel, ObservedOutage};
use zeta_bft_untrusted as untrusted;

impl PageText {
    /// Rewrites the `queued` page for delivery, from the present response to its subject.
    ///
    /// A page that is not about an outage keeps its headline. If the response has no next step for it either, its
    /// problem has just ended, and the page stays as it is.
    pub fn from_response(queued: Self, response: &FaultResponse, now_ms: u64) -> Self {
        let is_only_noticed = queued.is_only_noticed;
        let Some(observed) = &response.observed_outage else {
            let has_step = response.next_step.text().is_some();
            return if has_step {
                Self { fields: response_fields(response, &[], is_only_noticed, now_ms).collect(), ..queued }
            } else {
                queued
            };
        };

        let (why, labels_in_headline) = headline_reason(observed, &response.evidence);
        let has_start = queued.outage.as_ref().is_some_and(|outage| outage.since_ms.is_some());
        let length_suffix = match response.span {
            Some(span) if has_start && !is_only_noticed => crate::span::headline_suffix(span, now_ms),
            _ => String::new(),
        };

        let leading_fields = [
            observed.is_up_again.then(|| PageField::new("Now", "up, but not long enough to count as recovered")),
            response.repair.as_ref().map(|repair| PageField::new(PageField::REPAIR, repair.replace(SEPARATOR, " "))),
            PageField::for_new_error(&observed.outage),
        ];
        let fields = leading_fields
            .into_iter()
            .flatten()
            .chain(response_fields(response, &labels_in_headline, is_only_noticed, now_ms))
            .collect();
        let headline = observed.outage.headline(&length_suffix, why.as_deref());
        let parts = Some(headline_parts(observed, &response.evidence, &length_suffix, why));
        Self { headline, fields, parts, ..queued }
    }
}

/// Splits the headline for a layout in lines, where the error and the missing votes are separate fields.
///
/// `joined_reason` is the result of [`headline_reason`]. It is used if there is no error to split off.
fn headline_parts(
    observed: &ObservedOutage,
    evidence: &FaultEvidence,
    length_suffix: &str,
    joined_reason: Option<String>,
) -> HeadlineParts {
    let label = LineLabel::for_quote(evidence.is_last_line).as_str();
    let error = evidence.error_line.as_deref().map(|line| PageField::new(label, untrusted::safe_quote(line)));

    let (why, mut fields) = match (&observed.cause, error) {
        (HeadlineCause::Explained { explanation, has_answer: true }, Some(answer)) => {
            (None, vec![answer, PageField::new("Detail", &explanation.text)])
        }
        // Most programs exit with 1 whatever the cause.
        (HeadlineCause::Reported { is_tick: false }, Some(error)) if evidence.exit_code == Some(1) => {
            (None, vec![error])
        }
        (HeadlineCause::Reported { is_tick }, Some(error)) => {
            (exit_text(evidence, *is_tick).or_else(|| observed.outage.why.clone()), vec![error])
        }
        _ => (joined_reason, Vec::new()),
    };

    fields.extend(observed.outage.missing_votes.iter().map(|agents| PageField::new("Votes", agents)));
    HeadlineParts { state: format!("{}{length_suffix}", observed.outage.what), why, fields }
}

/// Says how the process ended. `None` for a failed tick, which is not a crash and keeps its own field.
fn exit_text(evidence: &FaultEvidence, is_tick: bool) -> Option<String> {
    if is_tick {
        return None;
    }
    evidence.exit_code.map(|code| format!("exit status {code}")).or_else(|| evidence.signal_text())
}

/// The reason that ends the headline, and the labels of the lines that would only repeat it.
fn headline_reason(observed: &ObservedOutage, evidence: &FaultEvidence) -> (Option<String>, Vec<LineLabel>) {
    let label = LineLabel::for_quote(evidence.is_last_line);
    let prefix = if evidence.is_last_line { "last line " } else { "" };
    let error = evidence.error_line.as_deref().map(|line| format!("{prefix}{}", untrusted::safe_quote(line)));

    match &observed.cause {
        HeadlineCause::Explained { explanation, has_answer: true } => {
            let text = &explanation.text;
            let reason = match error {
                Some(answer) => format!("{answer}; {text}"),
                None => text.clone(),
            };
            (Some(reason), vec![label])
        }
        HeadlineCause::Explained { explanation, .. } => {
            (Some(explanation.text.clone()), Vec::from_iter(explanation.has_exit.then_some(LineLabel::Exit)))
        }
        HeadlineCause::Finding(cause) => (Some(cause.clone()), Vec::new()),
        HeadlineCause::Halted(note) => {
            (Some(note.clone()), vec![LineLabel::Error, LineLabel::Exit, LineLabel::Ticks, LineLabel::Settings])
        }
        HeadlineCause::Reported { is_tick } => {
            let exit = exit_text(evidence, *is_tick);
            let settings_note = evidence.notes.settings.first().map(|note| untrusted::safe_line(&note.to_string()));

            let mut labels_in_headline = vec![label];
            if exit.is_some() {
                labels_in_headline.push(LineLabel::Exit);
            }
            if settings_note == evidence.error_line {
                labels_in_headline.push(LineLabel::Settings);
            }

            let parts = exit.or_else(|| observed.outage.why.clone()).into_iter().chain(error);
            (parts.reduce(|all, next| format!("{all}, {next}")), labels_in_headline)
        }
    }
}

/// The response's lines as page fields, without those that the headline already states.
///
/// Text from the subject or from a single agent is untrusted, so it is put in quotes.
fn response_fields(
    response: &FaultResponse,
    labels_in_headline: &[LineLabel],
    is_only_noticed: bool,
    now_ms: u64,
) -> impl Iterator<Item = PageField> {
    let has_finding = matches!(response.observed_outage, Some(ObservedOutage { cause: HeadlineCause::Finding(_), .. }));
    let quote_label = LineLabel::for_quote(response.evidence.is_last_line);
    let text = move |label| match label {
        // These describe a persona that works.
        LineLabel::Idle | LineLabel::Hint => None,
        LineLabel::Error | LineLabel::LastLine if label == quote_label => {
            response.evidence.error_line.as_deref().map(untrusted::safe_quote)
        }
        LineLabel::Check => response.line(label, now_ms).map(|text| untrusted::safe_quote(&text)),
        // These hold commands to copy, and come from a quorum of agents or from this program. So they are not cut.
        LineLabel::NextStep if has_finding => response.next_step.advice.clone(),
        LineLabel::NextStep | LineLabel::WayBack => response.line(label, now_ms),
        _ => response.line(label, now_ms).map(|text| untrusted::escape_field_separator(&text)),
    };

    let labels = LineLabel::ALL.iter().copied().filter(move |label| !labels_in_headline.contains(label));
    labels.filter_map(move |label| match label {
        LineLabel::Since => Some(PageField::start_time(is_only_noticed, text(label)?)),
        _ => Some(PageField::new(label.as_str(), text(label)?)),
    })
}
