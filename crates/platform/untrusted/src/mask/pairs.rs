//! Finds values that follow a secret name, in environments, command lines, URLs, headers, JSON, YAML and XML.

use super::shapes::{self, MAX_EXAMINED};
use super::{prefix_while, range_in};
use crate::names::{SecretName, list_contains};

const QUOTES: [char; 2] = ['"', '\''];
/// The most bytes between a name and the quotation that holds its value.
const MAX_WRAPPER: usize = 64;
/// The most words of a passphrase without quotation marks.
const MAX_WORDS: usize = 24;
/// Words that follow a passphrase in an error message.
const REJECTION_WORDS: &str = "incorrect invalid wrong refused rejected denied failed expired not";

/// What stands between a name and its value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Separator {
    /// `name=value`, `name = value`, or Kubernetes's `"name":"NAME","value":"value"`.
    Assignment,
    /// `--name value`
    Flag,
    /// `<name>value</name>`
    Element,
    /// `name:value`, which an address or an image also looks like.
    Colon,
    /// `name: value`, which a chain of errors also looks like.
    Label,
}

/// A name and its value, with the text around them.
struct NamedValue<'a> {
    before: &'a str,
    name: &'a str,
    is_name_quoted: bool,
    separator: Separator,
    value: &'a str,
    is_value_quoted: bool,
    after: &'a str,
}

/// Finds the values that follow a secret name, as slices of `line`.
pub(super) fn find(line: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(offset) = line[at..].find(is_name_character) {
        let name = prefix_while(&line[at + offset..], is_name_character);
        let secret = secret_after(line, name);

        found.extend(secret);
        // Continue after the name, not after the value: in `--token password: x`, the value is also the next name.
        let skipped = match secret {
            Some(secret) if secret.len() > MAX_EXAMINED => secret,
            _ => name,
        };
        at = range_in(line, skipped).end;
    }
    found
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.')
}

/// The secret value that follows `name`, which is a slice of `line`. `None` if the name or the value is harmless.
fn secret_after<'a>(line: &'a str, name: &'a str) -> Option<&'a str> {
    let name_range = range_in(line, name);
    let before = &line[..name_range.start];
    let after_quoted_name = line[name_range.end..].trim_start_matches('\\').strip_prefix(QUOTES);
    let (separator, rest) = parse_separator(before, name, after_quoted_name.unwrap_or(&line[name_range.end..]))?;
    let name_kind = SecretName::parse(name)?;

    let quoted = if separator == Separator::Element {
        None
    } else if name_kind.ends_in_secret {
        quoted_value(rest).or_else(|| wrapped_value(rest))
    } else {
        quoted_value(rest)
    };
    let value = quoted.or_else(|| bare_value(rest, separator))?;
    let after = &line[range_in(line, value).end..];
    let pair = NamedValue {
        before,
        name,
        is_name_quoted: after_quoted_name.is_some(),
        separator,
        value,
        is_value_quoted: quoted.is_some(),
        after,
    };

    if value.len() > MAX_EXAMINED {
        return Some(value);
    }
    if shapes::is_harmless(value) || !pair.is_secret(name_kind) {
        return None;
    }

    let range = range_in(line, value);
    Some(&line[range.start..range.end + pair.rest_of_value().len()])
}

/// Recognises the separator between a name and its value at the start of `after_name`, such as `=`, `: ` or the space
/// after a flag. Returns its kind and the text after it. `before_name` is the line up to the name.
fn parse_separator<'a>(before_name: &str, name: &str, after_name: &'a str) -> Option<(Separator, &'a str)> {
    let is_flag = name.starts_with('-');
    let trimmed = after_name.trim_start_matches(' ');
    let has_space = trimmed.len() < after_name.len();

    if let Some(rest) = after_name.strip_prefix('>') {
        return before_name.ends_with('<').then_some((Separator::Element, rest));
    }
    if let Some(value) = strip_value_field(after_name.trim_start_matches([',', ' ', ':', '{'])) {
        return Some((Separator::Assignment, value));
    }
    if let Some(rest) = after_name.strip_prefix(',').map(str::trim_start) {
        // `["--password", "x"]` or `('password', 'x')`
        let is_in_list = is_flag || before_name.trim_end_matches(['"', '\'', '\\']).ends_with('(');
        let is_quoted_item = is_in_list && rest.starts_with(['"', '\'', '\\']);
        return is_quoted_item.then_some((Separator::Flag, rest));
    }
    if let Some(rest) = ["] =>", "=>", "->", ":=", "=", "%3D"].iter().find_map(|sign| trimmed.strip_prefix(sign)) {
        // `token= user=x` has an empty value.
        let rest = if has_space || after_name.starts_with(']') { rest.trim_start() } else { rest };
        return if rest.starts_with('=') { None } else { Some((Separator::Assignment, rest)) };
    }
    if let Some(rest) = trimmed.strip_prefix(':') {
        let separator = if rest.starts_with(' ') { Separator::Label } else { Separator::Colon };
        return if rest.starts_with([':', '/']) { None } else { Some((separator, rest.trim_start())) };
    }

    if !has_space || trimmed.starts_with('-') {
        return None;
    }
    if is_flag {
        return Some((Separator::Flag, trimmed));
    }
    trimmed.strip_prefix("provided: ").map(|rest| (Separator::Label, rest))
}

