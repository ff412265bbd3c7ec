//! Positions in TOML files, and errors that show the offending line with a caret.
//!
//! The caret is drawn here because `toml` renders only its own errors, not those of later checks, and prints a line of
//! any length. A diagnostics crate would add far more code to the configuration loader, which also runs as root.

use serde::de::DeserializeOwned;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use toml::Spanned;

/// Maximum characters of a line that an error shows.
const WINDOW: usize = 160;
/// Maximum characters of an error message, which may quote a value of any length.
const MAX_MESSAGE: usize = 500;

/// A configuration file as read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The file name shown in errors.
    pub name: String,
    pub text: String,
}

/// A range of bytes in a file.
#[derive(Clone, Debug)]
pub struct Place {
    pub source: Arc<Source>,
    pub span: Range<usize>,
}

impl Place {
    /// An error that points at this place.
    pub fn complain(&self, message: impl Into<String>) -> Complaint {
        Complaint::new(&self.source, self.span.clone(), message.into(), None)
    }

    /// An error that points at this place, with a remark next to the caret.
    pub fn complain_with(&self, message: impl Into<String>, remark: impl Into<String>) -> Complaint {
        Complaint::new(&self.source, self.span.clone(), message.into(), Some(remark.into()))
    }
}

/// An error in a file, displayed with its line and a caret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Complaint {
    pub file: String,
    /// Line, from 1.
    pub line: usize,
    /// Column in characters, from 1.
    pub column: usize,
    pub message: String,
    excerpt: Box<str>,
    /// Position of the caret in `excerpt`, in characters.
    indent: usize,
    width: usize,
    remark: Option<String>,
}

impl Complaint {
    fn new(source: &Source, span: Range<usize>, message: String, remark: Option<String>) -> Self {
        let text = &source.text;
        let start = text.floor_char_boundary(span.start);
        let line_start = text[..start].rfind('\n').map_or(0, |at| at + 1);
        let line_end = text[start..].find('\n').map_or(text.len(), |at| start + at);
        let line_text = &text[line_start..line_end];
        let covered = text.get(start..span.end.clamp(start, line_end)).unwrap_or_default();
        let before = text[line_start..start].chars().count();
        let (excerpt, indent) = window(line_text.trim_end(), before);
        let room = excerpt.chars().count().saturating_sub(indent);
        Self {
            file: source.name.clone(),
            line: text[..line_start].matches('\n').count() + 1,
            column: before + 1,
            message: shorten(&message),
            excerpt: excerpt.into(),
            indent,
            width: covered.trim_end().chars().count().min(room).max(1),
            remark: remark.as_deref().map(shorten),
        }
    }
}

/// Formats the error as `file:line:column: message (remark)`, without quoting the offending line.
pub fn one_line(complaint: &Complaint) -> String {
    let remark = complaint.remark.as_ref().map(|remark| format!(" ({remark})")).unwrap_or_default();
    format!("{}:{}:{}: {}{remark}", complaint.file, complaint.line, complaint.column, complaint.message)
}

/// The part of `line` around character `at`, with `…` where it is cut, and the position of `at` in that part.
fn window(line: &str, at: usize) -> (String, usize) {
    let length = line.chars().count();
    let skipped = at.saturating_sub(WINDOW / 2).min(length.saturating_sub(WINDOW));
    let head = (skipped > 0).then_some('…');
    let tail = (skipped + WINDOW < length).then_some('…');
    let shown = line.chars().skip(skipped).take(WINDOW).map(printable);
    let indent = (at - skipped).min(WINDOW) + usize::from(head.is_some());
    (head.into_iter().chain(shown).chain(tail).collect(), indent)
}

/// Makes `message` fit to print: replaces control characters, and cuts out the middle if it is too long.
fn shorten(message: &str) -> String {
    let length = message.chars().count();
    let chars = message.chars().map(printable);
    if length <= MAX_MESSAGE {
        return chars.collect();
    }
    chars.clone().take(WINDOW / 2).chain(['…']).chain(chars.skip(length - WINDOW)).collect()
}

fn printable(c: char) -> char {
    if c.is_control() { ' ' } else { c }
}

impl fmt::Display for Complaint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, column, message, excerpt, indent, width, remark } = self;
        let number = line.to_string();
        let gutter = " ".repeat(number.len());
        let indent = " ".repeat(*indent);
        writeln!(f, "{file}:{line}:{column}: {message}")?;
        writeln!(f, "  {number} | {excerpt}")?;
        write!(f, "  {gutter} | {indent}{}", "^".repeat(*width))?;
        remark.as_ref().map_or(Ok(()), |remark| write!(f, " {remark}"))
    }
}

