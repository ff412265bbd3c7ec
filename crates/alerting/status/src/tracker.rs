//! Builds the warden's list of problems. It also tracks what one snapshot of the warden's state cannot show: when each
//! problem began, whether the node is still starting, and whether repairs helped.

use super::Background;
use super::overview::Overview;
use super::problems::{Kind, Problem, Severity, committee, crashes, fleet, slowness, unchecked};
use super::results::Results;
use super::site::Site;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use zeta_bft_alerter::Topic;
use zeta_bft_core::protocol::evidence::Part;
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::runbook::status::Status;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::WardenEvent;
use zeta_bft_core::protocol::warden::facts::{Facts, Health};
use zeta_bft_core::wire::v1::{QuorumView, SubjectView};

/// For at most this long after the warden starts, missing agents and unknown health are reported only as "starting".
pub const START_LIMIT: Duration = Duration::from_secs(20);

/// Keeps the state from which the node's list of current problems is built. Clones share that state.
#[derive(Clone, Debug)]
pub struct Tracker(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    site: Site,
    /// When the startup period ends at the latest. During that period, problems that are normal at startup are hidden.
    /// `None` once it is over.
    starting_until: Option<Timestamp>,
    /// The problems found outside the protocol core; `None` until they are first collected.
    surveyed: Option<Vec<Problem>>,
    daily_limits: BTreeMap<String, BudgetSpent>,
    facts: Facts,
    warnings: Vec<Problem>,
    unchecked: Vec<Problem>,
    /// When each problem was first seen, in Unix milliseconds, by its kind, subject and key.
    first_seen_ms: BTreeMap<(Kind, Option<String>, Option<String>), u64>,
    outage_starts: BTreeMap<String, u64>,
    problem_starts: BTreeMap<Topic, u64>,
    results: Results,
    have_results_changed: bool,
}

