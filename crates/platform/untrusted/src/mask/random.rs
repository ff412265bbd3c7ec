//! Finds random-looking words. Such a word is a secret unless `identifiers` knows it to be harmless.
//!
//! A line is read as runs of letters and digits. Punctuation can be part of a secret, so the runs between two ordinary
//! words are judged together, as a stretch, and masked together.

#[cfg(test)]
mod tests;

use super::identifiers::{self, RunContext};
use super::{prefix_while, range_in};

/// The fewest characters of a random word.
const MIN_LENGTH: usize = 12;
/// The least [`randomness_score`] of a random word.
const MIN_RANDOMNESS: isize = 8;
/// The punctuation of base64 and of most tokens.
const TOKEN_MARKS: &str = "+/-_.~";
/// The punctuation that tells a generated password from a list, an address or a formula.
const PASSWORD_MARKS: [char; 9] = ['!', '#', '$', '%', '^', '&', '*', '?', '@'];
/// The most punctuation in a row within a password. A regular expression has more.
const MAX_MARKS: usize = 4;
/// The fewest letters of an ordinary word that cannot be part of a token.
const MIN_WORD_ENDING_TOKEN: usize = 3;
/// The fewest letters of an ordinary word that cannot be part of a password.
const MIN_WORD_ENDING_PASSWORD: usize = 4;

/// For each letter from `a` to `z`, the letters that often follow it: the 270 commonest pairs in this project's words.
#[rustfmt::skip]
const FOLLOWERS: [&str; 26] = [
    "bcdfgiklmnprstuvwy", "aefijlorsu", "aehiklorstu", "aegilmorsuy", "abcdfgilmnpqrstuvwxy", "aeilorstuy", "aehinorsu",
    "aeiortu", "abcdefglmnoprstvxz", "eo", "eisu", "adefiostuy", "abeiopsu", "abcdefgiklmoprstuvw",
    "abcdfgiklmnprstuvwx", "aehilorstu", "u", "acdegiklmnopstuvy", "acehikloptuwy", "acdehiloprsuwy", "abcdegilmnoprst",
    "aeio", "aehinors", "ceipt", "einops", "e",
];

/// A run of letters and digits, or a UUID.
struct AlphanumericRun<'a> {
    text: &'a str,
    /// The text since the previous run.
    gap: &'a str,
    context: RunContext,
}

/// Finds the long numbers, tokens and passwords that look random, as slices of `line`. `known_secrets` are the secrets
/// that were already found by their form.
pub(super) fn find<'a>(line: &'a str, known_secrets: &[&str]) -> Vec<&'a str> {
    let runs = split_into_runs(line);
    let mut found = Vec::new();

    let is_etcd_line = identifiers::may_be_etcd_line(line);
    let mut last_labelled = None;
    for run in runs.iter().filter(|run| identifiers::is_long_number(run.text)) {
        let inherits_label = last_labelled.is_some_and(|first| identifiers::shares_label(line, first, run.text));
        if inherits_label || identifiers::is_labelled_as_id(line, run.text, run.context) {
            last_labelled = Some(run.text);
        } else if !identifiers::is_harmless_number(line, run.text, run.context, is_etcd_line) {
            found.push(run.text);
        }
    }

    for stretch in candidate_stretches(&runs, MIN_WORD_ENDING_TOKEN, joins_token).filter(|stretch| is_token(stretch)) {
        let token = stretch_text(line, stretch, |c| "+=_".contains(c));
        let is_name = !has_both_cases(token) && identifiers::is_in_path_or_name(line, token, stretch[0].context);
        if !is_name && !identifiers::is_labelled_as_id(line, token, stretch[0].context) {
            found.push(token);
        }
    }

    // A secret's form says where it ends, so the `@host:port` after it must not be taken for part of a password.
    let mut is_known_byte = vec![false; line.len()];
    known_secrets.iter().for_each(|secret| is_known_byte[range_in(line, secret)].fill(true));
    let unknown_runs = runs.split(|run| is_known_byte[range_in(line, run.text).start]);
    let passwords = unknown_runs
        .flat_map(|runs| candidate_stretches(runs, MIN_WORD_ENDING_PASSWORD, joins_password))
        .filter(|stretch| is_password(stretch));
    found.extend(passwords.map(|stretch| stretch_text(line, stretch, |c| PASSWORD_MARKS.contains(&c))));
    found
}

