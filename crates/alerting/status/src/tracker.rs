//! Builds the warden's list of problems. It also tracks what one snapshot of the warden's state cannot show: when each
//! problem was first seen, and whether the node is still starting.

use super::ViewContext;
use super::committee::{self, WardenKnowledge};
use super::overview::NodeOverview;
use super::problems::node_watch::{self, OpenPage};
use super::problems::{Problem, Severity, crashes, excuses, fleet, jobs, recovering, unchecked};
use super::results::LastResults;
use super::site::LocalSetup;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use zeta_bft_alerter::{DiskDependencies, PageState, Topic};
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::{DownCause, PartOfUnit};
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::runbook::status::RunbookOverview;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::facts::{NextAction, PlannedRepair, RepairObstacle, SubjectHealth, WardenFacts};
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};
use zeta_bft_outages::{Downtimes, OutageSpan};
use zeta_bft_published::warnings::Warning;

/// For at most this long after the warden starts, missing agents and unknown health are reported only as "starting".
pub const START_LIMIT: Duration = Duration::from_secs(20);

/// Keeps the state from which the node's list of current problems is built. Clones share that state.
#[derive(Clone, Debug)]
pub struct ProblemTracker(Arc<Mutex<TrackerState>>);

#[derive(Debug, Default)]
struct TrackerState {
    setup: LocalSetup,
    /// When the startup period ends at the latest. During that period, problems that are normal at startup are hidden.
    /// `None` once it is over.
    starting_until: Option<Timestamp>,
    /// The problems found outside the protocol core; `None` until they are first collected.
    surveyed: Option<Vec<Problem>>,
    disks: Option<DiskDependencies>,
    daily_limits: BTreeMap<String, BudgetSpent>,
    facts: WardenFacts,
    warnings: Vec<Problem>,
    node_warnings: Vec<(Cause, Warning)>,
    unchecked: Vec<Problem>,
    unclean_boot: Option<Problem>,
    acks: Vec<Problem>,
    /// When each problem was first seen, in Unix milliseconds, by its kind, subject and key.
    first_seen_ms: BTreeMap<(Cause, Option<String>, Option<String>), u64>,
    pages: PageState,
    downtimes: Downtimes,
    results: LastResults,
}

impl ProblemTracker {
    pub fn new(setup: LocalSetup, now: Timestamp) -> Self {
        Self(Arc::new(Mutex::new(TrackerState {
            setup,
            starting_until: Some(now + START_LIMIT),
            ..TrackerState::default()
        })))
    }

    fn lock_state(&self) -> MutexGuard<'_, TrackerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the problems found outside the protocol core.
    pub fn set_surveyed_problems(&self, problems: Vec<Problem>) {
        self.lock_state().surveyed = Some(problems);
    }

    pub fn set_disks(&self, disks: DiskDependencies) {
        self.lock_state().disks = Some(disks);
    }

    pub fn disks(&self) -> Option<DiskDependencies> {
        self.lock_state().disks.clone()
    }

    pub fn has_surveyed(&self) -> bool {
        self.lock_state().surveyed.is_some()
    }

    /// Stores which daily repair limits are used up. Per-subject budgets are skipped, because the warden's status view
    /// already includes them.
    pub fn set_spent_budgets(&self, spent: impl Iterator<Item = (SubjectName, BudgetSpent)>) {
        let daily = spent.filter(|(_, spent)| !matches!(spent, BudgetSpent::Subject { .. }));
        self.lock_state().daily_limits = daily.map(|(name, spent)| (name.to_string(), spent)).collect();
    }

    /// Stores the core's facts, and what the log of outages has made of them.
    pub fn set_facts(&self, facts: WardenFacts, log: &zeta_bft_outages::OutageLog) {
        let mut state = self.lock_state();
        state.facts = facts;
        state.downtimes = log.downtimes();
        state.results = LastResults::from_record(log.record());
    }

    pub fn set_page_state(&self, pages: PageState) {
        self.lock_state().pages = pages;
    }

    /// Each subject whose outage has an open page, with the start that its first page gave.
    pub fn open_outages(&self) -> BTreeMap<String, u64> {
        self.lock_state().pages.open_outages.clone()
    }

