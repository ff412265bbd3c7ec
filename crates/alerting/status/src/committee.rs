//! Lists the problems that the protocol core knows about: journal, quorum, agents, subjects, budgets and holds.

use crate::advice::CHECK_HOST;
use crate::attention::Attention;
use crate::health;
use crate::problems::{Kind, Problem, Severity, slowness};
use crate::prospect::{Prospect, Scene};
use crate::response::{Situation, respond};
use crate::site::Site;
use crate::span::Span;
use crate::wording::{self, votes_missing};
use crate::{Background, advice};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::kernel::ledger::BudgetSpent;
use zeta_bft_core::protocol::policy::{KindName, Mode};
use zeta_bft_core::protocol::view::WardenView;
use zeta_bft_core::protocol::warden::facts::{self, Facts};
use zeta_bft_core::wire::v1::{HoldView, PersonaView, QuorumView, SubjectView};
use zeta_bft_settings::duration::span;
use zeta_bft_settings::platform::platform;

const RESTORE_JOURNAL: &str = "restore the journal from a backup and restart the warden. Without a backup: stop the committee, move \
    the journal, roster and warden key away, and run `zeta-bft init` or `up`. That resets budgets and quarantines";

/// A page has room for the next steps of this many agents.
const MAX_AGENT_STEPS: usize = 2;

/// What the warden knows besides its view.
#[derive(Clone, Copy)]
pub(crate) struct Knowledge<'a> {
    pub(crate) facts: &'a Facts,
    pub(crate) site: &'a Site,
    /// The problems that were found outside the protocol core.
    pub(crate) others: &'a [Problem],
    /// The span of a subject's outage.
    pub(crate) span_of: &'a dyn Fn(&str) -> Option<Span>,
    pub(crate) now_ms: u64,
}

/// Lists the problems that show in the warden's protocol state. `view`, `state` and the facts must be of the same moment.
pub(crate) fn problems(
    view: &QuorumView,
    state: &WardenView,
    background: Background<'_>,
    known: Knowledge<'_>,
) -> Vec<Problem> {
    let Knowledge { facts, site, others, span_of, now_ms } = known;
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

    let bring_back = slowness::first_if_slow(others, bring_back_agents(&agents));
    let scenes = view.subjects.iter().map(|subject| {
        let found = health::assess(view, subject);
        Scene { view, subject, found, site, span: span_of(&subject.name), now: background.now, now_ms }
    });
    if view.vendors_live < view.threshold {
        let down: Vec<_> = scenes.filter_map(|scene| down_without_quorum(scene, facts, &bring_back)).collect();
        problems.push(no_quorum(view, &down, bring_back));
        problems.extend(down);
        return problems;
    }
    problems.extend(too_few_votes(view, bring_back));

    let listed = [&problems, others].concat();
    problems.extend(scenes.filter_map(|scene| {
        let Scene { subject, span, .. } = scene;
        let prospect = match facts.subject(&subject.name) {
            Some(facts) => Prospect::of(scene, facts),
            None => Prospect::of_view(view, subject, site),
        };
        of_situation(Situation {
            view,
            subject,
            prospect: &prospect,
            problems: &listed,
            site,
            span,
            page: None,
            now_ms,
        })
    }));
    problems
}

fn freeze(left: Duration, cause: &str) -> Problem {
    let (why, next_step) = match cause {
        "mass_accusation" => ("most subjects are reported down at once", Some(CHECK_HOST)),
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

    let prospect = Prospect::of(scene, facts);
    let text = format!("{name}: failing: {}", prospect.explanation.as_ref().map_or(state, |it| &it.text));
    Some(Problem {
        repair: prospect.repair.clone(),
        is_explained: prospect.explanation.is_some(),
        prospect: Some(prospect),
        ..Problem::new(Kind::Failing, Severity::Error, text, next_step).about(name).normal_at_start(true)
    })
}

fn too_few_votes(view: &QuorumView, next_step: String) -> Option<Problem> {
    let names: Vec<_> = view.subjects.iter().filter(|s| s.margin < 0).map(|s| s.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        let text = format!("{} cannot be repaired now: {}", names.join(", "), votes_missing(view.margin));
        Problem::new(Kind::TooFewVotes, Severity::Warning, text, next_step).normal_at_start(true)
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
    let agent = format!("{name}/agent");
    let next_step = match facts.subject(&agent) {
        Some(unit) if unit.health == (facts::Health::Stopped { is_own_stop: true }) => {
            advice::for_stopped_agent(name, site)
        }
        Some(unit) if unit.failing_agent_restarts().is_some() => advice::for_restarting_agent(&agent, site),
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
    let prospect = &Prospect::of_view(view, subject, site);
    of_situation(Situation { view, subject, prospect, problems: &[], site, span: None, page: None, now_ms: 0 })
}

fn of_situation(situation: Situation<'_>) -> Option<Problem> {
    let Situation { subject, prospect, .. } = situation;
    let response = respond(situation, None);
    let (kind, severity) = response.listing?;

    Some(Problem {
        repair: response.repair,
        attention: response.attention,
        next_step: response.next_step.text(),
        is_explained: prospect.explanation.is_some() && kind.is_health() && kind != Kind::NoGoodTick,
        is_normal_at_start: kind == Kind::Unknown && wording::is_idle(subject),
        prospect: Some(prospect.clone()),
        ..Problem::new(kind, severity, response.summary, "").about(&subject.name)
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
