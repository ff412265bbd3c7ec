//! Shows a missing agent as one problem in text. JSON has separate problems for its vote, its unit and the repairs that
//! it blocks.

use zeta_bft_causes::Cause;
use zeta_bft_net::v1::{PersonaView, QuorumView};
use zeta_bft_status::problems::{self, Problem};

/// Merges the problems that each missing agent causes. If the state of the agent's unit is known, that problem supplies
/// the text and the next step, because it is more specific than the missing vote.
pub(in crate::commands) fn merge_missing_agents(listed: &[Problem], view: &QuorumView) -> Vec<Problem> {
    // A quarantine or a wrong configuration needs a step of its own, even once the agent runs again.
    let is_only_missing =
        |agent: &&PersonaView| !agent.live && !agent.quarantined && agent.policy_matches != Some(false);
    let is_sole_cause = listed.iter().filter(|problem| problem.cause == Cause::Agent).count() == 1;

    let mut shown = listed.to_vec();
    for agent in view.personas.iter().filter(is_only_missing) {
        let name = format!("{}/agent", agent.persona);
        let is_missing_vote =
            |problem: &Problem| problem.cause == Cause::Agent && problem.key.as_ref() == Some(&agent.persona);
        let Some(missing_vote) = take_first(&mut shown, is_missing_vote) else { continue };

        let unit_problem =
            take_first(&mut shown, |problem| problem.cause.is_health() && problem.subject.as_ref() == Some(&name));
        let mut merged = match unit_problem {
            Some(problem) if problem.cause != Cause::Unknown => {
                Problem { severity: problem.severity.max(missing_vote.severity), ..problem }
            }
            _ => missing_vote,
        };
        if let Some(effect) = take_first(&mut shown, |problem| is_sole_cause && problem.cause == Cause::TooFewVotes) {
            merged.text = format!("{}. {}", merged.text.trim_end_matches('.'), effect.text);
        }
        shown.push(merged);
    }

    problems::sort_by_importance(&mut shown);
    shown
}

fn take_first(problems: &mut Vec<Problem>, is_wanted: impl Fn(&Problem) -> bool) -> Option<Problem> {
    let at = problems.iter().position(is_wanted)?;
    Some(problems.remove(at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_status::problems::Severity;

    /// The texts and next steps that are shown while otto's agent is missing, and its unit's problem is of this kind.
    fn shown(unit: Cause, quarantined: bool) -> Vec<(String, String)> {
        let problem = |kind, text: &str| Problem::new(kind, Severity::Warning, text, format!("fix {text}"));
        let listed = [
            Problem { key: Some("otto".into()), ..problem(Cause::Agent, "vote") },
            problem(unit, "unit").with_subject("otto/agent"),
            problem(Cause::TooFewVotes, "repairs"),
        ];
        let otto = PersonaView { persona: "otto".into(), quarantined, ..PersonaView::default() };
        let view = QuorumView { personas: vec![otto], ..QuorumView::default() };

        merge_missing_agents(&listed, &view).into_iter().map(|it| (it.text, it.next_step.unwrap())).collect()
    }

    #[test]
    fn a_missing_agent_is_one_problem_with_one_next_step() {
        for unit in [Cause::Stopped, Cause::Failing] {
            assert_eq!(shown(unit, false), [("unit. repairs".into(), "fix unit".into())]);
        }
        assert_eq!(shown(Cause::Unknown, false), [("vote. repairs".into(), "fix vote".into())]);
    }

    #[test]
    fn a_stop_does_not_hide_a_quarantine() {
        assert_eq!(shown(Cause::Stopped, true).len(), 3);
    }
}
