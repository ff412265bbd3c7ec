//! Shows whether repair steps helped, as the [log of outages](zeta_bft_outages) has recorded it.

mod import;

pub use import::import_results;

use crate::{history_fields, runbooks};
use std::borrow::Borrow;
use std::collections::BTreeMap;
use zeta_bft_core::protocol::statement::ActionOutcome;
use zeta_bft_core::wire::OpenEnum;
use zeta_bft_core::wire::v1::{ActionView, EpisodeResult, Finding, HistoryEntry};
use zeta_bft_host::paths::Paths;
use zeta_bft_outages::{OutageRecord, RecordedRepair, RepairResult, StepId};
use zeta_bft_published::outages;

/// The result of each step in the record of outages.
#[derive(Clone, Debug, Default)]
pub struct RepairResults(BTreeMap<StepId, Finding>);

impl RepairResults {
    /// Reads the record, which counts as empty if it cannot be read. The journal's `entries`, oldest first, are needed
    /// only if no warden of this release has run yet.
    pub fn load(paths: &Paths, entries: impl Iterator<Item = impl Borrow<HistoryEntry>>) -> Self {
        let mut record = outages::read(paths).unwrap_or_default();
        if !record.has_imported {
            import_results(&mut record, paths, entries);
        }

        let repairs = record.subjects.values().flat_map(|subject| &subject.repairs);
        Self(repairs.filter_map(|repair| Some((repair.step.clone()?, finding(repair)))).collect())
    }

    /// Rewords a ladder step's outcome to say whether it helped. A runbook has a separate receipt for that.
    pub fn reword_outcome(&self, mut entry: HistoryEntry) -> HistoryEntry {
        if !runbooks::is_runbook_step(entry.rung) {
            let finding = self.0.get(&StepId { episode: entry.episode.clone(), seq: entry.seq }).copied();
            entry.outcome = entry.outcome.as_ref().map(|outcome| outcome_with_finding(outcome, finding).into());
        }
        entry
    }
}

/// The result of each subject's last step, which a status view carries.
#[derive(Clone, Debug, Default)]
pub struct LastResults {
    pub steps: Vec<EpisodeResult>,
    /// The journal position of the newest runbook receipt. A client reads the history again when this changes.
    pub newest_runbook_receipt: u64,
}

impl LastResults {
    pub fn from_record(record: &OutageRecord) -> Self {
        let result = |repair: &RecordedRepair| {
            Some(EpisodeResult { episode: repair.step.as_ref()?.episode.clone(), finding: finding(repair).into() })
        };
        let steps = record.subjects.values().filter_map(|subject| result(subject.repairs.last()?)).collect();
        Self { steps, newest_runbook_receipt: 0 }
    }

    /// The display text for the outcome of a subject's last repair.
    pub fn last_outcome_text<'a>(&self, last: &'a ActionView) -> &'a str {
        if runbooks::is_runbook_step(last.rung) {
            return &last.outcome;
        }
        let step = self.steps.iter().find(|step| step.episode == last.episode);
        outcome_with_finding(&last.outcome, step.map(EpisodeResult::finding))
    }
}

const fn finding(repair: &RecordedRepair) -> Finding {
    match repair.result {
        RepairResult::Helped => Finding::Helped,
        RepairResult::DidNotHelp => Finding::DidNotHelp,
        RepairResult::Unknown if repair.is_pending => Finding::Pending,
        RepairResult::Unknown | RepairResult::Failed | RepairResult::NotRun => Finding::Unspecified,
    }
}

/// The display text for a step's outcome. For a step that ran, it also says whether that helped.
fn outcome_with_finding(outcome: &OpenEnum<ActionOutcome>, finding: Option<Finding>) -> &str {
    if *outcome != ActionOutcome::Ok {
        return history_fields::outcome_text(outcome);
    }

    match finding {
        Some(Finding::Helped) => "ran and helped",
        Some(Finding::DidNotHelp) => "ran but did not help",
        Some(Finding::Pending) => "ran, result pending",
        Some(Finding::Unspecified) | None => "ran",
    }
}
