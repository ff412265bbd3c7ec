//! Renders the page that is delivered about a subject. Its first line is the outage: what is down, and why. Then follow
//! what zeta-bft does about it, since when, what was tried, whether a person must act, and the next step.

use super::{Field, HeadlineParts, PageText, SEPARATOR};
use crate::response::{Cause, Evidence, Label, Observed, Response};
use zeta_bft_untrusted as untrusted;

impl PageText {
    /// `queued` is the page as it was raised. If that is not about an outage, it keeps its headline. If the response has
    /// no next step for it either, its problem has just ended, and it stays as it is.
    pub fn of_response(queued: Self, response: &Response, now_ms: u64) -> Self {
        let is_only_noticed = queued.is_only_noticed;
        let Some(observed) = &response.observed else {
            let has_step = response.next_step.text().is_some();
            return if has_step {
                Self { fields: fields(response, &[], is_only_noticed, now_ms).collect(), ..queued }
            } else {
                queued
            };
        };

        let (why, stated) = why(observed, &response.evidence);
        let length = response.span.filter(|_| queued.outage.as_ref().is_some_and(|it| it.since_ms.is_some()));
        let length = length.filter(|_| !is_only_noticed).map(|span| span.in_headline(now_ms)).unwrap_or_default();

        let first = [
            observed.is_up_again.then(|| Field::new("Now", "up, but not long enough to count as recovered")),
            response.repair.as_ref().map(|repair| Field::new(Field::REPAIR, repair.replace(SEPARATOR, " "))),
            Field::of_update(&observed.outage),
        ];
        let fields = first.into_iter().flatten().chain(fields(response, &stated, is_only_noticed, now_ms)).collect();
        let headline = observed.outage.headline(&length, why.as_deref());
        let parts = Some(headline_parts(observed, &response.evidence, &length, why));
        Self { headline, fields, parts, ..queued }
    }
}

/// Has what [`why`] joins, but keeps the error and the missing votes apart. `joined` is the result of [`why`].
fn headline_parts(observed: &Observed, evidence: &Evidence, length: &str, joined: Option<String>) -> HeadlineParts {
    let label = Label::for_quote(evidence.is_last_line).as_str();
    let error = evidence.error_line.as_deref().map(|line| Field::new(label, untrusted::quoted(line)));

    let (why, mut fields) = match (&observed.cause, error) {
        (Cause::Explained { explanation, has_answer: true }, Some(answer)) => {
            (None, vec![answer, Field::new("Detail", &explanation.text)])
        }
        // Most programs exit with 1 whatever the cause.
        (Cause::Reported { is_tick: false }, Some(error)) if evidence.exit_code == Some(1) => (None, vec![error]),
        (Cause::Reported { is_tick }, Some(error)) => {
            (exit(evidence, *is_tick).or_else(|| observed.outage.why.clone()), vec![error])
        }
        _ => (joined, Vec::new()),
    };

    fields.extend(observed.outage.missing_votes.iter().map(|agents| Field::new("Votes", agents)));
    HeadlineParts { state: format!("{}{length}", observed.outage.what), why, fields }
}

/// How the process ended. A failed tick is no crash, and keeps its own field.
fn exit(evidence: &Evidence, is_tick: bool) -> Option<String> {
    if is_tick {
        return None;
    }
    evidence.exit_code.map(|code| format!("exit status {code}")).or_else(|| evidence.kill())
}

/// The end of the headline, and the lines that it makes needless.
fn why(observed: &Observed, evidence: &Evidence) -> (Option<String>, Vec<Label>) {
    let label = Label::for_quote(evidence.is_last_line);
    let prefix = if evidence.is_last_line { "last line " } else { "" };
    let error = evidence.error_line.as_deref().map(|line| format!("{prefix}{}", untrusted::quoted(line)));

    match &observed.cause {
        Cause::Explained { explanation, has_answer: true } => {
            let text = &explanation.text;
            (Some(error.map_or(text.clone(), |answer| format!("{answer}; {text}"))), vec![label])
        }
        Cause::Explained { explanation, .. } => {
            (Some(explanation.text.clone()), Vec::from_iter(explanation.has_exit.then_some(Label::Exit)))
        }
        Cause::Finding(cause) => (Some(cause.clone()), Vec::new()),
        Cause::Halted(note) => (Some(note.clone()), vec![Label::Error, Label::Exit, Label::Ticks, Label::Settings]),
        Cause::Reported { is_tick } => {
            let exit = exit(evidence, *is_tick);
            let quotes_note = evidence.notes.settings.first().map(|note| untrusted::line(&note.to_string()));
            let stated = [
                Some(label),
                exit.is_some().then_some(Label::Exit),
                (quotes_note == evidence.error_line).then_some(Label::Settings),
            ];

            let parts = exit.or_else(|| observed.outage.why.clone()).into_iter().chain(error);
            (parts.reduce(|all, next| format!("{all}, {next}")), stated.into_iter().flatten().collect())
        }
    }
}

/// Text from the subject or from a single agent is untrusted, so it is put in quotes.
fn fields(response: &Response, stated: &[Label], is_only_noticed: bool, now_ms: u64) -> impl Iterator<Item = Field> {
    let has_finding = matches!(response.observed, Some(Observed { cause: Cause::Finding(_), .. }));
    let text = move |label| match label {
        _ if stated.contains(&label) => None,
        // These describe a persona that works.
        Label::Idle | Label::Hint => None,
        _ if label == Label::for_quote(response.evidence.is_last_line) => {
            response.evidence.error_line.as_deref().map(untrusted::quoted)
        }
        Label::Check => response.line(label, now_ms).map(|text| untrusted::quoted(&text)),
        // These hold commands to copy, and come from a quorum of agents or from this program. So they are not cut.
        Label::NextStep if has_finding => response.next_step.advice.clone(),
        Label::NextStep | Label::WayBack => response.line(label, now_ms),
        _ => response.line(label, now_ms).map(|text| untrusted::field(&text)),
    };
    Label::ALL.iter().filter_map(move |&label| match label {
        Label::Since => Some(Field::start(is_only_noticed, text(label)?)),
        _ => Some(Field::new(label.as_str(), text(label)?)),
    })
}
