//! Moves into the record of outages what releases up to 0.9.0 knew of each step's result. They kept the result of an
//! episode's last step in `repair-results.json`, and took any earlier step of an episode to have failed.

use crate::runbooks;
use serde::Deserialize;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::wire::Known;
use zeta_bft_core::wire::v1::HistoryEntry;
use zeta_bft_host::dates::parse_unix_ms;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_outages::{OutageRecord, RecordedRepair, RepairResult, StepId};

#[derive(Default, serde::Serialize, Deserialize)]
struct SavedResults {
    /// Each episode, and whether its last step helped.
    helped: Vec<(String, bool)>,
}

/// Gives each step among the journal's `entries`, oldest first, its place and its result in `record`.
pub fn import_results(
    record: &mut OutageRecord,
    paths: &Paths,
    entries: impl Iterator<Item = impl Borrow<HistoryEntry>>,
) {
    let file = StoredFile::<SavedResults>::new(paths.journal().with_file_name("repair-results.json"));
    let helped: BTreeMap<_, _> = file.read().unwrap_or_default().helped.into_iter().collect();

    for entry in entries {
        let entry = entry.borrow();
        let is_runbook = runbooks::is_runbook_step(entry.rung);
        let has_run =
            matches!(entry.outcome, Some(Known(ActionOutcome::Ok | ActionOutcome::Inferred | ActionOutcome::Failed)));
        let Some(at_ms) = parse_unix_ms(&entry.at).filter(|_| has_run && !entry.voters.is_empty()) else { continue };
        let repairs = &mut record.subjects.entry(entry.subject.clone()).or_default().repairs;

        let is_of_episode = |repair: &&mut RecordedRepair| {
            repair.step.as_ref().is_some_and(|step| step.episode == entry.episode)
                && repair.result != RepairResult::Failed
        };
        repairs.iter_mut().filter(is_of_episode).for_each(|earlier| earlier.result = RepairResult::DidNotHelp);
        if is_runbook {
            continue;
        }

        // The record dates a step by its receipt, or by the earlier end of its outage.
        let end = repairs.partition_point(|repair| repair.at_ms <= at_ms);
        let is_recorded =
            repairs[..end].last().is_some_and(|repair| repair.step.is_none() && repair.action == entry.action);
        if !is_recorded {
            let action = entry.action.clone();
            repairs.insert(
                end,
                RecordedRepair { at_ms, action, result: RepairResult::Unknown, step: None, is_pending: false },
            );
        }

        let repair = &mut repairs[end - usize::from(is_recorded)];
        repair.step = Some(StepId { episode: entry.episode.clone(), seq: entry.seq });
        repair.result = match helped.get(&entry.episode) {
            _ if entry.outcome == Some(Known(ActionOutcome::Failed)) => RepairResult::Failed,
            Some(true) => RepairResult::Helped,
            Some(false) => RepairResult::DidNotHelp,
            None => repair.result,
        };
    }
}
