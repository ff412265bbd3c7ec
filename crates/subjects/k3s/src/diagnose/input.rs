//! Splits a saved log into runs (invocations of k3s), in constant memory. Accepts bare lines, journalctl's short
//! formats or its JSON, oldest line first.

use super::changes::LogChanges;
use super::lifecycle::UnitLifecycle;
use super::warm_up::WarmUpStats;
use crate::advice::changes::ChangeSummary;
use crate::collector::report::containerd::{ContainerdFailure, ContainerdLogScanner};
use crate::log::fatal::read_bounded_line;
use crate::log::journal::JournalctlEntry;
use crate::log::record::{LogRecord, Severity};
use crate::log::{ErrorTally, RunLog};
use crate::settings::schedule::SECONDS_PER_DAY;
use encoding_rs::UTF_8;
use regex::Regex;
use std::collections::VecDeque;
use std::io::{self, BufRead};
use std::sync::LazyLock;
use std::time::Duration;
use zeta_bft_core::protocol::types::InvocationId;
use zeta_bft_untrusted::{self as untrusted, strip_controls};

/// How many ended invocations of k3s are kept.
const MAX_RUNS: usize = 8;
/// Maximum size of one `json-pretty` entry, in bytes.
const MAX_PRETTY_ENTRY_BYTES: usize = 256 * 1024;
/// The time assumed to pass per line that has no journal timestamp, so that old errors still expire.
const TIME_PER_UNTIMED_LINE: Duration = Duration::from_millis(50);

/// Matches the `TIME [HOST] IDENTIFIER[PID]: ` prefix of a line in syslog or in journalctl's short formats.
static JOURNAL_PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = concat!(
        r"^(?:.{0,40}?(?:(?<clock>[0-9]{2}:[0-9]{2}:[0-9]{2})[^ ]*(?: [A-Z]{3,5}| [+-][0-9]{2,4})?|(?<seconds>[0-9]+)\.[0-9]{6}\]?)",
        r" (?:[\w.-]+ )?(?<identifier>[\w.@/()-]+)(?:\[(?<pid>[0-9]+)\])?:(?: |$))"
    );
    Regex::new(pattern).expect("a fixed, valid pattern")
});

/// The prefix of a Markdown quotation, of `docker compose logs`, or of a journal line whose time or sender was cut off.
static OTHER_PREFIX: LazyLock<Regex> = LazyLock::new(|| {
    let pattern =
        r"^(?:> )*(?:[\w.-]+ +\| |\w{3} +[0-9]+ [0-9:]{8}  +|(?:[\w.-]+ )?(?<identifier>[a-z][\w.-]*)\[[0-9]+\]: )?";
    Regex::new(pattern).expect("a fixed, valid pattern")
});

/// Matches systemd's own messages about the unit, in formats that do not name the sender.
static SYSTEMD_MESSAGE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^([\w@.-]+\.service: |(Starting|Started|Stopping|Stopped|Failed to start) (Lightweight Kubernetes|k3s[\w-]*[. ]service))";
    Regex::new(pattern).expect("a fixed, valid pattern")
});

/// How systemd and systemctl say that they will not even try to start a unit.
const START_REFUSALS: [&str; 6] = [
    ". Refusing.",
    "has a bad unit file setting",
    "Unit configuration has fatal error",
    "Failed to load environment files",
    ".service is masked",
    ".service not found",
];

/// Why the last start did not get as far as running k3s.
#[derive(Clone, Debug)]
pub enum StartBlocker {
    /// This `ExecStartPre` command, as traced by `sh -x`, failed.
    Command(String),
    /// systemd refused the unit with this line.
    Refusal(String),
}

/// The log summary and exit status of one invocation of k3s.
#[derive(Clone, Debug, Default)]
pub struct LoggedRun {
    pub log: RunLog,
    pub fatal: Option<String>,
    /// Whether systemd reported that k3s exited.
    pub has_exited: bool,
    /// The exit status that systemd reported.
    pub exit_code: Option<i32>,
    /// Time from this invocation's last line to the last line of the input.
    pub ended_ago: Duration,
    /// The failure of containerd's last start, if the input is containerd's own log.
    pub containerd_failure: Option<ContainerdFailure>,
    /// Whether flannel last reported that its link is gone.
    pub(crate) has_lost_link: bool,
    /// Whether k3s reported that it was removed from etcd. It does so after it has written the tombstone file.
    pub(crate) has_tombstone: bool,
}

