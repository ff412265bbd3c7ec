//! Finds a model's quotes in the evidence.
//!
//! The model reads the evidence as JSON, and log lines have escapes of their own, so an honest quote may have a level
//! of escaping more or less. The comparison therefore ignores backslashes and the kind and amount of white space.

/// A quote needs this many letters outside [`FILLER`]. Digits do not count, because any log has a time to quote.
const MIN_LETTERS: usize = 6;
/// Words that a model can expect in any document without reading it.
const FILLER: [&str; 12] =
    ["time", "level", "msg", "info", "warn", "warning", "err", "error", "fatal", "failed", "masked", "the"];
/// Starts the document's own headings.
const HEADING_MARK: char = '#';
/// The escapes that the prompt and Go's JSON logs use for printable characters.
const ESCAPES: [(&str, &str); 5] =
    [(r"\u0040", "@"), (r"\u0024", "$"), (r"\u003c", "<"), (r"\u003e", ">"), (r"\u0026", "&")];

/// The evidence in the form in which it is compared.
pub(super) struct NormalisedEvidence {
    text: String,
    /// The offset in `text` of each original line.
    line_starts: Vec<usize>,
}

pub(super) struct QuoteMatch {
    /// Counted from 1.
    pub(super) line: usize,
    /// Whether the quote shows that the model has read the evidence.
    pub(super) is_substantial: bool,
}

impl NormalisedEvidence {
    pub(super) fn new(evidence: &str) -> Self {
        let mut text = String::new();
        let mut starts = Vec::new();
        for line in evidence.lines().map(normalise) {
            starts.push(text.len());
            if !line.is_empty() {
                text.push_str(&line);
                text.push(' ');
            }
        }
        Self { text, line_starts: starts }
    }

    /// Finds the first occurrence of `quote`, preferably outside the headings. The match is trivial if the quote has
    /// too few meaningful letters, or occurs only in headings.
    pub(super) fn find(&self, quote: &str) -> Option<QuoteMatch> {
        let quote = normalise(quote);
        let first = self.text.find(&quote)?;
        let trivial = QuoteMatch { line: self.line_at(first), is_substantial: false };
        if count_meaningful_letters(&quote) < MIN_LETTERS {
            return Some(trivial);
        }

        let mut offsets = self.text.match_indices(&quote).map(|(offset, _)| offset);
        let in_content =
            offsets.find(|offset| !self.is_in_heading(*offset) || !self.is_in_heading(offset + quote.len()));
        match in_content {
            Some(offset) => Some(QuoteMatch { line: self.line_at(offset), is_substantial: true }),
            None => Some(trivial),
        }
    }

    /// The number of the original line that contains `offset`, counted from 1.
    fn line_at(&self, offset: usize) -> usize {
        self.line_starts.partition_point(|start| *start <= offset)
    }

    fn is_in_heading(&self, offset: usize) -> bool {
        self.line_starts[..self.line_at(offset)]
            .last()
            .is_some_and(|start| self.text[*start..].starts_with(HEADING_MARK))
    }
}

/// Whether one quote contains the other.
pub(super) fn either_contains_other(one: &str, other: &str) -> bool {
    let one = normalise(one);
    let other = normalise(other);
    one.contains(&other) || other.contains(&one)
}

pub(super) fn unescape(text: &str) -> String {
    ESCAPES.iter().fold(text.to_owned(), |text, (escape, character)| text.replace(escape, character))
}

/// Removes escapes and backslashes from `text`, and reduces each run of white space to one space.
fn normalise(text: &str) -> String {
    let bare = unescape(text).replace(r"\n", " ").replace(r"\t", " ").replace('\\', "");
    bare.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn count_meaningful_letters(quote: &str) -> usize {
    let words = quote.split(|character: char| !character.is_alphabetic());
    let meaningful = words.filter(|word| !FILLER.iter().any(|filler| filler.eq_ignore_ascii_case(word)));
    meaningful.map(|word| word.chars().count()).sum()
}
