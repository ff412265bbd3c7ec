//! Groups a log's lines into records. Levels only rank the records: none is dropped for its level or as noise.

mod excerpt;
pub(crate) mod input;
pub(crate) mod journal;
#[cfg(test)]
mod tests;

use crate::compile_regex;
use input::{EntryOrigin, LogEntry};
use regex::Regex;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::LazyLock;
use zeta_bft_untrusted::mask::MultilineMasker;
use zeta_bft_untrusted::printable_line;

static ERROR_LINE: LazyLock<Regex> = LazyLock::new(|| {
    compile_regex(concat!(
        r"(?i-u)^E\d{4} |error\b|exception\b|\b(fail(ed|s|ure)?|fatal|panic(ked)?|emerg|unable|cannot|can't|could not|",
        r"refused|denied|invalid|timed out|exceeded|corrupt(ed)?|killed|out of memory|not found|no (such|space))\b"
    ))
});
/// The lines in which etcd and k3s list their options, some of which have names such as `fail-swap-on`.
static SETTINGS_DUMP: LazyLock<Regex> =
    LazyLock::new(|| compile_regex(r#""msg":"(starting an etcd server|Running: )|msg="Running [a-z-]+ --"#));
/// The start of a stack trace whose frames need not be indented.
static TRACE_START: LazyLock<Regex> =
    LazyLock::new(|| compile_regex(r"^(panic: |fatal error: |SIG[A-Z]+: |Traceback \(|thread '.* panicked at )"));
static TRACE_LINE: LazyLock<Regex> = LazyLock::new(|| {
    compile_regex(
        r"^(goroutine \d|created by |\[signal |PC=|runtime stack:|stack backtrace:|[\w./*()@\[\]-]+\(.*\)$|[\w.]+(Error|Exception)\b)",
    )
});

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RecordSeverity {
    Routine,
    Error,
    Fatal,
}

/// One message with its continuation lines, not yet masked.
struct LogRecord {
    time: String,
    unix_ms: Option<u64>,
    origin: EntryOrigin,
    severity: RecordSeverity,
    lines: Vec<String>,
}

impl LogRecord {
    fn new(entry: &LogEntry, line: String) -> Self {
        let severity = if zeta_bft_k3s::log::fatal::is_fatal(&line) || TRACE_START.is_match(&line) {
            RecordSeverity::Fatal
        } else if ERROR_LINE.is_match(&line) && !SETTINGS_DUMP.is_match(&line) {
            RecordSeverity::Error
        } else {
            RecordSeverity::Routine
        };
        Self { time: entry.time.clone(), unix_ms: entry.unix_ms, origin: entry.origin, severity, lines: vec![line] }
    }

    /// Whether `line` belongs to this record, as an indented line or a part of its stack trace does.
    fn is_continued_by(&self, line: &str) -> bool {
        // A first line that ends in a colon announces the next one.
        let is_announced = self.lines.len() == 1 && self.lines[0].ends_with(':');
        let is_in_trace = self.severity == RecordSeverity::Fatal && (is_announced || TRACE_LINE.is_match(line));
        line.starts_with(' ') || line.starts_with("Caused by") || is_in_trace
    }

    /// The line that names the error. Python and Rust print it after a line that ends in a colon, and klog after
    /// `err=<`.
    fn error_line(&self) -> &str {
        let first = &self.lines[0];
        if first.ends_with(" err=<") {
            return self.lines.get(1).unwrap_or(first).trim_start();
        }

        if !first.ends_with(':') {
            return first;
        }
        self.lines[1..].iter().find(|line| !line.starts_with(' ')).unwrap_or(first)
    }
}

pub(crate) struct ParsedLog {
    records: Vec<LogRecord>,
    /// The index of the first record that may belong to the current fault.
    fault_start: usize,
}

impl ParsedLog {
    /// Groups `entries`, which are oldest first, into records. Those before `from_ms` predate the fault.
    pub(crate) fn new(entries: &[LogEntry], from_ms: Option<u64>) -> Self {
        let mut records: Vec<LogRecord> = Vec::new();
        let mut continuations = MultilineMasker::default();
        for entry in entries {
            let lines = entry.message.lines().map(printable_line).filter(|line| !line.trim().is_empty());
            for (index, line) in lines.enumerate() {
                let line = continuations.mask_continuation(line.trim_end());
                match records.last_mut().filter(|last| last.origin == entry.origin) {
                    // klog continues a probe's output on indented lines.
                    Some(last) if last.lines[0].ends_with(" output=<") && line.starts_with(' ') => {}
                    Some(last) if index > 0 || last.is_continued_by(&line) => last.lines.push(line),
                    _ => records.push(LogRecord::new(entry, line)),
                }
            }
        }

        let predates = |record: &LogRecord| record.unix_ms.is_some() && record.unix_ms < from_ms;
        let fault_start = records.iter().rposition(predates).map_or(0, |index| index + 1);
        Self { records, fault_start }
    }

    /// The distinct errors of the last run, if that run crashed during the fault and not before `after_ms`. Fatal
    /// errors come first, then the newest. If the run logged no error, returns its last line. The lines are not masked.
    pub(crate) fn exit_errors(&self, after_ms: Option<u64>) -> Vec<&str> {
        let is_exit = |record: &LogRecord| record.origin == EntryOrigin::Exit;
        let last_exit = self.records.iter().rfind(|record| is_exit(record));
        if last_exit.is_none_or(|exit| exit.unix_ms < after_ms) {
            return Vec::new();
        }

        // The first result after the exit is that run's own. A second one belongs to a later run that exited cleanly.
        let since_exit = self.records.iter().rev().take_while(|record| !is_exit(record));
        if since_exit.filter(|record| record.origin == EntryOrigin::RunResult).count() > 1 {
            return Vec::new();
        }

        // The last run is the records just before the last exit, back to the exit before that.
        let last_run = self.records[self.fault_start..].rsplit(is_exit).nth(1).unwrap_or_default();

        let mut program_records: Vec<_> =
            last_run.iter().rev().filter(|record| record.origin == EntryOrigin::Program).collect();
        program_records.sort_by_key(|record| Reverse(record.severity));
        let error_count = program_records.partition_point(|record| record.severity > RecordSeverity::Routine);
        program_records.truncate(error_count.max(1));

        let mut seen = HashSet::new();
        program_records
            .into_iter()
            .map(LogRecord::error_line)
            .filter(|line| seen.insert(excerpt::without_variables(line)))
            .collect()
    }

    /// The errors during the fault, newest first. Not masked.
    pub(crate) fn errors_during_fault(&self) -> impl Iterator<Item = &str> {
        let newest_first = self.records[self.fault_start..].iter().rev();
        newest_first.filter(|record| record.severity > RecordSeverity::Routine).map(LogRecord::error_line)
    }

    /// The version in k3s's last start-up line.
    pub(crate) fn k3s_version(&self) -> Option<&str> {
        let start = compile_regex(r"Starting k3s (?:agent )?(v[\w.+-]+)");
        self.records.iter().rev().find_map(|record| Some(start.captures(&record.lines[0])?.get(1)?.as_str()))
    }
}