/// The candidate closest to `word`, for a "did you mean" hint.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    candidates
        .into_iter()
        // Skip overlong words: computing the edit distance costs time and memory in proportion to length.
        .filter(|candidate| word.len() <= 2 * candidate.len() + 2)
        .map(|candidate| (strsim::damerau_levenshtein(&word.to_lowercase(), candidate), candidate))
        .filter(|(distance, candidate)| *distance <= 1 + candidate.len().max(word.len()) / 4)
        .min()
        .map(|(_, candidate)| candidate)
}

/// The hint for an unknown word: the closest candidate, or a list of all candidates.
pub fn remark_on(word: &str, candidates: &[&str]) -> String {
    match nearest(word, candidates.iter().copied()) {
        Some(candidate) => format!("did you mean `{candidate}`?"),
        None => format!("expected {}", one_of(candidates)),
    }
}

/// Formats the candidates as "`a`, `b` or `c`".
pub fn one_of(candidates: &[&str]) -> String {
    match candidates {
        [] => "nothing here".into(),
        [only] => format!("`{only}`"),
        [first @ .., last] => {
            let first: Vec<_> = first.iter().map(|c| format!("`{c}`")).collect();
            format!("{} or `{last}`", first.join(", "))
        }
    }
}

/// Converts a TOML parser error, adding a suggestion where possible.
pub fn from_toml(source: &Source, error: &toml::de::Error) -> Complaint {
    let span = error.span().unwrap_or(0..0);
    let message = error.message();
    for (prefix, word) in [("unknown field `", "unknown field"), ("unknown variant `", "unknown value")] {
        if let Some(rest) = message.strip_prefix(prefix)
            && let Some((name, expected)) = rest.split_once('`')
        {
            let candidates: Vec<&str> = expected.split('`').skip(1).step_by(2).collect();
            let remark = remark_on(name, &candidates);
            return Complaint::new(source, span, format!("{word} `{name}`"), Some(remark));
        }
    }
    // `toml` passes on an unquoted time or date as a map.
    let starts_with_digit = |value: &str| value.starts_with(|c: char| c.is_ascii_digit());
    if message.starts_with("invalid type: map") && source.text.get(span.start..).is_some_and(starts_with_digit) {
        return Complaint::new(source, span, "unexpected time or date".into(), Some("put it in quotes".into()));
    }

    let mut lines = message.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or("invalid TOML").to_owned();
    let rest: Vec<_> = lines.collect();
    let remark = lookalike(&source.text, span.start).or_else(|| (!rest.is_empty()).then(|| rest.join("; ")));
    Complaint::new(source, span, first, remark)
}

/// Parses a configuration file. A key that was appended to it lands in its last table, so an unknown key gets a hint if
/// it is valid at the top level.
pub(crate) fn parse<F: DeserializeOwned>(source: &Source) -> Result<F, Complaint> {
    toml::from_str::<F>(&source.text).map_err(|error| {
        let mut complaint = from_toml(source, &error);
        let unknown = error.message().strip_prefix("unknown field `").and_then(|rest| rest.split('`').next());
        let is_header = complaint.excerpt.trim_start().starts_with('[');

        if !is_header && unknown.is_some_and(is_top_level_key::<F>) {
            complaint.remark = Some("this is a top-level key: move it above the first [table]".into());
        }
        complaint
    })
}

/// Whether `F` has this key. serde lists a type's keys only when it refuses an unknown one.
fn is_top_level_key<F: DeserializeOwned>(key: &str) -> bool {
    let refusal = toml::from_str::<F>("no-such-key = 0").err();
    refusal.is_some_and(|error| error.message().contains(&format!("`{key}`")) && key != "no-such-key")
}

/// Returns a hint if the line containing byte `at` has a character that was probably pasted from a web page, such as a
/// typographic quote or a no-break space.
fn lookalike(text: &str, at: usize) -> Option<String> {
    let start = text.get(..at)?.rfind('\n').map_or(0, |newline| newline + 1);
    text[start..].chars().take_while(|c| !matches!(c, '\n' | '#')).find_map(|c| {
        let advice = match c {
            '“' | '”' | '„' | '‘' | '’' => "a typographic quote: use \"",
            '\u{a0}' | '\u{202f}' => "a no-break space: use a plain space",
            '\u{200b}' | '\u{feff}' => "an invisible character: remove it",
            _ => return None,
        };
        Some(format!("this line contains U+{:04X}, {advice}", u32::from(c)))
    })
}

/// An optional value with its position in the file.
pub type Written<T> = Option<Spanned<T>>;
