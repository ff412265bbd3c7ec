//! Lists the problems that the protocol core knows about: journal, quorum, agents, subjects, budgets and holds.

use crate::advice::CHECK_HOST;
use crate::health::Health;
use crate::problems::{Problem, Severity, slowness};
use crate::prospect::{RepairProspect, SubjectContext};
use crate::response::{SubjectSituation, decide_response};
use crate::site::LocalSetup;
use crate::wording::{self, votes_missing};
use crate::{ViewContext, advice};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::facts::{self, WardenFacts};
use zeta_bft_core::wire::v1::{HoldView, PersonaView, QuorumView, SubjectView};
use zeta_bft_host::dates::parse_unix_ms;
use zeta_bft_outages::OutageSpan;
use zeta_bft_settings::duration::human_duration;
use zeta_bft_settings::platform::current_platform;

const RESTORE_JOURNAL: &str = "restore the journal from a backup and restart the warden. Without a backup: stop the committee, move \
    the journal, roster and warden key away, and run `zeta-bft init` or `up`. That resets budgets and quarantines";

/// A page has room for the next steps of this many agents.
const MAX_AGENT_STEPS: usize = 2;

/// What the warden knows besides its view.
#[derive(Clone, Copy)]
pub(crate) struct WardenKnowledge<'a> {
    pub(crate) facts: &'a WardenFacts,
    pub(crate) setup: &'a LocalSetup,
    /// The problems that were found outside the protocol core.
    pub(crate) outside_problems: &'a [Problem],
    /// The span of a subject's outage.
    pub(crate) outage_span: &'a dyn Fn(&str) -> Option<OutageSpan>,
    pub(crate) now_ms: u64,
}

/// Lists the problems that show in the warden's protocol state. `view`, `state` and the facts must be from the same
/// moment.
pub(crate) fn problems(
    view: &QuorumView,
    state: &WardenView,
    view_context: ViewContext<'_>,
    knowledge: WardenKnowledge<'_>,
) -> Vec<Problem> {
    let WardenKnowledge { facts, setup, outside_problems, outage_span, now_ms } = knowledge;
    let mut problems = Vec::new();
    if let Some(damage) = &state.journal_damage {
        let text = format!("all repairs are halted because the journal is unusable: {damage}");
        let problem = Problem::new(Cause::Journal, Severity::Error, text, RESTORE_JOURNAL);
        // After a disk error, do not advise restoring the journal, which may be intact. The `damage` message already
        // says what to do.
        problems.push(if view_context.has_disk_trouble { Problem { next_step: None, ..problem } } else { problem });
    }
    // A mass accusation has a problem of its own while it lasts.
    if let Some((until, cause)) = state.frozen_until
        && !facts.is_mass_accused
    {
        problems.push(freeze_problem(until.saturating_since(view_context.now), cause));
    }
    let agents: Vec<_> = view.personas.iter().flat_map(|persona| agent_problems(persona, facts, setup)).collect();
    problems.extend_from_slice(&agents);
    problems.extend(view.holds.iter().map(hold_problem));

    let agents_advice = slowness::prepend_load_advice(outside_problems, absent_agents_advice(&agents));
    let contexts = view.subjects.iter().map(|subject| {
        let assessment = subject.assessment();
        SubjectContext {
            view,
            subject,
            assessment,
            setup,
            span: outage_span(&subject.name),
            now: view_context.now,
            now_ms,
        }
    });
    let has_quorum = view.vendors_live >= view.threshold;
    if has_quorum {
        problems.extend(too_few_votes_problem(view, agents_advice));
    } else {
        problems.push(no_quorum_problem(view, agents_advice));
    }
    // The loss of the quorum covers every subject whose health is unknown, and an agent is listed for its vote.
    let is_listed = |context: &SubjectContext<'_>| {
        has_quorum || (context.assessment.has_fault() && context.subject.kind != KindName::Agent)
    };

    let listed = [&problems, outside_problems].concat();
    problems.extend(contexts.filter(is_listed).filter_map(|context| {
        let SubjectContext { subject, span, .. } = context;
        let prospect = match facts.subject(&subject.name) {
            Some(facts) => RepairProspect::from_facts(context, facts),
            None => RepairProspect::from_view(view, subject, setup),
        };
        let problem = situation_problem(SubjectSituation {
            view,
            subject,
            prospect: &prospect,
            problems: &listed,
            setup,
            span,
            page: None,
            now_ms,
        })?;
        Some(if has_quorum { problem } else { problem.with_normal_at_start(true) })
    }));
    problems
}

