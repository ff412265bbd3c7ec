//! Finds the lines that a service also logged while it last worked. Even if they look like errors, they are not the
//! cause of its failure.
//!
//! A cause can be logged long before the service fails. So only the last good run's start-up lines are usual for a later
//! run. For that run itself, so are the lines from well before its failure.

use super::{JOURNAL_LIMITS, entry_time_us, export_field};
use std::collections::BTreeSet;
use zeta_bft_diagnosis::fingerprint;
use zeta_bft_host::tools::journalctl;
use zeta_bft_untrusted::mask::mask_lines;

/// Times are Unix microseconds, as in the journal.
const SECOND: u64 = 1_000_000;
/// How long a run must have lasted to count as having worked.
const MIN_RUN: u64 = 10 * SECOND;
/// How long a run that ended in failure must have lasted to count as having worked.
const MIN_FAILED_RUN: u64 = 150 * SECOND;
/// A line from the second half of a good run may be the cause of its end. That half is taken to last at least and at
/// most this long.
const MIN_FAULT_LEAD: u64 = 60 * SECOND;
const MAX_FAULT_LEAD: u64 = 3600 * SECOND;
/// By this time after its start, an outage has paged.
const FIRST_PAGE: u64 = 310 * SECOND;
/// How much later than its event an entry may be dated.
const ENTRY_LAG: u64 = SECOND;
const LINES_OPTION: &str = "--lines=400";

#[derive(Debug, PartialEq, Eq)]
struct GoodRun<'a> {
    invocation: &'a str,
    started_us: u64,
    ended_us: u64,
}

/// The lines that are usual for the run `invocation`, whose outage began at `since_ms`.
pub(super) async fn read_usual_lines(unit: &str, invocation: &str, since_ms: u64) -> String {
    let since_us = since_ms.saturating_mul(1000);
    let fields = "--output-fields=INVOCATION_ID,JOB_TYPE,JOB_RESULT,UNIT_RESULT";
    let events = read_entries_until(since_us, &["--output=export", fields, "_PID=1", &format!("UNIT={unit}")]).await;
    let Some(run) = last_good_run(&events, since_us) else { return String::new() };

    let lead = (run.ended_us.saturating_sub(run.started_us) / 2).clamp(MIN_FAULT_LEAD, MAX_FAULT_LEAD);
    let later_lines = async {
        if run.invocation != invocation {
            return String::new();
        }
        read_run_until(unit, invocation, run.ended_us.saturating_sub(lead)).await
    };
    let (first, later) = tokio::join!(read_run_until(unit, run.invocation, run.started_us), later_lines);
    format!("{first}\n{later}")
}

/// The lines that the first page about an outage could quote.
pub(super) async fn read_lines_at_start_of_outage(unit: &str, invocation: &str, since_ms: u64) -> String {
    read_run_until(unit, invocation, since_ms.saturating_mul(1000).saturating_add(FIRST_PAGE)).await
}

/// The last lines that a run has logged up to the time `us`, oldest first.
async fn read_run_until(unit: &str, invocation: &str, us: u64) -> String {
    let filters = ["--output=cat", &format!("_SYSTEMD_UNIT={unit}"), &format!("_SYSTEMD_INVOCATION_ID={invocation}")];
    Vec::from_iter(read_entries_until(us, &filters).await.into_iter().rev()).join("\n")
}

/// Reads the last entries up to the time `us`, newest first. It needs `--reverse`, because without that option
/// `--lines` counts from the end of the whole journal.
async fn read_entries_until(us: u64, filters: &[&str]) -> Vec<String> {
    let us = us.saturating_add(ENTRY_LAG);
    let until = format!("--until=@{}.{:06}", us / SECOND, us % SECOND);
    let arguments: Vec<_> =
        ["--reverse", LINES_OPTION, &until].iter().chain(filters).map(|word| (*word).to_owned()).collect();
    journalctl::query(&arguments, JOURNAL_LIMITS).await.unwrap_or_default()
}

/// Finds the last run before `since_us` that lasted long enough to count as having worked. `events` are systemd's
/// entries about the unit in the export format, newest first.
fn last_good_run(events: &[String], since_us: u64) -> Option<GoodRun<'_>> {
    // Going back in time, these are the end of the run that is being looked at, and how long it must have lasted.
    let mut ended_us = since_us;
    let mut min_length_us = MIN_RUN;

    for entry in events.split(String::is_empty) {
        let Some(at) = entry_time_us(entry) else { continue };
        match (export_field(entry, "JOB_TYPE"), export_field(entry, "JOB_RESULT")) {
            (Some("start"), Some("done")) if ended_us.saturating_sub(at) >= min_length_us => {
                return Some(GoodRun { invocation: export_field(entry, "INVOCATION_ID")?, started_us: at, ended_us });
            }
            (Some("start"), _) => min_length_us = MIN_RUN,
            (Some("stop" | "restart"), _) => {}
            _ => {
                let is_failure = export_field(entry, "UNIT_RESULT").is_some();
                if !is_failure {
                    continue;
                }
                min_length_us = MIN_FAILED_RUN;
            }
        }
        ended_us = ended_us.min(at);
    }
    None
}

/// The masked lines of `log` that are not in `usual`, whatever their times and ids.
pub(super) fn remove_usual_lines(log: &str, usual: &str) -> String {
    let usual: BTreeSet<_> = mask_lines(usual).lines().map(fingerprint::from_error_line).collect();
    // Mask the whole log, because a line of a private key is recognised only beside the others.
    Vec::from_iter(mask_lines(log).lines().filter(|line| !usual.contains(&fingerprint::from_error_line(line))))
        .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const STARTED: &str = "JOB_TYPE=start JOB_RESULT=done";
    const FAILED: &str = "UNIT_RESULT=exit-code";

    /// The start and end of the good run among these constructed events, in seconds.
    fn good_run(events: &[(u64, &str)], since: u64) -> Option<(u64, u64)> {
        let entry =
            |(at, fields): &(u64, &str)| format!("__REALTIME_TIMESTAMP={} INVOCATION_ID=a {fields}  ", at * SECOND);
        let lines: Vec<_> = String::from_iter(events.iter().rev().map(entry)).split(' ').map(str::to_owned).collect();
        last_good_run(&lines, since * SECOND).map(|run| (run.started_us / SECOND, run.ended_us / SECOND))
    }

    #[test]
    fn no_run_of_a_crash_loop_is_a_good_one() {
        let events =
            [(0, STARTED), (5, "JOB_TYPE=reload"), (30, "JOB_TYPE=stop"), (31, STARTED), (71, FAILED), (72, STARTED)];
        assert_eq!(good_run(&events, 75), Some((0, 30)));
        assert_eq!(good_run(&events[3..], 75), None);
        assert_eq!(good_run(&events, 500), Some((72, 500)));
    }

    #[test]
    fn a_warning_of_every_good_start_is_left_out() {
        let warning = |pid| format!("web[{pid}]: Could not determine the server's name\n");
        assert_eq!(remove_usual_lines(&(warning(9) + "fatal: no such file"), &warning(7)), "fatal: no such file");
    }
}
