//! Tells the errors that k3s logs now from those that the operator may have fixed since.

use crate::decision::conditions::{Facts, quoted};
use crate::log::ErrorLine;
use crate::settings::rules::Rule;
use crate::settings::rules::pattern::Quote;

/// Whether the line is from an earlier run, or is no longer current in this one.
pub(super) fn is_past(quote: Quote<'_>, facts: &Facts<'_>) -> bool {
    match quote {
        Quote::Fatal(_) => facts.is_of_before(),
        Quote::Error(line) => of_running(line, facts).is_some_and(|error| !error.is_current()),
    }
}

/// Whether k3s has got past the error that `rule` matched, and now logs only others.
pub(super) fn is_superseded(rule: &Rule, quote: Quote<'_>, facts: &Facts<'_>) -> bool {
    let has_ended = match quote {
        Quote::Fatal(_) => facts.is_of_before(),
        Quote::Error(line) => of_running(line, facts).is_some_and(ErrorLine::has_stopped),
    };
    let is_other = |line: &str| rule.when.fatal.as_ref().is_some_and(|pattern| !pattern.is_match(line));
    has_ended && facts.current_errors().next().is_some() && facts.current_errors().all(is_other)
}

/// Quotes `line`. An old line is marked as such, and is shown with the error that k3s logs now, if there is one.
pub(super) fn dated(line: &str, is_of_earlier_run: bool, facts: &Facts<'_>) -> String {
    let newer = facts.errors().iter().find(|error| error.is_recent()).map(|error| quoted(&error.line));
    let aged = of_running(line, facts).filter(|error| !error.is_recent());
    let minor = facts.sample.run_log().and_then(|log| log.minor.as_ref());

    let parts = match aged {
        // This line comes first: in a crash loop it is the cause, and the new run's errors are those of any start.
        _ if is_of_earlier_run => {
            [Some(format!("an earlier run's {}", quoted(line))), newer.map(|newer| format!("this run's {newer}"))]
        }
        Some(error) => [newer, Some(format!("{} min ago, {}", error.age.as_secs() / 60, quoted(line)))],
        None if minor.is_some_and(|minor| minor.line == line) => return format!("possibly unrelated {}", quoted(line)),
        None => return quoted(line),
    };
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

/// The entry for `line` among the errors of a k3s that has not exited.
fn of_running<'a>(line: &str, facts: &Facts<'a>) -> Option<&'a ErrorLine> {
    facts.sample.run_log()?.error(line).filter(|_| !facts.unit.has_exited())
}