    /// Stores the subjects that have neither a process nor a probe, each with the units that are part of it.
    pub fn set_unchecked_subjects<'a>(&self, subjects: impl Iterator<Item = (&'a SubjectName, &'a [PartOfUnit])>) {
        self.lock_state().unchecked =
            subjects.filter_map(|(name, parts)| unchecked::unchecked_problem(name, parts)).collect();
    }

    /// Stores the problems that the agents' warnings describe.
    pub fn set_warnings(&self, problems: Vec<Problem>) {
        self.lock_state().warnings = problems;
    }

    /// Stores the agents' warnings about other units and about disks.
    pub fn set_node_warnings(&self, warnings: Vec<(Cause, Warning)>) {
        self.lock_state().node_warnings = warnings;
    }

    pub fn set_unclean_boot(&self, problem: Option<Problem>) {
        self.lock_state().unclean_boot = problem;
    }

    /// Stores the notices about acknowledged pages.
    pub fn set_acks(&self, acks: Vec<Problem>) {
        self.lock_state().acks = acks;
    }

    pub fn set_runbooks(&self, runbooks: RunbookOverview) {
        self.lock_state().setup.runbooks = runbooks;
    }

    /// Completes `view` with the node's problem list and overall status. `view` must be the result of
    /// [`super::view_without_status`] for `snapshot`, and [`Self::set_facts`] must have had the facts of that moment.
    pub fn overview(
        &self,
        view: QuorumView,
        snapshot: &WardenView,
        context: ViewContext<'_>,
        now_ms: u64,
    ) -> NodeOverview {
        let mut state = self.lock_state();
        let outside_problems = state.outside_problems(now_ms);
        let outage_span = |name: &str| state.outage_span(name);
        let knowledge = WardenKnowledge {
            facts: &state.facts,
            setup: &state.setup,
            outside_problems: &outside_problems,
            outage_span: &outage_span,
            now_ms,
        };

        let mut problems = committee::problems(&view, snapshot, context, knowledge);
        problems.extend(outside_problems);
        problems.extend(view.subjects.iter().filter_map(|subject| state.budget_problem(&view, subject, context)));
        problems.extend(recovering::problems(
            &view,
            &state.pages.open_outages,
            &state.downtimes,
            &problems,
            &state.setup,
            now_ms,
        ));

        state.collapse_startup_problems(&mut problems, &view, context.now);
        let problems = state.add_start_times(problems, now_ms);
        NodeOverview::new(view, problems, state.results.clone())
    }
}

/// The subject's own repair budget, if none of it is left.
fn spent_budget(subject: &SubjectView, context: ViewContext<'_>) -> Option<BudgetSpent> {
    if subject.budget > 0 {
        return None;
    }
    let budget = &context.policy.subject(&context.policy.named(&subject.name).ok()?)?.budget;
    Some(BudgetSpent::Subject { capacity: budget.capacity, refill: budget.refill })
}

impl TrackerState {
    /// The problems that the warden's view does not show.
    fn outside_problems(&self, now_ms: u64) -> Vec<Problem> {
        let to_unix_ms = |at| now_ms.saturating_sub(self.facts.at.saturating_since(at).as_millis() as u64);

        let surveyed = self.surveyed.as_deref().unwrap_or_default();
        let mut problems = surveyed.to_vec();
        problems.extend(fleet::reported_problems(&self.facts, surveyed, self.setup.on_systemd));
        problems.extend(crashes::frequent_crash_problems(&self.facts, &self.setup));
        problems.extend(jobs::problems(&self.facts, &self.pages.problem_starts, &self.setup, to_unix_ms));
        problems.extend(excuses::problems(&self.facts, &self.pages.problem_starts, &self.setup, to_unix_ms));
        problems.extend(crashes::failed_job_problems(&self.facts, &self.downtimes, &self.setup));
        problems
            .extend(self.warnings.iter().chain(&self.unchecked).chain(&self.unclean_boot).chain(&self.acks).cloned());

        let pages: Vec<_> = self.pages.open_outages.keys().map(|subject| self.open_page(subject)).collect();
        problems.extend(node_watch::problems(&self.node_warnings, &problems, &pages));
        problems
    }

    /// Describes the open page about `subject`, with the required unit whose failure keeps it down, if any.
    fn open_page<'a>(&'a self, subject: &'a str) -> OpenPage<'a> {
        let failed_unit = match self.facts.subject(subject).map(|facts| &facts.next_action) {
            Some(NextAction::NoRepair(RepairObstacle::LeftDown {
                cause: Some(DownCause::FailureOf(unit)), ..
            })) => Some(unit),
            _ => None,
        };
        OpenPage { subject, failed_unit: failed_unit.map(String::as_str) }
    }

    /// The warning that the subject's own repair budget, or a daily limit, is used up.
    fn budget_problem(&self, view: &QuorumView, subject: &SubjectView, context: ViewContext<'_>) -> Option<Problem> {
        // The response to k3s's fault says what is in the way of its restart.
        let plan = self.facts.subject(&subject.name).and_then(|facts| facts.planned_repair.as_ref());
        if matches!(plan, Some(PlannedRepair::Blocked(_))) {
            return None;
        }

        let spent = spent_budget(subject, context).or_else(|| self.daily_limits.get(&subject.name).copied())?;
        committee::budget_problem(view, subject, spent)
    }

