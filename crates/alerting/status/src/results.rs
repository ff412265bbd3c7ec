//! Tracks whether each repair step helped. A step's receipt cannot say so, because it is signed as soon as the step has
//! run. The warden saves the results in `repair-results.json`, which no repair rule reads.

use crate::{history_fields, runbooks};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use zeta_bft_core::protocol::statement::{ActionOutcome, StateName};
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::view::HeldBy;
use zeta_bft_core::protocol::warden::WardenEvent;
use zeta_bft_core::protocol::why::StateReason;
use zeta_bft_core::wire::v1::{ActionView, EpisodeResult, Finding, HistoryEntry, QuorumView};
use zeta_bft_core::wire::{Known, OpenEnum};
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;

/// The number of episodes whose result the warden remembers.
const MAX_EPISODES: usize = 256;

/// The content of `repair-results.json`.
#[derive(Default, Serialize, Deserialize)]
struct SavedResults {
    /// Each episode, oldest first, and whether its last step helped.
    helped: Vec<(String, bool)>,
}

fn results_file(paths: &Paths) -> StoredFile<SavedResults> {
    StoredFile::new(paths.journal().with_file_name("repair-results.json"))
}

/// Whether the last step of each recent episode helped.
#[derive(Clone, Debug, Default)]
pub struct RepairResults {
    episodes: VecDeque<(String, Finding)>,
    /// The episode of each subject's last repair step. It must be stored, because the event that ends an episode
    /// carries the next episode's id.
    last_steps: BTreeMap<SubjectName, String>,
    /// The journal position of the newest runbook receipt. A client reads the history again when this changes.
    pub newest_runbook_receipt: u64,
}

impl RepairResults {
    /// Reads the saved results. A missing or damaged file counts as empty.
    pub fn load(paths: &Paths) -> Self {
        let saved = results_file(paths).read().unwrap_or_default();
        let finding = |has_helped| if has_helped { Finding::Helped } else { Finding::DidNotHelp };
        let episodes = saved.helped.into_iter().map(|(episode, has_helped)| (episode, finding(has_helped))).collect();
        Self { episodes, ..Self::default() }
    }

    pub fn save(&self, paths: &Paths) -> std::io::Result<()> {
        let judged = self.episodes.iter().filter(|(_, finding)| *finding != Finding::Pending);
        let helped = judged.map(|(episode, finding)| (episode.clone(), *finding == Finding::Helped)).collect();
        results_file(paths).write(&SavedResults { helped })
    }

    /// Updates the result of a subject's last step from a change of its state. It is pending while the subject settles,
    /// and then says whether the step helped. If settling ends without showing that, the result is dropped.
    ///
    /// Returns whether the saved results are out of date now.
    pub(crate) fn on_event(&mut self, event: &WardenEvent) -> bool {
        use StateName::{Settling, Unconfirmed};
        let WardenEvent::StateChanged { subject, from, to, episode, reason } = event else { return false };

        let finding = match (*from, *to, *reason) {
            (_, Settling, _) => {
                self.last_steps.insert(subject.clone(), episode.to_string());
                Some(Finding::Pending)
            }
            (Settling, Unconfirmed, _) => return false,
            (Settling | Unconfirmed, _, StateReason::Recovered) => Some(Finding::Helped),
            (
                Settling | Unconfirmed,
                _,
                StateReason::NotHelped | StateReason::CrashedWhileSettling | StateReason::NotActive,
            ) => Some(Finding::DidNotHelp),
            (Settling | Unconfirmed, ..) => None,
            _ => return false,
        };

        let Some(episode) = self.last_steps.get(subject) else { return false };
        let replaces_result = self.episodes.iter().any(|(known, _)| known == episode);
        self.episodes.retain(|(known, _)| known != episode);
        self.episodes.extend(finding.map(|finding| (episode.clone(), finding)));
        if self.episodes.len() > MAX_EPISODES {
            self.episodes.pop_front();
        }
        replaces_result || finding != Some(Finding::Pending)
    }

