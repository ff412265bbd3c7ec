//! Builds the warden's real problem list for the alerter, and checks that each open page is on it with the same start.

use std::collections::BTreeMap;
use zeta_bft_alerter::{NodeFacts, Topic};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::codec::StatementCodec;
use zeta_bft_core::protocol::health::Health;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::roster::Roster;
use zeta_bft_core::protocol::types::WardenInstance;
use zeta_bft_core::protocol::view::SubjectStatus;
use zeta_bft_core::protocol::warden::Warden;
use zeta_bft_core::protocol::warden::facts::{SubjectHealth, WardenFacts};
use zeta_bft_outages::OutageLog;
use zeta_bft_status::problem_log::ProblemLog;
use zeta_bft_status::problems::{Problem, listed_for_alerter};
use zeta_bft_status::site::LocalSetup;
use zeta_bft_status::snapshot::CoreSnapshot;
use zeta_bft_status::tracker::{PagerState, ProblemTracker};
use zeta_bft_status::{ViewContext, view_without_status};

/// The node at one moment.
pub struct Moment<'a, C: StatementCodec> {
    pub warden: &'a Warden<C>,
    pub facts: &'a WardenFacts,
    pub roster: &'a Roster,
    pub policy: &'a Policy,
    /// Any number that changes with each boot.
    pub boot: u64,
    pub unix_ms: u64,
}

#[derive(Default)]
pub struct ProblemList {
    tracker: ProblemTracker,
    /// The warden that the tracker belongs to, and its boot.
    owner: Option<(WardenInstance, u64)>,
    was_empty: bool,
    latest_ms: u64,
    /// A clock that is set back takes the starts along.
    was_clock_set_back: bool,
    pub violation: Option<String>,
}

impl ProblemList {
    /// What the alerter gets of the list. `open` are the pages with their starts, as the pager reports them.
    pub fn build<C: StatementCodec>(
        &mut self,
        now: Moment<'_, C>,
        log: &OutageLog,
        open: BTreeMap<Topic, u64>,
    ) -> NodeFacts {
        let Moment { warden, facts, roster, policy, boot, unix_ms } = now;
        self.was_clock_set_back |= unix_ms < std::mem::replace(&mut self.latest_ms, unix_ms);
        if self.owner.replace((facts.instance, boot)) != Some((facts.instance, boot)) {
            let log = ProblemLog::resume(self.tracker.stored_log(), boot.to_string(), unix_ms);
            self.tracker = ProblemTracker::new(LocalSetup::default(), log, facts.at);
            self.tracker.set_surveyed_problems(Vec::new());
            self.was_empty = false;
        }
        // Wording the list of a quiet node would take most of the simulation's time.
        if self.was_empty && open.is_empty() && is_quiet(facts) {
            return NodeFacts::default();
        }

        self.tracker.set_pager_state(PagerState { open: open.clone(), ..PagerState::default() }, unix_ms);
        let context = ViewContext { roster, policy, is_isolated: true, has_disk_trouble: false, now: facts.at };
        let state = warden.view(facts.at);
        if let Some(subject) = state.subjects.iter().find(|subject| !agrees_with_pages(subject, facts)) {
            self.violation =
                Some(format!("the health that is shown is not the one that pages: {subject:?}, {facts:?}"));
        }
        let view = view_without_status(&state, context, |_| None);
        let problems = self
            .tracker
            .overview(&CoreSnapshot::new(facts.at, view, state, facts.clone(), log), context, unix_ms)
            .problems;

        if let Some(page) = open.iter().find(|(topic, start_ms)| !self.is_listed(&problems, topic, **start_ms)) {
            self.violation = Some(format!("P5: the open page {page:?} is not among {problems:#?}"));
        }
        let node = NodeFacts {
            listed_problems: listed_for_alerter(&problems),
            ends: self.tracker.ends(),
            ..NodeFacts::default()
        };
        self.was_empty = node.listed_problems.is_empty() && node.ends.is_empty();
        node
    }

    /// The start of a subject's outage is compared when it pages. A problem of the whole committee stands for the
    /// subjects that it hides.
    fn is_listed(&self, problems: &[Problem], topic: &Topic, start_ms: u64) -> bool {
        if let Some(name) = topic.outage_subject() {
            return problems.iter().any(|problem| match problem.cause {
                Cause::NoQuorum | Cause::Starting if problem.subject.is_none() => true,
                Cause::Agent => problem.key.as_deref() == name.strip_suffix("/agent"),
                _ => problem.subject.as_deref() == Some(name),
            });
        }

        let stands_for_it = |problem: &Problem| {
            problem.cause == Cause::OpenPage
                && problem.key.as_deref() == Some(topic.cause.as_str())
                && problem.subject == topic.subject
        };
        let mut own =
            problems.iter().filter(|problem| problem.page_topic().as_ref() == Some(topic) || stands_for_it(problem));
        own.any(|problem| problem.since_ms == Some(start_ms) || self.was_clock_set_back)
    }
}

/// Whether a subject is `ok` only if it pages as up, and is shown with a fault whenever it pages with one.
fn agrees_with_pages(subject: &SubjectStatus, facts: &WardenFacts) -> bool {
    let Some(paged) = facts.subject(subject.subject.as_str()) else { return false };
    match subject.health.health {
        Health::Ok => paged.health.is_up(),
        Health::Failing | Health::Blocked => !paged.health.is_up(),
        Health::Stopped => matches!(paged.health, SubjectHealth::Stopped { .. }),
        Health::Paused => paged.is_paused,
        Health::Unknown => paged.health != SubjectHealth::Down || paged.is_fault_past,
    }
}

/// Whether the facts have nothing that could page from the list.
fn is_quiet(facts: &WardenFacts) -> bool {
    let has_node_problem = facts.journal_fault.is_some() || facts.blindness.is_some() || facts.is_mass_accused;
    let is_stopped = |health| matches!(health, SubjectHealth::Stopped { .. });
    !has_node_problem
        && facts.dissents.is_empty()
        && facts.subjects.iter().all(|subject| !is_stopped(subject.health) && !subject.runs.crashes_often(facts.at))
}
