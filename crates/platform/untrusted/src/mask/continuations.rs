//! Finds the secrets that only an earlier line identifies: the body of a key in PEM format, whose header may have been
//! cut off, and a value that follows its name on a later line.

use super::{MASK, pairs, replace_with_mask, shapes};
use crate::names::SecretName;

/// Masks the secrets that span consecutive lines.
#[derive(Default)]
pub struct MultilineMasker(ExpectedNext);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ExpectedNext {
    #[default]
    Nothing,
    KeyBody,
    /// `value: VALUE`, after Kubernetes's `name: DB_PASSWORD`.
    ValueField,
    /// Lines that are indented further than `password:`. Unless they are a YAML block of text (`is_text`), a line of
    /// the form `name: value` is not part of the secret.
    Indented {
        indent: usize,
        is_text: bool,
    },
}

impl MultilineMasker {
    /// Masks the next line if it continues a secret. A log's prefix stays.
    pub fn mask_continuation(&mut self, line: &str) -> String {
        replace_with_mask(line, Vec::from_iter(self.find_secret(line))).into_owned()
    }

    /// Returns the part of `line` that continues a secret, and remembers what to expect on the next line.
    pub(super) fn find_secret<'a>(&mut self, line: &'a str) -> Option<&'a str> {
        let expected = std::mem::replace(&mut self.0, expected_after(line).unwrap_or_default());
        let text = line.trim();
        let value = match expected {
            ExpectedNext::Indented { indent, is_text }
                if indent_width(line) > indent && (is_text || !text.contains(": ")) =>
            {
                self.0 = expected;
                return if text.is_empty() { None } else { Some(text) };
            }
            ExpectedNext::ValueField => text.find("value").and_then(|at| pairs::strip_value_field(&text[at..])),
            _ => None,
        };
        // `value: |` starts a YAML block of text, so the secret is on the lines that follow.
        if value.is_some_and(|value| value.starts_with(['|', '>'])) {
            self.0 = ExpectedNext::Indented { indent: indent_width(line), is_text: true };
            return None;
        }

        let mut pem_body = full_pem_line(line);
        if pem_body.is_none() && expected == ExpectedNext::KeyBody {
            pem_body = last_pem_line(line);
        }
        if pem_body.is_some() {
            self.0 = ExpectedNext::KeyBody;
        }

        match value {
            Some(value) if !shapes::is_harmless(value) && !value.contains(MASK) => Some(value),
            _ => pem_body,
        }
    }
}

/// The kind of secret that `line` announces for the lines after it, if any: a key's body after a PEM header, a `value:`
/// field after `name: DB_PASSWORD`, or indented lines after a secret name that has no value yet.
fn expected_after(line: &str) -> Option<ExpectedNext> {
    if line.contains("-----BEGIN ") {
        return Some(ExpectedNext::KeyBody);
    }

    let is_quoting = |c| " \r\\\"',-".contains(c);
    let is_secret = |name| SecretName::parse(name).is_some_and(|name| name.is_unambiguous && name.ends_in_secret);
    let (name, value) = line.rsplit_once([':', '='])?;
    let name = name.trim_matches(is_quoting);
    let value = value.trim_matches(is_quoting);

    if name.ends_with("name") && !value.contains(' ') && is_secret(value) {
        return Some(ExpectedNext::ValueField);
    }

    let is_text_block = matches!(value, "|" | ">");
    let value_continues = is_text_block || value.is_empty() || value.ends_with(['(', '[']);
    if value_continues && !name.contains(' ') && is_secret(name) {
        return Some(ExpectedNext::Indented { indent: indent_width(line), is_text: is_text_block });
    }
    None
}

fn indent_width(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

/// The last word of `line`, if it has the width and the characters of a full line of a PEM key. It must have both
/// cases, which rules out a digest.
fn full_pem_line(line: &str) -> Option<&str> {
    let body = trailing_base64(line)?;
    let has_both_cases = body.contains(char::is_uppercase) && body.contains(char::is_lowercase);
    let has_full_width = (60..=76).contains(&body.trim_end_matches('=').len());
    let is_key_line = has_full_width && has_both_cases && !shapes::is_harmless(body);
    is_key_line.then_some(body)
}

/// The last word of `line`, if it could be the last line of a PEM key. That line can have any width, so the word counts
/// only if nothing but a log's prefix precedes it.
fn last_pem_line(line: &str) -> Option<&str> {
    let body = trailing_base64(line)?;
    let before = line.trim_end().strip_suffix(body)?.trim_end();
    let stands_alone = before.is_empty() || before.ends_with([':', ']']);
    stands_alone.then_some(body)
}

fn trailing_base64(line: &str) -> Option<&str> {
    let word = line.split_whitespace().next_back()?;
    let is_base64 = word.trim_end_matches('=').chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '+' | '/'));
    is_base64.then_some(word)
}
