//! Each subject's recent events as text for `explain`. No repair rule reads them.
//!
//! At most [`Timelines::LENGTH`] entries are kept per subject. Duplicates since the last state change, such as renewed
//! votes, are skipped. If a subject becomes suspect and then healthy again without a quorum, those entries are removed,
//! because one faulty agent could cause them with every heartbeat.

use std::collections::{BTreeMap, VecDeque};
use zeta_bft_core::protocol::statement::StateName;
use zeta_bft_core::protocol::types::{EpisodeId, PersonaId, SubjectName};
use zeta_bft_core::protocol::warden::{Refusal, WardenEvent};
use zeta_bft_core::protocol::why::StateReason;
use zeta_bft_host::dates::rfc3339_ms;
use zeta_bft_net::v1;
use zeta_bft_published::own_text::{OwnText, TextReader};
use zeta_bft_status::runbooks::record::RunbookRecord;

#[derive(Debug, PartialEq, Eq)]
enum TimelineEventKind {
    /// A change of repair state, from the first state to the second.
    StateChange(StateName, StateName),
    Vote,
    /// A page with this headline, which can quote the subject.
    Page(OwnText),
    Other,
}

#[derive(Debug)]
struct TimelineEvent {
    wall_ms: u64,
    episode: Option<EpisodeId>,
    text: String,
    kind: TimelineEventKind,
}

impl TimelineEvent {
    fn state_change(&self) -> Option<(StateName, StateName)> {
        if let TimelineEventKind::StateChange(from, to) = self.kind { Some((from, to)) } else { None }
    }

    fn text_for_reader(&self, reader: &TextReader, subject: &SubjectName) -> String {
        match &self.kind {
            TimelineEventKind::Page(headline) => {
                format!("{}: {}", self.text, headline.for_reader(reader, subject.as_str()))
            }
            TimelineEventKind::StateChange(..) | TimelineEventKind::Vote | TimelineEventKind::Other => {
                self.text.clone()
            }
        }
    }
}

/// One bounded list of events per subject.
#[derive(Debug)]
pub struct Timelines {
    subjects: BTreeMap<SubjectName, VecDeque<TimelineEvent>>,
}

impl Timelines {
    /// Entries kept per subject.
    pub const LENGTH: usize = 64;

    /// Creates an empty timeline for each subject. Events about other subjects are ignored.
    pub fn new(subjects: impl IntoIterator<Item = SubjectName>) -> Self {
        let subjects = subjects.into_iter().map(|subject| (subject, VecDeque::new())).collect();
        Self { subjects }
    }

    /// Records a change of repair state. If it ends a suspicion that never reached a quorum, removes that suspicion
    /// instead.
    pub(super) fn add_state_change(
        &mut self,
        subject: &SubjectName,
        wall_ms: u64,
        (from, to): (StateName, StateName),
        episode: EpisodeId,
        reason: &str,
    ) {
        if (from, to) == (StateName::Suspect, StateName::Healthy) && self.forget_suspicion(subject) {
            return;
        }
        let text = format!("{} → {} ({})", state_text(from), state_text(to), reason_text(reason));
        self.push(
            subject,
            TimelineEvent { wall_ms, episode: Some(episode), text, kind: TimelineEventKind::StateChange(from, to) },
        );
    }

