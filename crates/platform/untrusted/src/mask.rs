//! Masks secrets in text before it is shown, paged or sent to a model.
//!
//! A secret is found by its prefix (`tokens`), by the name before it (`pairs`), by the text around it (`patterns`), or
//! because its value is known (`known`). Each of these searches the original line, so none can hide a secret from another.
//!
//! When in doubt, text is masked: the system journal still has the whole line, while a leaked token exposes the cluster.
//! Phrases that only mention a secret (`token CA hash does not match`) stay, because they identify the fault.

mod known;
mod pairs;
mod patterns;
mod pem;
mod shapes;
#[cfg(test)]
mod tests;
mod tokens;

pub use known::Secrets;
pub use pem::KeyBodies;

use std::borrow::Cow;
use std::ops::Range;

/// The replacement for a secret.
pub const MASK: &str = "[masked]";

/// Masks everything in one line that looks like a token, password or key. Runs in linear time.
pub fn mask(line: &str) -> Cow<'_, str> {
    replace(line, find(line))
}

/// Masks a text of several lines. A line without a secret stays exactly as it is.
pub fn mask_lines(text: &str) -> String {
    Secrets::default().mask_lines(text)
}

/// The secrets of a known form, as slices of `line`.
fn find(line: &str) -> Vec<&str> {
    let mut found = [tokens::find(line), pairs::find(line), patterns::find(line)].concat();
    found.extend(pem::full_line(line));

    // Text often passes through several processes, and each masks it.
    found.retain(|secret| !secret.is_empty() && !line[range_in(line, secret).start..].starts_with(MASK));
    found
}

/// Replaces `secrets`, which are slices of `line`. Those that touch or overlap become one mask.
fn replace<'a>(line: &'a str, secrets: Vec<&str>) -> Cow<'a, str> {
    if secrets.is_empty() {
        return Cow::Borrowed(line);
    }

    let mut ranges: Vec<_> = secrets.into_iter().map(|secret| range_in(line, secret)).collect();
    ranges.sort_by_key(|range| range.start);

    let mut masked = String::new();
    let mut done = 0;
    for range in ranges {
        if range.start > done || masked.is_empty() {
            masked.extend([&line[done..range.start], MASK]);
        }
        done = done.max(range.end);
    }
    Cow::Owned(masked + &line[done..])
}

/// The position of `part`, which must be a slice of `line`.
fn range_in(line: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - line.as_ptr().addr();
    start..start + part.len()
}

/// The longest start of `text` whose characters are all `wanted`.
fn leading(text: &str, wanted: impl Fn(char) -> bool) -> &str {
    &text[..text.find(|c| !wanted(c)).unwrap_or(text.len())]
}
