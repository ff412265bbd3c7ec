//! Looks a page up in the table of causes, and fits the row to this node's policy.

use crate::notice::Topic;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::policy::Policy;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_status::causes::{Case, Repeat, Rule};
use zeta_bft_status::problems::{Problem, Severity};

#[derive(Clone)]
pub(super) struct Rules(pub(super) Arc<Policy>);

impl Rules {
    pub(super) fn of_topic(&self, topic: &Topic) -> Rule {
        self.look_up(self.case(topic))
    }

    pub(super) fn of_problem(&self, topic: &Topic, problem: &Problem) -> Rule {
        let is_error = problem.severity == Severity::Error;
        self.look_up(Case { detail: problem.key.as_deref(), is_error, ..self.case(topic) })
    }

    pub(super) fn interval(&self, repeat: Repeat) -> Duration {
        match repeat {
            Repeat::Hourly => self.0.timing.page_interval,
            Repeat::Daily => self.0.timing.page_interval.max(Duration::from_hours(24)),
        }
    }

    /// Limits a wait to `page_interval`, so that a first page never takes longer than a repeat.
    pub(super) fn limit(&self, wait: Duration) -> Duration {
        wait.min(self.0.timing.page_interval)
    }

    fn case<'a>(&'a self, topic: &'a Topic) -> Case<'a> {
        let subject = topic.subject.as_deref().and_then(|name| self.0.subject(&self.0.named(name).ok()?));
        Case {
            cause: topic.known_cause().unwrap_or(PageCause::Other),
            has_subject: topic.subject.is_some(),
            subject_kind: subject.map(|subject| &subject.kind),
            detail: topic.reason.as_deref(),
            is_error: false,
        }
    }

    fn look_up(&self, case: Case<'_>) -> Rule {
        let rule = case.rule();
        Rule { grace: self.limit(rule.grace), ..rule }
    }
}
