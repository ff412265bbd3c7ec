//! Questions that several readers ask of the subjects' views.

use super::Known;
use super::v1::{QuorumView, SubjectView};
use crate::protocol::policy::KindName;
use crate::protocol::view::HeldBy;
use crate::protocol::why::Why;

impl SubjectView {
    /// The reason for its state. `None` if the warden gave none, or one that this version does not know.
    pub fn why(&self) -> Option<Why> {
        self.reason.as_deref().and_then(Why::from_word)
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
    /// The votes to spare for the repair of a persona, k3s or a service. `margin` also covers the agents, on which
    /// their own vendor may not vote.
    pub fn spare_votes(&self) -> i32 {
        let others = self.subjects.iter().filter(|subject| subject.kind != KindName::Agent);
        others.map(|subject| subject.margin).min().unwrap_or(self.margin)
    }
}