    pub(crate) fn encode(&self) -> Vec<EpisodeResult> {
        let episodes = self.episodes.iter().cloned();
        episodes.map(|(episode, finding)| EpisodeResult { episode, finding: finding.into() }).collect()
    }

    pub(crate) fn decode(results: &[EpisodeResult], newest_runbook_receipt: u64) -> Self {
        let episodes = results.iter().map(|result| (result.episode.clone(), result.finding())).collect();
        Self { episodes, newest_runbook_receipt, ..Self::default() }
    }

    /// Adds results that were not saved. If a subject is held because it has no repair step
    /// left, its last step cannot have helped.
    pub(crate) fn with_spent_ladders(mut self, view: &QuorumView) -> Self {
        let spent = view.subjects.iter().filter(|subject| subject.held_by == Some(Known(HeldBy::Ladder)));
        for last in spent.filter_map(|subject| subject.last_action.as_ref()) {
            self.episodes.push_back((last.episode.clone(), Finding::DidNotHelp));
        }
        self
    }

    /// Whether the last step of `episode` helped.
    pub fn episode_result(&self, episode: &str) -> Option<Finding> {
        self.episodes.iter().find(|(known, _)| known == episode).map(|(_, finding)| *finding)
    }

    /// The display text for the outcome of the last step of `episode`.
    pub fn outcome_text<'a>(&self, episode: &str, outcome: &'a OpenEnum<ActionOutcome>) -> &'a str {
        outcome_with_finding(outcome, self.episode_result(episode))
    }

    /// The display text for the outcome of a subject's last repair.
    pub fn last_outcome_text<'a>(&self, last: &'a ActionView) -> &'a str {
        if runbooks::is_runbook_step(last.rung) {
            &last.outcome
        } else {
            self.outcome_text(&last.episode, &last.outcome)
        }
    }

    /// Rewords a ladder step's outcome to say whether it helped. Runbook entries are returned unchanged, because a
    /// separate receipt records whether a runbook helped.
    pub fn reword_outcome(&self, mut entry: HistoryEntry, superseded: &SupersededSteps) -> HistoryEntry {
        if runbooks::is_runbook_step(entry.rung) {
            return entry;
        }
        entry.outcome = entry.outcome.as_ref().map(|outcome| {
            let is_superseded = superseded.0.contains(&entry.seq);
            let finding = if is_superseded { Some(Finding::DidNotHelp) } else { self.episode_result(&entry.episode) };
            outcome_with_finding(outcome, finding).into()
        });
        entry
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

/// The journal sequence numbers of repair steps that were followed by another step in the same episode, and so did not
/// help.
#[derive(Debug, Default)]
pub struct SupersededSteps(BTreeSet<u64>);

impl SupersededSteps {
    /// Finds each repair step that was followed by another in the same episode, which shows that it did not help.
    /// `entries` must be sorted oldest first.
    pub fn from_history<E: std::borrow::Borrow<HistoryEntry>>(entries: impl IntoIterator<Item = E>) -> Self {
        let mut superseded = BTreeSet::new();
        let mut last_step_by_subject = BTreeMap::new();
        for entry in entries {
            let HistoryEntry { subject, episode, seq, outcome, rung, voters, .. } = entry.borrow();
            // Skip an `Unconfirmed` record, because it is not a new step. It only says that no quorum confirmed the
            // previous step's result.
            if *outcome == Some(Known(ActionOutcome::Unconfirmed)) {
                continue;
            }
            // A later step is taken as evidence that the previous one did not help. A runbook entry is such evidence
            // only if agents voted for it, so skip those without votes.
            if runbooks::is_runbook_step(*rung) && voters.is_empty() {
                continue;
            }

            let previous = last_step_by_subject.insert(subject.clone(), (episode.clone(), *seq));
            if let Some((previous_episode, previous_seq)) = previous
                && previous_episode == *episode
            {
                superseded.insert(previous_seq);
            }
        }
        Self(superseded)
    }
}
