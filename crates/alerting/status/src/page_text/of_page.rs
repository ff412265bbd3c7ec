//! Writes the page that the alerter has decided on, from the problem list of the same moment.

use super::{Field, PageText};
use crate::outage::Outage;
use crate::overview::Overview;
use crate::problems::Problem;
use crate::response::node::{self, Concern};
use zeta_bft_alerter::{Page, Why};
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::facts::Facts;

impl PageText {
    pub fn of_page(page: &Page, overview: &Overview, facts: &Facts, now_ms: u64) -> Self {
        let cause = page.topic.known_cause().unwrap_or(PageCause::Other);
        let dated =
            |problem| Problem { since_ms: Some(page.since_ms), is_start_known: !page.is_only_noticed, ..problem };

        match node::decide(page, cause, overview, facts, now_ms) {
            Concern::Problem(problem) => Self::of_problem(&dated(problem)),
            Concern::Subject(problem) => {
                Self::of_subject(Problem { earlier: page.earlier, ..dated(problem) }, cause, page, overview)
            }
        }
    }

    fn of_subject(problem: Problem, cause: PageCause, page: &Page, overview: &Overview) -> Self {
        let Some(outage) = Outage::of_page(&overview.view, &problem, cause) else {
            let name = page.topic.subject_or_node();
            let text = problem.repair.as_ref().map_or(problem.text.clone(), |repair| format!("{name}: {repair}"));
            return Self::of_problem(&Problem { text, ..problem });
        };

        let outage = Outage { has_new_error: page.why == Why::ErrorLine, ..outage };
        let repair = problem.repair.iter().map(|repair| Field::new(Field::REPAIR, repair));
        let fields = repair.chain(Self::of_problem(&problem).fields).chain(Field::of_update(&outage)).collect();
        let headline = outage.headline("", outage.why.as_deref());
        Self { headline, fields, outage: Some(outage), is_only_noticed: page.is_only_noticed, ..Self::default() }
    }
}