/// The last invocations of k3s in a saved log.
#[derive(Debug, Default)]
pub struct SavedLog {
    /// Oldest first.
    pub runs: Vec<LoggedRun>,
    /// Whether any line had the format of a k3s log.
    pub is_recognised: bool,
    /// systemd's report of the latest exit, such as `code=killed, status=9/KILL`.
    pub last_exit: Option<String>,
    pub start_blocker: Option<StartBlocker>,
    pub changes: Option<ChangeSummary>,
    pub(crate) lifecycle: UnitLifecycle,
    pub(crate) warm_up: WarmUpStats,
}

/// How a run in a saved log ends, according to systemd's messages.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RunEnd {
    /// The log ends or another run begins, without a message about an exit.
    NoExitReported,
    Exited,
    /// A signal killed k3s.
    Killed,
}

#[derive(Default)]
struct SavedLogParser {
    /// The result so far, without its runs and changes.
    log: SavedLog,
    /// The invocations of k3s that have ended, each with the time of its last log line.
    finished_runs: VecDeque<(LoggedRun, Duration)>,
    tally: ErrorTally,
    invocation: Option<InvocationId>,
    now: Duration,
    /// The timestamp of the last plain-text line that had one, in seconds since midnight.
    time_of_day: Option<u64>,
    /// Indentation of the first line. It is stripped from every line, because a pasted log may be indented as a whole.
    indent: Option<usize>,
    /// The `json-pretty` entry that is being read.
    open_pretty_entry: Option<String>,
    /// The last command traced by `sh -x`. Cleared when other output follows.
    last_traced_command: Option<String>,
    /// The boot id of the last JSON entry.
    boot: Option<String>,
    changes: LogChanges,
    /// Scans the input in case it is containerd's log. `None` until a line looks like the start of such a log.
    containerd_scanner: Option<ContainerdLogScanner>,
    /// Whether any line is known to come from k3s. If so, the input is not treated as containerd's log, because k3s's
    /// etcd can log the same errors as containerd.
    has_k3s_lines: bool,
    has_tombstone: bool,
    has_lost_link: bool,
}

/// Reads a saved log, oldest line first, and splits it into runs.
pub fn read_saved_log(mut input: impl BufRead) -> io::Result<SavedLog> {
    let mut parser = SavedLogParser::default();
    let mut bytes = Vec::new();
    // Buffer each line until the next is read, because the next may be its continuation after line wrapping.
    let mut pending_line = String::new();
    while read_bounded_line(&mut input, &mut bytes)?.is_some() {
        let text = strip_controls(&UTF_8.decode_with_bom_removal(&bytes).0).replace('\u{a0}', " ");
        for line in text.split(['\n', '\r']).filter(|line| !line.trim().is_empty()) {
            if is_wrapped_onto(&pending_line, line) {
                pending_line = format!("{} {}", pending_line.trim_end(), line.trim_start());
            } else {
                parser.handle_line(&std::mem::replace(&mut pending_line, line.to_owned()));
            }
        }
    }

    parser.handle_line(&pending_line);
    parser.finish_run(RunEnd::NoExitReported);

    let last_line_at = parser.now;
    let containerd =
        if parser.has_k3s_lines { None } else { parser.containerd_scanner.and_then(|scanner| scanner.failure) };
    parser.log.is_recognised |= containerd.is_some();
    let runs = parser.finished_runs.into_iter().map(|(run, at)| LoggedRun {
        ended_ago: last_line_at.saturating_sub(at),
        containerd_failure: containerd.clone(),
        ..run
    });
    Ok(SavedLog { runs: runs.collect(), changes: parser.changes.summarise(), ..parser.log })
}