    /// Records an event. If it is the end of a repair, `step` is the name of that repair's step.
    pub(super) fn record_event(&mut self, wall_ms: u64, event: &WardenEvent, step: Option<&str>) {
        match event {
            WardenEvent::StateChanged { subject, from, to, episode, reason } => {
                self.add_state_change(subject, wall_ms, (*from, *to), *episode, reason.as_str());
            }
            WardenEvent::VoteCounted { subject, persona, kind } => {
                self.add_unless_repeated(subject, wall_ms, TimelineEventKind::Vote, format!("{persona} votes {kind}"));
            }
            WardenEvent::Refused { subject, reason } => {
                self.add_unless_repeated(
                    subject,
                    wall_ms,
                    TimelineEventKind::Other,
                    format!("repair not started: {}", refusal_text(reason)),
                );
            }
            WardenEvent::Repaired { subject, action, outcome, took, detection } => {
                let action = step.unwrap_or(action.as_str());
                let outcome = zeta_bft_status::wording::outcome_text(outcome.as_str());
                let text = format!(
                    "{action}: {outcome} after {} ms (the quorum formed {} ms after the first report)",
                    took.as_millis(),
                    detection.as_millis()
                );
                self.add_unless_repeated(subject, wall_ms, TimelineEventKind::Other, text);
            }
            WardenEvent::SessionOpened { persona, incarnation } => {
                self.add_for_persona(persona, wall_ms, &format!("{persona}'s agent opened session {incarnation}"));
            }
            WardenEvent::Equivocated { persona } => {
                self.add_for_persona(persona, wall_ms, &format!("{persona} signed two conflicting statements"));
            }
            WardenEvent::Rejected { .. } | WardenEvent::ProbationEnded { .. } => {}
        }
    }

    pub(super) fn on_runbook(&mut self, record: &RunbookRecord) {
        let wall_ms = record.receipt.wall_ms;
        let episode = Some(record.receipt.episode);
        self.push(
            &record.receipt.subject,
            TimelineEvent { wall_ms, episode, text: record.headline(), kind: TimelineEventKind::Other },
        );
    }

    pub(super) fn add_page(&mut self, subject: &SubjectName, wall_ms: u64, cause: &str, headline: OwnText) {
        self.add_unless_repeated(
            subject,
            wall_ms,
            TimelineEventKind::Page(headline),
            format!("page ({})", cause.replace('_', " ")),
        );
    }

    /// A subject's entries, oldest first, optionally limited to one episode.
    pub(crate) fn entries(
        &self,
        subject: &SubjectName,
        episode: Option<EpisodeId>,
        reader: &TextReader,
    ) -> Vec<v1::TimelineEntry> {
        let entries = self.subjects.get(subject).into_iter().flatten();
        entries
            .filter(|entry| episode.is_none_or(|wanted| entry.episode == Some(wanted)))
            .map(|entry| v1::TimelineEntry {
                at: rfc3339_ms(entry.wall_ms),
                text: entry.text_for_reader(reader, subject),
            })
            .collect()
    }

    /// The subject of an episode, if any entry of the episode remains.
    pub fn subject_of(&self, episode: EpisodeId) -> Option<&SubjectName> {
        let has_episode =
            |entries: &VecDeque<TimelineEvent>| entries.iter().any(|entry| entry.episode == Some(episode));
        self.subjects.iter().find(|(_, entries)| has_episode(entries)).map(|(subject, _)| subject)
    }

    /// Adds an entry to the timelines of both the persona's wrapper and its agent.
    fn add_for_persona(&mut self, persona: &PersonaId, wall_ms: u64, text: &str) {
        for subject in [SubjectName::wrapper(persona), SubjectName::agent(persona)] {
            self.add_unless_repeated(&subject, wall_ms, TimelineEventKind::Other, text.to_owned());
        }
    }

    /// Appends an entry in the episode of the newest one, unless the same text is already listed since the last state
    /// change.
    fn add_unless_repeated(&mut self, subject: &SubjectName, wall_ms: u64, kind: TimelineEventKind, text: String) {
        let Some(entries) = self.subjects.get(subject) else { return };
        let episode = entries.back().and_then(|entry| entry.episode);
        let mut since_last_change = entries.iter().rev().take_while(|entry| entry.state_change().is_none());
        let is_repeated = since_last_change.any(|entry| entry.text == text && entry.kind == kind);
        if !is_repeated {
            self.push(subject, TimelineEvent { wall_ms, episode, text, kind });
        }
    }

