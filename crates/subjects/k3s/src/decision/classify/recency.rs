//! Tells the errors that k3s logs now from those that the operator may have fixed since.

use crate::decision::conditions::{RuleFacts, quote_log_line};
use crate::log::ErrorLine;
use crate::settings::rules::Rule;
use crate::settings::rules::pattern::MatchedLine;

/// Whether the line is from an earlier run, or is no longer current in this one.
pub(super) fn is_past_line(quote: MatchedLine<'_>, facts: &RuleFacts<'_>) -> bool {
    match quote {
        MatchedLine::Fatal(_) => facts.is_fatal_from_earlier_run(),
        MatchedLine::Error(line) => running_k3s_error(line, facts).is_some_and(|error| !error.is_current()),
    }
}

/// Whether k3s has got past the error that `rule` matched, and now logs only others.
pub(super) fn is_superseded(rule: &Rule, quote: MatchedLine<'_>, facts: &RuleFacts<'_>) -> bool {
    let has_error_stopped = match quote {
        MatchedLine::Fatal(_) => facts.is_fatal_from_earlier_run(),
        MatchedLine::Error(line) => running_k3s_error(line, facts).is_some_and(ErrorLine::has_stopped),
    };
    let is_other_error = |line: &str| rule.when.fatal.as_ref().is_some_and(|pattern| !pattern.is_match(line));
    let logs_errors = facts.current_errors().next().is_some();
    has_error_stopped && logs_errors && facts.current_errors().all(is_other_error)
}

/// Quotes `line`. An old line is marked as such, and is shown with the error that k3s logs now, if there is one.
pub(super) fn quote_with_age(line: &str, is_of_earlier_run: bool, facts: &RuleFacts<'_>) -> String {
    let newer = facts.errors().iter().find(|error| error.is_recent()).map(|error| quote_log_line(&error.line));
    let aged = running_k3s_error(line, facts).filter(|error| !error.is_recent());
    let minor = facts.sample.run_log().and_then(|log| log.minor.as_ref());

    let parts = if is_of_earlier_run {
        // This line comes first: in a crash loop it is the cause, and the new run's errors are those of any start.
        [Some(format!("an earlier run's {}", quote_log_line(line))), newer.map(|newer| format!("this run's {newer}"))]
    } else if let Some(error) = aged {
        [newer, Some(format!("{} min ago, {}", error.age.as_secs() / 60, quote_log_line(line)))]
    } else if minor.is_some_and(|minor| minor.line == line) {
        return format!("possibly unrelated {}", quote_log_line(line));
    } else {
        return quote_log_line(line);
    };
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// The entry for `line` among the errors of a k3s that has not exited.
fn running_k3s_error<'a>(line: &str, facts: &RuleFacts<'a>) -> Option<&'a ErrorLine> {
    if facts.unit.has_exited() {
        return None;
    }
    facts.sample.run_log()?.find_error(line)
}