/// Splits `line` into its runs of letters and digits, each with the text before it and its context, such as a URL's
/// path. A UUID is one run, and an escape such as `\n` or `%20` belongs to no run.
fn split_into_runs(line: &str) -> Vec<AlphanumericRun<'_>> {
    let mut runs: Vec<AlphanumericRun<'_>> = Vec::new();
    let mut previous_end = 0;
    let mut at = 0;
    while let Some(offset) = line[at..].find(|c: char| c.is_ascii_alphanumeric()) {
        let (before, rest) = line.split_at(at + offset);
        let rest = &rest[escape_length(before, rest)..];
        let text = identifiers::leading_uuid(rest).unwrap_or_else(|| prefix_while(rest, |c| c.is_ascii_alphanumeric()));
        let range = range_in(line, text);
        at = range.end;

        if !text.is_empty() {
            let gap = &line[previous_end..range.start];
            let context = match runs.last() {
                Some(previous) => previous.context.for_next_run(previous.text, gap, text),
                None => RunContext::Text.for_next_run("", gap, text),
            };
            runs.push(AlphanumericRun { text, gap, context });
            previous_end = range.end;
        }
    }
    runs
}

/// How many bytes at the start of `rest` belong to an escape or an option that began in `before`, and so are not part
/// of the word: as in `\nWORD`, `\x2dWORD`, `%20WORD` and `-pWORD`.
fn escape_length(before: &str, rest: &str) -> usize {
    let has_digits = |range| rest.get(range).is_some_and(|code: &str| code.chars().all(|c| c.is_ascii_hexdigit()));
    match (before.chars().next_back(), rest.as_bytes()[0]) {
        (Some('\\'), b'x') if has_digits(1..3) => 3,
        (Some('\\'), b'u') if has_digits(1..5) => 5,
        (Some('\\'), b'n' | b'r' | b't') => 1,
        (Some('%'), b'2'..=b'7') if has_digits(0..2) => 2,
        (Some('-'), b'p') if before.ends_with(" -") => 1,
        _ => 0,
    }
}

/// Groups `runs` into the stretches that could each be one secret. A long number, or an ordinary word of at least
/// `min_word_len` letters, ends a stretch and is left out. `joins_previous` says whether a run continues the stretch.
fn candidate_stretches<'a>(
    runs: &'a [AlphanumericRun<'a>],
    min_word_len: usize,
    joins_previous: fn(&AlphanumericRun<'_>) -> bool,
) -> impl Iterator<Item = &'a [AlphanumericRun<'a>]> {
    let is_word = move |text: &str| {
        let max_score = if text.len() < 6 { -2 } else { -4 };
        text.len() >= min_word_len && (randomness_score(text) <= max_score || identifiers::is_id_label(text))
    };
    let between = runs.split(move |run| identifiers::is_numeric_id(run.text) || is_word(run.text));
    between.flat_map(move |runs| runs.chunk_by(move |_, next| joins_previous(next)))
}

/// Whether the gap before `run` could be part of a token.
fn joins_token(run: &AlphanumericRun<'_>) -> bool {
    let separates_directories = run.gap == "/" && matches!(run.context, RunContext::File | RunContext::UrlPath);
    let is_escaped = matches!(run.gap, "\\n" | "\\/" | "%2B" | "%2F");
    is_escaped || (!separates_directories && run.gap.chars().all(|c| TOKEN_MARKS.contains(c)))
}

/// Whether the gap before `run` could be part of a password.
fn joins_password(run: &AlphanumericRun<'_>) -> bool {
    run.gap.len() <= MAX_MARKS && run.gap.chars().all(|c| c.is_ascii_graphic() && c != '"')
}