/// Whether `next` is the rest of `line`, which was wrapped when it was pasted into a report.
fn is_wrapped_onto(line: &str, next: &str) -> bool {
    let line = line.trim();
    let rest = next.trim_start_matches(' ');
    if line.len() >= crate::log::MAX_LINE_BYTES || line.starts_with("goroutine ") {
        return false;
    }

    let has_open_quote = || line.contains("=\"") && line.replace("\\\"", "").matches('"').count() % 2 == 1;
    let is_cut = line.ends_with(':') || (line.ends_with(']') && rest.starts_with('"')) || has_open_quote();
    let is_field = rest.starts_with("err=") || rest.starts_with("error=");
    (is_cut || is_field) && !starts_new_entry(rest)
}

/// Whether `line` looks like the start of a log entry, and so cannot be the rest of a wrapped line.
fn starts_new_entry(line: &str) -> bool {
    LogRecord::parse(line).is_none_or(|record| record.is_structured || record.severity >= Severity::Error)
        || line.starts_with(['{', '-'])
        || JOURNAL_PREFIX.is_match(line)
        || SYSTEMD_MESSAGE.is_match(line)
        || OTHER_PREFIX.find(line).is_some_and(|prefix| !prefix.is_empty())
}

/// Whether systemd or systemctl says in `line` that it will not even try to start k3s.
fn is_start_refusal(line: &str) -> bool {
    let unit_and_reason = ["Failed to start ", "Failed to restart "].iter().find_map(|start| line.strip_prefix(start));
    unit_and_reason.unwrap_or(line).starts_with("k3s") && START_REFUSALS.iter().any(|words| line.contains(words))
}

impl SavedLogParser {
    /// Handles one line of the input, in any of the accepted formats.
    fn handle_line(&mut self, line: &str) {
        if line.is_empty() {
            return;
        }

        let indent = line.len() - line.trim_start_matches(' ').len();
        let first_indent = *self.indent.get_or_insert(indent);
        let line = line[indent.min(first_indent)..].trim_end();
        let is_journalctl_remark = line.starts_with("-- ") || line.starts_with('░');

        if let Some(mut entry) = self.open_pretty_entry.take() {
            entry.push_str(line);
            if line == "}" {
                self.try_handle_json(&entry);
            } else if entry.len() < MAX_PRETTY_ENTRY_BYTES {
                self.open_pretty_entry = Some(entry);
            }
        } else if line == "{" {
            self.open_pretty_entry = Some(line.to_owned());
        } else if line.starts_with("-- Boot ") || line.starts_with("-- Reboot") {
            self.changes.note_reboot();
            self.finish_run(RunEnd::NoExitReported);
        } else if !is_journalctl_remark {
            let was_json = self.try_handle_json(line);
            if !was_json {
                self.handle_text_line(line);
            }
        }
    }