    /// If the subject's last state change was from healthy to suspect, removes that change and the related votes from
    /// the timeline. Returns whether it did.
    fn forget_suspicion(&mut self, subject: &SubjectName) -> bool {
        let Some(entries) = self.subjects.get_mut(subject) else { return false };
        let mut changes =
            entries.iter().enumerate().rev().filter_map(|(index, entry)| Some((index, entry.state_change()?)));
        if changes.next().is_none_or(|(_, last)| last != (StateName::Healthy, StateName::Suspect)) {
            return false;
        }
        // Also remove the vote that made the subject suspect. That vote was recorded before the state change, so cut
        // back to the previous state change.
        let cut_index = changes.next().map_or(0, |(index, _)| index + 1);
        let removed = entries.split_off(cut_index);
        entries.extend(
            removed
                .into_iter()
                .filter(|entry| matches!(entry.kind, TimelineEventKind::Page(_) | TimelineEventKind::Other)),
        );
        true
    }

    /// Appends an entry to the subject's timeline, and drops the oldest one if the timeline is full.
    fn push(&mut self, subject: &SubjectName, entry: TimelineEvent) {
        let Some(entries) = self.subjects.get_mut(subject) else { return };
        if entries.len() == Self::LENGTH {
            entries.pop_front();
        }
        entries.push_back(entry);
    }
}

/// The display text for a repair state. `Healthy` is shown as "idle", because it means only that no repair is in
/// progress.
fn state_text(state: StateName) -> &'static str {
    if state == StateName::Healthy { "idle" } else { state.as_str() }
}

/// The display text for the label of a state change's reason.
fn reason_text(label: &str) -> String {
    let text = match StateReason::from_word(label) {
        Some(StateReason::Quorum) => "quorum reached",
        Some(StateReason::Intent) => "repair started",
        Some(StateReason::Acted) => "repair step finished",
        Some(StateReason::NewIncarnation) => "the unit has restarted",
        Some(StateReason::LadderSpent) => "no repair step left",
        Some(StateReason::FutileStep) => "skipped a step that cannot change anything",
        Some(StateReason::WellAgain) => "recovered",
        Some(StateReason::Blocked) => "an outside cause hides whether the repair helped",
        Some(StateReason::Accused) => "an agent reports it down",
        Some(StateReason::Quiet) => "no agent reports it down any more",
        Some(StateReason::VotesGone) => "the votes were withdrawn or have expired",
        Some(StateReason::NotStopped) => "what looked like a stop was a crash",
        Some(StateReason::NotObservedAgain) => "too few agents confirmed the fault",
        Some(StateReason::WardenLate) => "the warden ran too late to trust its check",
        Some(StateReason::Traced) => "a debugger has stopped it",
        Some(StateReason::AnotherRungAnswers) => "the fault calls for another step",
        Some(StateReason::CalledHuman) => "passed a page step",
        Some(StateReason::FleetSlot) => "waits for a slot in the fleet",
        Some(StateReason::Restrained) => "the repair would do harm",
        Some(StateReason::RecoveredLater) => "recovered, but not through the step",
        Some(StateReason::Probation) => "runs again; the step has helped if that lasts",
        Some(StateReason::CrashedWhileSettling) => "crashed again after the step",
        Some(StateReason::SilentWhileSettling) => "hung after the step",
        Some(StateReason::NoQuorumOfVerdicts) => "too few agents can tell whether the step helped",
        Some(StateReason::WouldAct) => "observe mode: repair recorded but not run",
        _ => label,
    };
    text.replace('_', " ")
}

