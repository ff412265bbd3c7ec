//! The pages that a receiver has open. They are resolved by the rules of crates/alerting/paging/src/pager/alerts.rs.

use crate::invariants::MUST_ACT;
use crate::world::World;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::Page;
use zeta_bft_core::protocol::warden::causes::CauseState;

pub const RESOLVED: &str = "page resolved";
const CALM: Duration = Duration::from_secs(10);

pub struct Alert {
    pub page: Page,
    /// How long the cause must be gone before the page is resolved.
    pub calm: Duration,
    ended_at: Option<Duration>,
    resolved_at: Option<Duration>,
}

#[derive(Default)]
pub struct Pager {
    alerts: BTreeMap<(&'static str, Option<SubjectName>), Alert>,
}

impl Pager {
    pub fn open(&self, subject: &SubjectName) -> impl Iterator<Item = &Alert> {
        let open = self.alerts.values().filter(|alert| alert.resolved_at.is_none());
        open.filter(move |alert| alert.page.subject.as_ref() == Some(subject))
    }

    /// Whether an open page says that zeta-bft will do nothing more for the subject.
    pub fn asks_for_person(&self, subject: &SubjectName) -> bool {
        self.open(subject).any(|Alert { page, .. }| {
            page.text.contains(MUST_ACT) || matches!(page.cause.as_str(), "failing" | "wants_human")
        })
    }

    pub fn poll(&mut self, world: &mut World) {
        let now = world.elapsed();
        let interval = world.plan.policy.timing.page_interval;
        self.alerts.retain(|_, alert| alert.resolved_at.is_none_or(|at| now - at < interval));

        for page in std::mem::take(&mut world.pages) {
            self.raise(page, interval);
        }

        for alert in self.alerts.values_mut().filter(|alert| alert.resolved_at.is_none()) {
            let Page { cause, subject, .. } = &alert.page;
            let state = world.core().map(|warden| warden.cause_state(*cause, subject.as_ref()));
            alert.ended_at = (state == Some(CauseState::Ended)).then(|| alert.ended_at.unwrap_or(now));

            if alert.ended_at.is_some_and(|at| now - at >= alert.calm) {
                alert.resolved_at = Some(now);
                world.lift_page_limit(&alert.page);
                world.note(|| format!("{RESOLVED}: {cause} of {subject:?}"));
                *world.states.entry(RESOLVED).or_default() += 1;
            }
        }
    }

    fn raise(&mut self, page: Page, interval: Duration) {
        let topic = (page.cause.as_str(), page.subject.clone());
        let calm = match self.alerts.get(&topic) {
            Some(open) if open.resolved_at.is_none() => open.calm,
            Some(resolved) => (resolved.calm * 6).min(interval),
            None => CALM,
        };
        self.alerts.insert(topic, Alert { page, calm, ended_at: None, resolved_at: None });
    }
}
