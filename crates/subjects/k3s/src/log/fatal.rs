//! Finds k3s's last fatal line in its unit's journal.
//!
//! Only root and the group `systemd-journal` can read the journal. The caller runs `journalctl` with
//! [`journalctl_arguments`] and passes the output to [`last_fatal`]. Only journald's own fields (`_…`) decide which
//! process wrote a line. The text is untrusted, and secrets are masked before it is truncated.
//!
//! A line that looks fatal counts only if nothing follows it but stack traces and up to [`MAX_RECORDS_AFTER_FATAL`] log
//! records. If more follows, k3s kept running, so the line was only quoted text. For example, k3s logs some HTTP
//! responses line by line, and a response can start with `panic: `. A process can also be killed just after such a
//! quotation, so the fatal line is ignored if systemd reports a kill ([`crate::probes::K3sObserver`]).
//!
//! Since late 2025, k3s shuts down cleanly when a component fails. It logs the cause once, as an error, and more output
//! follows. That error line also counts as fatal ([`SHUTDOWN_REQUEST`]). If one process logs it twice, it is treated as
//! a quotation and ignored. The shutdown cancels k3s's other work, which can then end with a fatal line of its own. Such
//! a [cancellation](is_cancellation) counts only if no cause is found.

use super::klog::{self, is_klog};
use super::panic;
use serde_json::Value;
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead};
use std::str::FromStr;
use zeta_bft_core::protocol::types::InvocationId;
use zeta_bft_untrusted::mask::mask;
use zeta_bft_untrusted::strip_controls;

/// Maximum bytes of a fatal line that are kept.
pub const FATAL_MAX: usize = 1024;
/// Maximum journal entries requested. The limit is high because a Go program prints all goroutine stacks after its
/// fatal line: about 20,000 lines for an API server.
const MAX_ENTRIES: &str = "40000";
/// A log line counts as fatal only if the process stopped logging within this many microseconds after it. This is
/// ample: after a fatal error k3s exits at once, and an API server prints stack traces for about two seconds.
const MAX_TAIL_MICROS: u64 = 10_000_000;
/// How many ordinary log records may follow a fatal line for it to still count as the cause of the exit. Some are
/// allowed because other threads keep logging until the process exits.
pub(crate) const MAX_RECORDS_AFTER_FATAL: usize = 2;
/// The prefix of the log line in which k3s gives the cause of an orderly shutdown (k3s `pkg/signals/signals.go`).
const SHUTDOWN_REQUEST: &str = r#"level=error msg="Shutdown request received: "#;
/// A "Shutdown request received" line counts as the cause of k3s's exit only if k3s stopped logging within this many
/// microseconds after it. The limit allows for the shutdown itself: components get 5 s to stop, and then etcd transfers
/// leadership.
const MAX_SHUTDOWN_MICROS: u64 = 60_000_000;
/// The errors with which an older kubelet ends the whole of k3s. Its usage, about 290 lines, can follow.
const KUBELET_REFUSALS: [&str; 3] =
    ["\"Failed to parse kubelet flag\"", "\"Failed to validate kubelet ", "\"Failed to load kubelet config file\""];
/// How many entries before a panic are searched for its log record. Deferred functions can log in between.
const MAX_PANIC_DELAY: usize = 16;
/// A fatal record of more lines than this keeps only its first.
const MAX_CONTINUATIONS: usize = 256;
/// Maximum size of a journald entry, in bytes. Longer entries are skipped.
const MAX_ENTRY_BYTES: usize = 64 * 1024;
/// Maximum bytes to read from systemd's journal, starting with the newest entries.
const MAX_READ_BYTES: u64 = 32 * 1024 * 1024;

/// The log line that explains why k3s exited.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fatal {
    /// A single line of at most [`FATAL_MAX`] bytes, with secrets masked.
    pub line: String,
    /// The invocation of k3s that logged the line.
    #[serde(with = "hex_invocation_id")]
    pub run: InvocationId,
}

/// Masks secrets in a line, then cuts it to [`FATAL_MAX`] bytes. Masking comes first, because a secret that was cut in
/// half would not be recognised.
pub(crate) fn mask_and_truncate(line: &str) -> String {
    let mut line = mask(line).into_owned();
    line.truncate(line.floor_char_boundary(FATAL_MAX));
    line
}

