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
const MAX_EXCERPT: usize = 160;
/// Maximum characters of an error message, which may quote a value of any length.
const MAX_MESSAGE: usize = 500;

/// A configuration file as read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceFile {
    /// The file name shown in errors.
    pub name: String,
    pub text: String,
}

/// A range of bytes in a file.
#[derive(Clone, Debug)]
pub struct SourceLocation {
    pub source: Arc<SourceFile>,
    pub span: Range<usize>,
}

impl SourceLocation {
    /// An error that points at this place.
    pub fn error(&self, message: impl Into<String>) -> SourceError {
        SourceError::new(&self.source, self.span.clone(), message.into(), None)
    }

    /// An error that points at this place, with a remark next to the caret.
    pub fn error_with_remark(&self, message: impl Into<String>, remark: impl Into<String>) -> SourceError {
        SourceError::new(&self.source, self.span.clone(), message.into(), Some(remark.into()))
    }
}

/// An error in a file, displayed with its line and a caret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceError {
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

impl SourceError {
    /// Builds the error for the bytes `span` of `source`: finds their line and column, and cuts an excerpt of that line
    /// with the position and width of the caret.
    fn new(source: &SourceFile, span: Range<usize>, message: String, remark: Option<String>) -> Self {
        let text = &source.text;
        let start = text.floor_char_boundary(span.start);
        let line_start = text[..start].rfind('\n').map_or(0, |at| at + 1);
        let line_end = text[start..].find('\n').map_or(text.len(), |at| start + at);
        let line_text = &text[line_start..line_end];
        let marked_text = text.get(start..span.end.clamp(start, line_end)).unwrap_or_default();
        let chars_before = text[line_start..start].chars().count();

        let (excerpt, indent) = excerpt_around(line_text.trim_end(), chars_before);
        let max_width = excerpt.chars().count().saturating_sub(indent);

        Self {
            file: source.name.clone(),
            line: text[..line_start].matches('\n').count() + 1,
            column: chars_before + 1,
            message: printable_message(&message),
            excerpt: excerpt.into(),
            indent,
            width: marked_text.trim_end().chars().count().min(max_width).max(1),
            remark: remark.as_deref().map(printable_message),
        }
    }
}

/// Formats the error as `file:line:column: message (remark)`, without quoting the offending line.
pub fn one_line_message(source_error: &SourceError) -> String {
    let remark = source_error.remark.as_ref().map(|remark| format!(" ({remark})")).unwrap_or_default();
    format!("{}:{}:{}: {}{remark}", source_error.file, source_error.line, source_error.column, source_error.message)
}

/// The part of `line` around character `column`, with `…` where it is cut, and the position of `column` in that part.
fn excerpt_around(line: &str, column: usize) -> (String, usize) {
    let length = line.chars().count();
    let skipped = column.saturating_sub(MAX_EXCERPT / 2).min(length.saturating_sub(MAX_EXCERPT));
    let head = (skipped > 0).then_some('…');
    let tail = (skipped + MAX_EXCERPT < length).then_some('…');
    let shown = line.chars().skip(skipped).take(MAX_EXCERPT).map(printable);
    let indent = (column - skipped).min(MAX_EXCERPT) + usize::from(head.is_some());
    (head.into_iter().chain(shown).chain(tail).collect(), indent)
}

/// Makes `message` fit to print: replaces control characters, and cuts out the middle if it is too long.
fn printable_message(message: &str) -> String {
    let length = message.chars().count();
    let chars = message.chars().map(printable);
    if length <= MAX_MESSAGE {
        return chars.collect();
    }
    chars.clone().take(MAX_EXCERPT / 2).chain(['…']).chain(chars.skip(length - MAX_EXCERPT)).collect()
}

/// Replaces a control character with a space.
fn printable(c: char) -> char {
    if c.is_control() { ' ' } else { c }
}

impl fmt::Display for SourceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, column, message, excerpt, indent, width, remark } = self;
        let number = line.to_string();
        let gutter = " ".repeat(number.len());
        let indent = " ".repeat(*indent);
        writeln!(f, "{file}:{line}:{column}: {message}")?;
        writeln!(f, "  {number} | {excerpt}")?;
        write!(f, "  {gutter} | {indent}{}", "^".repeat(*width))?;
        if let Some(remark) = remark {
            write!(f, " {remark}")?;
        }
        Ok(())
    }
}

