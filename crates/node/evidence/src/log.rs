//! Groups a log's lines into records. Levels only rank the records: none is dropped for its level or as noise.

mod excerpt;
pub(crate) mod input;
pub(crate) mod journal;
#[cfg(test)]
mod tests;

use crate::pattern;
use input::{Entry, Origin};
use regex::Regex;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::LazyLock;
use zeta_bft_untrusted::mask::Continuations;
use zeta_bft_untrusted::printable;

static ERROR: LazyLock<Regex> = LazyLock::new(|| {
    pattern(concat!(
        r"(?i-u)^E\d{4} |error\b|exception\b|\b(fail(ed|s|ure)?|fatal|panic(ked)?|emerg|unable|cannot|can't|could not|",
        r"refused|denied|invalid|timed out|exceeded|corrupt(ed)?|killed|out of memory|not found|no (such|space))\b"
    ))
});
/// The lines in which etcd and k3s list their options, some of which have names such as `fail-swap-on`.
static SETTINGS_DUMP: LazyLock<Regex> =
    LazyLock::new(|| pattern(r#""msg":"(starting an etcd server|Running: )|msg="Running [a-z-]+ --"#));
/// The start of a stack trace whose frames need not be indented.
static TRACE_START: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"^(panic: |fatal error: |SIG[A-Z]+: |Traceback \(|thread '.* panicked at )"));
static TRACE_LINE: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"^(goroutine \d|created by |\[signal |PC=|runtime stack:|stack backtrace:|[\w./*()@\[\]-]+\(.*\)$|[\w.]+(Error|Exception)\b)",
    )
});

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Routine,
    Error,
    Fatal,
}

/// One message with its continuation lines, not yet masked.
struct Record {
    time: String,
    unix_ms: Option<u64>,
    origin: Origin,
    severity: Severity,
    lines: Vec<String>,
}

impl Record {
    fn new(entry: &Entry, line: String) -> Self {
        let severity = if zeta_bft_k3s::log::fatal::is_fatal(&line) || TRACE_START.is_match(&line) {
            Severity::Fatal
        } else if ERROR.is_match(&line) && !SETTINGS_DUMP.is_match(&line) {
            Severity::Error
        } else {
            Severity::Routine
        };
        Self { time: entry.time.clone(), unix_ms: entry.unix_ms, origin: entry.origin, severity, lines: vec![line] }
    }

    fn is_continued_by(&self, line: &str) -> bool {
        let is_announced = self.lines.len() == 1 && self.lines[0].ends_with(':');
        let is_in_trace = self.severity == Severity::Fatal && (is_announced || TRACE_LINE.is_match(line));
        line.starts_with(' ') || line.starts_with("Caused by") || is_in_trace
    }

    /// The line that names the error. Python and Rust print it after a line that ends in a colon, and klog after `err=<`.
    fn summary(&self) -> &str {
        let first = &self.lines[0];
        if first.ends_with(" err=<") {
            return self.lines.get(1).unwrap_or(first).trim_start();
        }

        let later = self.lines[1..].iter().find(|line| !line.starts_with(' '));
        later.filter(|_| first.ends_with(':')).unwrap_or(first)
    }
}

pub(crate) struct Log {
    records: Vec<Record>,
    /// The index of the first record that may belong to the current fault.
    fault_start: usize,
}

impl Log {
    /// `entries` are oldest first. Those before `from_ms` predate the fault.
    pub(crate) fn new(entries: &[Entry], from_ms: Option<u64>) -> Self {
        let mut records: Vec<Record> = Vec::new();
        let mut continuations = Continuations::default();
        for entry in entries {
            let lines = entry.message.lines().map(printable).filter(|line| !line.trim().is_empty());
            for (index, line) in lines.enumerate() {
                let line = continuations.mask(line.trim_end());
                match records.last_mut().filter(|last| last.origin == entry.origin) {
                    // klog continues a probe's output on indented lines.
                    Some(last) if last.lines[0].ends_with(" output=<") && line.starts_with(' ') => {}
                    Some(last) if index > 0 || last.is_continued_by(&line) => last.lines.push(line),
                    _ => records.push(Record::new(entry, line)),
                }
            }
        }

        let predates = |record: &Record| record.unix_ms.is_some() && record.unix_ms < from_ms;
        let fault_start = records.iter().rposition(predates).map_or(0, |index| index + 1);
        Self { records, fault_start }
    }

    /// The distinct errors of the last run that ended during the fault and not before `after_ms`: the fatal ones first, then
    /// the newest. Without any, its last line. Not masked.
    pub(crate) fn exit_errors(&self, after_ms: Option<u64>) -> Vec<&str> {
        let is_exit = |record: &Record| record.origin == Origin::Exit;
        let exit = self.records.iter().rfind(|record| is_exit(record)).filter(|exit| exit.unix_ms >= after_ms);
        let run = exit.and_then(|_| self.records[self.fault_start..].rsplit(is_exit).nth(1)).unwrap_or_default();

        let mut own: Vec<_> = run.iter().rev().filter(|record| record.origin == Origin::Program).collect();
        own.sort_by_key(|record| Reverse(record.severity));
        own.truncate(own.partition_point(|record| record.severity > Severity::Routine).max(1));

        let mut seen = HashSet::new();
        own.into_iter().map(Record::summary).filter(|line| seen.insert(excerpt::without_variables(line))).collect()
    }

    /// The errors during the fault, newest first. Not masked.
    pub(crate) fn errors(&self) -> impl Iterator<Item = &str> {
        let newest_first = self.records[self.fault_start..].iter().rev();
        newest_first.filter(|record| record.severity > Severity::Routine).map(Record::summary)
    }

    /// The version in k3s's last start-up line.
    pub(crate) fn k3s_version(&self) -> Option<&str> {
        let start = pattern(r"Starting k3s (?:agent )?(v[\w.+-]+)");
        self.records.iter().rev().find_map(|record| Some(start.captures(&record.lines[0])?.get(1)?.as_str()))
    }
}
