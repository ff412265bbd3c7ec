//! Keeps the failures that a healthy k3s also logs, apart from the real errors so that they cannot displace those.
//!
//! No rule reads these lines. One is quoted if k3s fails and its log has nothing else.

use super::fatal::mask_and_truncate;
use super::record::{LogRecord, MinorKind};
use super::{ErrorLine, RECENT_AGE, RECURRENCE_WINDOW, RECURRING_COUNT};
use std::sync::OnceLock;
use std::time::Duration;

/// Maximum number of distinct lines that are kept.
const MAX_LINES: usize = 16;
/// Lines count as the same if this many letters at their start agree. That is cheaper than a full signature.
const KEY_LETTERS: usize = 32;

#[derive(Clone, Debug)]
struct MinorLine {
    key: String,
    line: String,
    masked: OnceLock<String>,
    kind: MinorKind,
    count: u32,
    at: Duration,
}

/// The distinct minor failures, least recently seen first.
#[derive(Clone, Debug, Default)]
pub(super) struct MinorLines(Vec<MinorLine>);

impl MinorLines {
    /// Counts `line` if its `record` is a minor failure. If the list is full, the least recently seen line is dropped.
    pub(super) fn add_line(&mut self, line: &str, record: &LogRecord<'_>, at: Duration) {
        let Some(kind) = record.minor else { return };
        let key: String = record.body.chars().filter(char::is_ascii_alphabetic).take(KEY_LETTERS).collect();

        self.0.retain(|known| at.saturating_sub(known.at) <= RECURRENCE_WINDOW);
        let earlier_count = match self.0.iter().position(|known| known.key == key) {
            Some(index) => self.0.remove(index).count,
            None => 0,
        };
        if self.0.len() == MAX_LINES {
            self.0.remove(0);
        }

        let count = earlier_count.saturating_add(1);
        self.0.push(MinorLine { key, line: line.to_owned(), masked: OnceLock::new(), kind, count, at });
    }

    /// The current line that is most likely to matter: by its kind, and then by how often it occurred.
    pub(super) fn most_relevant(&self, now: Duration) -> Option<ErrorLine> {
        let age = |minor: &MinorLine| now.saturating_sub(minor.at);
        let max_age = |minor: &MinorLine| if minor.count >= RECURRING_COUNT { RECURRENCE_WINDOW } else { RECENT_AGE };
        let current = self.0.iter().filter(|minor| age(minor) <= max_age(minor));
        let minor = current.max_by_key(|minor| (minor.kind, minor.count))?;

        let line = minor.masked.get_or_init(|| mask_and_truncate(&minor.line)).clone();
        Some(ErrorLine { line, count: minor.count, age: age(minor) })
    }
}
