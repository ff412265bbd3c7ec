//! Says whether a problem pages, and whether a person must act.

use super::{Problem, Severity};
use zeta_bft_alerter::{ListedProblem, Topic};
use zeta_bft_causes::{Attention, Cause};

impl Problem {
    /// The problem as a fact for the alerter. `None` if it does not page from the list.
    pub fn to_listed_problem(&self) -> Option<ListedProblem> {
        // The pages of these kinds were released without a reason.
        let omits_reason = matches!(
            self.cause,
            Cause::Configuration | Cause::PostsUnstaffed | Cause::FewVendors | Cause::Post | Cause::Fleet
        );
        let topic = Topic {
            cause: self.page_cause()?,
            // A warning about a k3s node is listed under k3s, but its page is about the node.
            subject: if self.cause.is_k3s_warning() { None } else { self.subject.clone() },
            reason: if omits_reason { None } else { self.key.clone() },
        };
        Some(ListedProblem {
            topic,
            subject: self.subject.clone(),
            key: self.key.clone(),
            affected_items: self.affected_items.clone(),
            is_error: self.severity == Severity::Error,
            since_ms: self.since_ms,
            is_start_known: self.is_start_known,
            is_ending: self.is_ending,
            is_due_to_hold: self.is_due_to_hold,
            is_normal_at_start: self.is_normal_at_start,
        })
    }

    /// The cause under which this problem pages from the list. `None` if it does not. An error without a page of its own
    /// pages as `Other`.
    pub fn page_cause(&self) -> Option<Cause> {
        // The alerter has a subject's health from the protocol core.
        if self.cause.is_health() {
            return None;
        }

        let own = self.cause.page_cause(self.severity == Severity::Notice).filter(|cause| *cause != Cause::Other);
        own.or((self.severity == Severity::Error).then_some(Cause::Other))
    }
}

/// The attention that a problem needs, unless its source knows better.
pub(crate) fn usual_attention(cause: Cause, severity: Severity) -> Attention {
    match (cause, severity) {
        (Cause::Unchecked, Severity::Notice) => Attention::IfUnintended,
        (Cause::Post | Cause::PostsUnstaffed, Severity::Warning) => Attention::IfItLasts,
        (_, Severity::Notice) => cause.attention().unwrap_or(Attention::IfItLasts),
        (_, Severity::Warning | Severity::Error) => cause.attention().unwrap_or(Attention::Needed),
    }
}
