//! Picks the records that fit in a budget. Records that differ only in times, counters and ids are shown once.

use super::{LogRecord, ParsedLog, RecordSeverity};
use crate::compile_regex;
use crate::document::{LINE_OVERHEAD, NOTE_BYTES, omission_note, shorten_in_middle};
use regex::Regex;
use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;
use zeta_bft_untrusted::mask::KnownSecrets;

/// The excerpt is filled in stages: the end of the log, then the first error's context, then the other errors. Each
/// share is the percentage of the budget that may be in use once its stage is done.
const END_SHARE: usize = 50;
const CONTEXT_SHARE: usize = 70;
const ERRORS_SHARE: usize = 90;
/// How many records count as the context on each side of the first error.
const CONTEXT_RECORDS: usize = 20;
const MAX_ERROR_LINE: usize = 1600;
const MAX_ROUTINE_LINE: usize = 400;

/// Matches the numbers and ids that differ between repeats of a line. The capture group holds the numbers that are kept
/// because they tell errors apart: addresses, versions and statuses.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    compile_regex(
        r"(?-u)(\d+(?:\.\d+){2,3}(?::\d{1,4}\b)?|(?:status|code|errno|port)[=: ]+\d+)|0x[0-9a-f]+|[0-9a-f-]{8,}|\d+",
    )
});

/// The repeats of one record.
struct RepeatGroup {
    first_index: usize,
    last_index: usize,
    count: usize,
    is_shown: bool,
}

/// The records that have been chosen for an excerpt so far, and the bytes that they use.
struct ExcerptBuilder<'a> {
    records: &'a [LogRecord],
    secrets: &'a KnownSecrets,
    groups: Vec<RepeatGroup>,
    /// Each record's index in `groups`.
    group_of: Vec<usize>,
    shown: BTreeMap<usize, Vec<String>>,
    max_bytes: usize,
    used_bytes: usize,
}

impl ParsedLog {
    /// Picks masked lines of at most `budget` bytes in all, and returns them oldest first. The worst and the first
    /// error and the last record are picked first. Then come the records that mention `focus`, the end of the log, the
    /// first error's context and the other errors.
    pub(crate) fn excerpt(&self, secrets: &KnownSecrets, budget: usize, focus: Option<&str>) -> Vec<String> {
        let records = &self.records;
        let mut selection = ExcerptBuilder::new(records, secrets, budget);
        let during_fault = || self.fault_start..records.len();
        let errors = || during_fault().filter(|index| records[*index].severity > RecordSeverity::Routine);

        // Prefer an error that the subject did not already log while it was healthy.
        let first_error =
            errors().find(|index| selection.group(*index).first_index == *index).or_else(|| errors().next());
        let worst = errors().max_by_key(|index| records[*index].severity);
        selection.show_records(worst.into_iter().chain(first_error), 100);
        selection.show_records(records.len().checked_sub(1), 100);

        if let Some(focus) = focus {
            selection.show_records(
                (0..records.len()).rev().filter(|index| records[*index].lines[0].contains(focus)),
                END_SHARE,
            );
        }
        selection.show_records(during_fault().rev(), END_SHARE);

        if let Some(first) = first_error {
            let around =
                (1..=CONTEXT_RECORDS).flat_map(|distance| [first.checked_sub(distance), Some(first + distance)]);
            selection.show_records(around.flatten().filter(|index| *index < records.len()), CONTEXT_SHARE);
        }
        selection.show_records(errors().rev(), ERRORS_SHARE);
        selection.show_records((self.fault_start.saturating_sub(CONTEXT_RECORDS)..records.len()).rev(), 100);
        selection.into_lines()
    }
}