/// The warning that only crashes are repaired for the time that is `left`. `cause` is the protocol core's word for the
/// reason of that freeze.
fn freeze_problem(left: Duration, cause: &str) -> Problem {
    let (why, next_step) = match cause {
        "mass_accusation" => ("most subjects are reported down at once", Some(CHECK_HOST)),
        _ => ("the warden has just started or resumed", None),
    };
    let text = format!("only crashes are repaired for the next {}: {why}", human_duration(left));
    Problem::new(Cause::Freeze, Severity::Warning, text, next_step.unwrap_or("Wait."))
        .with_normal_at_start(next_step.is_none())
}

/// Names the agents that cannot vote, and gives their next steps.
fn absent_agents_advice(agent_problems: &[Problem]) -> String {
    let mut steps = BTreeMap::new();
    for (name, step) in
        agent_problems.iter().filter_map(|problem| problem.key.as_deref().zip(problem.next_step.as_deref()))
    {
        steps.entry(name).or_insert(step);
    }
    if steps.is_empty() {
        return "Bring back each agent that cannot vote. See `zeta-bft quorum`.".to_owned();
    }

    let names = Vec::from_iter(steps.keys().copied()).join(", ");
    let has_more = steps.len() > MAX_AGENT_STEPS;
    let rest = has_more.then_some("`zeta-bft status` has the step for each agent.");
    let shown = Vec::from_iter(steps.into_values().take(MAX_AGENT_STEPS).chain(rest)).join(" ");
    format!("Bring back each agent that cannot vote ({names}). {shown}")
}

/// The problem that too few vendors can vote. It names the subjects, other than agents, whose health is unknown, or
/// will be once the last verdicts expire.
fn no_quorum_problem(view: &QuorumView, next_step: String) -> Problem {
    let vendors = view.personas.iter().map(|persona| &persona.vendor).collect::<BTreeSet<_>>().len();
    let live = view.vendors_live;
    let threshold = view.threshold;
    let mut text =
        format!("no quorum: {live} of {vendors} vendors can vote, {threshold} must agree; nothing is repaired");

    let is_unseen = |subject: &&SubjectView| {
        subject.kind != KindName::Agent && matches!(subject.assessment().health, Health::Ok | Health::Unknown)
    };
    let unseen: Vec<_> = view.subjects.iter().filter(is_unseen).map(|subject| subject.name.as_str()).collect();
    if !unseen.is_empty() {
        text += &format!(". The health of {} is unknown", unseen.join(", "));
    }
    Problem::new(Cause::NoQuorum, Severity::Error, text, next_step).with_normal_at_start(true)
}

/// The warning about the subjects whose repair lacks votes, which a negative `margin` shows. `None` if there are none.
fn too_few_votes_problem(view: &QuorumView, next_step: String) -> Option<Problem> {
    let names: Vec<_> =
        view.subjects.iter().filter(|subject| subject.margin < 0).map(|subject| subject.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }

    let text = format!("{} cannot be repaired now: {}", names.join(", "), votes_missing(view.margin));
    Some(Problem::new(Cause::TooFewVotes, Severity::Warning, text, next_step).with_normal_at_start(true))
}

