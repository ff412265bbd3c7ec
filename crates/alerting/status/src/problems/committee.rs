//! Lists the problems that the protocol core knows about: journal, quorum, agents, subjects, budgets and holds.

use super::{Kind, Problem, Severity};
use crate::attention::Attention;
use crate::health::{self, FirstTick, Health};
use crate::response::{self, Response, Scene};
use crate::site::Site;
use crate::wording::{self, votes_missing};
use crate::{Background, advice};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::facts::{self, Facts, SubjectFacts};
use zeta_bft_core::wire::v1::{HoldView, PersonaView, QuorumView, SubjectView};
use zeta_bft_settings::duration::span;
use zeta_bft_settings::platform::platform;

const RESTORE_JOURNAL: &str = "restore the journal from a backup and restart the warden. Without a backup: stop the committee, move \
    the journal, roster and warden key away, and run `zeta-bft init` or `up`. That resets budgets and quarantines";

/// A page has room for the next steps of this many agents.
const MAX_AGENT_STEPS: usize = 2;

pub(crate) const CHECK_HOST: &str = "Check the host's load, memory, disk and network.";

/// Lists the problems that show in the warden's protocol state. `view`, `state` and `facts` must be of the same moment.
pub fn problems(
    view: &QuorumView,
    state: &WardenView,
    facts: &Facts,
    background: Background<'_>,
    site: &Site,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(damage) = &state.journal_damage {
        let text = format!("all repairs are paused because the journal is unusable: {damage}");
        let problem = Problem::new(Kind::Journal, Severity::Error, text, RESTORE_JOURNAL);
        // After a disk error, do not advise restoring the journal, which may be intact. The `damage` message already
        // says what to do.
        problems.push(if background.disk_trouble { Problem { next_step: None, ..problem } } else { problem });
    }
    if let Some((until, cause)) = state.frozen_until {
        problems.push(freeze(until.saturating_since(background.now), cause));
    }
    let agents: Vec<_> = view.personas.iter().flat_map(|persona| of_agent(persona, facts, site)).collect();
    problems.extend_from_slice(&agents);
    problems.extend(view.holds.iter().map(of_hold));

    let scene = |subject| Scene { view, subject, found: health::assess(view, subject), site, now: background.now };
    let scenes = view.subjects.iter().map(scene);
    if view.vendors_live < view.threshold {
        let next_step = bring_back_agents(&agents);
        let down: Vec<_> = scenes.filter_map(|scene| down_without_quorum(scene, facts, &next_step)).collect();
        problems.push(no_quorum(view, &down, next_step));
        problems.extend(down);
        return problems;
    }

    problems.extend(scenes.filter_map(|scene| of_scene(scene, facts.subject(&scene.subject.name))));
    problems.extend(too_few_votes(view, &agents));
    problems
}

fn freeze(left: Duration, cause: &str) -> Problem {
    let (why, next_step) = match cause {
        "mass_accusation" => ("most subjects are reported down at once", Some(CHECK_HOST)),
        "mutual_accusation" => ("two vendors report each other as broken", Some(CHECK_HOST)),
        _ => ("the warden has just started or resumed", None),
    };
    let text = format!("only crashes are repaired for the next {}: {why}", span(left));
    Problem::new(Kind::Freeze, Severity::Warning, text, next_step.unwrap_or("Wait."))
        .normal_at_start(next_step.is_none())
}

/// Names the agents that cannot vote, and gives their next steps.
fn bring_back_agents(agents: &[Problem]) -> String {
    let mut steps = BTreeMap::new();
    for (name, step) in agents.iter().filter_map(|problem| problem.key.as_deref().zip(problem.next_step.as_deref())) {
        steps.entry(name).or_insert(step);
    }
    if steps.is_empty() {
        return "Bring back each agent that cannot vote. See `zeta-bft quorum`.".to_owned();
    }

    let names = Vec::from_iter(steps.keys().copied()).join(", ");
    let rest = (steps.len() > MAX_AGENT_STEPS).then_some("`zeta-bft status` has the step for each agent.");
    let shown = Vec::from_iter(steps.into_values().take(MAX_AGENT_STEPS).chain(rest)).join(" ");
    format!("Bring back each agent that cannot vote ({names}). {shown}")
}

