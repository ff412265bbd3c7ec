//! Shows a missing agent as one problem in text. JSON lists its vote, its unit and the repairs that it blocks apart.

use zeta_bft_net::v1::{PersonaView, QuorumView};
use zeta_bft_status::problems::{self, Kind, Problem};

/// Merges the problems that one missing agent causes. What is known of its unit says more than its silence, and so
/// gives the text and the next step.
pub(in crate::commands) fn missing_agents(listed: &[Problem], view: &QuorumView) -> Vec<Problem> {
    // A quarantine or a wrong configuration needs a step of its own, even once the agent runs again.
    let is_only_missing =
        |agent: &&PersonaView| !agent.live && !agent.quarantined && agent.policy_matches != Some(false);
    let is_sole_cause = listed.iter().filter(|problem| problem.kind == Kind::Agent).count() == 1;

    let mut shown = listed.to_vec();
    for agent in view.personas.iter().filter(is_only_missing) {
        let name = format!("{}/agent", agent.persona);
        let is_silence = |it: &Problem| it.kind == Kind::Agent && it.key.as_ref() == Some(&agent.persona);
        let Some(silence) = take(&mut shown, is_silence) else { continue };

        let unit = take(&mut shown, |it| it.kind.is_health() && it.subject.as_ref() == Some(&name));
        let mut merged = match unit.filter(|unit| unit.kind != Kind::Unknown) {
            Some(unit) => Problem { severity: unit.severity.max(silence.severity), ..unit },
            None => silence,
        };
        if let Some(effect) = take(&mut shown, |it| is_sole_cause && it.kind == Kind::TooFewVotes) {
            merged.text = format!("{}. {}", merged.text.trim_end_matches('.'), effect.text);
        }
        shown.push(merged);
    }

    problems::sort(&mut shown);
    shown
}

fn take(problems: &mut Vec<Problem>, is_wanted: impl Fn(&Problem) -> bool) -> Option<Problem> {
    let at = problems.iter().position(is_wanted)?;
    Some(problems.remove(at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_status::problems::Severity;

    /// The texts and next steps that are shown while otto's agent is missing, and its unit's problem is of this kind.
    fn shown(unit: Kind, quarantined: bool) -> Vec<(String, String)> {
        let problem = |kind, text: &str| Problem::new(kind, Severity::Warning, text, format!("fix {text}"));
        let listed = [
            Problem { key: Some("otto".into()), ..problem(Kind::Agent, "vote") },
            problem(unit, "unit").about("otto/agent"),
            problem(Kind::TooFewVotes, "repairs"),
        ];
        let otto = PersonaView { persona: "otto".into(), quarantined, ..PersonaView::default() };
        let view = QuorumView { personas: vec![otto], ..QuorumView::default() };

        missing_agents(&listed, &view).into_iter().map(|it| (it.text, it.next_step.unwrap())).collect()
    }

    #[test]
    fn a_missing_agent_is_one_problem_with_one_next_step() {
        for unit in [Kind::Stopped, Kind::Failing] {
            assert_eq!(shown(unit, false), [("unit. repairs".into(), "fix unit".into())]);
        }
        assert_eq!(shown(Kind::Unknown, false), [("vote. repairs".into(), "fix vote".into())]);
    }

    #[test]
    fn a_stop_does_not_hide_a_quarantine() {
        assert_eq!(shown(Kind::Stopped, true).len(), 3);
    }
}
