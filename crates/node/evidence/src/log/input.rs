//! Reads log entries from `journalctl`'s JSON, from its text formats and from plain files.

use crate::pattern;
use regex::Regex;
use serde_json::Value;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::sync::LazyLock;
use zeta_bft_host::dates::rfc3339_s;

/// How much of the end of a log file is read.
const FILE_TAIL: u64 = 1024 * 1024;

/// `TIME HOST PROGRAM[PID]: `, with the time and the program as groups.
static SYSLOG_PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"(?-u)^([A-Z][a-z]{2} [ \d]\d [\d:.]{8,15}|\d{4}-[\d-]{5}T[\d:.+Z-]{8,21}) [\w.-]+ ([\w.()@-]+)\[\d+\]: ?")
});

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Program,
    Systemd,
    /// systemd's report that the program exited.
    Exit,
}

pub(crate) struct Entry {
    /// The time as it is shown. Empty if it is unknown.
    pub(super) time: String,
    pub(super) unix_ms: Option<u64>,
    pub(super) origin: Origin,
    pub(super) message: String,
}

impl Entry {
    pub(super) fn of_json(line: &str) -> Option<Self> {
        let fields: Value = serde_json::from_str(line).ok()?;
        let message = match fields.get("MESSAGE")? {
            Value::String(text) => text.clone(),
            // A message with control characters is an array of bytes.
            other => String::from_utf8_lossy(&serde_json::from_value::<Vec<u8>>(other.clone()).ok()?).into_owned(),
        };

        let origin = match (fields["_PID"].as_str(), fields.get("EXIT_STATUS")) {
            (Some("1"), Some(_)) => Origin::Exit,
            (Some("1"), None) => Origin::Systemd,
            _ => Origin::Program,
        };
        let micros = fields["__REALTIME_TIMESTAMP"].as_str().and_then(|text| text.parse::<u64>().ok());
        let unix_ms = micros.map(|micros| micros / 1000);
        Some(Self { time: unix_ms.map(|ms| rfc3339_s(ms / 1000)).unwrap_or_default(), unix_ms, origin, message })
    }

    fn of_line(line: &str) -> Self {
        let Some(prefix) = SYSLOG_PREFIX.captures(line) else {
            return Self { time: String::new(), unix_ms: None, origin: Origin::Program, message: line.to_owned() };
        };
        let origin = if &prefix[2] == "systemd" { Origin::Systemd } else { Origin::Program };
        Self { time: prefix[1].to_owned(), unix_ms: None, origin, message: line[prefix[0].len()..].to_owned() }
    }
}

pub(crate) fn parse(log: &[u8]) -> Vec<Entry> {
    let text = String::from_utf8_lossy(log);
    text.lines().map(|line| Entry::of_json(line).unwrap_or_else(|| Entry::of_line(line))).collect()
}

/// The last whole lines of a file. A partial line could start in the middle of a secret.
pub(crate) fn tail(path: &Path) -> Result<Vec<u8>, String> {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = zeta_bft_host::files::open_plain(path)?;
        let start = file.metadata()?.len().saturating_sub(FILE_TAIL);
        file.seek(SeekFrom::Start(start))?;

        let mut bytes = Vec::new();
        file.take(FILE_TAIL).read_to_end(&mut bytes)?;
        if start > 0 {
            bytes.drain(..bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len()));
        }
        Ok(bytes)
    };
    read().map_err(|error| format!("{}: {error}", path.display()))
}
