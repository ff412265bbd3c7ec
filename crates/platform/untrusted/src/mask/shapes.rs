//! Tells from a value's characters what it probably is.

use crate::is_secret_name;

/// A longer candidate is masked unexamined. The search then continues after it, which keeps the time linear.
pub(super) const MAX_EXAMINED: usize = 512;

/// The longest top directory with a digit in its name, such as `/data01`.
const MAX_NUMBERED_DIRECTORY: usize = 10;

/// Words that follow a secret's name in a setting or a sentence without being the secret.
const ORDINARY_WORDS: &str = "true false yes no on off null nil none undefined unset empty eof \
    missing required invalid expired denied unauthorized forbidden authentication authorization credentials \
    is was are or and not must to in for with when cannot requires flag option";
/// The first words of common errors, as in `cannot read the password: permission denied`.
const ERROR_STARTS: &str = "a an the access bad can't command connection context could couldn't database dial does error \
    expected failed field file get hash illegal inappropriate incorrect input internal line mkdir node open operation \
    parameter password permission please post read read-only request rpc secrets should stat timed timeout too unable \
    unbound unexpected unknown user value variable vault write wrong";
/// What advice and usage messages write in place of a value.
const PLACEHOLDERS: [&str; 5] = ["FILE", "PATH", "DIR", "NAME", "VALUE"];

/// Whether `value` is harmless, whatever its name: an ordinary word, a path, an image or the name of a variable.
pub(super) fn is_harmless(value: &str) -> bool {
    let word = value.trim_end_matches(['.', ',', ':', '{', '}']);
    let is_variable = value.strip_prefix('$').is_some_and(|name| is_variable_name(name.trim_matches(['{', '}'])));
    word.is_empty()
        || ORDINARY_WORDS.split(' ').any(|ordinary| ordinary.eq_ignore_ascii_case(word))
        || PLACEHOLDERS.contains(&word)
        || is_variable
        || (is_variable_name(word) && word.contains('_') && is_secret_name(word))
        || is_path(value)
        || value.starts_with("sha256:")
        || value.contains("@sha256:")
}

pub(super) fn starts_error_message(word: &str) -> bool {
    ERROR_STARTS.split(' ').any(|start| start.eq_ignore_ascii_case(word))
}

/// Whether `value` looks like a file's path. A secret can start with a slash too, but hardly ever with a short
/// directory name in lower case.
fn is_path(value: &str) -> bool {
    // systemd writes `LoadCredential=NAME:PATH`.
    let value = match value.split_once(':') {
        Some((_, path)) if path.starts_with("/etc/") => path,
        _ => value,
    };
    let Some(rest) = value.trim_start_matches(['.', '~']).strip_prefix('/') else { return false };

    let first = rest.split('/').next().unwrap_or_default();
    let is_directory = rest.contains('/');
    let looks_random = has_letters_and_digits(first) && (!is_directory || first.len() > MAX_NUMBERED_DIRECTORY);
    first.chars().all(is_object_name_character)
        && !(value.starts_with('/') && looks_random)
        && !value.contains(['+', '=', ' '])
}

/// Whether `value` is like `kube-system/coredns` or `node.kubernetes.io`.
pub(super) fn is_qualified_name(value: &str) -> bool {
    let is_qualified = value.contains('/') || (value.contains('.') && !has_random_run(value));
    is_qualified && value.chars().all(|c| is_object_name_character(c) || c == '/')
}

fn is_object_name_character(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_' | '.')
}

/// Whether `value` is like an environment variable's name: a capital, then capitals, digits and underscores.
pub(super) fn is_variable_name(value: &str) -> bool {
    value.starts_with(|c: char| c.is_ascii_uppercase())
        && value.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_')
}

/// Whether `value` is one word of at least 12 characters, with both letters and digits.
pub(super) fn looks_generated(value: &str) -> bool {
    value.len() >= 12
        && has_letters_and_digits(value)
        && value.chars().all(|c| c.is_ascii_alphanumeric() || "+/=_-.".contains(c))
}

/// Whether `value` mixes letters and digits for 16 characters in a row. The parts of a pod's name are shorter.
fn has_random_run(value: &str) -> bool {
    value.split(|c: char| !c.is_ascii_alphanumeric()).any(|run| run.len() >= 16 && has_letters_and_digits(run))
}

fn has_letters_and_digits(value: &str) -> bool {
    value.contains(char::is_alphabetic) && value.contains(char::is_numeric)
}