/// The `journalctl` arguments that produce the input of [`last_fatal`]: JSON lines, newest first. `--boot` is not used,
/// because processes in a container can see different boot ids.
pub(crate) fn journalctl_arguments(unit: &str) -> Vec<String> {
    let fixed = ["--reverse", "--quiet", "--no-pager", "--output=json"].map(str::to_owned);
    let fields = "--output-fields=MESSAGE,_PID,_SYSTEMD_UNIT,_SYSTEMD_INVOCATION_ID".to_owned();
    fixed.into_iter().chain([fields, format!("--lines={MAX_ENTRIES}"), format!("_SYSTEMD_UNIT={unit}")]).collect()
}

/// Finds the newest fatal line of `unit` in its `running_invocation`, or else in the invocation before it. If none is
/// running, only the last invocation is searched. `journal` is the output of `journalctl` with
/// [`journalctl_arguments`].
///
/// Malformed entries are skipped. Entries without an invocation id are skipped too, because they could be from any
/// earlier invocation. journald can miss the id of a process that exits right after its first line.
pub fn last_fatal(
    journal: impl BufRead,
    unit: &str,
    running_invocation: Option<InvocationId>,
) -> io::Result<Option<Fatal>> {
    let mut runs: Vec<InvocationId> = running_invocation.into_iter().collect();
    let max_runs = runs.len() + 1;

    // A line counts as fatal only if its process logged little after it. Entries come newest first, so keep for each
    // process the time of its last entry, and the number of ordinary log records that follow the current entry.
    let mut process_tails: BTreeMap<(InvocationId, u32), (u64, usize)> = BTreeMap::new();
    // k3s may log an error and then shut down in an orderly way instead of crashing. Once such a line is found, this
    // holds the pid that logged it and the line.
    let mut shutdown: Option<(u32, Fatal)> = None;
    let mut cancellation: Option<Fatal> = None;
    // The unindented lines that follow the current entry, and the indented ones before those, oldest first.
    let mut stack = VecDeque::new();
    let mut continuations = VecDeque::new();

    let mut journal = journal.take(MAX_READ_BYTES);
    let mut bytes = Vec::new();
    while let Some(is_whole) = read_bounded_line(&mut journal, &mut bytes)? {
        if !is_whole {
            continue;
        }
        let Ok(entry) = serde_json::from_slice::<RawJournalEntry>(&bytes) else { continue };
        if entry.unit != unit {
            continue;
        }
        let Some(run) = entry.run.as_str().and_then(parse_invocation_id) else { continue };

        let found = shutdown.as_ref().map(|(_, cause)| cause).or(cancellation.as_ref());
        if found.is_some_and(|found| found.run != run) {
            break;
        }
        if !runs.contains(&run) {
            if runs.len() == max_runs {
                break;
            }
            runs.push(run);
        }

        let Some(process) = parse_number_field(&entry.process) else { continue };
        let Some(at) = parse_number_field(&entry.at) else { continue };
        // Entries are newest first, so the first one seen is the process's last.
        let (last_entry_at, records_after) = process_tails.entry((run, process)).or_insert((at, 0));
        let before_end = last_entry_at.saturating_sub(at);
        let kept_running =
            shutdown.is_some() || before_end > MAX_TAIL_MICROS || *records_after > MAX_RECORDS_AFTER_FATAL;
        let Some(message) = decode_text_field(&entry.message) else { continue };
        if kept_running && !message.contains(SHUTDOWN_REQUEST) {
            continue;
        }

        // Match only the message's first line, and keep its indentation. Later or indented lines may quote another
        // program's error.
        let message = strip_controls(&message);
        let line = message.split(['\n', '\r']).next().unwrap_or_default().trim_end();
        if is_shutdown_request(line) {
            match &shutdown {
                Some((pid, _)) if *pid == process => return Ok(cancellation),
                None if before_end <= MAX_SHUTDOWN_MICROS => {
                    shutdown = Some((process, Fatal { line: mask_and_truncate(line), run }))
                }
                _ => {}
            }
        } else if !kept_running && is_fatal(line) && is_cancellation(line) {
            cancellation.get_or_insert_with(|| Fatal { line: mask_and_truncate(line), run });
        } else if !kept_running && is_fatal(line) {
            let announced = read_panic_announcement(&mut journal, line, process)?;
            let whole = announced.or_else(|| klog::join_record(line, continuations.make_contiguous()));
            let line = whole.unwrap_or_else(|| panic::with_storage_function(line, stack.make_contiguous()));
            return Ok(Some(Fatal { line: mask_and_truncate(&line), run }));
        }

        if klog::is_continuation(line) {
            continuations.truncate(MAX_CONTINUATIONS - 1);
            continuations.push_front(line.to_owned());
        } else {
            continuations.clear();
            stack.truncate(panic::MAX_STACK_LINES - 1);
            stack.push_front(line.to_owned());
        }
        *records_after += usize::from(is_record(line));
    }

    Ok(shutdown.map(|(_, cause)| cause).or(cancellation))
}

