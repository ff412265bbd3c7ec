//! Lays a page out in lines, for a phone.
//!
//! 1. The first line says what is wrong, and quotes as much of the error as fits.
//! 2. Then follow the evidence, the repairs, the [steps] and the cause's name. Fields that add nothing are left out.
//! 3. If that makes more than [`MAX_LINES`], the lines before the steps are joined. No step is ever left out, because it
//!    may warn of another. So advice with many commands takes more lines.

use super::{Field, PageText, SEPARATOR, markup, steps};
use crate::attention::Attention;
use crate::response::{self, Label};
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_untrusted as untrusted;

/// The longest first line, in characters.
const MAX_FIRST_LINE: usize = 100;
/// The lines after the first.
const MAX_LINES: usize = 5;
/// A shorter start of an error, or of a headline, says nothing. In characters.
const MIN_START: usize = 20;

/// The parts of an outage's headline.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeadlineParts {
    /// Such as `shop is down for 3 min`.
    pub(super) state: String,
    pub(super) why: Option<String>,
    /// The rest, such as the error.
    pub(super) fields: Vec<Field>,
}

#[derive(Clone, Copy)]
pub struct Layout<'a> {
    /// What precedes the headline, such as the node's name.
    pub start: &'a str,
    pub cause: Option<PageCause>,
    pub is_reminder: bool,
    /// Whether the destination turns addresses into links. They are then broken, except in the steps.
    pub makes_links: bool,
}

impl Layout<'_> {
    fn harmless(self, text: &str) -> String {
        let text = untrusted::printable(text);
        if self.makes_links { untrusted::inert(&text) } else { text }
    }

    fn line(self, Field { label, text }: &Field) -> String {
        self.harmless(&format!("{label}: {text}"))
    }

    /// Our own advice keeps its addresses, so that it can be copied. What it quotes does not.
    fn steps(self, label: Option<&str>, advice: &str) -> Vec<String> {
        steps::lines(label, &markup::map_quotes(advice, |quote| self.harmless(quote)))
    }

    /// A first line that no other line completes.
    pub fn single_line(self, headline: &str) -> String {
        shortened(&format!("{}{}", self.start, self.harmless(headline)), MAX_FIRST_LINE)
    }

    /// A resolved notice, which is one line of any length.
    pub fn resolved(self, text: &PageText) -> String {
        let fields = text.fields.iter().map(|field| format!(". {}", self.line(field)));
        format!("{}{}{}", self.start, self.harmless(&text.headline), fields.collect::<String>())
    }

    /// The lines of the models' answers, which are stored as joined fields.
    pub fn diagnosis(self, diagnosis: &str) -> impl Iterator<Item = String> {
        diagnosis.split(SEPARATOR).flat_map(move |field| {
            if markup::commands(field).is_empty() { vec![self.harmless(field)] } else { self.steps(None, field) }
        })
    }
}

impl PageText {
    pub fn lines(&self, layout: Layout<'_>) -> Vec<String> {
        let (headline, fields) = self.parts_or_whole(layout.cause);
        let find = |label: &str| fields.iter().find(|field| field.label == label);
        let error = find(Label::Error.as_str()).or(find(Label::LastLine.as_str()));
        let has_why = self.parts.as_ref().is_some_and(|parts| parts.why.is_some());
        let (first, mut evidence) = first_line(layout, &headline, if has_why { ", " } else { ": " }, error);

        let mut steps = Vec::new();
        let mut last_steps = Vec::new();
        let mut repairs = Vec::from_iter(repair_line(find(Label::Tried.as_str()), find(Field::REPAIR), layout));
        for field in fields.iter().filter(|field| Some(*field) != error) {
            match (Label::from_word(&field.label), field.label.as_str()) {
                (Some(Label::NextStep), _) => steps.extend(layout.steps(Some("Next"), &field.text)),
                (Some(Label::WayBack), label) | (_, label @ (Field::RUNBOOK | Field::ACK)) => {
                    last_steps.extend(layout.steps(Some(label), &field.text));
                }
                (Some(Label::Action), _) if asks_for_person(field) => {}
                (Some(Label::Action), _) => repairs.push(layout.line(field)),
                (Some(Label::Tried), _) | (_, Field::REPAIR | Field::NOTICED) => {}
                (Some(Label::Exit | Label::Ticks), _) if error.is_some() => {}
                // The headline of an outage has its length, and a first page follows the start closely.
                (Some(Label::Since), _) if self.outage.is_some() || !layout.is_reminder => {}
                _ => evidence.push(layout.line(field)),
            }
        }
        steps.extend(last_steps);

        let cause = layout.cause.map(|cause| format!("Cause: {cause}"));
        [vec![first], arranged(evidence, repairs, steps, cause)].concat()
    }

