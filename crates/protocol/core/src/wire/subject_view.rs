//! Helper methods on the generated views of a subject and of the quorum.

use super::v1::{QuorumView, SubjectView};
use super::{Known, OpenEnum};
use crate::protocol::evidence::Reason;
use crate::protocol::health::{Health, HealthAssessment};
use crate::protocol::policy::KindName;
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;

impl SubjectView {
    /// The health that the view's author has decided.
    pub fn assessment(&self) -> HealthAssessment {
        HealthAssessment {
            health: self.health.as_ref().and_then(OpenEnum::known).unwrap_or_default(),
            reason: self.health_reason.as_ref().and_then(OpenEnum::known),
            vendors: self.health_vendors as usize,
            first_tick: self.first_tick.as_ref().and_then(OpenEnum::known),
        }
    }

    #[must_use]
    pub fn with_assessment(self, assessment: HealthAssessment) -> Self {
        Self {
            health: Some(Known(assessment.health)),
            health_reason: assessment.reason.map(Known),
            health_vendors: u32::try_from(assessment.vendors).unwrap_or(u32::MAX),
            first_tick: assessment.first_tick.map(Known),
            ..self
        }
    }

    /// The reason for the subject's state. `None` if the warden gave none, or one that this version does not know.
    pub fn state_reason(&self) -> Option<StateReason> {
        self.reason.as_deref().and_then(StateReason::from_word)
    }

    /// Whether agents check the subject with probes, and not with pings.
    pub fn is_probed(&self) -> bool {
        matches!(self.kind, Known(KindName::K3s | KindName::Unit))
    }

    /// Whether repairs are paused because the ladder or the budget is spent.
    pub fn is_out_of_repairs(&self) -> bool {
        matches!(self.held_by, Some(Known(HeldBy::Ladder | HeldBy::Budget)))
    }
}

impl HealthAssessment {
    /// Whether the subject is a service whose probe fails. Its unit is then active, even if it has no main process.
    pub fn is_from_probe(self, subject: &SubjectView) -> bool {
        use Reason::{CannotSee, HostInDoubt, ProbeFailed, WantsHuman};
        subject.kind == KindName::Unit
            && matches!(self.reason, Some(ProbeFailed | WantsHuman | CannotSee | HostInDoubt))
    }

    /// Whether the subject is down, and has no process.
    pub fn has_exited(self, subject: &SubjectView) -> bool {
        matches!(self.health, Health::Failing | Health::Blocked)
            && subject.pid.is_none()
            && self.reason != Some(Reason::NotFound)
            && !self.is_from_probe(subject)
    }
}

impl QuorumView {
    /// How many more vendors can stop voting before some persona, k3s or service can no longer be repaired. Unlike
    /// `margin`, this leaves out the agents, on which their own vendor may not vote.
    pub fn spare_votes(&self) -> i32 {
        let non_agents = self.subjects.iter().filter(|subject| subject.kind != KindName::Agent);
        non_agents.map(|subject| subject.margin).min().unwrap_or(self.margin)
    }
}
