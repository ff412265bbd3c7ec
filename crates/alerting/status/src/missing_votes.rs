//! Names the agents whose votes a repair lacks.

use crate::health::{self, Health};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::wire::v1::{PersonaView, QuorumView, SubjectView};

/// Says which agents cannot vote on `subject`, such as `otto's agent is stopped`. `None` if all can.
pub(crate) fn describe_absent_agents(view: &QuorumView, subject: &SubjectView) -> Option<String> {
    let absent = eligible_voters(view, subject).filter(|agent| !health::can_vote(agent));
    join_with_and(absent.map(|agent| format!("{}'s agent {}", agent.persona, absence_reason(view, agent))))
}

/// Says which agents can vote on `subject`, but do not report a fault.
pub(crate) fn describe_dissenting_agents(view: &QuorumView, subject: &SubjectView) -> Option<String> {
    let dissent = |agent: &PersonaView| {
        let verdict = subject.verdicts.iter().find(|verdict| verdict.persona == agent.persona);
        let words = match verdict.map(|verdict| health::reported_health(subject, verdict)) {
            Some(Health::Failing) => return None,
            Some(Health::Ok) => "reports it up",
            Some(Health::Blocked | Health::Stopped) => "reports another cause",
            Some(Health::Unknown | Health::Paused) | None => "cannot check it",
        };
        Some(format!("{}'s agent {words}", agent.persona))
    };
    join_with_and(eligible_voters(view, subject).filter(|agent| health::can_vote(agent)).filter_map(dissent))
}

/// The agents that are allowed to vote on `subject`. No agent votes on an agent of its own vendor.
fn eligible_voters<'a>(view: &'a QuorumView, subject: &'a SubjectView) -> impl Iterator<Item = &'a PersonaView> {
    view.personas
        .iter()
        .filter(|agent| subject.kind != KindName::Agent || subject.vendor.as_ref() != Some(&agent.vendor))
}

/// Says why `agent` cannot vote, in words that follow "otto's agent".
fn absence_reason(view: &QuorumView, agent: &PersonaView) -> &'static str {
    let name = format!("{}/agent", agent.persona);
    let unit = view.subjects.iter().find(|subject| subject.name == name);

    if agent.quarantined {
        "is quarantined"
    } else if agent.live {
        "has a different configuration"
    } else if let Some(unit) = unit.filter(|unit| unit.pid.is_none()) {
        if unit.reason.as_deref() == Some(Reason::Stopped.as_str()) { "is stopped" } else { "is not running" }
    } else {
        "does not report"
    }
}

fn join_with_and(parts: impl Iterator<Item = String>) -> Option<String> {
    parts.reduce(|all, next| format!("{all} and {next}"))
}
