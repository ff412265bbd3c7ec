//! Reads a view's agents and verdicts. A subject's health is decided in the protocol core, and is part of its view.

pub use zeta_bft_core::protocol::health::{FirstTick, Health, HealthAssessment};

use zeta_bft_core::protocol::evidence::{Reason, Verdict};
use zeta_bft_core::protocol::health::ReportedHealth;
use zeta_bft_core::protocol::meaning::VerdictMeaning;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::wire::OpenEnum;
use zeta_bft_core::wire::v1::{PersonaView, QuorumView, SubjectView, VerdictView};

/// Whether this member of the roster is missing from the warden's configuration. `view` must cover the whole node.
pub fn is_absent_voter(view: &QuorumView, persona: &str) -> bool {
    let agent = format!("{persona}/agent");
    !view.subjects.is_empty() && view.subjects.iter().all(|subject| subject.name != agent)
}

pub fn can_vote(agent: &PersonaView) -> bool {
    agent.live && !agent.quarantined && agent.policy_matches != Some(false)
}

/// The health that one agent's verdict implies. A value that only a later version knows gets a neutral default.
pub fn reported_health(subject: &SubjectView, verdict: &VerdictView) -> Health {
    let meaning = VerdictMeaning::decode(
        subject.kind.known().unwrap_or(KindName::Unit),
        verdict.verdict.known().unwrap_or(Verdict::Unknown),
        verdict.fault_class.as_ref().and_then(OpenEnum::known),
        verdict.reason.known().unwrap_or(Reason::Running),
    );
    ReportedHealth::from_meaning(meaning, subject.pid.is_some()).into()
}