impl Tracker {
    pub fn new(site: Site, now: Timestamp) -> Self {
        Self(Arc::new(Mutex::new(State { site, starting_until: Some(now + START_LIMIT), ..State::default() })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the problems found outside the protocol core.
    pub fn set_surveyed(&self, problems: Vec<Problem>) {
        let mut state = self.state();
        let executor = problems.iter().find(|problem| problem.kind == Kind::ExecutorDown);
        state.site.executor_down = executor.and_then(|problem| problem.next_step.clone());
        state.site.bad_updates = super::problems::next_steps(&problems, Kind::BadUpdate);
        state.site.damaged_settings = super::problems::next_steps(&problems, Kind::SettingsDamaged);
        state.surveyed = Some(problems);
    }

    pub fn has_surveyed(&self) -> bool {
        self.state().surveyed.is_some()
    }

    /// Stores which daily repair limits are used up. Per-subject budgets are skipped, because the warden's status view
    /// already includes them.
    pub fn set_spent_budgets(&self, spent: impl Iterator<Item = (SubjectName, BudgetSpent)>) {
        let daily = spent.filter(|(_, spent)| !matches!(spent, BudgetSpent::Subject { .. }));
        self.state().daily_limits = daily.map(|(name, spent)| (name.to_string(), spent)).collect();
    }

    pub fn set_facts(&self, facts: Facts) {
        self.state().facts = facts;
    }

    /// Stores when each subject's outage began, in Unix milliseconds. The alerter knows that across restarts.
    pub fn set_outage_starts(&self, starts: BTreeMap<String, u64>) {
        self.state().outage_starts = starts;
    }

    /// The same for the other problems that may page.
    pub fn set_problem_starts(&self, starts: BTreeMap<Topic, u64>) {
        self.state().problem_starts = starts;
    }

    /// Stores the subjects that have neither a process nor a probe, each with the units that are part of it.
    pub fn set_unchecked<'a>(&self, subjects: impl Iterator<Item = (&'a SubjectName, &'a [Part])>) {
        self.state().unchecked = subjects.filter_map(|(name, parts)| unchecked::problem(name, parts)).collect();
    }

    /// Stores the problems that the agents' warnings describe.
    pub fn set_warnings(&self, problems: Vec<Problem>) {
        self.state().warnings = problems;
    }

    pub fn set_runbooks(&self, runbooks: Status) {
        self.state().site.runbooks = runbooks;
    }

    pub fn on_event(&self, event: &WardenEvent) {
        let mut state = self.state();
        state.have_results_changed |= state.results.on_event(event);
    }

    pub fn resume_results(&self, results: Results) {
        self.state().results = results;
    }

    /// The results of the recent repairs, if they have changed since the last call.
    pub fn take_changed_results(&self) -> Option<Results> {
        let mut state = self.state();
        std::mem::take(&mut state.have_results_changed).then(|| state.results.clone())
    }

    /// Completes `view` with the node's problem list and overall status. `view` must be the result of
    /// [`super::without_status`] for `snapshot`, and [`Self::set_facts`] must have had the facts of the same moment.
    pub fn overview(&self, view: QuorumView, snapshot: &WardenView, at: Background<'_>, unix_ms: u64) -> Overview {
        let mut state = self.state();
        let mut problems = committee::problems(&view, snapshot, &state.facts, at, &state.site);
        let surveyed = state.surveyed.as_deref().unwrap_or_default();
        problems.extend_from_slice(surveyed);
        problems.extend(fleet::of_reports(&state.facts, surveyed, state.site.on_systemd));
        problems.extend(crashes::frequent(&state.facts, &state.site));
        problems.extend(crashes::of_jobs(&state.facts, &state.problem_starts, &state.site));
        problems.extend(state.warnings.iter().chain(&state.unchecked).cloned());
        for subject in &view.subjects {
            let spent = spent_budget(subject, at).or_else(|| state.daily_limits.get(&subject.name).copied());
            problems.extend(spent.and_then(|spent| committee::of_budget(&view, subject, spent)));
        }
        // A failing credential or probe says why a subject's health is unknown, and has the better next step.
        let is_failing_probe = |it: &Problem| it.kind == Kind::CheckFails && it.severity > Severity::Notice;
        let blind = state.warnings.iter().filter(|it| it.kind == Kind::Credential || is_failing_probe(it));
        for cause in blind {
            let symptoms = problems.iter_mut().filter(|it| it.kind == Kind::Unknown && it.subject == cause.subject);
            for symptom in symptoms {
                symptom.next_step.clone_from(&cause.next_step);
                symptom.attention = Some(cause.attention());
            }
        }

        slowness::explain_symptoms(&mut problems);
        state.fold_start(&mut problems, &view, at.now);
        let problems = state.date(problems, unix_ms);
        let results = state.results.clone().with_spent_ladders(&view);
        Overview::new(view, problems, results)
    }
}

fn spent_budget(subject: &SubjectView, at: Background<'_>) -> Option<BudgetSpent> {
    if subject.budget > 0 {
        return None;
    }
    let budget = &at.policy.subject(&at.policy.named(&subject.name).ok()?)?.budget;
    Some(BudgetSpent::Subject { capacity: budget.capacity, refill: budget.refill })
}

impl State {
    /// While the warden is starting, replaces the problems that are normal then (`is_normal_at_start`) with one
    /// "starting" problem. Startup ends once no such warning or error remains, or after [`START_LIMIT`].
    fn fold_start(&mut self, problems: &mut Vec<Problem>, view: &QuorumView, now: Timestamp) {
        let is_pending = |problem: &Problem| problem.is_normal_at_start && problem.severity > Severity::Notice;
        let waits = self.surveyed.is_none() || problems.iter().any(is_pending);
        self.starting_until = self.starting_until.filter(|until| waits && now < *until);
        if self.starting_until.is_none() {
            return;
        }
        problems.retain(|problem| !problem.is_normal_at_start);
        let missing = view.personas.iter().filter(|agent| !agent.live);
        let missing: Vec<_> = missing.map(|agent| agent.persona.as_str()).collect();
        let text = match &missing[..] {
            [] => "the warden has just started and is collecting reports".to_owned(),
            names => format!("the warden has just started and is waiting for the agents of {}", names.join(", ")),
        };
        problems.push(Problem::new(Kind::Starting, Severity::Warning, text, "Wait a few seconds."));
    }

    fn date(&mut self, problems: Vec<Problem>, unix_ms: u64) -> Vec<Problem> {
        let known = std::mem::take(&mut self.first_seen_ms);
        let topics: Vec<_> = problems.iter().map(|problem| problem.listed().map(|listed| listed.topic)).collect();

        let date = |(problem, topic): (Problem, &Option<Topic>)| {
            let kind = if problem.kind == Kind::NoGoodTick { Kind::Failing } else { problem.kind };
            let key = (kind, problem.subject.clone(), problem.key.clone());
            let first_seen = known.get(&key).copied().unwrap_or(unix_ms);
            self.first_seen_ms.insert(key, first_seen);
            if let Some(since_ms) = self.outage_start(&problem) {
                return Problem { since_ms: Some(since_ms), ..problem };
            }

            // Problems that share a page may have begun at different times.
            let has_own_page = topics.iter().filter(|other| *other == topic).count() == 1;
            let paged = topic.as_ref().filter(|_| has_own_page).and_then(|topic| self.problem_starts.get(topic));
            let start = paged.copied().or_else(|| self.agent_outage_start(&problem));
            problem.since(Some(first_seen)).since(start)
        };
        problems.into_iter().zip(&topics).map(date).collect()
    }

    /// When the unit of an agent that cannot vote was stopped or went down.
    fn agent_outage_start(&self, problem: &Problem) -> Option<u64> {
        let persona = problem.key.as_ref().filter(|_| problem.kind == Kind::Agent)?;
        // The outage of an unseen unit is the loss of the quorum, which may be older than this agent's silence.
        let unit = self.facts.subject(&format!("{persona}/agent")).filter(|unit| unit.health != Health::Unseen)?;
        self.outage_starts.get(unit.name.as_str()).copied()
    }

    fn outage_start(&self, problem: &Problem) -> Option<u64> {
        let subject = self.facts.subject(problem.subject.as_deref().filter(|_| problem.kind.is_of_state())?)?;
        self.outage_starts.get(subject.name.as_str()).copied().or(subject.outage.map(|outage| outage.since_ms))
    }
}
