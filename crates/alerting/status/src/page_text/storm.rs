//! Lays out the one message that stands for the pages of a storm.
//!
//! A message that is too long has its errors cut, and then loses them. Only then does it leave out its last pages.

use super::lines::{take_error, truncate_with_ellipsis};
use super::{PageLayout, PageText};
use regex::Regex;
use std::sync::LazyLock;
use zeta_bft_causes::Cause;

/// The first line names at most this many.
const MAX_NAMES_IN_TITLE: usize = 3;
/// The lengths that are tried for the errors, in characters.
const ERROR_LENGTHS: [usize; 8] = [usize::MAX, 160, 120, 90, 70, 50, 35, 25];

/// One page of a storm. `name` is that of its subject, disk or cause.
#[derive(Clone, Copy)]
pub struct JoinedPage<'a> {
    pub name: &'a str,
    pub cause: Cause,
    pub text: &'a PageText,
}

/// What the message can say of one page.
struct StormEntry<'a> {
    name: &'a str,
    cause: Cause,
    headline: String,
    statement: String,
    error: Option<String>,
}

impl<'a> StormEntry<'a> {
    fn new(JoinedPage { name, cause, text }: JoinedPage<'a>) -> Self {
        let (headline, mut fields) = text.headline_and_fields();
        let error = take_error(&mut fields).map(|field| field.text);
        Self { name, cause, statement: statement(&headline, name), headline, error }
    }

    /// Whether both have one cause and say the same of their subjects.
    fn is_like(&self, other: &Self) -> bool {
        self.cause == other.cause && self.statement == other.statement
    }
}

/// A headline without its subject's name, and without numbers of seconds.
fn statement(headline: &str, name: &str) -> String {
    static SECONDS: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"[0-9]+ s\b").expect("the pattern is valid"));
    let words: Vec<_> = headline.split(' ').filter(|word| word.trim_end_matches(':') != name).collect();
    SECONDS.replace_all(&words.join(" "), "").into_owned()
}

impl PageLayout<'_> {
    /// The fullest text that `fits`, and how many of `pages` it names. `None` if that is fewer than two.
    pub fn storm_text(
        self,
        pages: &[JoinedPage<'_>],
        is_resolved: bool,
        fits: impl Fn(&str) -> bool,
    ) -> Option<(String, usize)> {
        let entries: Vec<_> = pages.iter().copied().map(StormEntry::new).collect();
        let with_errors = ERROR_LENGTHS.map(|length| (entries.len(), Some(length)));
        let without_errors = (0..=entries.len()).rev().map(|count| (count, None));

        let layouts = with_errors.into_iter().chain(without_errors).take_while(|(count, _)| *count > 1);
        let texts = layouts.map(|(count, length)| (self.storm_lines(&entries[..count], length, is_resolved), count));
        texts.map(|(lines, count)| (lines.join("\n"), count)).find(|(text, _)| fits(text))
    }

    /// A first line that counts `entries`, and then one line for each set of them that are alike. Errors are cut to
    /// `error_chars`, or left out.
    fn storm_lines(self, entries: &[StormEntry<'_>], error_chars: Option<usize>, is_resolved: bool) -> Vec<String> {
        let mut sets: Vec<(&StormEntry<'_>, Vec<&str>)> = Vec::new();
        for entry in entries {
            let is_alike =
                |first: &StormEntry<'_>| first.is_like(entry) && (error_chars.is_none() || first.error == entry.error);
            match sets.iter_mut().find(|(first, _)| is_alike(first)) {
                Some((_, others)) => others.push(entry.name),
                None => sets.push((entry, Vec::new())),
            }
        }

        let mut named = Vec::from_iter(entries.iter().take(MAX_NAMES_IN_TITLE).map(|entry| entry.name)).join(", ");
        if entries.len() > MAX_NAMES_IN_TITLE {
            named += &format!(" and {} more", entries.len() - MAX_NAMES_IN_TITLE);
        }
        let mut lines = vec![self.single_line(&format!("{} problems: {named}", entries.len()))];

        for (StormEntry { headline, error, .. }, others) in sets {
            let quote = error.as_ref().zip(error_chars).map(|(error, chars)| format!(": {}", cut_quote(error, chars)));
            lines.push(self.sanitize(&format!("{headline}{}", quote.unwrap_or_default())));
            if !others.is_empty() {
                lines.push(self.sanitize(&format!("Likewise: {}", others.join(", "))));
            }
        }
        if !is_resolved {
            lines.push("Next: zeta-bft status".to_owned());
        }
        lines
    }
}

/// Cuts the text between the quotation marks of `quote` to `max_chars` characters.
fn cut_quote(quote: &str, max_chars: usize) -> String {
    match quote.strip_suffix('"') {
        Some(unclosed) => format!("{}\"", truncate_with_ellipsis(unclosed, max_chars)),
        None => truncate_with_ellipsis(quote, max_chars),
    }
}
