//! Masks secrets in text before it is shown, paged or sent to a model.
//!
//! A secret is found by its prefix (`tokens`), by the name before it (`pairs`), by the text around it (`patterns`), by
//! an earlier line (`continuations`), or because its value is known (`known`). No such list is complete, so every long
//! random-looking word is masked too (`random`), unless it is known to be harmless (`identifiers`). Each of these
//! searches the original line, so none can hide a secret from another.
//!
//! When in doubt, text is masked: a service's journal still has the whole line, while a leaked token exposes the
//! cluster. Phrases that only mention a secret (`token CA hash does not match`) stay, because they identify the fault.

mod continuations;
mod identifiers;
mod known;
mod pairs;
mod patterns;
mod random;
mod shapes;
mod stream;
#[cfg(test)]
mod tests;
mod tokens;

pub use continuations::MultilineMasker;
pub use known::KnownSecrets;
pub use stream::StreamMasker;

use std::borrow::Cow;
use std::ops::Range;

/// The replacement for a secret.
pub const MASK: &str = "[masked]";
/// The most times that a line is masked. If it still changes in the last pass, the whole line is masked.
const MAX_PASSES: usize = 4;

/// Masks everything in one line that looks like a token, password or key. Runs in linear time.
pub fn mask(line: &str) -> Cow<'_, str> {
    mask_until_stable(line, find_secrets)
}

/// Masks the secrets in a line that is kept nowhere else, so that masking too much would lose information. Unlike with
/// [`mask`], random-looking words stay unless the line mentions a secret.
pub fn mask_conservatively(line: &str) -> Cow<'_, str> {
    let mentions_secret = line.split(|c: char| !c.is_ascii_alphanumeric()).any(crate::is_secret_name);
    mask_until_stable(line, if mentions_secret { find_secrets } else { find_known_forms })
}

/// Masks a text of several lines. A line without a secret stays exactly as it is.
pub fn mask_lines(text: &str) -> String {
    KnownSecrets::default().mask_lines(text)
}

/// Masks only the secrets that span lines. Call this before choosing lines from `text`, and mask the chosen ones as
/// usual.
pub fn mask_continuations(text: &str) -> String {
    let mut continuations = MultilineMasker::default();
    text.split('\n').map(|line| continuations.mask_continuation(line)).collect::<Vec<_>>().join("\n")
}

/// Masks what `finder` finds in `line` until that changes nothing. The result must be stable, because text often passes
/// through several processes, and each masks it. After [`MAX_PASSES`], the whole line is masked.
fn mask_until_stable(line: &str, finder: fn(&str) -> Vec<&str>) -> Cow<'_, str> {
    let mut line = Cow::Borrowed(line);
    for _ in 0..MAX_PASSES {
        let masked = replace_with_mask(&line, finder(&line));
        if masked == line {
            return line;
        }
        line = Cow::Owned(masked.into_owned());
    }
    Cow::Borrowed(MASK)
}

/// Finds the secrets of a known form and the random-looking words, as slices of `line`.
fn find_secrets(line: &str) -> Vec<&str> {
    let known_forms = find_known_forms(line);
    [random::find(line, &known_forms), known_forms].concat()
}

/// Finds the secrets that a prefix, a name or the surrounding text identifies.
fn find_known_forms(line: &str) -> Vec<&str> {
    let mut found = [tokens::find(line), pairs::find(line), patterns::find(line)].concat();
    // A line can quote several other lines, separated by an escaped line break.
    let mut continuations = MultilineMasker::default();
    found.extend(line.split("\\n").filter_map(|quoted| continuations.find_secret(quoted)));

    found.retain(|secret| !secret.is_empty() && !line[range_in(line, secret).start..].starts_with(MASK));
    found
}

/// Replaces `secrets`, which are slices of `line`. Those that touch or overlap become one mask.
fn replace_with_mask<'a>(line: &'a str, secrets: Vec<&str>) -> Cow<'a, str> {
    if secrets.is_empty() {
        return Cow::Borrowed(line);
    }

    let mut ranges: Vec<_> = secrets.into_iter().map(|secret| range_in(line, secret)).collect();
    ranges.sort_by_key(|range| range.start);

    let mut masked = String::new();
    let mut consumed = 0;
    for range in ranges {
        if range.start > consumed || masked.is_empty() {
            masked.extend([&line[consumed..range.start], MASK]);
        }
        consumed = consumed.max(range.end);
    }
    Cow::Owned(masked + &line[consumed..])
}

/// The position of `part`, which must be a slice of `line`.
fn range_in(line: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - line.as_ptr().addr();
    start..start + part.len()
}

/// The longest start of `text` whose characters all satisfy `predicate`.
fn prefix_while(text: &str, predicate: impl Fn(char) -> bool) -> &str {
    &text[..text.find(|c| !predicate(c)).unwrap_or(text.len())]
}
