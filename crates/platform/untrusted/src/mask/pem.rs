//! Finds the body of a key in PEM format, which spans several lines. Its header may have been cut off.

use super::{MASK, range_in, shapes};

/// Masks the bodies of keys in consecutive lines.
#[derive(Default)]
pub struct KeyBodies {
    is_in_key: bool,
}

impl KeyBodies {
    /// Masks the next line if it is part of a key. A log's prefix stays.
    pub fn mask(&mut self, line: &str) -> String {
        let body = full_line(line).or_else(|| last_line(line).filter(|_| self.is_in_key));

        self.is_in_key = body.is_some() || line.contains("-----BEGIN ");
        body.map_or_else(|| line.to_owned(), |body| [&line[..range_in(line, body).start], MASK].concat())
    }
}

/// The end of `line`, if it has the width and the characters of a key's line. A digest has no capitals.
pub(super) fn full_line(line: &str) -> Option<&str> {
    let body = base64_end(line)?;
    let has_both_cases = body.contains(char::is_uppercase) && body.contains(char::is_lowercase);
    ((60..=76).contains(&body.trim_end_matches('=').len()) && has_both_cases && !shapes::is_harmless(body))
        .then_some(body)
}

/// A key's last line has any width, so only a log's prefix may precede it.
fn last_line(line: &str) -> Option<&str> {
    let body = base64_end(line)?;
    let before = line[..range_in(line, body).start].trim_end();
    (before.is_empty() || before.ends_with([':', ']'])).then_some(body)
}

fn base64_end(line: &str) -> Option<&str> {
    let word = line.split_whitespace().next_back()?;
    word.trim_end_matches('=').chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '/')).then_some(word)
}