/// One problem for each reason why the persona's agent cannot vote.
fn agent_problems(persona: &PersonaView, facts: &WardenFacts, setup: &LocalSetup) -> Vec<Problem> {
    let name = &persona.persona;
    let mut problems = Vec::new();
    let problem = |text: String, next_step: String| Problem {
        key: Some(name.clone()),
        ..Problem::new(Cause::Agent, Severity::Warning, text, next_step)
    };
    if setup.lacks_persona(name) {
        let text =
            format!("{name} is an absent voter: it is in the roster but not configured. The quorum is unchanged");
        let next_step = format!(
            "To bring it back, {}. To remove it from the roster, run `zeta-bft apply --operator-key FILE`.",
            current_platform().add_persona_advice(name)
        );
        return vec![Problem { attention: Some(Attention::Needed), ..problem(text, next_step) }];
    }

    if persona.quarantined {
        problems.push(problem(
            format!("{name} has no vote: its agent signed two conflicting statements"),
            format!("Investigate with `zeta-bft explain {name}/agent`, then run `zeta-bft readmit {name}`."),
        ));
    }
    if persona.policy_matches == Some(false) {
        problems.push(problem(
            format!("{name} has no vote: its agent and the warden loaded different rosters or configurations"),
            "Run `zeta-bft apply`.".to_owned(),
        ));
    }
    problems.iter_mut().for_each(|problem| problem.attention = Some(Attention::Needed));

    if persona.live || persona.quarantined {
        return problems;
    }

    let silence = match (&persona.session, persona.heartbeat_age_ms) {
        (None, _) => format!("{name} has no session: its agent is not connected"),
        (Some(_), None) => format!("{name}: no heartbeat from its agent yet"),
        (Some(_), Some(ms)) => {
            format!("{name}: no heartbeat from its agent for {}", human_duration(Duration::from_millis(ms)))
        }
    };
    let was_never_heard = persona.heartbeat_age_ms.is_none();
    let agent = format!("{name}/agent");
    let next_step = match facts.subject(&agent) {
        Some(unit) if unit.health == (facts::SubjectHealth::Stopped { is_own_stop: true }) => {
            advice::stopped_agent_advice(name, setup)
        }
        Some(unit) if unit.failing_agent_restarts().is_some() => advice::restarting_agent_advice(&agent, setup),
        _ => advice::silent_agent_advice(name, setup),
    };
    problems.push(problem(silence, next_step).with_normal_at_start(was_never_heard));
    problems
}

fn hold_problem(hold: &HoldView) -> Problem {
    let what = hold.subject.as_deref().unwrap_or("everything");
    let until = hold.until.as_deref().unwrap_or("released");
    let text = format!("{what} is held by {} until {until}: {}", wording::holder_name(hold), hold.reason);
    let next_step = format!("When the work is done, run {}.", advice::release_command(hold));
    Problem {
        subject: hold.subject.clone(),
        until_ms: hold.until.as_deref().and_then(parse_unix_ms),
        ..Problem::new(Cause::Hold, Severity::Warning, text, next_step)
    }
}

/// The problem of one subject's health or repair, as far as the view shows it.
pub fn subject_problem(view: &QuorumView, subject: &SubjectView, setup: &LocalSetup) -> Option<Problem> {
    let prospect = &RepairProspect::from_view(view, subject, setup);
    situation_problem(SubjectSituation {
        view,
        subject,
        prospect,
        problems: &[],
        setup,
        span: None,
        page: None,
        now_ms: 0,
    })
}

/// Decides the response to a subject's situation, and returns it as a problem. `None` if there is nothing to list.
fn situation_problem(situation: SubjectSituation<'_>) -> Option<Problem> {
    let SubjectSituation { subject, prospect, .. } = situation;
    let response = decide_response(situation, None);
    let (kind, severity) = response.listing?;
    let resume_at = subject.resume_at.as_deref().filter(|_| kind == Cause::Blocked);

    Some(Problem {
        until_ms: resume_at.and_then(parse_unix_ms),
        repair: response.repair,
        attention: response.attention,
        next_step: response.next_step.text(),
        is_explained_by_warden: prospect.explanation.is_some() && kind.is_health() && kind != Cause::NoGoodTick,
        is_normal_at_start: kind == Cause::Unknown && wording::is_repair_idle(subject),
        prospect: Some(prospect.clone()),
        ..Problem::new(kind, severity, response.summary, "").with_subject(&subject.name)
    })
}

/// The warning that a subject has used up its repair budget. `None` in observe mode. Also `None` if the subject is
/// held, because the subject's own problem entry already says why repairs are paused.
pub(crate) fn budget_problem(view: &QuorumView, subject: &SubjectView, spent: BudgetSpent) -> Option<Problem> {
    if view.mode == Mode::Observe || subject.held_by.is_some() {
        return None;
    }
    let name = &subject.name;
    let next_step = match spent {
        BudgetSpent::Subject { .. } => format!(
            "`zeta-bft history {name}` shows what used it up. It refills over time. To allow one more repair now, \
             run `zeta-bft release {name}`."
        ),
        _ => advice::RESET_DAILY_LIMITS.to_owned(),
    };
    let text = format!("the next fault of {name} will page, and may not be repaired: {spent}");
    Some(Problem::new(Cause::Budget, Severity::Warning, text, next_step).with_subject(name))
}
