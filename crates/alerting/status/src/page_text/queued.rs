//! Writes the page that the alerter has decided on, from the problem list of the same moment.

use super::{PageField, PageText};
use crate::outage::OutageHeadline;
use crate::overview::NodeOverview;
use crate::problems::Problem;
use crate::response::node::{self, PageConcern};
use zeta_bft_alerter::{DuePage, PageTrigger};
use zeta_bft_causes::Cause;

impl PageText {
    /// Writes the text with which `page` is queued.
    pub fn from_due_page(page: &DuePage, overview: &NodeOverview, now_ms: u64) -> Self {
        let cause = page.topic.cause;
        let dated = |problem| Problem {
            since_ms: Some(page.span.since_ms),
            is_start_known: !page.span.is_only_noticed,
            ..problem
        };

        match node::page_concern(page, overview, now_ms) {
            PageConcern::Problem(problem) => Self::from_problem(&dated(problem)),
            PageConcern::Subject(problem) => Self::from_subject_problem(
                Problem { earlier_spells: page.span.earlier_spells, ..dated(problem) },
                cause,
                page,
                overview,
            ),
        }
    }

    /// Writes the page about a subject: its outage as the headline, and its repair as the first field. If the subject
    /// works, the headline is the state of its repair instead.
    fn from_subject_problem(problem: Problem, cause: Cause, page: &DuePage, overview: &NodeOverview) -> Self {
        let Some(outage) = OutageHeadline::for_problem(&overview.view, &problem, cause) else {
            let name = page.topic.subject_or_node();
            let text = match &problem.repair {
                Some(repair) => format!("{name}: {repair}"),
                None => problem.text.clone(),
            };
            return Self::from_problem(&Problem { text, ..problem });
        };

        let outage = OutageHeadline {
            has_new_error: page.trigger == PageTrigger::ErrorLine,
            has_changed_state: page.span.has_changed_state,
            ..outage
        };
        let repair = problem.repair.iter().map(|repair| PageField::new(PageField::REPAIR, repair));
        let fields =
            repair.chain(Self::from_problem(&problem).fields).chain(PageField::for_new_error(&outage)).collect();
        let headline = outage.headline("", outage.why.as_deref());
        Self { headline, fields, outage: Some(outage), is_only_noticed: page.span.is_only_noticed, ..Self::default() }
    }
}
