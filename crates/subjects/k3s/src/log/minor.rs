//! Keeps the failures that a healthy k3s also logs, apart from the real errors so that they cannot displace those.
//!
//! No rule reads these lines. One is quoted if k3s fails and its log has nothing else.

use super::fatal::publishable;
use super::record::{Minor, Record};
use super::{ErrorLine, RECENT, RECURRING, WINDOW};
use std::sync::OnceLock;
use std::time::Duration;

/// Maximum number of distinct lines that are kept.
const MAX_LINES: usize = 16;
/// Lines count as the same if this many letters at their start agree. That is cheaper than a full signature.
const KEY_LETTERS: usize = 32;

#[derive(Clone, Debug)]
struct Seen {
    key: String,
    line: String,
    masked: OnceLock<String>,
    kind: Minor,
    count: u32,
    at: Duration,
}

/// Least recently seen first.
#[derive(Clone, Debug, Default)]
pub(super) struct MinorLines(Vec<Seen>);

impl MinorLines {
    pub(super) fn push(&mut self, line: &str, record: &Record<'_>, at: Duration) {
        let Some(kind) = record.minor else { return };
        let key: String = record.body.chars().filter(char::is_ascii_alphabetic).take(KEY_LETTERS).collect();

        self.0.retain(|seen| at.saturating_sub(seen.at) <= WINDOW);
        let earlier = self.0.iter().position(|seen| seen.key == key).map_or(0, |index| self.0.remove(index).count);
        if self.0.len() == MAX_LINES {
            self.0.remove(0);
        }

        let count = earlier.saturating_add(1);
        self.0.push(Seen { key, line: line.to_owned(), masked: OnceLock::new(), kind, count, at });
    }

    /// The current line that is most likely to matter.
    pub(super) fn best(&self, now: Duration) -> Option<ErrorLine> {
        let age = |seen: &Seen| now.saturating_sub(seen.at);
        let current = self.0.iter().filter(|seen| age(seen) <= if seen.count >= RECURRING { WINDOW } else { RECENT });
        let seen = current.max_by_key(|seen| (seen.kind, seen.count))?;

        let line = seen.masked.get_or_init(|| publishable(&seen.line)).clone();
        Some(ErrorLine { line, count: seen.count, age: age(seen) })
    }
}