/// The display text for the label of a refused repair's reason.
fn refusal_text(label: &str) -> String {
    let text = match Refusal::from_word(label) {
        Some(Refusal::OtherIncarnation) => "the unit has restarted",
        Some(Refusal::Ladder) => "no repair step left",
        Some(Refusal::UnitUnseen) => "unit state unavailable",
        Some(Refusal::NotAsked) => "executor unavailable or misconfigured",
        Some(Refusal::Traced) => "a debugger has stopped it",
        Some(Refusal::TooLate) => "the last check took too long",
        Some(Refusal::Untouched) => "cancelled by the executor",
        _ => label,
    };
    text.replace('_', " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::types::WardenInstance;

    fn otto() -> SubjectName {
        SubjectName::new("otto").unwrap()
    }

    fn vote(persona: &str) -> WardenEvent {
        let persona = PersonaId::new(persona).unwrap();
        WardenEvent::VoteCounted { subject: otto(), persona, kind: "APPROVE" }
    }

    fn change(counter: u32) -> WardenEvent {
        changed(counter, StateName::Healthy, StateName::Suspect)
    }

    fn changed(counter: u32, from: StateName, to: StateName) -> WardenEvent {
        let episode = EpisodeId::new(WardenInstance(1), counter);
        WardenEvent::StateChanged { subject: otto(), from, to, episode, reason: StateReason::Accused }
    }

    #[test]
    fn withdrawn_accusations_do_not_evict_other_timeline_entries() {
        use StateName::{Certified, Healthy, Suspect};
        let mut timelines = Timelines::new([otto()]);
        let certified = [vote("vera"), changed(1, Healthy, Suspect), vote("lior"), changed(1, Suspect, Certified)];
        let came_back = [changed(1, Certified, Suspect), changed(1, Suspect, Healthy)];
        certified.iter().chain(&came_back).for_each(|event| timelines.record_event(0, event, None));
        let told = timelines.entries(&otto(), None, &TextReader::Operator);
        assert_eq!(told.len(), 6, "a certified episode is listed in full");
        for _ in 0..1000 {
            for event in [vote("lior"), changed(2, Healthy, Suspect), vote("lior"), changed(2, Suspect, Healthy)] {
                timelines.record_event(1, &event, None);
            }
        }
        assert_eq!(timelines.entries(&otto(), None, &TextReader::Operator), told);
        certified.iter().for_each(|event| timelines.record_event(2, event, None));
        assert_eq!(
            timelines.entries(&otto(), None, &TextReader::Operator).len(),
            10,
            "a later certified episode is listed too"
        );
    }

    #[test]
    fn a_renewed_vote_is_listed_once_between_two_state_changes() {
        let mut timelines = Timelines::new([otto()]);
        for event in [change(1), vote("vera"), vote("lior"), vote("vera"), change(2), vote("vera")] {
            timelines.record_event(0, &event, None);
        }
        let told: Vec<_> =
            timelines.entries(&otto(), None, &TextReader::Operator).into_iter().map(|entry| entry.text).collect();
        let changed = "idle → suspect (an agent reports it down)";
        assert_eq!(told, [changed, "vera votes APPROVE", "lior votes APPROVE", changed, "vera votes APPROVE"]);
        let second = EpisodeId::new(WardenInstance(1), 2);
        assert_eq!(timelines.entries(&otto(), Some(second), &TextReader::Operator).len(), 2);
        assert_eq!(timelines.subject_of(second), Some(&otto()));
    }

    #[test]
    fn a_timeline_never_grows_past_its_length() {
        let mut timelines = Timelines::new([otto()]);
        for counter in 0..1000 {
            timelines.record_event(u64::from(counter), &change(counter), None);
        }
        let told = timelines.entries(&otto(), None, &TextReader::Operator);
        assert_eq!(told.len(), Timelines::LENGTH);
        assert_eq!(told.last().unwrap().at, "1970-01-01T00:00:00.999Z");
    }

    #[test]
    fn an_unconfigured_subject_has_no_timeline() {
        let mut timelines = Timelines::new([]);
        timelines.record_event(0, &change(1), None);
        assert!(timelines.entries(&otto(), None, &TextReader::Operator).is_empty());
    }

    #[test]
    fn a_pages_headline_is_the_subjects_own_text() {
        let mut timelines = Timelines::new([otto()]);
        timelines.add_page(&otto(), 1, "runbook_undo_failed", "salary".into());
        let text = |reader| timelines.entries(&otto(), None, &reader).remove(0).text;
        assert_eq!(text(TextReader::Operator), "page (runbook undo failed): salary");
        assert!(text(TextReader::Anyone).starts_with("page (runbook undo failed): [hidden"));
    }
}