    /// Handles a log entry in JSON. Returns false if `text` is not one.
    fn try_handle_json(&mut self, text: &str) -> bool {
        // Unwrap a line from Docker's JSON log format.
        if text.starts_with(r#"{"log":"#)
            && let Ok(entry) = serde_json::from_str::<serde_json::Value>(text)
        {
            let message = strip_controls(entry["log"].as_str().unwrap_or_default());
            self.handle_text_line(message.split(['\n', '\r']).next().unwrap_or_default());
            return true;
        }

        let is_entry = text.starts_with('{') && text.contains("\"MESSAGE\"");
        if !is_entry {
            return false;
        }
        let Some(entry) = JournalctlEntry::parse(text.as_bytes()) else { return false };
        let identifier = entry.identifier.as_deref();

        if entry.boot.is_some() && entry.boot != self.boot {
            self.boot.clone_from(&entry.boot);
            self.changes.note_reboot();
        }
        if entry.run.is_some() && entry.run != self.invocation && identifier != Some("systemd") {
            if self.invocation.is_some() {
                self.finish_run(RunEnd::NoExitReported);
            }
            self.invocation = entry.run;
        }

        self.now = entry.time.unwrap_or(self.now + TIME_PER_UNTIMED_LINE).max(self.now);
        self.handle_message(&entry.line, identifier, entry.pid);
        true
    }

    /// Handles a plain-text line. Its prefix, if it has one, gives the time and the sender of the message.
    fn handle_text_line(&mut self, line: &str) {
        let is_record = |line: &str| LogRecord::parse(line).is_some_and(|record| record.is_structured);
        let other_prefix = OTHER_PREFIX.captures(line);
        let line = &line[other_prefix.as_ref().map_or(0, |other_prefix| other_prefix[0].len())..];

        let prefix = if is_record(line) { None } else { JOURNAL_PREFIX.captures(line) };
        let Some(prefix) = prefix else {
            self.now += TIME_PER_UNTIMED_LINE;
            // Strip the timestamp added by `docker logs -t` or `kubectl logs --timestamps`.
            let message = match line.split_once("Z ") {
                Some((time, rest)) if time.len() < 32 && is_record(rest.trim_start_matches(' ')) => {
                    rest.trim_start_matches(' ')
                }
                _ => line,
            };
            let identifier =
                other_prefix.and_then(|other_prefix| other_prefix.name("identifier")).map(|name| name.as_str());
            return self.handle_message(message, identifier, None);
        };

        let time = prefix.name("clock").or_else(|| prefix.name("seconds"));
        self.advance_clock(time.map_or("", |time| time.as_str()));

        let pid = prefix.name("pid").and_then(|pid| pid.as_str().parse().ok());
        self.handle_message(&line[prefix[0].len()..], Some(&prefix["identifier"]), pid);
    }

    /// Advances `now` to a line's `clock`, which is `HH:MM:SS` or a number of seconds.
    fn advance_clock(&mut self, clock: &str) {
        let seconds =
            clock.split(':').fold(0, |sum: u64, part| sum * 60 + part.parse::<u64>().unwrap_or(0) % SECONDS_PER_DAY)
                % SECONDS_PER_DAY;

        // Use only the time of day, because dates are localised. A forward jump of almost a day is really the clock
        // going back slightly, so count it as no time.
        let step = self
            .time_of_day
            .replace(seconds)
            .map_or(0, |before| (seconds + SECONDS_PER_DAY - before) % SECONDS_PER_DAY);
        let has_clock_gone_back = step > SECONDS_PER_DAY - 3700;
        if !has_clock_gone_back {
            self.now += Duration::from_secs(step);
        }
    }

    /// Handles one message, without its journal prefix, according to its sender `identifier`.
    fn handle_message(&mut self, line: &str, identifier: Option<&str>, pid: Option<u32>) {
        if is_start_refusal(line) {
            self.log.is_recognised = true;
            // The first line has the reason.
            if !matches!(self.log.start_blocker, Some(StartBlocker::Refusal(_))) {
                self.log.start_blocker = Some(StartBlocker::Refusal(untrusted::safe_line(line)));
            }
            return;
        }

        if identifier == Some("systemd") || SYSTEMD_MESSAGE.is_match(line) {
            self.handle_systemd_message(line);
        } else if identifier == Some("kernel") {
            self.changes.note_kernel_line(line);
        } else {
            self.handle_unit_output(line, identifier, pid);
        }
    }

    /// Handles one of systemd's own messages, which can report a failed start command or the exit of k3s.
    fn handle_systemd_message(&mut self, line: &str) {
        self.changes.note_systemd_line(line);
        self.log.lifecycle.note_systemd_line(line);

        if ["Control process exited", "control process exited"].iter().any(|words| line.contains(words)) {
            self.log.start_blocker = self.last_traced_command.take().map(StartBlocker::Command);
            self.log.last_exit.get_or_insert_with(|| untrusted::safe_line(line));
        }
        if let Some((_, exit_details)) = line.split_once("Main process exited") {
            self.last_traced_command = None;
            self.log.start_blocker = None;
            self.log.last_exit = Some(untrusted::safe_line(exit_details.trim_start_matches([',', ' '])));
            self.finish_run(if line.contains("code=killed") { RunEnd::Killed } else { RunEnd::Exited });
            if let Some((run, _)) = self.finished_runs.back_mut() {
                run.exit_code =
                    exit_details.split_once("status=").and_then(|(_, rest)| rest.split('/').next()?.parse().ok());
            }
        }
    }

    /// Handles a line from k3s, containerd or one of the unit's helper commands.
    fn handle_unit_output(&mut self, line: &str, identifier: Option<&str>, pid: Option<u32>) {
        let Some(record) = LogRecord::parse(line) else { return self.tally.add_line(line, self.now, pid) };
        // `sh -x` traces each command after `+ `. Keep the last one before an `exit`, in case the start fails there.
        match line.strip_prefix("+ ") {
            Some(command) if command.starts_with("exit ") => {}
            command => self.last_traced_command = command.map(untrusted::safe_line),
        }
        self.log.is_recognised |= self.last_traced_command.is_some() && identifier == Some("sh");

        self.has_k3s_lines |= identifier.is_some() || record.starts_run();
        if self.containerd_scanner.is_some() || ContainerdLogScanner::can_begin_run(line) {
            self.containerd_scanner.get_or_insert_default().scan_line(line);
        }
        self.changes.note_k3s_line(&record, self.now);
        self.log.lifecycle.note_k3s_line(line, &record);
        self.log.warm_up.note_k3s_line(&record, self.now);
        self.log.is_recognised |= record.is_structured || record.severity == Severity::Fatal;

        // Forget a refusal if k3s logs after it. systemd also refuses an edited unit at a reload, while k3s runs on.
        if record.is_structured && matches!(self.log.start_blocker, Some(StartBlocker::Refusal(_))) {
            self.log.start_blocker = None;
        }
        if record.starts_run() {
            self.log.start_blocker = None;
            self.finish_run(RunEnd::NoExitReported);
        }

        self.has_lost_link = reports_lost_link(record.body).unwrap_or(self.has_lost_link);
        self.has_tombstone |= record.body.starts_with("This node has been removed from the cluster");

        // The first line added to `tally` begins a new invocation of k3s. Do not begin one with routine, unstructured
        // output, which may come from the unit's helper commands or leftover container shims.
        let reports_failure = record.severity > Severity::Routine || record.minor.is_some();
        if !self.tally.is_empty() || record.is_structured || reports_failure {
            self.tally.add_line(line, self.now, pid);
        }
    }

    /// Ends the current run and stores its summary.
    fn finish_run(&mut self, end: RunEnd) {
        let exited = end != RunEnd::NoExitReported;
        self.tally.flush_open_record();
        let tally = std::mem::take(&mut self.tally);
        let has_lost_link = std::mem::take(&mut self.has_lost_link);
        let has_tombstone = std::mem::take(&mut self.has_tombstone);
        if tally.is_empty() && !exited {
            return;
        }

        let mut run = LoggedRun {
            log: tally.summary(self.now),
            fatal: tally.fatal_line(),
            has_exited: exited,
            has_lost_link,
            has_tombstone,
            ..LoggedRun::default()
        };
        // The last line of a killed process does not explain its exit.
        if end == RunEnd::Killed {
            run.fatal = None;
            run.log.last_error = None;
        }

        // Drop the previous run if it has no exit and no errors. Such a run usually holds only the lines before
        // `Starting k3s`, such as those about unpacking the data directory.
        self.finished_runs.pop_back_if(|(last, _)| !last.has_exited && last.log.errors.is_empty());
        if self.finished_runs.len() == MAX_RUNS {
            self.finished_runs.pop_front();
        }
        self.finished_runs.push_back((run, self.now));
    }
}

/// Whether a message of flannel's `vxlan_network.go` says that its link is gone, or back. `None` for any other message.
/// This stands in for the probe when a saved log is diagnosed. Agents never use it.
pub(crate) fn reports_lost_link(message: &str) -> Option<bool> {
    let is_gone = message.starts_with("vxlan device missing")
        || message.starts_with("external interface ") && message.contains(" not found, retrying");
    let is_back = message.starts_with("VXLAN device ") && message.ends_with(" recreated successfully");
    if is_gone || is_back { Some(is_gone) } else { None }
}