/// The candidate with the smallest edit distance to `word`, for a "did you mean" hint. `None` if even that one differs
/// in more than about a quarter of its characters.
pub fn closest_candidate<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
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
pub fn unknown_word_hint(word: &str, candidates: &[&str]) -> String {
    match closest_candidate(word, candidates.iter().copied()) {
        Some(candidate) => format!("did you mean `{candidate}`?"),
        None => format!("expected {}", list_alternatives(candidates)),
    }
}

/// Formats the candidates as "`a`, `b` or `c`".
pub fn list_alternatives(candidates: &[&str]) -> String {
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
pub fn convert_toml_error(source: &SourceFile, error: &toml::de::Error) -> SourceError {
    let span = error.span().unwrap_or(0..0);
    let message = error.message();
    for (prefix, description) in [("unknown field `", "unknown field"), ("unknown variant `", "unknown value")] {
        if let Some(rest) = message.strip_prefix(prefix)
            && let Some((name, expected)) = rest.split_once('`')
        {
            // serde lists the expected names in backquotes.
            let candidates: Vec<&str> = expected.split('`').skip(1).step_by(2).collect();
            let remark = unknown_word_hint(name, &candidates);
            return SourceError::new(source, span, format!("{description} `{name}`"), Some(remark));
        }
    }

    // `toml` reports an unquoted time or date as a map.
    let starts_with_digit = |value: &str| value.starts_with(|c: char| c.is_ascii_digit());
    if message.starts_with("invalid type: map") && source.text.get(span.start..).is_some_and(starts_with_digit) {
        return SourceError::new(source, span, "unexpected time or date".into(), Some("put it in quotes".into()));
    }

    let mut lines = message.lines().map(str::trim).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or("invalid TOML").to_owned();
    let rest: Vec<_> = lines.collect();
    let remark = match pasted_character_hint(&source.text, span.start) {
        Some(hint) => Some(hint),
        None if rest.is_empty() => None,
        None => Some(rest.join("; ")),
    };
    SourceError::new(source, span, first, remark)
}

/// Parses a configuration file. If an unknown key would be valid at the top level, the error says so, because a key
/// that is appended to a file ends up in the file's last table.
pub(crate) fn parse<F: DeserializeOwned>(source: &SourceFile) -> Result<F, SourceError> {
    toml::from_str::<F>(&source.text).map_err(|error| {
        let mut source_error = convert_toml_error(source, &error);
        let unknown = error.message().strip_prefix("unknown field `").and_then(|rest| rest.split('`').next());
        let is_header = source_error.excerpt.trim_start().starts_with('[');

        if !is_header && unknown.is_some_and(is_top_level_key::<F>) {
            source_error.remark = Some("this is a top-level key: move it above the first [table]".into());
        }
        source_error
    })
}

/// Whether `F` has this key. serde lists a type's keys only when it refuses an unknown one.
fn is_top_level_key<F: DeserializeOwned>(key: &str) -> bool {
    let refusal = toml::from_str::<F>("no-such-key = 0").err();
    refusal.is_some_and(|error| error.message().contains(&format!("`{key}`")) && key != "no-such-key")
}

/// Returns a hint if the line containing byte `at` has a character that was probably pasted from a web page, such as a
/// typographic quote or a no-break space.
fn pasted_character_hint(text: &str, at: usize) -> Option<String> {
    let start = text.get(..at)?.rfind('\n').map_or(0, |newline| newline + 1);
    text[start..].chars().take_while(|c| !matches!(c, '\n' | '#')).find_map(|c| {
        let advice = match c {
            '“' | '”' | '„' | '‘' | '’' => "a typographic quote: use \"",
            '\u{a0}' | '\u{202f}' => "a no-break space: use a plain space",
            '\u{200b}' | '\u{feff}' => "an invisible character: remove it",
            '\0' => "a NUL character: save the file as UTF-8",
            _ => return None,
        };
        Some(format!("this line contains U+{:04X}, {advice}", u32::from(c)))
    })
}

/// An optional value with its position in the file.
pub type MaybeSpanned<T> = Option<Spanned<T>>;
