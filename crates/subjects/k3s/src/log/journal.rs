//! Reads entries in `journalctl --output=json` format.

use super::MAX_LINE_BYTES;
use super::fatal::{decode_text_field, parse_invocation_id, parse_number_field, read_bounded_line};
use serde_json::Value;
use std::io::{self, BufRead};
use std::time::Duration;
use zeta_bft_core::protocol::types::InvocationId;
use zeta_bft_untrusted::{strip_controls, truncate_at_word};

/// Maximum entries read by one poll. If k3s logs more between two polls, the older ones are lost.
const MAX_ENTRIES: usize = 2000;

#[derive(Debug)]
pub(crate) struct JournalctlEntry {
    /// The first line of the message, without control characters.
    pub(crate) line: String,
    /// The entry's time since the Unix epoch.
    pub(crate) time: Option<Duration>,
    pub(crate) pid: Option<u32>,
    pub(crate) run: Option<InvocationId>,
    pub(crate) identifier: Option<String>,
    pub(crate) boot: Option<String>,
    cursor: Option<String>,
}

impl JournalctlEntry {
    /// Parses an entry. `None` unless the input is a JSON object with a `MESSAGE`.
    pub(crate) fn parse(json: &[u8]) -> Option<Self> {
        let entry: Value = serde_json::from_slice(json).ok()?;
        // Treat a null message as empty, because journalctl prints null in place of a long message.
        let message = strip_controls(&decode_text_field(entry.get("MESSAGE")?).unwrap_or_default());
        let line = message.split(['\n', '\r']).next().unwrap_or_default();
        let string = |field: &str| entry[field].as_str().map(str::to_owned);
        Some(Self {
            line: truncate_at_word(line, MAX_LINE_BYTES).to_owned(),
            time: parse_number_field(&entry["__REALTIME_TIMESTAMP"]).map(Duration::from_micros),
            pid: parse_number_field(&entry["_PID"]),
            run: entry["_SYSTEMD_INVOCATION_ID"].as_str().and_then(parse_invocation_id),
            identifier: string("SYSLOG_IDENTIFIER"),
            boot: string("_BOOT_ID"),
            cursor: string("__CURSOR"),
        })
    }
}

/// The entries that were added since the last poll.
#[derive(Debug, Default)]
pub(crate) struct NewEntries {
    /// Oldest first.
    pub(crate) entries: Vec<JournalctlEntry>,
    /// journald's cursor for the newest entry seen so far. The next poll reads backwards and stops there.
    pub(crate) cursor: Option<String>,
}

/// Reads `journalctl --reverse` back to the entry at `cursor`.
pub(crate) fn read_back_to_cursor(mut journal: impl BufRead, cursor: Option<String>) -> io::Result<NewEntries> {
    let mut entries = Vec::new();
    let mut bytes = Vec::new();
    for _ in 0..MAX_ENTRIES {
        if read_bounded_line(&mut journal, &mut bytes)?.is_none() {
            break;
        }
        match JournalctlEntry::parse(&bytes) {
            Some(entry) if entry.cursor.is_some() && entry.cursor == cursor => break,
            entry => entries.extend(entry),
        }
    }

    let cursor = entries.first().and_then(|newest| newest.cursor.clone()).or(cursor);
    entries.reverse();
    Ok(NewEntries { entries, cursor })
}