    /// The headline without its error, and all fields.
    fn parts_or_whole(&self, cause: Option<PageCause>) -> (String, Vec<Field>) {
        if let Some(HeadlineParts { state, why, fields }) = &self.parts {
            let why = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            return (format!("{state}{why}"), [&fields[..], &self.fields].concat());
        }

        // The fleet process sends its advice after the first sentence of its alert.
        if cause.is_some_and(|cause| PageCause::FLEET_ALERTS.contains(&cause))
            && let Some((alert, advice)) = self.headline.split_once(". ")
        {
            return (alert.to_owned(), [&[Field::new(Label::NextStep.as_str(), advice)], &self.fields[..]].concat());
        }
        (self.headline.clone(), self.fields.clone())
    }
}

fn asks_for_person(action: &Field) -> bool {
    [Attention::Needed, Attention::IfItLasts].iter().any(|attention| attention.text() == action.text)
}

fn repair_line(tried: Option<&Field>, repair: Option<&Field>, layout: Layout<'_>) -> Option<String> {
    match (tried.filter(|tried| tried.text != response::NOTHING_TRIED), repair) {
        (Some(tried), Some(repair)) => Some(format!("{}; {}", layout.line(tried), layout.harmless(&repair.text))),
        (tried, repair) => tried.or(repair).map(|field| layout.line(field)),
    }
}

/// The first line, and the lines for what does not fit into it. `joint` precedes the error.
fn first_line(layout: Layout<'_>, headline: &str, joint: &str, error: Option<&Field>) -> (String, Vec<String>) {
    let headline = layout.harmless(headline);
    let space = MAX_FIRST_LINE.saturating_sub(length(layout.start));
    let quote = error.map(|error| {
        let kind = if error.label == Label::LastLine.as_str() { "last line " } else { "" };
        format!("{joint}{kind}{}", layout.harmless(&error.text))
    });
    let quote = quote.unwrap_or_default();

    let beside_quote = space.saturating_sub(length(&quote).min(MIN_START));
    let (shown, rest) = split_at_clause(&headline, beside_quote)
        .or_else(|| split_at_clause(&headline, space))
        .unwrap_or_else(|| split_at_word(&headline, space));
    let mut below = Vec::from_iter(rest.map(|rest| format!("Detail: {rest}")));

    let mut first = format!("{}{shown}", layout.start);
    let left = MAX_FIRST_LINE.saturating_sub(length(&first));
    if length(&quote) <= left {
        return (first + &quote, below);
    }
    if left >= MIN_START {
        first += &format!("{}\"", shortened(&quote, left - 1));
    }
    below.extend(error.map(|error| layout.line(error)));
    (first, below)
}

/// The longest run of whole clauses that has at most `max` characters, and the rest.
fn split_at_clause(text: &str, max: usize) -> Option<(String, Option<String>)> {
    if length(text) <= max {
        return Some((text.to_owned(), None));
    }

    let fits = |end: &usize| (MIN_START..=max).contains(&length(&text[..*end]));
    let end = markup::clause_ends(text).filter(fits).last()?;
    let (clauses, rest) = text.split_at(end);
    let rest = rest.strip_prefix(", ").map_or(rest[1..].trim_start().to_owned(), |rest| format!("…{rest}"));
    Some((clauses.to_owned(), Some(rest)))
}

fn split_at_word(text: &str, max: usize) -> (String, Option<String>) {
    let limit = text.char_indices().nth(max.saturating_sub(1)).map_or(text.len(), |(at, _)| at);
    let end = text[..limit].rfind(' ').filter(|end| *end >= MIN_START).unwrap_or(limit);
    (format!("{}…", &text[..end]), Some(format!("…{}", text[end..].trim_start())))
}

fn arranged(
    mut evidence: Vec<String>,
    mut repairs: Vec<String>,
    steps: Vec<String>,
    mut cause: Option<String>,
) -> Vec<String> {
    let space = MAX_LINES.saturating_sub(steps.len() + usize::from(cause.is_some()));
    join_beyond(&mut evidence, space.saturating_sub(repairs.len()));
    join_beyond(&mut repairs, space.saturating_sub(evidence.len()));

    let mut lines = [evidence, repairs].concat();
    if lines.len() > space {
        lines.extend(cause.take());
        join_beyond(&mut lines, MAX_LINES.saturating_sub(steps.len()));
    }
    lines.into_iter().chain(steps).chain(cause).collect()
}

/// Joins the last lines, so that `max` are left, or one.
fn join_beyond(lines: &mut Vec<String>, max: usize) {
    let last = max.max(1) - 1;
    if lines.len() > last {
        let joined = lines.split_off(last).join("; ");
        lines.push(joined);
    }
}

fn shortened(text: &str, max: usize) -> String {
    if length(text) <= max {
        return text.to_owned();
    }
    text.chars().take(max - 1).chain(['…']).collect()
}

fn length(text: &str) -> usize {
    text.chars().count()
}
