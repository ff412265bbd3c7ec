//! Summarises the repairs that have run for a subject's current fault.

use crate::receipts;
use crate::runbooks::record::{Kind, RunbookRecord};
use crate::site::Site;
use std::ops::Range;
use zeta_bft_core::protocol::statement::Outcome;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::HistoryEntry;

/// A list such as `restart (3 times), runbook clear-lock`. `receipts` are the subject's recent ones, oldest first, and
/// `incident_ms` is when its incident began and ended. A step that is still `running` has no receipt yet.
pub fn summary(receipts: &[HistoryEntry], incident_ms: Range<u64>, running: Option<&str>, site: &Site) -> String {
    let steps: Vec<_> = receipts.iter().filter(|entry| step_name(entry, site).is_some()).cloned().collect();
    let of_fault = receipts::of_incident(&steps, incident_ms).iter();

    let mut counts: Vec<(String, usize)> = Vec::new();
    for name in of_fault.filter_map(|entry| step_name(entry, site)) {
        match counts.iter_mut().find(|(known, _)| *known == name) {
            Some((_, count)) => *count += 1,
            None => counts.push((name, 1)),
        }
    }

    let steps =
        counts.into_iter().map(|(name, count)| if count == 1 { name } else { format!("{name} ({count} times)") });
    let steps = steps.chain(running.map(|name| format!("{name} (still running)")));
    steps.reduce(|all, next| format!("{all}, {next}")).unwrap_or_else(|| "nothing".to_owned())
}

/// `None` if the receipt is not of a step that ran.
fn step_name(entry: &HistoryEntry, site: &Site) -> Option<String> {
    if !matches!(entry.outcome, Some(Known(Outcome::Ok | Outcome::Failed | Outcome::Inferred))) {
        return None;
    }

    if let Some(record) = RunbookRecord::of(entry) {
        let (name, _) = record.as_repair().filter(|_| matches!(record.event, Kind::Step | Kind::Undo))?;
        return Some(name);
    }
    Some(site.steps.name(entry).to_owned())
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

        let since = |ms| summary(&receipts, ms..u64::MAX, None, &Site::default());
        assert_eq!(since(5000), "restart (2 times), reset-failed");
        assert_eq!(since(8000), "nothing");
        assert_eq!(summary(&receipts, 4000..6000, None, &Site::default()), "restart, reset-failed");
        assert_eq!(summary(&receipts, 8000..9000, Some("restart"), &Site::default()), "restart (still running)");
    }
}
