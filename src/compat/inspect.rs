//! Keeps the public API `zeta_bft::inspect` of earlier releases working.

pub use zeta_bft_host::dates::{rfc3339_ms, rfc3339_s};
pub use zeta_bft_status::{OverallStatus as Status, votes_missing};
pub mod receipts {
    pub use zeta_bft_status::receipts::Receipts;
}

use crate::protocol::evidence::Attestation;
use crate::protocol::roster::Roster;
use crate::protocol::types::{PersonaId, SubjectName, Timestamp};
use crate::protocol::view::{SubjectStatus, WardenView};
use crate::wire::v1::{ActionView, QuorumView, SubjectView, VerdictView};
use zeta_bft_core::compat::policy::{Policy, current_policy};
use zeta_bft_core::compat::wire::recode;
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
    fn with_current<T>(self, call: impl FnOnce(current::ViewContext<'_>) -> T) -> T {
        let Self { roster, policy, isolation, disk_trouble, now } = self;
        call(current::ViewContext {
            roster,
            policy: &current_policy(policy),
            is_isolated: isolation,
            has_disk_trouble: disk_trouble,
            now,
        })
    }
}

pub fn quorum(
    view: &WardenView,
    background: Background<'_>,
    subject: Option<&SubjectName>,
    last_action: impl Fn(&SubjectName) -> Option<ActionView>,
) -> QuorumView {
    let last_action = |subject: &SubjectName| last_action(subject).as_ref().map(recode);
    recode(&background.with_current(|background| current::quorum_view(view, background, subject, last_action)))
}

pub fn subject_view(
    status: &SubjectStatus,
    background: Background<'_>,
    last_action: Option<ActionView>,
) -> SubjectView {
    let last_action = last_action.as_ref().map(recode);
    recode(&background.with_current(|background| current::subject_view(status, background, last_action)))
}

pub fn verdict_view(persona: &PersonaId, vendor: &str, said: &Attestation, now: Timestamp) -> VerdictView {
    recode(&current::verdict_view(persona, vendor, said, now))
}

pub fn without_ages(view: &QuorumView) -> QuorumView {
    recode(&current::without_ages(&recode(view)))
}

pub fn summary(status: &SubjectStatus, background: Background<'_>) -> String {
    background.with_current(|background| current::subject_summary(status, background))
}
