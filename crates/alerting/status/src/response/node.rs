//! Decides what a page is about: a subject's outage, or a problem with its own text, attention and next step.
//!
//! A listed problem has those already. The others show only in the protocol core's facts, and get theirs here.

use crate::advice;
use crate::overview::NodeOverview;
use crate::problems::{Problem, Severity, fleet};
use std::time::Duration;
use zeta_bft_alerter::DuePage;
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::warden::facts::WardenFacts;
use zeta_bft_settings::duration::human_duration;

/// What a page is about, which decides how its text is written.
pub(crate) enum PageConcern {
    Problem(Problem),
    /// The problem that lists a subject's state. Its page is decided again at delivery, by
    /// [`decide_response`](super::decide_response).
    Subject(Problem),
}

/// Finds or builds the problem that `page` is about.
pub(crate) fn find_page_concern(
    page: &DuePage,
    cause: Cause,
    overview: &NodeOverview,
    facts: &WardenFacts,
    now_ms: u64,
) -> PageConcern {
    use Cause::{
        Dissent, Equivocation, FleetProcess, Journal, JournalWaits, MassAccusation, NoQuorum, NoVote, Other,
        StillStopped,
    };

    let is_paged = |problem: &&Problem| problem.to_listed_problem().is_some_and(|listed| listed.topic == page.topic);
    if let Some(listed) = overview.problems.iter().find(is_paged) {
        return PageConcern::Problem(if cause == Journal { with_short_next_step(listed) } else { listed.clone() });
    }

    let name = page.topic.subject_or_node();
    let is_of_node = page.topic.subject.is_none();
    let lasted = Duration::from_millis(now_ms.saturating_sub(page.span.since_ms));

    PageConcern::Problem(match cause {
        JournalWaits => {
            let text = facts.journal_fault.as_ref().map(ToString::to_string).unwrap_or_default();
            error_problem(text, "Look for disk errors in `journalctl -k`.")
        }
        MassAccusation => error_problem("most subjects are reported down at once", advice::CHECK_HOST),
        NoQuorum if is_of_node => error_problem("no quorum: nothing is repaired", "See `zeta-bft quorum`."),
        // Every other page of this cause is listed.
        Other => error_problem(
            "the service manager reports no unit state, so nothing is repaired",
            "See `journalctl -u zeta-bft-warden` and `systemctl status dbus`.",
        ),

        NoVote => missing_vote_problem(name, lasted, overview),
        Equivocation => agent_problem(name, overview),
        Dissent => dissent_problem(name, facts),
        StillStopped => Problem {
            text: format!("{name} stays stopped, although its unit is enabled and it has no hold"),
            ..subject_problem(overview, name)
        },

        FleetProcess => error_problem(fleet::SILENT_PROCESS, "Check zeta-bft-fleet.service."),
        _ if page.topic.outage_subject().is_some() => return PageConcern::Subject(subject_problem(overview, name)),
        _ => fleet_alert_problem(cause, facts).unwrap_or_else(|| unlisted_problem(cause)),
    })
}

fn error_problem(text: impl Into<String>, next_step: &str) -> Problem {
    Problem::new(Cause::Other, Severity::Error, text, next_step)
}

/// The fallback for a page whose problem is missing from the list. That should not happen, because the alerter raises
/// such a cause only from the list.
fn unlisted_problem(cause: Cause) -> Problem {
    error_problem(format!("a problem with the cause {cause} has paged, and is not listed"), "See `zeta-bft status`.")
}

/// The problem that lists the subject's health and repair. Without a quorum, only a subject that is down is listed.
fn subject_problem(overview: &NodeOverview, name: &str) -> Problem {
    if let Some(problem) = overview.health_or_repair_problem(name) {
        return problem.clone();
    }

    let no_quorum = overview.problems.iter().find(|problem| problem.cause == Cause::NoQuorum);
    let next_step = no_quorum.and_then(|problem| problem.next_step.clone());
    let next_step = next_step.unwrap_or_else(|| format!("See `zeta-bft explain {name}`."));
    Problem::new(Cause::Unknown, Severity::Warning, format!("{name} is not shown to work"), next_step)
        .with_subject(name)
}

/// Replaces the journal's recovery steps, which are too long for a page, with a pointer to `status`.
fn with_short_next_step(journal: &Problem) -> Problem {
    Problem { next_step: Some("Follow the recovery steps in `zeta-bft status`.".to_owned()), ..journal.clone() }
}

/// The problem that lists an agent's vote, or else its unit.
fn agent_problem(name: &str, overview: &NodeOverview) -> Problem {
    let is_of_vote =
        |problem: &&Problem| problem.cause == Cause::Agent && problem.key.as_deref() == Some(persona_name(name));
    overview.problems.iter().find(is_of_vote).cloned().unwrap_or_else(|| subject_problem(overview, name))
}

/// The problem of an agent that has had no vote for the time `lasted`. It names the subjects that now lack votes.
fn missing_vote_problem(agent: &str, lasted: Duration, overview: &NodeOverview) -> Problem {
    let lacking_votes =
        overview.view.subjects.iter().filter(|subject| subject.margin < 0 && subject.kind != KindName::Agent);
    let effect = match &Vec::from_iter(lacking_votes.map(|subject| subject.name.as_str()))[..] {
        [] => "which can block repairs".to_owned(),
        names => format!("so {} cannot be repaired", names.join(", ")),
    };

    let text = format!(
        "the agent of {} has been unable to vote for {}, {effect}",
        persona_name(agent),
        human_duration(lasted)
    );
    Problem { text, attention: Some(Attention::Needed), ..agent_problem(agent, overview) }
}

/// The warning that `agent` reports a fault in subjects that the other agents see up.
fn dissent_problem(agent: &str, facts: &WardenFacts) -> Problem {
    let persona = persona_name(agent);
    let accusations = facts.dissents.iter().filter(|(accuser, _)| accuser.as_str() == persona);
    let subjects: Vec<_> = accusations.map(|(_, subject)| subject.as_str()).collect();

    let text =
        format!("the agent of {persona} reports a fault in {}, which the other agents see up", subjects.join(", "));
    let next_step = format!(
        "Compare the reports in `zeta-bft explain {}`, and check that agent with `zeta-bft doctor`.",
        subjects.first().unwrap_or(&agent)
    );
    Problem::new(Cause::Agent, Severity::Warning, text, next_step)
}

fn persona_name(agent: &str) -> &str {
    agent.strip_suffix("/agent").unwrap_or(agent)
}

/// The problem for the fleet's alert with this cause. It has no next step, because the fleet process writes its advice
/// into the text.
fn fleet_alert_problem(cause: Cause, facts: &WardenFacts) -> Option<Problem> {
    let alert = facts.fleet.as_ref()?.alerts.iter().find(|alert| Cause::from(alert.cause) == cause)?;
    Some(Problem { next_step: None, ..error_problem(&alert.text, "") })
}