/// Reads on in `journal` for the record with which `pid` announced the panic in `line`.
fn read_panic_announcement(journal: &mut impl BufRead, line: &str, pid: u32) -> io::Result<Option<String>> {
    if !panic::is_panic(line) {
        return Ok(None);
    }

    let mut bytes = Vec::new();
    for _ in 0..MAX_PANIC_DELAY {
        if read_bounded_line(journal, &mut bytes)?.is_none() {
            break;
        }
        let Ok(entry) = serde_json::from_slice::<RawJournalEntry>(&bytes) else { continue };
        if parse_number_field(&entry.process) != Some(pid) {
            continue;
        }

        let Some(message) = decode_text_field(&entry.message) else { continue };
        let message = strip_controls(&message);
        if let Some(first_line) = message.lines().next()
            && let Some(record) = panic::announcing_record(line, first_line)
        {
            return Ok(Some(record));
        }
    }
    Ok(None)
}

/// Parses an invocation id: 32 hexadecimal digits.
pub(crate) fn parse_invocation_id(text: &str) -> Option<InvocationId> {
    InvocationId::from_slice(&data_encoding::HEXLOWER.decode(text.as_bytes()).ok()?)
}

/// Serialises an invocation id as systemd writes it.
pub(crate) mod hex_invocation_id {
    use super::{InvocationId, parse_invocation_id};
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(crate) fn serialize<S: Serializer>(id: &InvocationId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(id)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<InvocationId, D::Error> {
        parse_invocation_id(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("an invocation id must be 32 hexadecimal digits"))
    }
}

#[derive(serde::Deserialize)]
struct RawJournalEntry {
    #[serde(rename = "MESSAGE", default)]
    message: Value,
    #[serde(rename = "_SYSTEMD_UNIT", default)]
    unit: Value,
    #[serde(rename = "_SYSTEMD_INVOCATION_ID", default)]
    run: Value,
    #[serde(rename = "_PID", default)]
    process: Value,
    /// Microseconds since boot.
    #[serde(rename = "__MONOTONIC_TIMESTAMP", default)]
    at: Value,
}

/// Parses a numeric field. journald writes numbers as JSON strings.
pub fn parse_number_field<T: FromStr>(value: &Value) -> Option<T> {
    value.as_str()?.parse().ok()
}

/// Decodes a text field. journald writes text with invalid UTF-8 or control characters as an array of bytes, and
/// overlong text as `null`.
pub fn decode_text_field(message: &Value) -> Option<Cow<'_, str>> {
    match message {
        Value::String(text) => Some(text.into()),
        Value::Array(bytes) => {
            let bytes: Option<Vec<u8>> = bytes.iter().map(|b| b.as_u64().and_then(|b| u8::try_from(b).ok())).collect();
            Some(String::from_utf8_lossy(&bytes?).into_owned().into())
        }
        _ => None,
    }
}

