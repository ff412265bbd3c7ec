//! Reports undelivered pages.

use super::{Problem, Severity};
use zeta_bft_causes::Cause;
use zeta_bft_core::wire::v1::{PageBacklog, UndeliveredPages};
use zeta_bft_host::dates::parse_unix_ms;

const FIX_DESTINATION: &str = "Fix the destination, then run `zeta-bft test-page` to retry at once.";

/// One error for each destination that has undelivered pages.
pub(crate) fn problems(undelivered: &UndeliveredPages) -> Vec<Problem> {
    undelivered.destinations.iter().map(backlog_problem).collect()
}

fn backlog_problem(backlog: &PageBacklog) -> Problem {
    let PageBacklog { destination, count, since, cause, subject, error } = backlog;
    let pages = if *count == 1 { "page is" } else { "pages are" };
    let text = match destination.as_str() {
        "heartbeat" => "the heartbeat cannot be delivered".to_owned(),
        _ => format!("{count} {pages} undelivered to the destination {destination}; the oldest is {cause} ({subject})"),
    };
    let problem = Problem::new(Cause::PagesUndelivered, Severity::Error, text, FIX_DESTINATION);
    Problem { error: Some(error.clone()), key: Some(destination.clone()), ..problem.with_start(parse_unix_ms(since)) }
}
