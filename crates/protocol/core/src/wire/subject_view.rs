//! Questions that several readers ask of a subject's view.

use super::Known;
use super::v1::SubjectView;
use crate::protocol::policy::KindName;
use crate::protocol::view::HeldBy;

impl SubjectView {
    /// Whether agents check the subject with probes, and not with pings.
    pub fn is_probed(&self) -> bool {
        matches!(self.kind, Known(KindName::K3s | KindName::Unit))
    }

    /// Whether repairs are paused because the ladder or the budget is spent.
    pub fn is_out_of_repairs(&self) -> bool {
        matches!(self.held_by, Some(Known(HeldBy::Ladder | HeldBy::Budget)))
    }
}
