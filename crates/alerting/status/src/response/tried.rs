//! Summarises the repairs that have run for a subject's current fault.

use crate::receipts;
use crate::runbooks::record::{RunbookEventKind, RunbookRecord};
use crate::site::LocalSetup;
use std::ops::Range;
use zeta_bft_core::protocol::statement::{ActionKind, ActionOutcome, StateName};
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::{HistoryEntry, SubjectView};
use zeta_bft_untrusted::quote::{self, AlwaysQuote};
use zeta_bft_untrusted::{self as untrusted, MAX_LINE};

pub(crate) const NOTHING_TRIED: &str = "nothing";
const RESTART: &str = ActionKind::Restart.as_str();

/// Whether the subject has a fault or is being repaired, so that its receipts say what was tried.
pub fn may_have_steps(subject: &SubjectView) -> bool {
    subject.assessment().has_fault() || matches!(subject.state, Known(StateName::Acting | StateName::Reconciling))
}

/// Lists the repairs that ran in an incident, such as `3 restarts, run (failed: "no such file")`.
///
/// `receipts` are the subject's recent ones, oldest first, and `incident_ms` is when its incident began and ended. A
/// step that is still `running` has no receipt yet.
pub fn summary(
    receipts: &[HistoryEntry],
    incident_ms: Range<u64>,
    running: Option<&str>,
    setup: &LocalSetup,
) -> String {
    let steps = steps_of_incident(receipts, incident_ms, setup);

    let mut counts: Vec<(String, usize)> = Vec::new();
    for name in steps.iter().filter_map(|entry| step_name(entry, setup)) {
        match counts.iter_mut().find(|(known, _)| *known == name) {
            Some((_, count)) => *count += 1,
            None => counts.push((name, 1)),
        }
    }

    let failed = last_failure(&steps);
    let describe = |(name, count): (String, usize)| {
        if name == RESTART && count > 1 {
            return format!("{count} restarts");
        }

        let mut remarks = Vec::new();
        if count > 1 {
            remarks.push(format!("{count} times"));
        }
        if let Some(entry) = failed
            && setup.steps.name(entry) == name
        {
            remarks.push(format!("failed: {}", untrusted::safe_quote(&end_of_output(&entry.detail))));
        }

        if remarks.is_empty() { name } else { format!("{name} ({})", remarks.join("; ")) }
    };
    let steps = counts.into_iter().map(describe).chain(running.map(|name| format!("{name} (still running)")));
    steps.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| NOTHING_TRIED.to_owned())
}

/// The last error of a step's output, and its last line. The first of several lines is skipped, because it begins with
/// zeta-bft's own description of the failure.
fn end_of_output(detail: &str) -> String {
    let output = detail.trim_end().split_once('\n').map_or(detail, |(_, rest)| rest);
    quote::error_excerpt(output, AlwaysQuote::LastLine, MAX_LINE).unwrap_or_default()
}

/// Whether the last rollback of the incident has failed.
pub(super) fn has_failed_rollback(receipts: &[HistoryEntry], incident_ms: Range<u64>, setup: &LocalSetup) -> bool {
    let steps = steps_of_incident(receipts, incident_ms, setup);
    let last = steps.iter().rfind(|entry| setup.steps.name(entry) == "rollback");
    last.is_some_and(|entry| entry.outcome == Some(Known(ActionOutcome::Failed)))
}

/// The entries of `receipts` that record a step which ran during the incident.
fn steps_of_incident(receipts: &[HistoryEntry], incident_ms: Range<u64>, setup: &LocalSetup) -> Vec<HistoryEntry> {
    let steps: Vec<_> = receipts.iter().filter(|entry| step_name(entry, setup).is_some()).cloned().collect();
    receipts::incident_steps(&steps, incident_ms).to_vec()
}

/// The last step that failed with an error of its own. Restarts are skipped, because their error is the unit's.
/// Runbooks are skipped, because their failure has its own page.
fn last_failure(steps: &[HistoryEntry]) -> Option<&HistoryEntry> {
    let mut failed =
        steps.iter().filter(|entry| entry.outcome == Some(Known(ActionOutcome::Failed)) && !entry.detail.is_empty());
    failed.rfind(|entry| !is_restart(entry) && RunbookRecord::from_history_entry(entry).is_none())
}

/// Whether the step was a restart. `reset-failed` counts, because it is a restart that also lifts the start limit.
fn is_restart(entry: &HistoryEntry) -> bool {
    [ActionKind::Restart, ActionKind::ResetFailed].iter().any(|action| entry.action == action.as_str())
}

/// The display name of the step that `entry` records. `None` if the entry is not about a step that ran.
fn step_name(entry: &HistoryEntry, setup: &LocalSetup) -> Option<String> {
    if !matches!(entry.outcome, Some(Known(ActionOutcome::Ok | ActionOutcome::Failed | ActionOutcome::Inferred))) {
        return None;
    }

    if let Some(record) = RunbookRecord::from_history_entry(entry) {
        return match record.event {
            RunbookEventKind::Step | RunbookEventKind::Undo => record.repair_and_outcome().map(|(name, _)| name),
            _ => None,
        };
    }

    let name = if is_restart(entry) { RESTART } else { setup.steps.name(entry) };
    Some(name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_that_ran_for_this_fault_are_named() {
        let receipts = [
            (1, "1.1", "run", "ok"),
            (4, "1.2", "restart", "failed"),
            (5, "1.2", "reset-failed", "ok"),
            (6, "1.2", "stop", "aborted"),
            (7, "2.1", "restart", "ok"),
        ];
        let receipts = receipts.map(|(second, episode, action, outcome)| HistoryEntry {
            at: zeta_bft_host::dates::rfc3339_s(second),
            episode: episode.into(),
            action: action.into(),
            outcome: Some(outcome.into()),
            ..HistoryEntry::default()
        });

        let since = |ms| summary(&receipts, ms..u64::MAX, None, &LocalSetup::default());
        assert_eq!(since(5000), "3 restarts");
        assert_eq!(since(8000), "nothing");
        assert_eq!(summary(&receipts, 4000..6000, None, &LocalSetup::default()), "2 restarts");
        assert_eq!(summary(&receipts, 8000..9000, Some("restart"), &LocalSetup::default()), "restart (still running)");
    }

    #[test]
    fn a_step_that_failed_says_why() {
        let entry = |action: &str, detail: &str| HistoryEntry {
            at: zeta_bft_host::dates::rfc3339_s(1),
            action: action.into(),
            outcome: Some("failed".into()),
            detail: detail.into(),
            ..HistoryEntry::default()
        };
        let receipts = [
            entry("run", "old"),
            entry("run", &format!("request failed: {}Permission denied | x", "copying a file\n".repeat(40))),
            entry("restart", "the job failed"),
        ];

        let tried = summary(&receipts, 0..u64::MAX, None, &LocalSetup::default());
        assert_eq!(tried, "run (2 times; failed: \"Permission denied ¦ x\"), restart");
    }
}