/// The text after `"value":`, `Value:` or `value=`.
pub(super) fn strip_value_field(text: &str) -> Option<&str> {
    let quoting = ['\\', '"', '\''];
    let rest = text.trim_start_matches(quoting).strip_prefix(['v', 'V'])?.strip_prefix("alue")?;
    Some(rest.trim_start_matches(quoting).strip_prefix([':', '='])?.trim_start())
}

/// The text within the quotation that starts `text`, or all the rest if it is never closed. The quotation marks are
/// escaped with backslashes if the pair is itself within a quotation.
fn quoted_value(text: &str) -> Option<&str> {
    let text = text.strip_prefix('[').unwrap_or(text);
    let from_quote = text.trim_start_matches('\\');
    let opening_backslashes = text.len() - from_quote.len();
    let quote = from_quote.chars().next().filter(|c| QUOTES.contains(c))?;

    // In `msg="no token=" user=x`, the mark closes a quotation.
    let body = &from_quote[1..];
    if body.starts_with(' ') {
        return None;
    }

    let end = body.match_indices(quote).find_map(|(at, _)| {
        let backslashes = at - body[..at].trim_end_matches('\\').len();
        // The closing mark is escaped like the opening one, but may follow escaped backslashes, which take
        // `2 * opening_backslashes + 2` each. A mark that is escaped less ends an outer quotation.
        let is_closing =
            backslashes < opening_backslashes || backslashes % (2 * opening_backslashes + 2) == opening_backslashes;
        is_closing.then(|| at - backslashes.min(opening_backslashes))
    });
    Some(&body[..end.unwrap_or(body.len())])
}

/// The value within a wrapper, as in `Some("x")`, `b'x'` and `Secret { value: "x" }`. For a pair such as
/// `('user', 'x')`, it covers both parts.
fn wrapped_value(text: &str) -> Option<&str> {
    let is_wrapper = |c: &u8| c.is_ascii_alphabetic() || b"_.:([{ =".contains(c);
    let (wrapper, rest) = text.split_at(text.bytes().take(MAX_WRAPPER).take_while(is_wrapper).count());

    let is_call = wrapper.contains('(') && wrapper.ends_with(['(', '[', '=']) && !wrapper.contains(' ');
    let is_field = |field: &str| field.strip_suffix(": ").is_some_and(|name| !name.contains(' '));
    let is_structure = wrapper.starts_with(char::is_uppercase)
        && wrapper.split_once(" { ").is_some_and(|(kind, field)| !kind.contains(' ') && is_field(field));
    let is_container = is_call || is_structure;
    let is_error = wrapper.contains("Err") || wrapper.contains("NotFound");
    let holds_value = (is_container && !is_error) || matches!(wrapper, "b" | "u" | "r");
    if !holds_value {
        return None;
    }

    let first = quoted_value(rest)?;

    // A quoted text before a colon is a key, not a value.
    let after = text[range_in(text, first).end..].trim_start_matches(['"', '\'', '\\']);
    if after.starts_with(':') {
        return None;
    }
    let second = match after.strip_prefix(',') {
        Some(rest) if is_container => quoted_value(rest.trim_start()),
        _ => None,
    };
    Some(&text[range_in(text, first).start..range_in(text, second.unwrap_or(first)).end])
}