/// `down` are the problems of the subjects whose health is known even so.
fn no_quorum(view: &QuorumView, down: &[Problem], next_step: String) -> Problem {
    let vendors = view.personas.iter().map(|persona| &persona.vendor).collect::<BTreeSet<_>>().len();
    let live = view.vendors_live;
    let threshold = view.threshold;
    let mut text =
        format!("no quorum: {live} of {vendors} vendors can vote, {threshold} must agree; nothing is repaired");

    let is_unseen = |subject: &&SubjectView| {
        subject.kind != KindName::Agent && down.iter().all(|problem| problem.subject.as_ref() != Some(&subject.name))
    };
    let unseen: Vec<_> = view.subjects.iter().filter(is_unseen).map(|subject| subject.name.as_str()).collect();
    text.extend((!unseen.is_empty()).then(|| format!(". The health of {} is unknown", unseen.join(", "))));
    Problem::new(Kind::NoQuorum, Severity::Error, text, next_step).normal_at_start(true)
}

/// The problem of a subject that the service manager shows to be down, which takes no quorum. An agent is listed for
/// its vote instead.
fn down_without_quorum(scene: Scene<'_>, facts: &Facts, next_step: &str) -> Option<Problem> {
    let subject = scene.subject;
    let name = &subject.name;
    let facts = facts.subject(name).filter(|it| it.health == facts::Health::Down && subject.kind != KindName::Agent)?;
    let state = match facts.restarts {
        Some(restarts) if restarts.is_crash_loop => "it keeps crashing",
        _ if subject.pid.is_none() => "it is down",
        _ => return None,
    };

    let Response { explanation, repair, .. } = Response::of(scene, Some(facts));
    let text = format!("{name}: failing: {}", explanation.as_deref().unwrap_or(state));
    let problem = Problem::new(Kind::Failing, Severity::Error, text, next_step).about(name).normal_at_start(true);
    Some(Problem { repair, is_explained: explanation.is_some(), explanation, ..problem })
}

fn too_few_votes(view: &QuorumView, agents: &[Problem]) -> Option<Problem> {
    let names: Vec<_> = view.subjects.iter().filter(|s| s.margin < 0).map(|s| s.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        let text = format!("{} cannot be repaired now: {}", names.join(", "), votes_missing(view.margin));
        Problem::new(Kind::TooFewVotes, Severity::Warning, text, bring_back_agents(agents)).normal_at_start(true)
    })
}

