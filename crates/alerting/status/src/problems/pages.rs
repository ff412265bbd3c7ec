//! Reports undelivered pages.

use super::{Kind, Node, Problem, Severity};
use zeta_bft_core::wire::v1::PageBacklog;
use zeta_bft_host::dates::unix_ms;

pub(super) fn problems(node: &Node) -> Vec<Problem> {
    node.undelivered.destinations.iter().map(of_backlog).collect()
}

fn of_backlog(backlog: &PageBacklog) -> Problem {
    let PageBacklog { destination, count, since, cause, subject, error } = backlog;
    let pages = if *count == 1 { "page is" } else { "pages are" };
    let text = match destination.as_str() {
        "heartbeat" => "the heartbeat cannot be delivered".to_owned(),
        _ => format!("{count} {pages} undelivered to the {destination}; the oldest is {cause} ({subject})"),
    };
    let next_step = "Fix the destination, then run `zeta-bft test-page` to retry at once.";
    let problem = Problem::new(Kind::PagesUndelivered, Severity::Error, text, next_step);
    Problem { error: Some(error.clone()), key: Some(destination.clone()), ..problem.since(unix_ms(since)) }
}
