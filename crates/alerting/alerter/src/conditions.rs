//! Reads the conditions from the facts. It keeps no state.

mod listed;
mod subject;

pub(super) use listed::listed_condition;
pub(super) use subject::subject_conditions;

use super::facts::{AlerterFacts, AlerterSettings};
use super::notice::Topic;
use super::rules::PageRule;
use super::time::Moment;
use std::time::Duration;
use zeta_bft_core::protocol::warden::facts::SubjectFacts;
use zeta_bft_outages::Downtime;

/// The inputs of one step of the alerter.
#[derive(Clone, Copy)]
pub(super) struct StepContext<'a> {
    pub(super) now: Moment,
    /// When the alerter started.
    pub(super) started: Moment,
    pub(super) settings: &'a AlerterSettings,
    pub(super) facts: AlerterFacts<'a>,
}

impl<'a> StepContext<'a> {
    /// The subjects that are meant to run, which leaves out the personas that the configuration keeps stopped.
    pub(super) fn enabled_subjects(self) -> impl Iterator<Item = &'a SubjectFacts> {
        let AlerterFacts { warden, node, .. } = self.facts;
        warden.subjects.iter().filter(|subject| !node.turned_off_personas.contains(subject.name.as_str()))
    }

    pub(super) fn enabled_subject(self, topic: &Topic) -> Option<&'a SubjectFacts> {
        let name = topic.subject.as_deref()?;
        self.enabled_subjects().find(|subject| subject.name.as_str() == name)
    }

    /// Whether there is evidence that the problem is over, given that it has no condition now.
    pub(super) fn has_ended(self, topic: &Topic) -> bool {
        if topic.outage_subject().is_none() {
            return self.facts.node.ends.contains_key(topic);
        }
        self.enabled_subject(topic).is_none_or(|subject| subject::works_again(subject, topic.cause))
    }

    pub(super) fn downtime(self, subject: &SubjectFacts) -> Option<&'a Downtime> {
        self.facts.downtimes.get(subject.name.as_str())
    }

    /// When the wait of the subject's present bad spell began.
    pub(super) fn spell_start(self, subject: &SubjectFacts) -> Option<Moment> {
        Some(self.now.at_boot_time(self.downtime(subject)?.spells.present?.began))
    }

    pub(super) fn is_overdue(self, subject: &SubjectFacts) -> bool {
        self.downtime(subject).is_some_and(|downtime| downtime.is_overdue)
    }

    pub(super) fn page_interval(self) -> Duration {
        self.settings.timing.page_interval
    }

    /// Whether a working subject has run for `time` without a crash. It is true if the start of its run is unknown.
    pub(super) fn has_run_for(self, subject: &SubjectFacts, time: Duration) -> bool {
        subject.runs.running_since().is_none_or(|since| self.now.since_boot_time(since) >= time)
    }

    /// Limits a wait to `page_interval`, so that a first page never takes longer than a repeat.
    pub(super) fn cap_wait(self, wait: Duration) -> Duration {
        wait.min(self.page_interval())
    }
}

/// A problem that is present now, and that may page.
#[derive(Clone, Debug)]
pub(super) struct Condition {
    pub(super) topic: Topic,
    pub(super) rule: PageRule,
    pub(super) readiness: Readiness,
    /// The position of its problem in the list. `None` for a subject's outage.
    pub(super) problem_index: Option<usize>,
    /// The subject that it is about, even if its topic has none.
    pub(super) subject_name: Option<String>,
    /// When it began, if the facts say so.
    pub(super) since: Option<Moment>,
    /// Whether `since` is when the fault began, and not only when it was first seen.
    pub(super) is_start_known: bool,
    /// The part of its wait that has passed by the time that it appears.
    pub(super) head_start: Duration,
    /// Whether it sends no page now. It still keeps an earlier one open.
    pub(super) is_silenced: bool,
    pub(super) needs_person: bool,
    pub(super) repair: RepairState,
    /// How often the operator has resumed or approved the subject's repairs.
    pub(super) order_count: u32,
    /// Whether resuming or approving the repairs answers it. If so, a person is asked again after each order.
    pub(super) is_answered_by_order: bool,
    /// Identifies what a person is asked for, if that is more than to fix the problem.
    pub(super) request: Option<String>,
    /// Whether it reports an event. It then pages only for its `request`.
    pub(super) is_event: bool,
    /// What the problem affects, such as files or nodes. An additional item counts as a change.
    pub(super) affected_items: Vec<String>,
}

/// What a page would say of the subject's repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RepairState {
    UnderWay,
    /// The steps are spent or held back, although a retry may follow.
    Halted,
    Undecided,
}

/// Whether a condition may page now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// It pages once it has lasted for its rule's wait.
    AfterWait,
    Due,
    NotYet,
}

impl Readiness {
    const fn due_if(is_due: bool) -> Self {
        if is_due { Self::Due } else { Self::NotYet }
    }
}

impl Condition {
    /// A condition that pages after its rule's wait, with no start time, request or need for a person.
    fn new(topic: Topic, rule: PageRule) -> Self {
        Self {
            subject_name: topic.subject.clone(),
            topic,
            rule,
            readiness: Readiness::AfterWait,
            problem_index: None,
            since: None,
            is_start_known: false,
            head_start: Duration::ZERO,
            is_silenced: false,
            needs_person: false,
            repair: RepairState::Undecided,
            order_count: 0,
            is_answered_by_order: false,
            request: None,
            is_event: false,
            affected_items: Vec::new(),
        }
    }
}
