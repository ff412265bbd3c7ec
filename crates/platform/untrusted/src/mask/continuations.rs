//! Finds the secrets that only an earlier line identifies: the body of a key in PEM format, whose header may have been
//! cut off, and a value that follows its name on a later line.

use super::{MASK, pairs, replace, shapes};
use crate::names::SecretName;

/// Masks the secrets that span consecutive lines.
#[derive(Default)]
pub struct Continuations(Expected);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    Nothing,
    KeyBody,
    /// `value: VALUE`, after Kubernetes's `name: DB_PASSWORD`.
    ValueField,
    /// Lines that are indented further than `password:`. Outside a block of text, one with its own name is no value.
    Indented {
        indent: usize,
        is_text: bool,
    },
}

impl Continuations {
    /// Masks the next line if it continues a secret. A log's prefix stays.
    pub fn mask(&mut self, line: &str) -> String {
        replace(line, Vec::from_iter(self.find(line))).into_owned()
    }

    pub(super) fn find<'a>(&mut self, line: &'a str) -> Option<&'a str> {
        let expected = std::mem::replace(&mut self.0, announced(line).unwrap_or_default());
        let text = line.trim();
        let value = match expected {
            Expected::Indented { indent, is_text } if indent_of(line) > indent && (is_text || !text.contains(": ")) => {
                self.0 = expected;
                return Some(text).filter(|text| !text.is_empty());
            }
            Expected::ValueField => text.find("value").and_then(|at| pairs::value_field(&text[at..])),
            _ => None,
        };
        if value.is_some_and(|value| value.starts_with(['|', '>'])) {
            self.0 = Expected::Indented { indent: indent_of(line), is_text: true };
            return None;
        }

        let body = full_key_line(line).or_else(|| last_key_line(line).filter(|_| expected == Expected::KeyBody));
        if body.is_some() {
            self.0 = Expected::KeyBody;
        }
        value.filter(|value| !shapes::is_harmless(value) && !value.contains(MASK)).or(body)
    }
}

/// What `line` says about the lines after it.
fn announced(line: &str) -> Option<Expected> {
    if line.contains("-----BEGIN ") {
        return Some(Expected::KeyBody);
    }

    let is_quoting = |c| " \r\\\"',-".contains(c);
    let is_secret = |name| SecretName::parse(name).is_some_and(|name| name.is_sure && name.ends_in_secret);
    let (name, value) = line.rsplit_once([':', '='])?;
    let name = name.trim_matches(is_quoting);
    let value = value.trim_matches(is_quoting);

    if name.ends_with("name") && !value.contains(' ') && is_secret(value) {
        return Some(Expected::ValueField);
    }
    let is_text = matches!(value, "|" | ">");
    let is_open = is_text || value.is_empty() || value.ends_with(['(', '[']);
    (is_open && !name.contains(' ') && is_secret(name)).then(|| Expected::Indented { indent: indent_of(line), is_text })
}

fn indent_of(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// The end of `line`, if it has the width and the characters of a key's line. A digest has no capitals.
fn full_key_line(line: &str) -> Option<&str> {
    let body = base64_end(line)?;
    let has_both_cases = body.contains(char::is_uppercase) && body.contains(char::is_lowercase);
    ((60..=76).contains(&body.trim_end_matches('=').len()) && has_both_cases && !shapes::is_harmless(body))
        .then_some(body)
}

/// A key's last line has any width, so only a log's prefix may precede it.
fn last_key_line(line: &str) -> Option<&str> {
    let body = base64_end(line)?;
    let before = line.trim_end().strip_suffix(body)?.trim_end();
    (before.is_empty() || before.ends_with([':', ']'])).then_some(body)
}

fn base64_end(line: &str) -> Option<&str> {
    let word = line.split_whitespace().next_back()?;
    word.trim_end_matches('=').chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '/')).then_some(word)
}
