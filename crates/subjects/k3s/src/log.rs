//! Stage 2: reads the error lines of one invocation of k3s (a *run*).
//!
//! k3s mostly fails without a fatal line: it retries forever at info or error level, or exits after a klog `E` line.
//! An [`ErrorTally`] reads a run's log, oldest line first and in constant memory, and keeps each distinct error with
//! its count and age.
//!
//! Pods can influence this text. It may therefore explain a fault, trigger a page or prevent a restart, but it never
//! causes a repair.
//!
//! When no rule matches a line, the page quotes the most frequent current error. A line that is marked as old comes
//! from an earlier run, or is over a minute old. Its rule can still page and prevent a restart.

pub mod container_log;
pub mod fatal;
pub(crate) mod journal;
mod klog;
mod minor;
mod panic;
pub(crate) mod record;
pub mod sandboxes;
pub mod signature;
pub mod tail;
pub mod tunnels;

use crate::settings::pods::PodSettings;
use fatal::{MAX_RECORDS_AFTER_FATAL, is_cancellation, is_shutdown_request, mask_and_truncate};
use klog::OpenKlogRecord;
use minor::MinorLines;
use record::{LogRecord, Severity};
use sandboxes::{SandboxFailures, SandboxLog};
use serde::{Deserialize, Serialize};
use signature::signature;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;
use tunnels::{FailingTunnel, TunnelLog};

/// How long k3s must stay healthy before earlier failures are forgotten.
pub(crate) const FORGET_AFTER: Duration = Duration::from_secs(30 * 60);
/// Maximum number of distinct errors that are kept.
const MAX_ERRORS: usize = 96;
/// Maximum bytes of a line that are examined.
pub(crate) const MAX_LINE_BYTES: usize = 4096;
/// An error counts as recurring after this many occurrences.
const RECURRING_COUNT: u32 = 3;
/// How long an error that is not recurring still counts as current ([`ErrorLine::is_current`]).
const RECENT_AGE: Duration = Duration::from_secs(60);
/// How long after its last occurrence a recurring error still counts as ongoing ([`ErrorLine::is_current`]).
const RECURRENCE_WINDOW: Duration = Duration::from_secs(300);
/// An error line is taken as the reason for an exit only if at most this many log records follow it, all within
/// [`MAX_EXIT_DELAY`].
const MAX_RECORDS_AFTER_EXIT_ERROR: usize = 10;
const MAX_EXIT_DELAY: Duration = Duration::from_secs(10);
/// A shutdown request in the log is taken as the reason for an exit only if the log ends within this time after it.
const MAX_SHUTDOWN_TIME: Duration = Duration::from_secs(60);

/// One distinct error. Lines that differ only in numbers and ids are the same error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorLine {
    /// The latest occurrence, with secrets masked, at most [`crate::log::fatal::FATAL_MAX`] bytes.
    pub line: String,
    pub count: u32,
    /// Time since the latest occurrence.
    pub age: Duration,
}

impl ErrorLine {
    /// Whether the error is recent enough to describe the present state.
    pub fn is_current(&self) -> bool {
        let max_age = if self.is_recurring() { RECURRENCE_WINDOW } else { RECENT_AGE };
        self.age <= max_age
    }

    pub(crate) const fn is_recurring(&self) -> bool {
        self.count >= RECURRING_COUNT
    }

    /// Whether k3s is still repeating the error.
    pub(crate) fn is_repeating(&self) -> bool {
        self.is_recurring() && self.is_recent()
    }

    pub(crate) fn is_recent(&self) -> bool {
        self.age <= RECENT_AGE
    }

    /// Whether k3s repeated the error and no longer does. An error that was logged only once may still hold.
    pub(crate) fn has_stopped(&self) -> bool {
        self.is_recurring() && !self.is_current()
    }
}

/// A summary of the errors that one invocation of k3s logged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunLog {
    /// The distinct errors, most significant first: ranked by repetitions, severity and recency.
    pub errors: Vec<ErrorLine>,
    /// The error at the end of the log. If k3s has exited, this line explains why.
    pub last_error: Option<String>,
    /// The version that k3s logged when it started.
    pub version: Option<String>,
    /// The first failed compaction that kine (k3s's SQL datastore layer) logged since its last successful one. It is
    /// kept because kine may not log the failure again.
    pub compaction: Option<ErrorLine>,
    /// A failure that a healthy k3s may also log. It is set only if no error is current, and no rule reads it.
    pub minor: Option<ErrorLine>,
    /// The kubelet's failures to create pod sandboxes. They may have begun in an earlier run. No rule reads them.
    pub sandboxes: Option<SandboxFailures>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tunnels: Vec<FailingTunnel>,
}

impl RunLog {
    pub(crate) fn find_error(&self, line: &str) -> Option<&ErrorLine> {
        self.errors.iter().find(|error| error.line == line)
    }

    /// The kubelet's report that the pause image could not be pulled.
    pub(crate) fn pause_pull_error(&self) -> Option<&str> {
        self.errors.iter().map(|error| error.line.as_str()).find(|line| line.contains("failed to get sandbox image"))
    }
}

