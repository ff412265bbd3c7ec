//! Says whether a problem pages, and whether a person must act.

use super::{Problem, Severity};
use zeta_bft_alerter::{ListedProblem, Topic};
use zeta_bft_causes::{Attention, Cause};

impl Problem {
    /// The topic under which this problem pages from the list. `None` if it does not.
    pub fn page_topic(&self) -> Option<Topic> {
        Some(Topic {
            cause: self.page_cause()?,
            // A warning about a k3s node is listed under k3s, but its page is about the node.
            subject: if self.cause.is_k3s_warning() { None } else { self.subject.clone() },
            reason: if self.cause.has_one_page() { None } else { self.key.clone() },
        })
    }

    /// The problem at position `index` of its list, as a fact for the alerter.
    fn to_listed_problem(&self, index: usize) -> Option<ListedProblem> {
        Some(ListedProblem {
            index,
            topic: self.page_topic()?,
            subject: self.subject.clone(),
            key: self.key.clone(),
            affected_items: self.affected_items.clone(),
            is_error: self.severity == Severity::Error,
            since_ms: self.since_ms,
            is_start_known: self.is_start_known,
            is_due_to_hold: self.is_due_to_hold,
            is_normal_at_start: self.is_normal_at_start,
        })
    }

    /// The cause under which this problem pages from the list. `None` if it does not. An error without a page of its own
    /// pages as `Other`.
    pub fn page_cause(&self) -> Option<Cause> {
        // The alerter has a subject's health from the protocol core.
        if self.cause.is_health() {
            return self.pages_as;
        }

        let own = self.cause.page_cause(self.severity == Severity::Notice).filter(|cause| *cause != Cause::Other);
        own.or((self.severity == Severity::Error).then_some(Cause::Other))
    }
}

/// Those of `problems` that may page, as facts for the alerter.
pub fn listed_for_alerter(problems: &[Problem]) -> Vec<ListedProblem> {
    problems.iter().enumerate().filter_map(|(index, problem)| problem.to_listed_problem(index)).collect()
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
