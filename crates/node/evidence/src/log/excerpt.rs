//! Picks the records that fit in a budget. Records that differ only in times, counters and ids are shown once.

use super::{Log, Record, Severity};
use crate::document::{LINE_OVERHEAD, NOTE_BYTES, left_out, shorten};
use crate::pattern;
use regex::Regex;
use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;
use zeta_bft_untrusted::mask::Secrets;

/// How full the budget may be, in percent, after the end of the log, the first error's context and the other errors.
const END_SHARE: usize = 50;
const CONTEXT_SHARE: usize = 70;
const ERRORS_SHARE: usize = 90;
/// How many records count as the context on each side of the first error.
const CONTEXT: usize = 20;
const MAX_ERROR_LINE: usize = 1600;
const MAX_ROUTINE_LINE: usize = 400;

/// Matches what differs between repeats. The group holds numbers that tell errors apart: addresses, versions and statuses.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(?-u)(\d+(?:\.\d+){2,3}(?::\d{1,4}\b)?|(?:status|code|errno|port)[=: ]+\d+)|0x[0-9a-f]+|[0-9a-f-]{8,}|\d+",
    )
});

/// The repeats of one record.
struct Group {
    first: usize,
    last: usize,
    count: usize,
    is_shown: bool,
}

struct Selection<'a> {
    records: &'a [Record],
    secrets: &'a Secrets,
    groups: Vec<Group>,
    /// Each record's index in `groups`.
    group_of: Vec<usize>,
    shown: BTreeMap<usize, Vec<String>>,
    budget: usize,
    used: usize,
}

impl Log {
    /// Masked lines of at most `budget` bytes, oldest first. Records that mention `focus` are preferred.
    pub(crate) fn excerpt(&self, secrets: &Secrets, budget: usize, focus: Option<&str>) -> Vec<String> {
        let records = &self.records;
        let mut selection = Selection::new(records, secrets, budget);
        let during_fault = || self.fault_start..records.len();
        let errors = || during_fault().filter(|index| records[*index].severity > Severity::Routine);

        // Prefer an error that the subject did not already log while it was healthy.
        let first_error = errors().find(|index| selection.group(*index).first == *index).or_else(|| errors().next());
        let worst = errors().max_by_key(|index| records[*index].severity);
        selection.take(worst.into_iter().chain(first_error), 100);
        selection.take(records.len().checked_sub(1), 100);

        if let Some(focus) = focus {
            selection
                .take((0..records.len()).rev().filter(|index| records[*index].lines[0].contains(focus)), END_SHARE);
        }
        selection.take(during_fault().rev(), END_SHARE);

        if let Some(first) = first_error {
            let around = (1..=CONTEXT).flat_map(|distance| [first.checked_sub(distance), Some(first + distance)]);
            selection.take(around.flatten().filter(|index| *index < records.len()), CONTEXT_SHARE);
        }
        selection.take(errors().rev(), ERRORS_SHARE);
        selection.take((self.fault_start.saturating_sub(CONTEXT)..records.len()).rev(), 100);
        selection.into_lines()
    }
}

impl<'a> Selection<'a> {
    fn new(records: &'a [Record], secrets: &'a Secrets, budget: usize) -> Self {
        let mut groups = Vec::new();
        let mut group_of = Vec::new();
        let mut by_text = HashMap::new();
        for (index, record) in records.iter().enumerate() {
            let text = without_variables(&record.lines.join("\n"));
            let number = *by_text.entry(text).or_insert(groups.len());
            if number == groups.len() {
                groups.push(Group { first: index, last: index, count: 0, is_shown: false });
            }
            groups[number].last = index;
            groups[number].count += 1;
            group_of.push(number);
        }
        Self { records, secrets, groups, group_of, shown: BTreeMap::new(), budget, used: NOTE_BYTES }
    }

    fn group(&self, index: usize) -> &Group {
        &self.groups[self.group_of[index]]
    }

    /// Shows the last repeat of each of these records, until `percent` of the budget is used.
    fn take(&mut self, indexes: impl IntoIterator<Item = usize>, percent: usize) {
        for index in indexes {
            let group = self.group(index);
            if group.is_shown {
                continue;
            }

            let position = group.last;
            let lines = self.render(group);
            let gap_note = if self.shown.contains_key(&(position + 1)) { 0 } else { NOTE_BYTES };
            let used = self.used + bytes(&lines) + gap_note;
            if used > self.budget * percent / 100 {
                return;
            }

            self.used = used;
            self.groups[self.group_of[index]].is_shown = true;
            self.shown.insert(position, lines);
        }
    }

    fn render(&self, group: &Group) -> Vec<String> {
        let record = &self.records[group.last];
        let max_record = self.budget / 3;
        let max_line = if record.severity == Severity::Routine { MAX_ROUTINE_LINE } else { MAX_ERROR_LINE };
        let masked = record.lines.iter().map(|line| shorten(&self.secrets.mask(line), max_line.min(max_record)));
        let mut lines = without_middle(masked.collect(), max_record);

        let repeats = match (group.count, self.records[group.first].time.as_str()) {
            (1, _) => String::new(),
            (count, "") => format!(" [{count} times]"),
            (count, first) => format!(" [{count} times since {first}]"),
        };
        lines[0] = format!("{} {}{repeats}", record.time, lines[0]).trim_start().to_owned();
        lines
    }

    fn into_lines(mut self) -> Vec<String> {
        let mut lines = Vec::new();
        let mut omitted = 0;
        for (index, record) in self.records.iter().enumerate() {
            if let Some(shown) = self.shown.remove(&index) {
                lines.extend((omitted > 0).then(|| left_out(omitted)));
                lines.extend(shown);
                omitted = 0;
            } else if !self.group(index).is_shown {
                omitted += record.lines.len();
            }
        }
        lines.extend((omitted > 0).then(|| left_out(omitted)));
        lines
    }
}

pub(super) fn without_variables(text: &str) -> String {
    VARIABLE.replace_all(text, "$1").replace(' ', "")
}

fn bytes(lines: &[String]) -> usize {
    lines.iter().map(|line| line.len() + LINE_OVERHEAD).sum()
}

/// Keeps the start and the end of a record that is too long. Go names the cause first, and Python last.
fn without_middle(mut lines: Vec<String>, max_bytes: usize) -> Vec<String> {
    let total = lines.len();
    if bytes(&lines) <= max_bytes {
        return lines;
    }

    let head = (1..total).take_while(|count| bytes(&lines[..*count]) <= max_bytes * 3 / 4).last().unwrap_or(1);
    let tail = (head..total).rev().take_while(|start| bytes(&lines[*start..]) <= max_bytes / 4).last().unwrap_or(total);
    if head < tail {
        lines.splice(head..tail, [left_out(tail - head)]);
    }
    lines
}