/// The unquoted value at the start of `text`. `None` if a structure or a placeholder starts there.
fn bare_value(text: &str, separator: Separator) -> Option<&str> {
    if separator == Separator::Element {
        let value = prefix_while(text, |c| c != '<');
        return text[value.len()..].starts_with("</").then_some(value);
    }

    // Go prints a header as `Name:[value]`. Any other bracket starts a structure or a placeholder.
    let text = match text.strip_prefix('[') {
        Some(inner) if separator == Separator::Colon && !text.starts_with(super::MASK) => inner,
        _ => text,
    };
    let is_structure = separator != Separator::Assignment && text.starts_with(['{', '(', '|', '>', '&']);
    if is_structure || text.starts_with(['[', '<']) || text.starts_with("map[") {
        return None;
    }

    // A password can contain punctuation, so punctuation ends a value only before a space or another pair.
    let ends_value = |(at, c): &(usize, char)| match c {
        ',' | ';' | '&' => separator == Separator::Colon || starts_next_field(&text[at + 1..]),
        '\'' | '"' | '`' => text[..*at].ends_with('(') || !text[at + 1..].starts_with(char::is_alphanumeric),
        '\\' => !text[at + 1..].starts_with(|c: char| c.is_alphanumeric() && !"nrtu".contains(c)),
        _ => c.is_whitespace(),
    };
    let end = text.char_indices().find(ends_value).map_or(text.len(), |(at, _)| at);
    let value = &text[..end];

    // A wrapper such as `Some(` is not a value. Its value is on the next line, or is not a secret.
    if end <= MAX_WRAPPER && value.ends_with('(') && value.chars().all(|c| c.is_alphabetic() || c == '(') {
        return None;
    }
    if value.starts_with(['{', '(']) || end > MAX_EXAMINED {
        return Some(value);
    }
    Some(value.trim_end_matches([')', ']', '}']))
}

/// Whether `text`, which follows a `,`, `;` or `&`, starts another pair or ends the list of pairs.
fn starts_next_field(text: &str) -> bool {
    let name = prefix_while(text, is_name_character);
    let rest = &text[name.len()..];
    if name.is_empty() {
        rest.chars().next().is_none_or(|c| " \"'\\}".contains(c))
    } else {
        rest.starts_with(['=', ':'])
    }
}

