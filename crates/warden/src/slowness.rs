//! Pages while the node stays too slow, because hangs may then go undetected and would cause no page of their own.

use super::pager::Event;
use std::time::Duration;
use zeta_bft_backend::notice::Topic;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_status::problems::Problem;

const CAUSE: &str = "too_slow";
/// How much net slow time (`Slowness::excess`) triggers the page that the node is too slow. The page is resolved once
/// that time is back at zero.
const PAGE_AT: Duration = Duration::from_secs(180);

pub(super) struct Slowness {
    /// The time that the node was slow, minus the time that it was not. It stays between zero and [`PAGE_AT`].
    excess: Duration,
    started_at: Timestamp,
    checked_at: Timestamp,
    /// Whether the page is open. `None` at first, because the previous warden may have left it open.
    is_paged: Option<bool>,
}

impl Slowness {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self { excess: Duration::ZERO, started_at: now, checked_at: now, is_paged: None }
    }

    /// Decides whether to raise or end the page about a slow node. `problem` is the current `too_slow` problem, if any.
    pub(super) fn step(&mut self, now: Timestamp, problem: Option<&Problem>) -> Option<Event> {
        let passed = now.saturating_since(std::mem::replace(&mut self.checked_at, now));
        let Some(Problem { text, next_step, .. }) = problem else {
            self.excess = self.excess.saturating_sub(passed);
            let is_over = self.excess.is_zero() && now >= self.started_at + PAGE_AT;
            return (is_over && self.is_paged.replace(false) != Some(false))
                .then(|| Event::Ended(Topic::of_node(CAUSE)));
        };
        self.excess = (self.excess + passed).min(PAGE_AT);
        let page =
            || Event::Raised(Topic::of_node(CAUSE), format!("{text}. {}", next_step.as_deref().unwrap_or_default()));
        (self.excess == PAGE_AT && self.is_paged.replace(true) != Some(true)).then(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_status::problems::{Kind, Severity};

    /// Simulates an hour. Returns the second of each event, and whether it is a page or the end of one.
    fn events(is_slow: impl Fn(u64) -> bool) -> Vec<(u64, &'static str)> {
        let problem = Problem::new(Kind::TooSlow, Severity::Notice, "too slow", "Wait.");
        let mut slowness = Slowness::new(Timestamp::ZERO);
        let step = |at| {
            let event = slowness.step(Timestamp::ZERO + Duration::from_secs(at), is_slow(at).then_some(&problem))?;
            Some((at, if matches!(event, Event::Raised(..)) { "page" } else { "end" }))
        };
        (1..3600).filter_map(step).collect()
    }

    #[test]
    fn each_long_slow_period_pages_once_and_is_resolved() {
        let twice = events(|at| at <= 600 || (2001..=2600).contains(&at));
        assert_eq!(twice, [(180, "page"), (780, "end"), (2180, "page"), (2780, "end")]);
    }

    #[test]
    fn a_node_that_is_slow_now_and_then_pages_only_if_it_is_slow_most_of_the_time() {
        assert!(events(|at| at % 60 < 20).iter().all(|(_, event)| *event == "end"));
        assert!(matches!(events(|at| at % 60 < 50)[..], [(_, "page")]));
    }
}