/// Reads the next line into `line`, up to [`MAX_ENTRY_BYTES`] bytes, and discards the rest of a longer one. Returns
/// whether it fit, or `None` at the end of the input.
pub(crate) fn read_bounded_line(reader: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<Option<bool>> {
    line.clear();
    match io::Read::take(&mut *reader, MAX_ENTRY_BYTES as u64).read_until(b'\n', line)? {
        0 => Ok(None),
        MAX_ENTRY_BYTES if !line.ends_with(b"\n") => Ok(Some(reader.skip_until(b'\n')? == 0)),
        _ => Ok(Some(true)),
    }
}

/// Whether a line reports a fatal error in the format of logrus (k3s), klog or cobra (Kubernetes), zap (etcd) or the Go
/// runtime.
pub fn is_fatal(line: &str) -> bool {
    // cobra, the command-line library of Kubernetes, prints this prefix when a command fails.
    let is_cobra_error = line.starts_with("Error: ");

    (is_logrus_fatal(line) && !reports_child_exit(line))
        || is_failed_command(line)
        || is_klog(line, b"F")
        || is_zap_fatal(line)
        || panic::is_panic(line)
        || is_cobra_error
}

fn is_logrus_fatal(line: &str) -> bool {
    // logrus uses these prefixes for its fatal and panic levels when it logs to a terminal.
    if line.starts_with("FATA[") || line.starts_with("PANI[") {
        return true;
    }

    let head = line.split(" msg=").next().unwrap_or_default();
    let is_logrus = line.starts_with("time=") || line.starts_with("level=");
    is_logrus && head.split_ascii_whitespace().any(|field| matches!(field, "level=fatal" | "level=panic"))
}

fn is_zap_fatal(line: &str) -> bool {
    let head = &line[..line.floor_char_boundary(64)];
    line.starts_with('{') && [r#""level":"fatal""#, r#""level":"panic""#].iter().any(|level| head.contains(level))
}

/// Whether a klog error line ends a Kubernetes command: one of the [`KUBELET_REFUSALS`], or `"command failed"`, which
/// Kubernetes 1.34 logs instead of a line with the `Error: ` prefix.
fn is_failed_command(line: &str) -> bool {
    if !is_klog(line, b"E") {
        return false;
    }
    let Some((head, rest)) = line.split_once("] ") else { return false };

    let is_command_failure = head.contains(" run.go:") && rest.starts_with("\"command failed\"");
    let is_kubelet_refusal =
        head.contains(" server.go:") && KUBELET_REFUSALS.iter().any(|start| rest.starts_with(start));
    is_command_failure || is_kubelet_refusal
}

/// Whether this is the "child died" line that a rootless k3s's parent process logs. It has the fatal level but names no
/// cause; the cause is in the child's earlier lines.
pub(crate) fn reports_child_exit(line: &str) -> bool {
    let message =
        if line.starts_with("FATA[") { line.split_once("] ") } else { line.split_once(" level=fatal msg=\"") };
    message.is_some_and(|(head, message)| !head.contains(" msg=") && message.starts_with("child died"))
}

/// Whether the line gives the cause of an orderly shutdown.
pub(crate) fn is_shutdown_request(line: &str) -> bool {
    line.starts_with("time=") && line.split_once(' ').is_some_and(|(_, rest)| rest.starts_with(SHUTDOWN_REQUEST))
}

/// Whether a line only says that a piece of work was cancelled.
pub(crate) fn is_cancellation(line: &str) -> bool {
    line.trim_end_matches('"').ends_with("context canceled")
}

/// Whether a line starts like an ordinary logrus, klog or zap record.
fn is_record(line: &str) -> bool {
    line.starts_with("time=") || is_klog(line, b"IWE") || line.starts_with(r#"{"level":"#)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const NOW: InvocationId = InvocationId([1; 16]);
    const BEFORE: InvocationId = InvocationId([2; 16]);
    const TAKEN: &str = r#"time="2026-01-02T03:04:05Z" level=fatal msg="starting kubernetes: listen tcp :6443: bind: address already in use""#;

    fn entry(unit: &str, run: InvocationId, message: &Value) -> String {
        said_at(1_000_000, 7, unit, run, message)
    }

    fn said_at(at: u64, process: u32, unit: &str, run: InvocationId, message: &Value) -> String {
        let entry = serde_json::json!({
            "__CURSOR": "s=1", "__MONOTONIC_TIMESTAMP": at.to_string(), "_PID": process.to_string(),
            "MESSAGE": message, "_SYSTEMD_UNIT": unit, "_SYSTEMD_INVOCATION_ID": run.to_string(),
        });
        format!("{entry}\n")
    }

    fn read(journal: &str) -> Option<String> {
        last_fatal(journal.as_bytes(), "k3s.service", Some(NOW)).unwrap().map(|fatal| fatal.line)
    }

    #[test]
    fn the_newest_fatal_line_of_this_run_or_the_one_before_is_found() {
        let info = entry("k3s.service", NOW, &r#"time="x" level=info msg="said level=fatal once""#.into());
        let newest = entry("k3s.service", BEFORE, &TAKEN.into());
        let older = entry("k3s.service", BEFORE, &"panic: older".into());
        assert_eq!(read(&format!("{info}{newest}{older}")).as_deref(), Some(TAKEN));
        let found = last_fatal(newest.as_bytes(), "k3s.service", Some(NOW)).unwrap().unwrap();
        assert_eq!(found.run, BEFORE, "and whose it is");
    }

    #[test]
    fn the_exit_of_a_rootless_parent_does_not_hide_its_childs_fatal_line() {
        let parent = r#"time="x" level=fatal msg="child died: command [/proc/self/exe server] exited: exit status 1""#;
        let journal = [parent, TAKEN].map(|line| entry("k3s.service", NOW, &line.into())).concat();
        assert_eq!(read(&journal).as_deref(), Some(TAKEN));
    }

    #[test]
    fn without_a_current_run_only_the_last_run_is_searched() {
        let cured = entry("k3s.service", BEFORE, &TAKEN.into());
        let silent = entry("k3s.service", NOW, &"going on".into());
        let found = |journal: &str| last_fatal(journal.as_bytes(), "k3s.service", None).unwrap().map(|fatal| fatal.run);
        assert_eq!(found(&format!("{silent}{cured}")), None, "it is of the run before");
        assert_eq!(found(&cured), Some(BEFORE));
    }

    #[test]
    fn an_entry_without_an_invocation_id_is_skipped() {
        let unknown = serde_json::json!({ "MESSAGE": TAKEN, "_SYSTEMD_UNIT": "k3s.service" }).to_string() + "\n";
        assert_eq!(read(&unknown), None);
        let known = entry("k3s.service", NOW, &"panic: no".into());
        assert_eq!(read(&format!("{unknown}{known}")).as_deref(), Some("panic: no"));
    }

    #[test]
    fn a_line_logged_long_before_the_exit_is_not_fatal() {
        let said = |at, process, message: &str| said_at(at, process, "k3s.service", NOW, &message.into());
        // Simulate an API server that logs another server's `panic:` response and keeps running.
        let quoted = said(50_000_000, 7, "panic: freepages: failed to get all reachable pages");
        let goes_on = said(60_000_001, 7, "still here");
        assert_eq!(read(&format!("{goes_on}{quoted}")), None);
        assert!(read(&quoted).is_some(), "as long as nothing follows");
        let stacks = said(60_000_000, 7, "goroutine 1 [select]:");
        assert!(read(&format!("{stacks}{quoted}")).is_some(), "its stacks follow");
        // A containerd shim keeps logging after k3s has exited. Its lines must not hide the fatal line of k3s.
        let shim = said(90_000_000, 8, "level=info msg=reaped");
        assert!(read(&format!("{shim}{quoted}")).is_some(), "another process goes on");
        let earlier = said(10_000_000, 7, "panic: earlier");
        let last = said(60_000_000, 7, "Error: the end");
        assert_eq!(read(&format!("{last}{earlier}")).as_deref(), Some("Error: the end"));
    }

    #[test]
    fn a_line_is_not_fatal_if_the_process_keeps_logging() {
        let said = |process, message: &str| said_at(1_000_000, process, "k3s.service", NOW, &message.into());
        let quoted = said(7, "panic: freepages: failed to get all reachable pages");
        let records = [
            "I0102 03:04:05.678901   1234 server.go:99] going on",
            r#"time="2026-01-02T03:04:05Z" level=info msg="going on""#,
            r#"{"level":"warn","ts":"2026-01-02T03:04:05Z","msg":"going on"}"#,
        ];
        let after = |process, records: &[&str]| records.iter().map(|record| said(process, record)).collect::<String>();
        assert_eq!(read(&format!("{}{quoted}", after(7, &records))), None);
        assert!(
            read(&format!("{}{quoted}", after(7, &records[..2]))).is_some(),
            "its other threads end a moment later"
        );
        assert!(read(&format!("{}{quoted}", after(8, &records))).is_some(), "another process goes on");
        let stacks = after(7, &["goroutine 1 [select]:", "main.main()", "\t/main.go:7 +0x1d", "exit status 2"]);
        assert!(read(&format!("{stacks}{quoted}")).is_some(), "its stacks follow");
    }

    const NO_ROUTE: &str = r#"time="2026-01-02T03:04:05Z" level=error msg="Shutdown request received: \"failed to start networking: no default route found\"""#;

    /// The journal entries of an orderly k3s shutdown that takes `seconds`, with one log line per second.
    fn in_order(seconds: u64) -> String {
        let said = |second: u64, message: &str| said_at(second * 1_000_000, 7, "k3s.service", NOW, &message.into());
        let parts = (1..=seconds).rev().map(|second| said(100 + second, r#"time="x" level=info msg="Shutting down""#));
        parts.chain([said(100, NO_ROUTE)]).collect()
    }

    #[test]
    fn the_cause_of_an_orderly_shutdown_is_fatal_despite_later_output() {
        assert_eq!(read(&in_order(20)).as_deref(), Some(NO_ROUTE));
        let before = entry("k3s.service", BEFORE, &TAKEN.into());
        assert_eq!(read(&format!("{}{before}", in_order(20))).as_deref(), Some(NO_ROUTE));
        let panics = said_at(121_000_000, 7, "k3s.service", NOW, &"panic: no".into());
        assert_eq!(read(&format!("{panics}{}", in_order(20))).as_deref(), Some("panic: no"), "it ended by that");
    }

    /// The cancellation was recorded from k3s v1.37.4, whose kubelet had refused a flag.
    #[test]
    fn work_that_a_shutdown_has_cancelled_does_not_hide_its_cause() {
        let cancelled = r#"time="x" level=fatal msg="failed to start controllers: failed to create new server context: failed to create crd 'addons.k3s.cattle.io': context canceled""#;
        let last = said_at(121_000_000, 7, "k3s.service", NOW, &cancelled.into());
        let before = entry("k3s.service", BEFORE, &NO_ROUTE.into());
        assert_eq!(read(&format!("{last}{}", in_order(20))).as_deref(), Some(NO_ROUTE));
        assert_eq!(read(&format!("{last}{before}")).as_deref(), Some(cancelled));

        let saved = crate::diagnose::input::read_saved_log(format!("{NO_ROUTE}\n{cancelled}\n").as_bytes());
        assert_eq!(saved.unwrap().runs[0].log.last_error.as_deref(), Some(NO_ROUTE));
    }

    #[test]
    fn a_repeated_or_old_shutdown_line_is_not_fatal() {
        assert_eq!(read(&in_order(61)), None);
        // A shutdown message that one process logs twice must not count as fatal. k3s may only be quoting text that a
        // pod keeps sending.
        let earlier = |process| said_at(1_000_000, process, "k3s.service", NOW, &NO_ROUTE.into());
        assert_eq!(read(&format!("{}{}", in_order(20), earlier(7))), None);
        assert!(read(&format!("{}{}", in_order(20), earlier(8))).is_some(), "another process said it");
        let within = format!("E0102 03:04:05.678901   1234 x.go:9] {NO_ROUTE}");
        assert_eq!(read(&entry("k3s.service", NOW, &within.into())), None);
    }

    #[test]
    fn lines_of_other_units_other_runs_and_other_levels_do_not_count() {
        let elsewhere = entry("evil.service", NOW, &TAKEN.into());
        let before = entry("k3s.service", BEFORE, &"going on".into());
        let long_ago = entry("k3s.service", InvocationId([3; 16]), &TAKEN.into());
        let quoted = entry("k3s.service", NOW, &r#"time="x" level=error msg="child: level=fatal msg=no""#.into());
        assert_eq!(read(&format!("{elsewhere}{quoted}not json\n{{\n{before}{long_ago}")), None);
        let unknown = last_fatal(long_ago.as_bytes(), "k3s.service", None).unwrap();
        assert!(unknown.is_some(), "without a current run, the newest is searched");
    }

    #[test]
    fn the_fatal_format_of_each_logger_is_recognised() {
        for fatal in [
            TAKEN,
            "F0102 03:04:05.678901   1234 server.go:99] cannot go on",
            "FATA[0004] Failed to reconcile with temporary etcd: walpb: crc mismatch",
            "Error: failed to create listener: listen tcp 127.0.0.1:6443: bind: address already in use",
            r#"{"level":"panic","ts":"2026-01-02T03:04:05Z","msg":"wal: crc mismatch"}"#,
            r#"E0102 03:04:05.678901   1234 run.go:72] "command failed" err="missing content for serving cert""#,
            "panic: runtime error: invalid memory address",
            "fatal error: all goroutines are asleep - deadlock!",
        ] {
            assert!(is_fatal(fatal), "{fatal}");
        }
        for not in
            ["", "Failed to start", "F0102", "E0102 03:04:05 x", r#"{"level":"warn","msg":"a \"level\":\"fatal\""}"#]
        {
            assert!(!is_fatal(not), "{not}");
        }
    }

    #[test]
    fn indented_and_continuation_lines_are_not_fatal() {
        for quoted in [
            "\tError: file is not a database",
            " panic: wal: crc mismatch",
            "E0102 03:04:05.678901   1234 x.go:9] \"Failed\" err=<\n\tError: file is not a database\n >",
            "\nError: file is not a database",
            "\u{1b}[0m Error: file is not a database",
        ] {
            assert_eq!(read(&entry("k3s.service", NOW, &quoted.into())), None, "{quoted:?}");
        }
        let more = entry("k3s.service", NOW, &"panic: no\nfile is not a database".into());
        assert_eq!(read(&more).as_deref(), Some("panic: no"));
    }

    #[test]
    fn a_fatal_error_of_several_lines_is_read_whole() {
        let lines =
            [r#"E0102 1 run.go:72] "command failed" err=<"#, "\tyaml: errors:", "\t  line 3: bad", " >", "Usage:"];
        let journal: String = lines.into_iter().rev().map(|line| entry("k3s.service", NOW, &line.into())).collect();
        assert_eq!(read(&journal).unwrap(), r#"E0102 1 run.go:72] "command failed" err="yaml: errors: line 3: bad""#);
    }

    #[test]
    fn a_hostile_message_is_sanitised_and_truncated() {
        let bytes: Vec<u8> = [b"panic: \x1b[31mred\x1b[0m \xff".as_slice(), &[b'x'; 5000]].concat();
        let listed = entry("k3s.service", NOW, &bytes.into());
        let read = read(&listed).unwrap();
        assert!(read.starts_with("panic: red \u{fffd}xxx"), "{read}");
        assert!(read.len() <= FATAL_MAX);
    }

    #[test]
    fn a_secret_is_masked_even_where_the_line_is_cut() {
        for before in [0, FATAL_MAX - 70, FATAL_MAX - 10] {
            let token = format!("K10{}::server:hunter2hunter2", "0a".repeat(32));
            let line = format!("panic: {} {token} postgres://k3s:hunter2@db/k3s", "x".repeat(before));
            let read = read(&entry("k3s.service", NOW, &line.into())).unwrap();
            assert!(!read.contains("hunter2") && !read.contains("0a0a"), "{read}");
        }
    }

    #[test]
    fn a_fatal_line_is_found_before_a_long_goroutine_dump() {
        let stack = entry("k3s.service", BEFORE, &"goroutine 1 [select]:".into());
        let journal = format!("{}{}", stack.repeat(20_000), entry("k3s.service", BEFORE, &"panic: no".into()));
        assert_eq!(read(&journal).as_deref(), Some("panic: no"));
    }

    #[test]
    fn a_flag_that_the_kubelet_rejects_is_found_before_its_usage() {
        let rejected =
            r#"E0102 03:04:05.678901 7 server.go:156] "Failed to parse kubelet flag" err="unknown flag: --max-pod""#;
        let usage = entry("k3s.service", BEFORE, &"      --fail-swap-on   Makes the Kubelet fail to start".into());
        let journal = usage.repeat(290) + &entry("k3s.service", BEFORE, &rejected.into());
        assert_eq!(read(&journal).as_deref(), Some(rejected));
    }

    #[test]
    fn an_oversized_entry_does_not_hide_later_entries() {
        let long = entry("k3s.service", NOW, &format!("panic: {}", "x".repeat(MAX_ENTRY_BYTES)).into());
        let journal = format!("{long}{}", entry("k3s.service", NOW, &"panic: short".into()));
        assert_eq!(read(&journal).as_deref(), Some("panic: short"));
    }

    #[test]
    fn the_journalctl_arguments_select_the_unit() {
        assert_eq!(journalctl_arguments("k3s.service").last().unwrap(), "_SYSTEMD_UNIT=k3s.service");
    }

    proptest! {
        #[test]
        fn random_journal_bytes_are_read_without_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..2048)) {
            let _ = last_fatal(bytes.as_slice(), "k3s.service", None).unwrap();
        }

        #[test]
        fn a_random_message_never_causes_a_panic(message in ".*") {
            let listed = entry("k3s.service", NOW, &message.as_str().into());
            let read = read(&listed);
            prop_assert!(read.is_none_or(|read| read.len() <= FATAL_MAX && is_fatal(&read)));
        }
    }
}