/// Whether `stretch` looks like a random token: it has a long run, equal groups like a licence key, or mixed case like
/// base64. Names, versions and dates consist of short runs too, but have none of these.
fn is_token(stretch: &[AlphanumericRun<'_>]) -> bool {
    let texts = || stretch.iter().map(|run| run.text);
    let has_long_run = texts().any(|text| text.len() >= MIN_LENGTH);
    let is_grouped = stretch.len() >= 4 && texts().all(|text| text.len() == stretch[0].text.len() && text.len() >= 4);
    let is_base64 = texts().any(has_inner_capital) && stretch[0].context != RunContext::File;
    (has_long_run || is_grouped || is_base64) && looks_random(stretch)
}

/// Whether `stretch` looks like a generated password: it looks random, and has one of the [`PASSWORD_MARKS`] inside.
fn is_password(stretch: &[AlphanumericRun<'_>]) -> bool {
    let is_marked = |runs: &[AlphanumericRun<'_>]| {
        runs[0].gap.contains(PASSWORD_MARKS) && !is_module_version(runs) && !is_query(runs)
    };
    (1..stretch.len()).any(|at| is_marked(&stretch[at..])) && looks_random(stretch)
}

/// Whether the runs begin like `?timeout=15s` in a URL.
fn is_query(runs: &[AlphanumericRun<'_>]) -> bool {
    let [name, value, ..] = runs else { return false };
    [name.gap, value.gap] == ["?", "="]
        && name.text.len() >= 4
        && name.text.bytes().all(|byte| byte.is_ascii_lowercase())
}

/// Whether the runs begin like `@v1.2.3` in the path of a Go module.
fn is_module_version(runs: &[AlphanumericRun<'_>]) -> bool {
    let [major, minor, patch, ..] = runs else { return false };
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());

    [major.gap, minor.gap, patch.gap] == ["@", ".", "."]
        && major.text.strip_prefix('v').is_some_and(is_digits)
        && [minor.text, patch.text].into_iter().all(is_digits)
}

/// Whether `stretch` is long enough, and unlike words enough, to be a generated secret.
fn looks_random(stretch: &[AlphanumericRun<'_>]) -> bool {
    let length = stretch.iter().map(|run| run.gap.len() + run.text.len()).sum::<usize>() - stretch[0].gap.len();
    length >= MIN_LENGTH && stretch.iter().map(|run| randomness_score(run.text)).sum::<isize>() >= MIN_RANDOMNESS
}

/// How unlike a word or an identifier a run is. A change between letter and digit or from lower to upper case, and a
/// rare pair of letters, raise the score. A common pair of letters lowers it.
fn randomness_score(run: &str) -> isize {
    let is_mixed_case = has_inner_capital(run);
    let mut score = 0;
    let mut common_pairs_in_a_row = 0;
    for (first, second) in run.bytes().zip(run.bytes().skip(1)) {
        let changes_class = first.is_ascii_digit() != second.is_ascii_digit()
            || (first.is_ascii_lowercase() && second.is_ascii_uppercase());
        if !changes_class && (first == second || first.is_ascii_digit()) {
            continue;
        }

        let is_common = !changes_class && often_follows(first, second);
        common_pairs_in_a_row = if is_common && second.is_ascii_lowercase() { common_pairs_in_a_row + 1 } else { 0 };
        score += if changes_class {
            2
        } else if !is_common {
            3
        } else if !is_mixed_case {
            -1
        } else {
            // Common pairs occur by chance too, but in random text of both cases seldom several in a row.
            match common_pairs_in_a_row {
                0 | 1 => 0,
                2 => -2,
                _ => -4,
            }
        };
    }
    score
}

/// Whether the letter `second` often follows the letter `first` in ordinary words.
fn often_follows(first: u8, second: u8) -> bool {
    let followers = FOLLOWERS.get(usize::from(first.to_ascii_lowercase().wrapping_sub(b'a')));
    followers.is_some_and(|followers| followers.as_bytes().contains(&second.to_ascii_lowercase()))
}

fn has_both_cases(text: &str) -> bool {
    text.contains(char::is_uppercase) && text.contains(char::is_lowercase)
}

fn has_inner_capital(run: &str) -> bool {
    run.contains(char::is_lowercase) && run[1..].contains(char::is_uppercase)
}

/// The text of `stretch` in `line`, with the trailing characters that satisfy `is_suffix`, such as base64's padding.
/// They are left out if another word follows them directly.
fn stretch_text<'a>(line: &'a str, stretch: &[AlphanumericRun<'_>], is_suffix: impl Fn(char) -> bool) -> &'a str {
    let start = range_in(line, stretch[0].text).start;
    let end = range_in(line, stretch[stretch.len() - 1].text).end;
    let end_with_marks = end + prefix_while(&line[end..], is_suffix).len();

    let word_follows = line[end_with_marks..].starts_with(char::is_alphanumeric);
    if word_follows { &line[start..end] } else { &line[start..end_with_marks] }
}