impl NamedValue<'_> {
    /// Whether the value is a secret, given how surely its name suggests one, the separator and the text around the
    /// pair.
    fn is_secret(&self, name_kind: SecretName) -> bool {
        let is_in_path = self.before.ends_with(['/', '@']);
        match self.separator {
            Separator::Colon | Separator::Label if is_in_path => false,
            Separator::Flag if self.is_name_quoted && !self.is_value_quoted => false,
            Separator::Colon if !self.is_value_quoted => name_kind.ends_in_secret && name_kind.is_unambiguous,
            Separator::Label if !self.is_value_quoted => self.is_labelled_secret(name_kind),
            // In a chain of errors, as in `cannot refresh: oauth2: "invalid_grant"`, the name is a package's.
            Separator::Label if !name_kind.is_unambiguous && self.before.ends_with(": ") => self.looks_generated(),
            _ => self.is_assigned_secret(name_kind),
        }
    }

    /// Whether a value that clearly belongs to the name is a secret. After an ambiguous name, except in a URL's query,
    /// a small number or the name of an object is not.
    fn is_assigned_secret(&self, name_kind: SecretName) -> bool {
        // Kubernetes logs a Secret as `secret="NAMESPACE/NAME"`.
        if self.name == "secret" && self.value.contains('/') {
            return !shapes::is_qualified_name(self.value);
        }

        let is_query_parameter = self.before.ends_with(['?', '&']);
        if name_kind.is_unambiguous || is_query_parameter {
            return true;
        }
        // Kubernetes and etcd log the names of objects as `key`.
        if self.name.eq_ignore_ascii_case("key") {
            return self.looks_generated();
        }
        !self.is_small_number() && !shapes::is_qualified_name(self.value)
    }

    /// Whether an unquoted value after `name: ` is a secret, as in `token: VALUE`. It is not in `cannot read the token:
    /// permission denied`.
    ///
    /// A pair that fills its line is a setting. Within a sentence, a plain word counts only after a password's name or
    /// a setting's compound name, and a small number only after a password's name.
    fn is_labelled_secret(&self, name_kind: SecretName) -> bool {
        if !name_kind.ends_in_secret {
            return false;
        }
        if self.is_yaml_password() || (self.starts_line() && self.after.trim().is_empty()) {
            return name_kind.is_unambiguous || !(self.is_small_number() || shapes::is_qualified_name(self.value));
        }
        if !name_kind.is_unambiguous {
            return self.looks_generated();
        }

        let value = self.value.trim_end_matches('.');
        let ends_phrase = self.after.chars().next().is_none_or(|c| c != ' ');
        let is_word = value.len() < 20 && value.chars().all(|c| c.is_alphabetic() || "'-_.".contains(c));
        let is_prose = is_word && !value.chars().skip(1).any(char::is_uppercase);
        let is_url_or_object = value.contains("://") || (value.contains('/') && shapes::is_qualified_name(value));

        if value.ends_with(':') || is_url_or_object || (shapes::is_variable_name(value) && value.contains('_')) {
            false
        } else if self.is_small_number() {
            ends_phrase && self.has_password_name()
        } else if is_word && self.has_password_name() {
            ends_phrase || !is_prose || !(shapes::starts_error_message(value) || self.ends_failed_action())
        } else if is_word {
            let is_setting = name_kind.is_compound && !self.is_name_quoted && !self.name.contains('.');
            is_setting && (ends_phrase || !is_prose)
        } else {
            true
        }
    }

    /// Whether the name ends a clause like `failed to verify password`, so that the failure's cause follows it. After
    /// `with`, as in `failed to log in with password`, the value follows instead.
    fn ends_failed_action(&self) -> bool {
        let mut words: Vec<_> = self.before.rsplit(' ').take(6).collect();
        words.reverse();

        let says_failed =
            |pair: &[&str]| matches!(pair, ["failed" | "Failed" | "unable" | "Unable", "to"] | ["could", "not"]);
        words.windows(2).any(says_failed) && !words.contains(&"with")
    }

    /// The rest of a value with spaces but no quotation marks: a passphrase, or the credentials after a scheme such as
    /// `Basic`. It ends before the next setting, or before a verdict such as `is incorrect`.
    fn rest_of_value(&self) -> &str {
        if self.is_yaml_password() {
            return self.after.trim_end();
        }

        let is_scheme = list_contains("basic bearer token", &self.value.to_ascii_lowercase());
        let is_phrase =
            self.value.chars().all(char::is_alphabetic) || self.name.to_ascii_lowercase().ends_with("phrase");
        let max_words = if self.is_value_quoted {
            0
        } else if self.has_password_name() && is_phrase {
            MAX_WORDS
        } else {
            usize::from(is_scheme)
        };

        let mut length = 0;
        let mut rest = self.after;
        for _ in 0..max_words {
            let Some(text) = rest.strip_prefix(' ') else { break };
            let word = prefix_while(text, |c| !" \"\\,;()[]{}".contains(c));
            let is_setting = word.starts_with('-') || word.trim_end_matches('=').contains('=');
            if word.is_empty() || is_setting || list_contains(REJECTION_WORDS, word.trim_end_matches([':', '.'])) {
                break;
            }

            rest = &text[word.len()..];
            if !list_contains("is was does", word) {
                length = self.after.len() - rest.len();
            }
        }
        &self.after[..length]
    }

    /// Whether the line is `password: some words`. In YAML, a value with spaces needs no quotation marks.
    fn is_yaml_password(&self) -> bool {
        let is_unquoted = self.separator == Separator::Label && !self.is_value_quoted && !self.is_name_quoted;
        let is_phrase = || self.after.starts_with(' ') && !self.value.ends_with(':') && !self.after.contains(": ");
        is_unquoted && self.has_password_name() && self.starts_line() && is_phrase()
    }

    /// Whether only indentation, or a list or quote marker, precedes the name.
    fn starts_line(&self) -> bool {
        self.before.chars().rev().all(|c| matches!(c, ' ' | '>' | '-'))
    }

    /// Whether the name is that of a password. A person chooses a password, so it can be an ordinary word or a small
    /// number.
    fn has_password_name(&self) -> bool {
        let name = self.name.to_ascii_lowercase();
        ["password", "passwd", "passphrase", "mnemonic", "_pass", "_pwd"].iter().any(|ending| name.ends_with(ending))
    }

    /// Whether the value looks like a status code, a port, a count or an address.
    fn is_small_number(&self) -> bool {
        self.value.split(['.', ':']).all(|part| part.len() <= 5 && part.chars().all(|c| c.is_ascii_digit()))
    }

    fn looks_generated(&self) -> bool {
        shapes::looks_generated(self.value) && !shapes::is_qualified_name(self.value)
    }
}
