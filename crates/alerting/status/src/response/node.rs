//! Decides what a page is about: a subject's outage, or a problem with its own text, attention and next step.

use crate::overview::NodeOverview;
use crate::problems::{Problem, Severity};
use std::time::Duration;
use zeta_bft_alerter::DuePage;
use zeta_bft_causes::{Attention, Cause};
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_settings::duration::human_duration;

/// What a page is about, which decides how its text is written.
pub(crate) enum PageConcern {
    Problem(Problem),
    /// The problem that lists a subject's state. Its page is decided again at delivery, by
    /// [`decide_response`](super::decide_response).
    Subject(Problem),
}

/// The problem that `page` is about, in the list from which the alerter raised it.
pub(crate) fn page_concern(page: &DuePage, overview: &NodeOverview, now_ms: u64) -> PageConcern {
    let name = page.topic.subject_or_node();
    let lasted = Duration::from_millis(now_ms.saturating_sub(page.span.since_ms));
    let listed = page.problem_index.map(|index| overview.problems[index].clone());

    PageConcern::Problem(match (listed, page.topic.cause) {
        // The recovery steps are too long for a page.
        (Some(journal), Cause::Journal) => {
            Problem { next_step: Some("Follow the recovery steps in `zeta-bft status`.".to_owned()), ..journal }
        }
        (Some(stop), Cause::StillStopped) => {
            Problem { text: format!("{name} stays stopped, although its unit is enabled and it has no hold"), ..stop }
        }
        (Some(problem), _) => problem,
        (None, Cause::NoVote) => missing_vote_problem(name, lasted, overview),
        (None, Cause::Equivocation) => agent_problem(name, overview),
        (None, _) => return PageConcern::Subject(subject_problem(overview, name)),
    })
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

fn persona_name(agent: &str) -> &str {
    agent.strip_suffix("/agent").unwrap_or(agent)
}
