//! Helper methods on the generated views of a subject and of the quorum.

use super::Known;
use super::v1::{QuorumView, SubjectView};
use crate::protocol::policy::KindName;
use crate::protocol::view::HeldBy;
use crate::protocol::why::StateReason;

impl SubjectView {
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

impl QuorumView {
    /// How many more vendors can stop voting before some persona, k3s or service can no longer be repaired. Unlike
    /// `margin`, this leaves out the agents, on which their own vendor may not vote.
    pub fn spare_votes(&self) -> i32 {
        let non_agents = self.subjects.iter().filter(|subject| subject.kind != KindName::Agent);
        non_agents.map(|subject| subject.margin).min().unwrap_or(self.margin)
    }
}