/// The latest occurrence of one distinct error, and how often it has occurred.
#[derive(Clone, Debug)]
struct TalliedError {
    line: String,
    /// A cached copy of `line` with secrets masked, computed when a summary first needs it.
    masked: OnceLock<String>,
    severity: Severity,
    count: u32,
    at: Duration,
    /// The line's number in reading order, used to order lines that have the same timestamp.
    position: u64,
}

/// A line that may turn out to be the reason for an exit.
#[derive(Clone, Debug)]
struct ExitCandidate {
    line: String,
    at: Duration,
    pid: Option<u32>,
    records_after: usize,
    /// When the process that logged `line` last logged any record.
    last_record_at: Duration,
}

impl ExitCandidate {
    /// Whether the process logged at most `max_records` after this line, and all of them within `max_delay`.
    fn is_near_end(&self, max_records: usize, max_delay: Duration) -> bool {
        self.records_after <= max_records && self.last_record_at.saturating_sub(self.at) <= max_delay
    }
}

/// Counts the errors that one invocation of k3s logs.
#[derive(Clone, Debug, Default)]
pub struct ErrorTally {
    errors: BTreeMap<String, TalliedError>,
    record_count: u64,
    /// A record of several lines that is still being read, with its time and process.
    open_record: Option<(OpenKlogRecord, Duration, Option<u32>)>,
    minor: MinorLines,
    sandboxes: SandboxLog,
    tunnels: TunnelLog,
    fatal: Option<ExitCandidate>,
    /// The first lines after `fatal`.
    lines_after_fatal: Vec<String>,
    shutdown: Option<ExitCandidate>,
    /// The number of log lines that look like a shutdown request. k3s logs a real request only once. So if there are
    /// several, they are assumed to be quotations, and none is reported as the cause of the exit.
    shutdown_request_count: u32,
    last_error: Option<ExitCandidate>,
    version: Option<String>,
    failed_compaction: Option<TalliedError>,
    /// The keys of `config.yaml` that k3s does not know.
    pub(crate) skipped_keys: BTreeSet<String>,
}

impl ErrorTally {
    pub(crate) fn new(pods: PodSettings) -> Self {
        Self { sandboxes: SandboxLog::new(pods), ..Self::default() }
    }

    /// Forgets the last run, except for its failed sandboxes: a restart is no sign that pods start again.
    pub(crate) fn begin_run(&mut self) {
        *self = Self { sandboxes: std::mem::take(&mut self.sandboxes), ..Self::default() };
    }

    /// Adds the next line of the log. The lines of a multi-line klog record are collected, and counted as one record
    /// when it ends. `line` must have no control characters, and `at` may come from any monotonic clock.
    pub fn add_line(&mut self, line: &str, at: Duration, pid: Option<u32>) {
        let line = record::without_sql_query(zeta_bft_untrusted::truncate_at_word(line, MAX_LINE_BYTES).trim_end());
        if let Some((open, _, writer_pid)) = &mut self.open_record
            && *writer_pid == pid
        {
            if !klog::is_continuation(line) {
                self.flush_open_record();
            } else if let Some(record) = open.add_continuation(line) {
                self.open_record = None;
                return self.count_record(&record, at, pid);
            }
        }

        match OpenKlogRecord::begin(line) {
            Some(open) => {
                self.flush_open_record();
                self.open_record = Some((open, at, pid));
            }
            None => self.count_record(line, at, pid),
        }
    }

    /// Stops waiting for the end of a multi-line record, and counts only its first line.
    pub(crate) fn flush_open_record(&mut self) {
        if let Some((open, at, pid)) = self.open_record.take() {
            self.count_record(&open.first_line, at, pid);
        }
    }

