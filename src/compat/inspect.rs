//! Keeps the public API `zeta_bft::inspect` of earlier releases working.

pub use zeta_bft_status::{Status, rfc3339_ms, rfc3339_s, verdict_view, votes_missing, without_ages};
pub mod receipts {
    pub use zeta_bft_status::receipts::Receipts;
}

use crate::protocol::roster::Roster;
use crate::protocol::types::{SubjectName, Timestamp};
use crate::protocol::view::{SubjectStatus, WardenView};
use zeta_bft_core::compat::policy::{Policy, current_policy};
use zeta_bft_core::wire::v1::{ActionView, QuorumView, SubjectView};
use zeta_bft_status as current;

/// The inputs for building a status view, apart from the warden's state.
#[derive(Clone, Copy, Debug)]
pub struct Background<'a> {
    pub roster: &'a Roster,
    pub policy: &'a Policy,
    pub isolation: bool,
    pub disk_trouble: bool,
    pub now: Timestamp,
}

impl Background<'_> {
    fn with_current<T>(self, call: impl FnOnce(current::Background<'_>) -> T) -> T {
        let Self { roster, policy, isolation, disk_trouble, now } = self;
        call(current::Background { roster, policy: &current_policy(policy), isolation, disk_trouble, now })
    }
}

pub fn quorum(
    view: &WardenView,
    background: Background<'_>,
    subject: Option<&SubjectName>,
    last_action: impl Fn(&SubjectName) -> Option<ActionView>,
) -> QuorumView {
    background.with_current(|background| current::quorum(view, background, subject, last_action))
}

pub fn subject_view(
    status: &SubjectStatus,
    background: Background<'_>,
    last_action: Option<ActionView>,
) -> SubjectView {
    background.with_current(|background| current::subject_view(status, background, last_action))
}

pub fn summary(status: &SubjectStatus, background: Background<'_>) -> String {
    background.with_current(|background| current::summary(status, background))
}
