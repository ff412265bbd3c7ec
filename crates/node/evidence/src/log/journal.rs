//! Queries the system journal.

use super::input::LogEntry;
use crate::limit;
use zeta_bft_core::protocol::policy::{SubjectKind, SubjectPolicy};
use zeta_bft_host::tools::journalctl;

const END_ENTRIES: usize = 3000;
const START_ENTRIES: usize = 1500;
const KERNEL_ENTRIES: usize = 400;
/// `SD_MESSAGE_SPAWN_FAILED`, which systemd logs from the forked process, as the unit's user.
const SPAWN_FAILED: &str = "MESSAGE_ID=641257651c1b4ec9a8624d7a40a9e1e7";
const FIELDS: &str = "--output-fields=MESSAGE,MESSAGE_ID,_PID,EXIT_STATUS";

/// The end of a subject's log and, if that does not reach back so far, the entries that follow `from_ms`.
pub(crate) async fn read_fault_entries(subject: &SubjectPolicy, from_ms: Option<u64>) -> Result<Vec<LogEntry>, String> {
    let end = read_last_entries(subject, END_ENTRIES).await?;
    let oldest_ms = end.first().and_then(|entry| entry.unix_ms);
    let Some(from_ms) = from_ms else { return Ok(end) };
    if oldest_ms.is_none_or(|oldest_ms| oldest_ms <= from_ms) {
        return Ok(end);
    }

    let mut arguments = subject_filters(subject);
    arguments.push(format!("--since=@{}", from_ms / 1000));
    let start = query(arguments, START_ENTRIES).await.unwrap_or_default();
    Ok(start.into_iter().filter(|entry| entry.unix_ms < oldest_ms).chain(end).collect())
}

pub(crate) async fn read_last_entries(subject: &SubjectPolicy, count: usize) -> Result<Vec<LogEntry>, String> {
    query_newest(subject_filters(subject), count).await
}

/// The kernel's warnings and errors, which include OOM kills. The collector's sandbox hides `/dev/kmsg`.
pub(crate) async fn read_kernel_entries() -> Result<Vec<LogEntry>, String> {
    let arguments = ["_TRANSPORT=kernel", "--priority=warning", "--since=-24h"];
    query_newest(arguments.map(str::to_owned).into(), KERNEL_ENTRIES).await
}

/// The `journalctl` arguments that select the subject's entries.
fn subject_filters(subject: &SubjectPolicy) -> Vec<String> {
    let unit = &subject.unit;
    if !matches!(subject.kind, SubjectKind::Wrapper(_)) {
        return vec![format!("--unit={unit}")];
    }

    // A wrapper relays the model's answers and tool calls, so take only what systemd itself says.
    ["_PID=1", &format!("UNIT={unit}"), "+", SPAWN_FAILED, &format!("_SYSTEMD_UNIT={unit}")].map(str::to_owned).into()
}

/// The last `count` entries that `arguments` select, oldest first.
async fn query_newest(mut arguments: Vec<String>, count: usize) -> Result<Vec<LogEntry>, String> {
    arguments.push("--reverse".to_owned());
    let mut entries = query(arguments, count).await?;
    entries.reverse();
    Ok(entries)
}

/// Runs `journalctl` with `arguments`, and parses the first `count` entries that it prints.
async fn query(mut arguments: Vec<String>, count: usize) -> Result<Vec<LogEntry>, String> {
    arguments.extend(["--all", "--output=json", FIELDS].map(str::to_owned));
    let lines = journalctl::query(&arguments, limit::tool_limits(count))
        .await
        .map_err(|error| format!("journalctl {error}"))?;
    Ok(lines.iter().filter_map(|line| LogEntry::parse_json(line)).collect())
}