    /// Counts one complete record, and notes whether it may be the reason for an exit.
    fn count_record(&mut self, line: &str, at: Duration, pid: Option<u32>) {
        let Some(record) = LogRecord::parse(line) else { return };
        if record.starts_run() {
            // k3s reads its configuration before it logs its start.
            let skipped_keys = std::mem::take(&mut self.skipped_keys);
            self.begin_run();
            self.version = record.version().map(str::to_owned);
            self.skipped_keys = skipped_keys;
        } else if record.is_progress() {
            self.errors.clear();
            self.minor = MinorLines::default();
            self.last_error = None;
        }

        if self.skipped_keys.len() < MAX_ERRORS {
            self.skipped_keys.extend(record.unknown_config_key().map(str::to_owned));
        }

        self.record_count += 1;
        self.sandboxes.add_line(line, record.body, at);
        self.tunnels.add_line(line, record.body, at);
        let severity = record.severity;
        let position = self.record_count;
        let tallied = |line: &str, count| TalliedError {
            line: line.to_owned(),
            masked: OnceLock::new(),
            severity,
            count,
            at,
            position,
        };
        match record.compaction_succeeded() {
            Some(true) => self.failed_compaction = None,
            Some(false) if self.failed_compaction.is_none() => self.failed_compaction = Some(tallied(line, 1)),
            Some(false) | None => {}
        }

        if record.is_structured && record.severity != Severity::Fatal {
            let candidates = [&mut self.fatal, &mut self.shutdown, &mut self.last_error];
            for earlier in candidates.into_iter().flatten().filter(|earlier| earlier.pid == pid) {
                earlier.records_after += 1;
                earlier.last_record_at = at;
            }
        }

        if self.lines_after_fatal.len() < panic::MAX_STACK_LINES
            && self.fatal.as_ref().is_some_and(|fatal| fatal.pid == pid)
        {
            self.lines_after_fatal.push(line.to_owned());
        }

        let panic_announcement = self.fatal.as_ref().and_then(|earlier| panic::announcing_record(line, &earlier.line));
        let line = panic_announcement.as_deref().unwrap_or(line);
        let candidate = || Some(ExitCandidate { line: line.to_owned(), at, pid, records_after: 0, last_record_at: at });
        match record.severity {
            Severity::Routine => return self.minor.add_line(line, &record, at),
            Severity::Fatal => {
                self.fatal = candidate();
                self.last_error = candidate();
                self.lines_after_fatal.clear();
            }
            Severity::Error if is_shutdown_request(line) => {
                self.shutdown_request_count = self.shutdown_request_count.saturating_add(1);
                self.shutdown = candidate();
                self.last_error = candidate();
            }
            Severity::Error => self.last_error = candidate(),
            Severity::Waiting | Severity::Failure => {}
        }

        let key = signature(record.body);
        let count = match self.errors.remove(&key) {
            Some(earlier) if at.saturating_sub(earlier.at) <= RECURRENCE_WINDOW => earlier.count,
            _ => 0,
        };
        self.evict_if_full(at);
        self.errors.insert(key, tallied(line, count.saturating_add(1)));
    }

    /// Evicts one error if the table is full. One-off errors go first, so that a flood of distinct lines does not hide
    /// a retry loop.
    fn evict_if_full(&mut self, now: Duration) {
        if self.errors.len() < MAX_ERRORS {
            return;
        }
        let keep_priority = |error: &TalliedError| {
            (error.count > 1 && now.saturating_sub(error.at) <= RECURRENCE_WINDOW, error.position)
        };
        if let Some(key) = self.errors.iter().min_by_key(|(_, error)| keep_priority(error)).map(|(key, _)| key.clone())
        {
            self.errors.remove(&key);
        }
    }

    /// Whether no log record has been counted.
    pub const fn is_empty(&self) -> bool {
        self.record_count == 0
    }

    /// The line that explains an exit, with secrets masked: a fatal line that little output follows, or else a single
    /// recent shutdown request. [`crate::log::fatal`] gives the reasons for these rules.
    pub(crate) fn fatal_line(&self) -> Option<String> {
        let fatal = self.fatal.as_ref().filter(|fatal| fatal.is_near_end(MAX_RECORDS_AFTER_FATAL, MAX_EXIT_DELAY));
        let shutdown = self
            .shutdown
            .as_ref()
            .filter(|line| self.shutdown_request_count == 1 && line.is_near_end(usize::MAX, MAX_SHUTDOWN_TIME));
        let found = fatal.filter(|fatal| !is_cancellation(&fatal.line)).or(shutdown).or(fatal)?;
        Some(mask_and_truncate(&panic::with_storage_function(&found.line, &self.lines_after_fatal)))
    }

    /// Summarises the errors, with their ages measured at `now`. Failures come before messages about waiting, and then
    /// the most repeated, most severe and newest first.
    pub fn summary(&self, now: Duration) -> RunLog {
        let mut errors: Vec<_> = self.errors.values().collect();
        errors.sort_by_key(|error| {
            let repeats = if error.count >= RECURRING_COUNT { error.count } else { 0 };
            Reverse((error.severity > Severity::Waiting, repeats, error.severity, error.position))
        });

        let to_error_line = |error: &TalliedError| ErrorLine {
            line: error.masked.get_or_init(|| mask_and_truncate(&error.line)).clone(),
            count: error.count,
            age: now.saturating_sub(error.at),
        };
        let last =
            self.last_error.as_ref().filter(|last| last.is_near_end(MAX_RECORDS_AFTER_EXIT_ERROR, MAX_EXIT_DELAY));
        let errors: Vec<_> = errors.into_iter().map(to_error_line).collect();

        RunLog {
            minor: if errors.iter().any(ErrorLine::is_current) { None } else { self.minor.most_relevant(now) },
            errors,
            sandboxes: self.sandboxes.summary(now),
            tunnels: self.tunnels.summary(now),
            version: self.version.clone(),
            compaction: self.failed_compaction.as_ref().map(to_error_line),
            last_error: self.fatal_line().or_else(|| last.map(|last| mask_and_truncate(&last.line))),
        }
    }
}

#[cfg(test)]
mod tests;
