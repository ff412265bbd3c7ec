//! Reports undelivered pages.

use super::{CHECK_CONFIG, Problem, Severity, SurveyedNode};
use zeta_bft_causes::Cause;
use zeta_bft_core::wire::v1::PageBacklog;
use zeta_bft_host::dates::parse_unix_ms;

const FIX_DESTINATION: &str = "Fix the destination, then run `zeta-bft test-page` to retry at once.";

/// One error for each destination that has undelivered pages.
pub(super) fn problems(node: &SurveyedNode, other_problems: &[Problem]) -> Vec<Problem> {
    // Without a configuration every page fails, even if its destination is fine.
    let has_no_configuration = other_problems
        .iter()
        .any(|problem| problem.cause == Cause::Configuration && problem.severity == Severity::Error);
    let next_step = if has_no_configuration { CHECK_CONFIG } else { FIX_DESTINATION };

    node.undelivered.destinations.iter().map(|backlog| backlog_problem(backlog, next_step)).collect()
}

fn backlog_problem(backlog: &PageBacklog, next_step: &str) -> Problem {
    let PageBacklog { destination, count, since, cause, subject, error } = backlog;
    let pages = if *count == 1 { "page is" } else { "pages are" };
    let text = match destination.as_str() {
        "heartbeat" => "the heartbeat cannot be delivered".to_owned(),
        _ => format!("{count} {pages} undelivered to the destination {destination}; the oldest is {cause} ({subject})"),
    };
    let problem = Problem::new(Cause::PagesUndelivered, Severity::Error, text, next_step);
    Problem { error: Some(error.clone()), key: Some(destination.clone()), ..problem.with_start(parse_unix_ms(since)) }
}