    /// While the warden is starting, replaces the problems that are normal then (`is_normal_at_start`) with one
    /// "starting" problem. Startup ends once no such warning or error remains, or after [`START_LIMIT`].
    fn collapse_startup_problems(&mut self, problems: &mut Vec<Problem>, view: &QuorumView, now: Timestamp) {
        let is_pending = |problem: &Problem| problem.is_normal_at_start && problem.severity > Severity::Notice;
        let is_waiting = self.surveyed.is_none() || problems.iter().any(is_pending);
        let is_within_limit = self.starting_until.is_some_and(|until| now < until);
        if !is_waiting || !is_within_limit {
            self.starting_until = None;
            return;
        }

        problems.retain(|problem| !problem.is_normal_at_start);
        let missing = view.personas.iter().filter(|agent| !agent.live);
        let missing: Vec<_> = missing.map(|agent| agent.persona.as_str()).collect();
        let text = match &missing[..] {
            [] => "the warden has just started and is collecting reports".to_owned(),
            names => format!("the warden has just started and is waiting for the agents of {}", names.join(", ")),
        };
        problems.push(Problem::new(Cause::Starting, Severity::Warning, text, "Wait a few seconds."));
    }

    /// Gives each problem its earliest known start, and remembers when each was first seen.
    ///
    /// A problem about a subject's health or repair starts with that subject's outage. Any other starts at the earliest
    /// of its own start, its first sighting, and the start that the alerter knows.
    fn add_start_times(&mut self, problems: Vec<Problem>, now_ms: u64) -> Vec<Problem> {
        let previously_seen = std::mem::take(&mut self.first_seen_ms);
        let topics: Vec<_> =
            problems.iter().map(|problem| problem.to_listed_problem().map(|listed| listed.topic)).collect();

        let add_start = |(problem, topic): (Problem, &Option<Topic>)| {
            // A persona without a good tick that is then found failing keeps its start.
            let kind = if problem.cause == Cause::NoGoodTick { Cause::Failing } else { problem.cause };
            let key = (kind, problem.subject.clone(), problem.key.clone());
            let first_seen = previously_seen.get(&key).copied().unwrap_or(now_ms);
            self.first_seen_ms.insert(key, first_seen);

            let subject = if problem.cause.is_health_or_repair() { problem.subject.as_deref() } else { None };
            if let Some(OutageSpan { since_ms, earlier_spells: earlier, .. }) =
                subject.filter(|_| problem.cause != Cause::Stopped).and_then(|name| self.outage_span(name))
            {
                return Problem { since_ms: Some(since_ms), earlier_spells: earlier, ..problem };
            }

            // Problems that share a page may have begun at different times.
            let has_own_page = topics.iter().filter(|other| *other == topic).count() == 1;
            let alerter_start = match topic {
                Some(topic) if has_own_page => self.pages.problem_starts.get(topic),
                _ => None,
            };
            let stop_start = || subject.and_then(|name| self.stop_start(name));
            let start = alerter_start.copied().or_else(|| self.agent_outage_start(&problem)).or_else(stop_start);
            Problem { is_start_known: problem.since_ms.is_some(), ..problem }
                .with_start(Some(first_seen))
                .with_start(start)
        };
        problems.into_iter().zip(&topics).map(add_start).collect()
    }

    /// When the unit of an agent that cannot vote was stopped or went down.
    fn agent_outage_start(&self, problem: &Problem) -> Option<u64> {
        if problem.cause != Cause::Agent {
            return None;
        }

        let persona = problem.key.as_ref()?;
        // The outage of an unseen unit is the loss of the quorum, which may be older than this agent's silence.
        let unit =
            self.facts.subject(&format!("{persona}/agent")).filter(|unit| unit.health != SubjectHealth::Unseen)?;
        let name = unit.name.as_str();
        self.outage_span(name).map(|span| span.since_ms).or_else(|| self.stop_start(name))
    }

    fn outage_span(&self, name: &str) -> Option<OutageSpan> {
        self.downtimes.get(name)?.span
    }

    /// Since when the subject has been stopped by the operator. That is no outage, but can page.
    fn stop_start(&self, name: &str) -> Option<u64> {
        let topic = Topic { subject: Some(name.to_owned()), ..Topic::for_node(Cause::StillStopped) };
        self.pages.problem_starts.get(&topic).copied()
    }
}
