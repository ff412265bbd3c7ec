//! Reads log entries from `journalctl`'s JSON, from its text formats and from plain files.

use crate::compile_regex;
use regex::Regex;
use serde_json::Value;
use std::path::Path;
use std::sync::LazyLock;
use zeta_bft_host::dates::rfc3339_s;
use zeta_bft_k3s::log::{fatal, tail};

/// How much of the end of a log file is read.
const FILE_TAIL: u64 = 1024 * 1024;

/// `TIME HOST PROGRAM[PID]: `, with the time and the program as groups.
static SYSLOG_PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    compile_regex(
        r"(?-u)^([A-Z][a-z]{2} [ \d]\d [\d:.]{8,15}|\d{4}-[\d-]{5}T[\d:.+Z-]{8,21}) [\w.-]+ ([\w.()@-]+)\[\d+\]: ?",
    )
});

/// The `MESSAGE_ID` of systemd's "Deactivated successfully".
pub(super) const UNIT_SUCCEEDED: &str = "7ad2d189f7e94e70a38c781354912448";
/// The `MESSAGE_ID` of systemd's "Failed with result".
pub(super) const UNIT_FAILED: &str = "d9b373ed55a64feb8242e02dbe79a49c";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryOrigin {
    Program,
    Systemd,
    /// systemd's report that the program exited. There is none for a clean exit.
    Exit,
    /// systemd's report of the unit's result, which ends every run.
    RunResult,
}

pub(crate) struct LogEntry {
    /// The time as it is shown. Empty if it is unknown.
    pub(super) time: String,
    pub(super) unix_ms: Option<u64>,
    pub(super) origin: EntryOrigin,
    pub(super) message: String,
}

impl LogEntry {
    /// Parses one line of `journalctl --output=json`. Entries from process 1 are systemd's.
    pub(super) fn parse_json(line: &str) -> Option<Self> {
        let fields: Value = serde_json::from_str(line).ok()?;
        let message = fatal::decode_text_field(&fields["MESSAGE"])?.into_owned();

        let is_run_result = fields["MESSAGE_ID"].as_str().is_some_and(|id| [UNIT_SUCCEEDED, UNIT_FAILED].contains(&id));
        let origin = match (fields["_PID"].as_str(), fields.get("EXIT_STATUS")) {
            (Some("1"), Some(_)) => EntryOrigin::Exit,
            (Some("1"), None) if is_run_result => EntryOrigin::RunResult,
            (Some("1"), None) => EntryOrigin::Systemd,
            _ => EntryOrigin::Program,
        };
        let unix_ms = fatal::parse_number_field::<u64>(&fields["__REALTIME_TIMESTAMP"]).map(|micros| micros / 1000);
        Some(Self { time: unix_ms.map(|ms| rfc3339_s(ms / 1000)).unwrap_or_default(), unix_ms, origin, message })
    }

    fn from_text_line(line: &str) -> Self {
        let Some(prefix) = SYSLOG_PREFIX.captures(line) else {
            return Self { time: String::new(), unix_ms: None, origin: EntryOrigin::Program, message: line.to_owned() };
        };
        let origin = if &prefix[2] == "systemd" { EntryOrigin::Systemd } else { EntryOrigin::Program };
        Self { time: prefix[1].to_owned(), unix_ms: None, origin, message: line[prefix[0].len()..].to_owned() }
    }
}

pub(crate) fn parse_entries(log: &[u8]) -> Vec<LogEntry> {
    let text = String::from_utf8_lossy(log);
    text.lines().map(|line| LogEntry::parse_json(line).unwrap_or_else(|| LogEntry::from_text_line(line))).collect()
}

/// The last whole lines of a file.
pub(crate) fn read_tail(path: &Path) -> Result<Vec<u8>, String> {
    let lines = zeta_bft_host::files::open_no_follow(path).and_then(|file| tail::read_last_lines(&file, FILE_TAIL));
    lines.map_err(|error| format!("{}: {error}", path.display()))
}
