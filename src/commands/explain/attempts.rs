//! The "Repairs" section of `explain`: one line for each attempt, or for a series of attempts that ended alike.

use crate::commands::history::detail_text;
use std::collections::BTreeSet;
use zeta_bft_core::protocol::evidence::FaultClass;
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::wire::Known;
use zeta_bft_net::v1::HistoryEntry;
use zeta_bft_status::runbooks::record::{RunbookEventKind, RunbookRecord, to_repair_entry};
use zeta_bft_untrusted as untrusted;

pub(super) const TITLE: &str = "Repairs, and who voted for them";

/// How many lines `explain SUBJECT` shows: enough for a ladder and its retries.
pub(super) const DEFAULT_LIMIT: usize = 5;

/// Describes the last `limit` attempts or series. `entries` are oldest first, and their outcomes are already in words.
pub(super) fn lines(entries: &[HistoryEntry], limit: usize) -> Vec<String> {
    let attempts = collect_attempts(entries);
    let is_alike = |one: &HistoryEntry, next: &HistoryEntry| {
        (&one.action, &one.fault_class, &one.outcome) == (&next.action, &next.fault_class, &next.outcome)
    };
    let series: Vec<_> = attempts.chunk_by(is_alike).collect();
    let (earlier, shown) = series.split_at(series.len().saturating_sub(limit));

    let hint = earlier.first().map(|series| format!("`zeta-bft history {}` has the earlier ones", series[0].subject));
    hint.into_iter().chain(shown.iter().map(|series| series_line(series))).collect()
}

/// Returns one entry for each step or undo. A later receipt that only judges a step is merged into that step's entry.
fn collect_attempts(entries: &[HistoryEntry]) -> Vec<HistoryEntry> {
    let mut attempts: Vec<HistoryEntry> = Vec::new();
    for entry in entries {
        let Some(mut repair) = to_repair_entry(entry) else { continue };
        let record = RunbookRecord::from_history_entry(entry);
        let is_verdict = record
            .as_ref()
            .is_some_and(|record| matches!(record.event, RunbookEventKind::Kept | RunbookEventKind::Left));
        let is_unconfirmed = entry.outcome == Some(Known(ActionOutcome::Unconfirmed)) && entry.voters.is_empty();
        if record.is_some_and(|record| record.operator.is_some()) {
            repair.voters.push("the operator".to_owned());
        }

        match attempts.iter_mut().rfind(|step| step.action == repair.action) {
            Some(step) if is_verdict => step.outcome = repair.outcome,
            // Drop this receipt, because the step's own outcome already says whether the step has helped since.
            Some(step) if is_unconfirmed && step.episode == repair.episode => {}
            _ => attempts.push(repair),
        }
    }
    attempts
}

/// One line for a series of attempts that ended alike: its start, the action, the fault, the voters, the outcome and
/// the number of attempts. A failure also gets its reason.
fn series_line(series: &[HistoryEntry]) -> String {
    let last = series.last().expect("a series is not empty");
    let fault =
        if last.fault_class == FaultClass::Unknown { String::new() } else { format!(" after {}", last.fault_class) };

    let voters: BTreeSet<_> = series.iter().flat_map(|attempt| &attempt.voters).map(String::as_str).collect();
    let voters = if voters.is_empty() { String::new() } else { format!(" ({})", Vec::from_iter(voters).join(", ")) };

    let mut text = format!("{}  {}{fault}{voters}: ", truncate_to_second(&series[0].at), last.action);
    text += last.outcome.as_deref().unwrap_or("in progress");
    if series.len() > 1 {
        text += &format!(", {} times until {}", series.len(), truncate_to_second(&last.at));
    }
    if matches!(last.outcome, Some(Known(ActionOutcome::Failed | ActionOutcome::Aborted))) {
        text += &format!(": {}", untrusted::safe_line(&detail_text(last)));
    }
    text
}

fn truncate_to_second(at: &str) -> String {
    match at.parse::<jiff::Timestamp>() {
        Ok(time) => format!("{time:.0}"),
        Err(_) => at.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(minute: u32, action: &str, outcome: &str, voters: &[&str]) -> HistoryEntry {
        HistoryEntry {
            at: format!("2027-01-01T03:{minute:02}:15.115Z"),
            subject: "shop".into(),
            action: action.into(),
            fault_class: "CRASH".into(),
            outcome: Some(outcome.into()),
            detail: "it exited".into(),
            voters: voters.iter().map(|voter| (*voter).to_owned()).collect(),
            ..HistoryEntry::default()
        }
    }

    #[test]
    fn retries_that_end_alike_share_a_line_and_the_one_that_helps_has_its_own() {
        let entries = [
            attempt(1, "reset-failed", "failed", &["otto", "vera"]),
            attempt(2, "restart", "failed", &["otto", "vera"]),
            attempt(3, "restart", "failed", &["lior", "otto"]),
            attempt(4, "restart", "failed", &["otto", "vera"]),
            attempt(5, "restart", "ran and helped", &["otto", "vera"]),
            attempt(6, "restart", "unconfirmed", &[]),
        ];
        let wanted = [
            "2027-01-01T03:01:15Z  reset-failed after CRASH (otto, vera): failed: it exited",
            "2027-01-01T03:02:15Z  restart after CRASH (lior, otto, vera): failed, 3 times until 2027-01-01T03:04:15Z: \
             it exited",
            "2027-01-01T03:05:15Z  restart after CRASH (otto, vera): ran and helped",
        ];
        assert_eq!(lines(&entries, DEFAULT_LIMIT), wanted);
        assert_eq!(lines(&entries, 1), ["`zeta-bft history shop` has the earlier ones", wanted[2]]);
    }
}
