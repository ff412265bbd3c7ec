//! Quotes the output of a run or a probe that failed, on one line.
//!
//! No list of error words is complete. So a word only ever adds a line to those that the caller requires, and no chosen
//! line is dropped for its length: long lines share the space.

use crate::{mask, masked_single_line};
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

const SEPARATOR: &str = " / ";
/// A program names the fault first and then sums up, and its launcher may add an error on either side.
const ERRORS_AT_EACH_END: usize = 2;
/// If the first and the last error span at most this many lines, all those lines are quoted, such as a heading, its
/// details and the error.
const MAX_BLOCK: usize = 4;
/// How many characters a cut may give up in order to fall between two words.
const MAX_WORD: usize = 20;

/// After a line that ends like this, klog and Rust's `anyhow` print the cause on indented lines.
const CAUSE_HEADINGS: [&str; 2] = [" err=<", "Caused by:"];

/// Words that mark a line without a level as an error, in lower case.
const ERROR_WORDS: [&str; 16] = [
    "error",
    "fatal",
    "panic",
    "exception",
    "failed",
    "unknown ",
    "unrecognized ",
    "invalid ",
    "bad ",
    "cannot ",
    "could not ",
    "unable to ",
    "denied",
    "no such ",
    "already in use",
    "but not defined",
];
/// The names of log levels, in lower case.
const ERROR_LEVELS: &str = "emerg|emergency|alert|crit|critical|fatal|panic|severe|err|error";
const MINOR_LEVELS: &str = "warn|warning|note|notice|info|debug|trace";

/// The ways in which a line gives its own level. The one group that takes part in a match holds the level.
static LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    let lower = format!("{ERROR_LEVELS}|{MINOR_LEVELS}");
    let upper = lower.to_ascii_uppercase();
    let pattern = format!(
        r#"(?x-u)
          (?i: \[ (?: \w+: )? ({lower}) \x20* \] )                           # [CRITICAL], or Apache's [core:error]
        | (?i: \b (?: level | severity ) "? [=:] \x20? "? ({lower}) \b )     # logfmt and JSON
        | \b ({upper}) \b
        | (?i: \b (warning | error | fatal | critical) : )
        | ^ [0-9] [-+0-9:.,/TZ\s]* \s ({lower}) [\s:]                        # after a time
        | ^ ([IWEF]) [0-9]{{4}} \x20 [0-9]                                   # klog
        "#
    );
    Regex::new(&pattern).expect("the pattern is valid")
});

/// The patterns that are removed first from a quote that is too long, each with its replacement: the date, time and pid
/// with which a log line begins, then the directories of long paths, and then the options of a command line.
static DISPENSABLE: LazyLock<[(Regex, &str); 3]> = LazyLock::new(|| {
    let stamp = r"^[0-9]{4}[-/][0-9]{2}[-/][0-9]{2}[ T] ?[-+0-9:.,Z]+ (([-+0-9A-Z]+ )?\[[0-9]+\] |[0-9]+ )?";
    let directories = r#"([ "'=])(/[^/ "']+){2,}/"#;
    let three_or_more_options = r"( --?[A-Za-z][^ ]*( [^- ][^ ]*)?){3,}";

    [(stamp, ""), (directories, "$1…/"), (three_or_more_options, " …")]
        .map(|(pattern, by)| (Regex::new(pattern).expect("a valid pattern"), by))
});

/// The lines that are quoted even if they do not look like errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlwaysQuote {
    /// For a process that still runs.
    Nothing,
    /// For a service that has ended, whose first line of many is a banner.
    LastLine,
    /// For a short run that failed, which may follow its error with a hint.
    FirstAndLastLine,
}

/// Quotes the first and last errors of `output`, masked, in at most `max_chars` characters. `None` if no line is
/// chosen.
pub fn error_excerpt(output: &str, always_quote: AlwaysQuote, max_chars: usize) -> Option<String> {
    let lines = message_lines(output);
    let last = lines.len().checked_sub(1)?;

    let mut chosen = first_and_last_errors(&lines);
    match always_quote {
        AlwaysQuote::Nothing => {}
        AlwaysQuote::LastLine => chosen.extend([last]),
        AlwaysQuote::FirstAndLastLine => chosen.extend([0, last]),
    }

    let chosen: Vec<_> =
        without_repeats(&lines, chosen.into_iter()).iter().map(|at| masked_single_line(&lines[*at])).collect();
    if chosen.is_empty() { None } else { Some(join_within_limit(chosen, max_chars)) }
}

/// The masked lines of `output` that are neither empty nor stack frames. If all are indented, none is a frame.
/// An indented cause is joined to its heading.
pub fn message_lines(output: &str) -> Vec<String> {
    // Mask the whole text, because a line of a private key is recognised only beside the others.
    let output = mask::mask_lines(output);
    let all = || output.split(['\n', '\r']).filter(|line| !line.trim().is_empty());

    let has_other_lines = !all().all(is_stack_frame);
    let mut lines: Vec<String> = Vec::new();
    let mut is_in_cause = false;

    for line in all() {
        if !(has_other_lines && is_stack_frame(line)) {
            is_in_cause = CAUSE_HEADINGS.iter().any(|heading| line.ends_with(heading));
            lines.push(line.to_owned());
        } else if is_in_cause && let Some(heading) = lines.last_mut() {
            // Stop at the end of klog's `err` value. Its further values hold a program's output or whole objects.
            is_in_cause = !line.starts_with(" >");
            heading.extend([" ", if is_in_cause { line.trim() } else { ">" }]);
        }
    }
    lines
}

