//! Masks secrets whose values are known. A log can quote them in a form that nothing else would recognise.

use super::{MASK, MultilineMasker, find_secrets, mask, replace_with_mask, shapes};
use crate::{is_secret_name, printable_line};
use std::collections::BTreeSet;

/// A shorter value would also match ordinary words and numbers.
const MIN_LENGTH: usize = 6;

/// The secret values of a configuration or an environment.
#[derive(Default)]
pub struct KnownSecrets(BTreeSet<String>);

impl KnownSecrets {
    /// Remembers the secrets in the setting `name`: a password in a URL, the whole value if `name` suggests a secret,
    /// or else the right side of a value like `TOKEN=x`.
    pub fn learn(&mut self, name: &str, value: &str) {
        if let Some(password) = url_password(value) {
            self.add(password);
        }

        if is_secret_name(name) {
            self.add(value);
            // A k3s token ends in `:PASSWORD`, and a header in `: VALUE`.
            self.add(value.rsplit(':').next().unwrap_or_default());
        } else if let Some((inner_name, inner_value)) = value.split_once('=')
            && is_secret_name(inner_name)
        {
            self.add(inner_value);
        }
    }

    /// Remembers a value that looks generated, whatever its name: one long word with both letters and digits.
    pub fn learn_if_random(&mut self, value: &str) {
        if shapes::looks_generated(value) && !value.contains('.') {
            self.add(value);
        }
    }

    /// Remembers each line of `value` that is neither too short nor harmless.
    pub fn add(&mut self, value: &str) {
        let lines = value.lines().map(str::trim).filter(|line| line.len() >= MIN_LENGTH && !shapes::is_harmless(line));
        self.0.extend(lines.map(str::to_owned));
    }

    /// Turns `text` into one printable line, and masks the known values and the secrets that [`super::mask`] finds.
    pub fn mask(&self, text: &str) -> String {
        let line = printable_line(text);

        let mut found = find_secrets(&line);
        for secret in &self.0 {
            found.extend(line.matches(secret.as_str()));
            found.extend(find_truncated_secret(&line, secret));
        }
        if found.is_empty() { line } else { mask(&replace_with_mask(&line, found)).into_owned() }
    }

    /// Masks only the known values, also as JSON writes them, and changes nothing else. If `text` ends in the
    /// middle of a value, that part is masked too.
    pub fn mask_known_values(&self, text: &str) -> String {
        let forms = self.plain_and_escaped();
        let found = forms.iter().flat_map(|form| text.matches(form.as_str())).collect();
        let mut masked = replace_with_mask(text, found).into_owned();

        let unfinished = self.partial_secret_len_at_end(masked.as_bytes());
        if unfinished >= MIN_LENGTH && masked.is_char_boundary(masked.len() - unfinished) {
            masked.replace_range(masked.len() - unfinished.., MASK);
        }
        masked
    }

    /// How many bytes at the end of `text` are the start of a known value, but not all of it.
    fn partial_secret_len_at_end(&self, text: &[u8]) -> usize {
        let longest_prefix_at_end =
            |form: &String| (1..form.len()).rfind(|length| text.ends_with(&form.as_bytes()[..*length]));
        self.plain_and_escaped().iter().filter_map(longest_prefix_at_end).max().unwrap_or(0)
    }

    /// Each known value, both as it is and as JSON escapes it.
    fn plain_and_escaped(&self) -> BTreeSet<String> {
        let escaped = self.0.iter().map(|secret| secret.replace('\\', r"\\").replace('"', "\\\""));
        self.0.iter().cloned().chain(escaped).collect()
    }

    /// Masks the known values, and anything else that looks like a secret, in each line of `text`. A line without a
    /// secret stays exactly as it is.
    pub fn mask_lines(&self, text: &str) -> String {
        let mut continuations = MultilineMasker::default();
        let mask_line = |line: &str| {
            let visible = printable_line(line);
            let masked = self.mask(&continuations.mask_continuation(&visible));
            if masked == visible { line.to_owned() } else { masked }
        };
        text.split('\n').map(mask_line).collect::<Vec<_>>().join("\n")
    }
}

/// The password in `scheme://user:password@host` or `user:password@host`.
fn url_password(value: &str) -> Option<&str> {
    let is_image = value.contains("@sha256:");
    if is_image {
        return None;
    }

    let (login, _) = value.rsplit_once('@')?;
    let login = login.split_once("://").map_or(login, |(_, login)| login);
    let (user, password) = login.split_once(':')?;
    if user.contains(['/', ' ']) { None } else { Some(password) }
}

/// Finds the start of `secret` before a `…` in `line`, where another process has cut the line in the middle of it.
fn find_truncated_secret<'a>(line: &'a str, secret: &str) -> Option<&'a str> {
    let (before, _) = line.rsplit_once('…')?;
    let mut starts = (MIN_LENGTH..secret.len()).rev().filter_map(|length| secret.get(..length));
    let start = starts.find(|start| before.ends_with(start))?;
    Some(&before[before.len() - start.len()..])
}