fn of_agent(persona: &PersonaView, facts: &Facts, site: &Site) -> Vec<Problem> {
    let name = &persona.persona;
    let mut problems = Vec::new();
    let problem = |text: String, next_step: String| Problem {
        key: Some(name.clone()),
        ..Problem::new(Kind::Agent, Severity::Warning, text, next_step)
    };
    if site.lacks_persona(name) {
        let text =
            format!("{name} is an absent voter: it is in the roster but not configured. The quorum is unchanged");
        let next_step = format!(
            "To bring it back, {}. To remove it from the roster, run `zeta-bft apply --operator-key FILE`.",
            platform().add_persona(name)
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

    let silence = match (persona.live || persona.quarantined, &persona.session, persona.heartbeat_age_ms) {
        (true, ..) => return problems,
        (false, None, _) => format!("{name} has no session: its agent is not connected"),
        (false, Some(_), None) => format!("{name}: no heartbeat from its agent yet"),
        (false, Some(_), Some(ms)) => {
            format!("{name}: no heartbeat from its agent for {}", span(Duration::from_millis(ms)))
        }
    };
    let was_never_heard = persona.heartbeat_age_ms.is_none();
    let next_step = match facts.subject(&format!("{name}/agent")).map(|unit| unit.health) {
        Some(facts::Health::Stopped { is_own_stop: true }) => advice::for_stopped_agent(name, site),
        _ => advice::for_silent_agent(name, site),
    };
    problems.push(problem(silence, next_step).normal_at_start(was_never_heard));
    problems
}

fn of_hold(hold: &HoldView) -> Problem {
    let what = hold.subject.as_deref().unwrap_or("everything");
    let until = hold.until.as_deref().unwrap_or("released");
    let text = format!("{what} is held by {} until {until}: {}", wording::holder(hold), hold.reason);
    let next_step = format!("When the work is done, run {}.", advice::release_command(hold));
    Problem { subject: hold.subject.clone(), ..Problem::new(Kind::Hold, Severity::Warning, text, next_step) }
}

/// The problem of one subject's health or repair, as far as the view shows it.
pub fn of_subject(view: &QuorumView, subject: &SubjectView, site: &Site) -> Option<Problem> {
    let found = health::assess(view, subject);
    of_scene(Scene { view, subject, found, site, now: Timestamp::ZERO }, None)
}

fn of_scene(scene: Scene<'_>, facts: Option<&SubjectFacts>) -> Option<Problem> {
    let Scene { subject, found, .. } = scene;
    let Response { explanation, repair, attention, next_step } = Response::of(scene, facts);
    let is_idle = response::is_idle(subject);

    let (kind, severity) = match (found.health, found.first_tick) {
        (Health::Ok, _) if is_idle && repair.is_some() => (Kind::Repair, Severity::Notice),
        (Health::Ok, _) if is_idle => return None,
        (_, Some(FirstTick::Running)) if is_idle => (Kind::Starting, Severity::Notice),
        (Health::Ok, _) | (_, Some(FirstTick::Running)) => (Kind::Repair, Severity::Warning),
        (_, Some(FirstTick::Failed)) => (Kind::NoGoodTick, Severity::Error),
        _ if found.awaits_cli() => (Kind::NoGoodTick, Severity::Warning),
        (Health::Failing, _) => (Kind::Failing, Severity::Error),
        (Health::Blocked, _) => (Kind::Blocked, Severity::Warning),
        // The agents take it for stopped, and the warden knows that no one asked for that.
        (Health::Stopped, _) if explanation.is_some() => (Kind::Failing, Severity::Error),
        _ if found.is_declared_stopped(subject) => (Kind::Stopped, Severity::Notice),
        (Health::Stopped, _) => (Kind::Stopped, Severity::Warning),
        (Health::Unknown, _) => (Kind::Unknown, Severity::Warning),
    };

    let name = &subject.name;
    let needs_attention = found.health == Health::Ok && found.reason.is_some_and(Reason::calls_human);
    let explanation = explanation.filter(|_| kind.is_health() && kind != Kind::NoGoodTick);
    let text = match &explanation {
        Some(explanation) if kind == Kind::Unknown => format!("{name}: health unknown: {explanation}"),
        Some(explanation) => format!("{name}: {}: {explanation}", kind.as_str()),
        None if needs_attention => format!("{name}: works, but needs attention ({} vendors agree)", found.vendors),
        None => wording::headline(subject, found),
    };
    let see_findings = || format!("Run `zeta-bft explain {name}` to see what the agents have found.");

    Some(Problem {
        repair,
        attention,
        next_step: next_step.or_else(|| needs_attention.then(see_findings)),
        is_explained: explanation.is_some(),
        explanation,
        ..Problem::new(kind, severity, text, "").about(name).normal_at_start(kind == Kind::Unknown && is_idle)
    })
}

/// The warning that a subject has used up its repair budget. `None` in observe mode. Also `None` if the subject is
/// held, because the subject's own problem entry already says why repairs are paused.
pub(crate) fn of_budget(view: &QuorumView, subject: &SubjectView, spent: BudgetSpent) -> Option<Problem> {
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
    Some(Problem::new(Kind::Budget, Severity::Warning, text, next_step).about(name))
}