impl<'a> ExcerptBuilder<'a> {
    /// Starts an empty excerpt, and groups the `records` that differ only in times, counters and ids.
    fn new(records: &'a [LogRecord], secrets: &'a KnownSecrets, budget: usize) -> Self {
        let mut groups = Vec::new();
        let mut group_of = Vec::new();
        let mut by_text = HashMap::new();
        for (index, record) in records.iter().enumerate() {
            let text = without_variables(&record.lines.join("\n"));
            let number = *by_text.entry(text).or_insert(groups.len());
            if number == groups.len() {
                groups.push(RepeatGroup { first_index: index, last_index: index, count: 0, is_shown: false });
            }
            groups[number].last_index = index;
            groups[number].count += 1;
            group_of.push(number);
        }
        Self { records, secrets, groups, group_of, shown: BTreeMap::new(), max_bytes: budget, used_bytes: NOTE_BYTES }
    }

    /// The group of the record at `index`.
    fn group(&self, index: usize) -> &RepeatGroup {
        &self.groups[self.group_of[index]]
    }

    /// Shows the last repeat of each of these records, until `percent` of the budget is used.
    fn show_records(&mut self, indexes: impl IntoIterator<Item = usize>, percent: usize) {
        for index in indexes {
            let group = self.group(index);
            if group.is_shown {
                continue;
            }

            let position = group.last_index;
            let lines = self.render(group);
            // Reserve space for a note on omitted lines, unless the next record is shown too.
            let gap_note = if self.shown.contains_key(&(position + 1)) { 0 } else { NOTE_BYTES };
            let used = self.used_bytes + printed_bytes(&lines) + gap_note;
            if used > self.max_bytes * percent / 100 {
                return;
            }

            self.used_bytes = used;
            self.groups[self.group_of[index]].is_shown = true;
            self.shown.insert(position, lines);
        }
    }

    /// The masked and shortened lines of the group's last record, with its time and the number of repeats.
    fn render(&self, group: &RepeatGroup) -> Vec<String> {
        let record = &self.records[group.last_index];
        let max_record = self.max_bytes / 3;
        let max_line = if record.severity == RecordSeverity::Routine { MAX_ROUTINE_LINE } else { MAX_ERROR_LINE };
        let masked =
            record.lines.iter().map(|line| shorten_in_middle(&self.secrets.mask(line), max_line.min(max_record)));
        let mut lines = without_middle(masked.collect(), max_record);

        let repeats = match (group.count, self.records[group.first_index].time.as_str()) {
            (1, _) => String::new(),
            (count, "") => format!(" [{count} times]"),
            (count, first) => format!(" [{count} times since {first}]"),
        };
        lines[0] = format!("{} {}{repeats}", record.time, lines[0]).trim_start().to_owned();
        lines
    }

    /// The chosen lines in the order of the log, with a note wherever lines were left out.
    fn into_lines(mut self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut omitted = 0;
        for (index, record) in self.records.iter().enumerate() {
            if let Some(shown) = self.shown.remove(&index) {
                if omitted > 0 {
                    lines.push(omission_note(omitted));
                }
                lines.extend(shown);
                omitted = 0;
            } else if !self.group(index).is_shown {
                omitted += record.lines.len();
            }
        }

        if omitted > 0 {
            lines.push(omission_note(omitted));
        }
        lines
    }
}

/// Removes the spaces and the parts that vary between repeats, so that repeats of a line compare equal.
pub(super) fn without_variables(text: &str) -> String {
    VARIABLE.replace_all(text, "$1").replace(' ', "")
}

fn printed_bytes(lines: &[String]) -> usize {
    lines.iter().map(|line| line.len() + LINE_OVERHEAD).sum()
}

/// Keeps the start and the end of a record that is too long. Go names the cause first, and Python last.
fn without_middle(mut lines: Vec<String>, max_bytes: usize) -> Vec<String> {
    let total = lines.len();
    if printed_bytes(&lines) <= max_bytes {
        return lines;
    }

    // The first lines may take three quarters of the space, and the last lines one quarter.
    let head = (1..total).take_while(|count| printed_bytes(&lines[..*count]) <= max_bytes * 3 / 4).last().unwrap_or(1);
    let tail = (head..total)
        .rev()
        .take_while(|start| printed_bytes(&lines[*start..]) <= max_bytes / 4)
        .last()
        .unwrap_or(total);
    if head < tail {
        lines.splice(head..tail, [omission_note(tail - head)]);
    }
    lines
}