/// Whether `line` looks like part of a stack trace: it is indented, or is a call as Go prints it.
fn is_stack_frame(line: &str) -> bool {
    let is_go_call = line.ends_with(')') && line.split_once('(').is_some_and(|(name, _)| !name.contains(' '));
    is_go_call || line.starts_with(char::is_whitespace)
}

/// Whether `line` is an error. Its own level decides. Only without one do its words count.
pub fn is_error_line(line: &str) -> bool {
    has_error_level(line).unwrap_or_else(|| {
        let line = line.to_ascii_lowercase();
        ERROR_WORDS.iter().any(|word| line.contains(word))
    })
}

/// Whether the first level that `line` names is that of an error. `None` if it names none.
fn has_error_level(line: &str) -> Option<bool> {
    let level = LEVEL.captures(line)?.iter().skip(1).flatten().next()?.as_str();
    Some(matches!(level, "E" | "F") || ERROR_LEVELS.split('|').any(|name| name.eq_ignore_ascii_case(level)))
}

/// Quotes the line of `output` that is repeated most, whatever its times and counts, masked and in at most `max_chars`
/// characters. Of equally frequent lines, it prefers one without a minor level, and then the latest.
pub fn most_repeated_line(output: &str, max_chars: usize) -> Option<String> {
    let lines = message_lines(output);
    let mut counts = BTreeMap::<_, usize>::new();
    for line in &lines {
        *counts.entry(without_times_and_counts(line)).or_default() += 1;
    }

    let rank = |line: &&String| (counts[&without_times_and_counts(line)], has_error_level(line) != Some(false));
    Some(join_within_limit(vec![masked_single_line(lines.iter().max_by_key(rank)?)], max_chars))
}

/// The indexes of the lines to quote. If the first and the last error are close together, that is all lines from one to
/// the other. Otherwise it is the first and the last [`ERRORS_AT_EACH_END`] errors. A repeated error counts once.
fn first_and_last_errors(lines: &[String]) -> BTreeSet<usize> {
    let errors = without_repeats(lines, (0..lines.len()).filter(|at| is_error_line(&lines[*at])));
    match (errors.first(), errors.last()) {
        (Some(first), Some(last)) if last - first < MAX_BLOCK => (*first..=*last).collect(),
        _ => {
            let first = errors.iter().take(ERRORS_AT_EACH_END);
            first.chain(errors.iter().rev().take(ERRORS_AT_EACH_END)).copied().collect()
        }
    }
}

/// The `positions` of the lines that no later one repeats. A repeat may have other numbers, such as its time.
fn without_repeats(lines: &[String], positions: impl DoubleEndedIterator<Item = usize>) -> Vec<usize> {
    let mut seen = BTreeSet::new();
    let is_new = |at: &usize| seen.insert(without_times_and_counts(&lines[*at]));

    let mut kept: Vec<_> = positions.rev().filter(is_new).collect();
    kept.reverse();
    kept
}

/// The words of `line` without their digits, for comparing lines. A word of three digits stays, because it may be a
/// status that tells two errors apart.
fn without_times_and_counts(line: &str) -> Vec<String> {
    let is_status = |word: &str| word.len() == 3 && word.bytes().all(|byte| byte.is_ascii_digit());
    let without_digits = |word: &str| word.replace(|c: char| c.is_ascii_digit(), "");
    line.split(' ').map(|word| if is_status(word) { word.to_owned() } else { without_digits(word) }).collect()
}

/// Joins `lines`. If they are too long even without what is [`DISPENSABLE`], the longest lose their middles.
fn join_within_limit(mut lines: Vec<String>, max_chars: usize) -> String {
    for (pattern, replacement) in &*DISPENSABLE {
        if lines.join(SEPARATOR).chars().count() > max_chars {
            lines = lines.iter().map(|line| pattern.replace_all(line, *replacement).into_owned()).collect();
        }
    }

    let lengths: Vec<_> = lines.iter().map(|line| line.chars().count()).collect();
    let space = max_chars.saturating_sub(SEPARATOR.len() * (lines.len() - 1));
    let fits = |max_line_chars: &usize| lengths.iter().map(|length| length.min(max_line_chars)).sum::<usize>() <= space;
    let max_line_chars = (0..=space).rfind(fits).unwrap_or(0);

    lines.iter().map(|line| cut_middle(line, max_line_chars)).collect::<Vec<_>>().join(SEPARATOR)
}

/// Cuts out the middle of `line`, because an error often ends with its cause. Whole words are kept where possible, so
/// that a longer pid or duration does not look like another error.
fn cut_middle(line: &str, max_chars: usize) -> String {
    let chars: Vec<_> = line.chars().collect();
    if chars.len() <= max_chars {
        return line.to_owned();
    }

    let kept = max_chars.saturating_sub(1);
    let head_end = kept * 2 / 3;
    let head_end =
        (head_end.saturating_sub(MAX_WORD)..head_end).rfind(|at| chars[*at] == ' ').map_or(head_end, |at| at + 1);
    let tail_start = chars.len() - (kept - head_end);
    let tail_start = (tail_start..chars.len()).take(MAX_WORD).find(|at| chars[*at] == ' ').unwrap_or(tail_start);
    chars[..head_end].iter().chain(&['…']).chain(&chars[tail_start..]).collect()
}

#[cfg(test)]
mod tests;
