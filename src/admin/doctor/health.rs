//! Reports subjects that are failing, blocked or no longer repaired, with the details that `explain` shows.

use super::finding::{Level, Section};
use super::runtime::PATIENCE;
use crate::admin::report::Report;
use crate::net::inspect::health::{Assessment, Health, assess};
use crate::protocol::evidence::Reason;
use crate::sys::paths::Paths;
use crate::wire::v1::{QuorumView, SubjectView};

/// Adds a finding for each subject of `view` that needs attention.
pub(super) async fn check(paths: &Paths, view: &QuorumView, section: &mut Section) {
    for subject in &view.subjects {
        let report = Report::collect(paths, view, subject, PATIENCE).await;
        health(&subject.name, assess(view, subject), &report, section);
        hold(subject, section);
    }
    let mut personas = view.subjects.iter().filter(|subject| subject.kind == "persona").peekable();
    let is_down = |subject| matches!(assess(view, subject).health, Health::Failing | Health::Blocked);
    if personas.peek().is_some() && personas.all(is_down) {
        let text = "every persona is failing or blocked";
        section.error("no-persona-works", "committee", text, "look for a shared cause, such as the network or disk");
    }
}

fn health(name: &str, found: Assessment, report: &Report, section: &mut Section) {
    let Some((id, level)) = rank(found, report.last_tick_failed == Some(true)) else { return };
    let headline = match found.health {
        Health::Ok => "the last tick failed",
        _ => report.headline.strip_prefix(&format!("{name}: ")).unwrap_or(&report.headline),
    };
    let text = report.error_line.as_ref().map_or_else(|| headline.to_owned(), |line| format!("{headline}: \"{line}\""));
    let fix = report.next_step.clone().unwrap_or_else(|| format!("run `zeta-bft explain {name}`"));
    match level {
        Level::Error => section.error(id, name, text, fix),
        Level::Warning | Level::Ok => section.warning(id, name, text, fix),
        Level::Skipped => section.skipped(id, name, text),
    }
}

/// The finding for a subject's health. A block that ends without the operator is only a warning.
fn rank(found: Assessment, last_tick_failed: bool) -> Option<(&'static str, Level)> {
    match (found.health, found.reason) {
        (Health::Failing, _) => Some(("subject-failing", Level::Error)),
        (Health::Blocked, Some(Reason::Quota | Reason::VendorDown | Reason::VendorSilent)) => {
            Some(("subject-blocked", Level::Warning))
        }
        (Health::Blocked, _) => Some(("subject-blocked", Level::Error)),
        (Health::Stopped, _) => Some(("subject-stopped", Level::Warning)),
        (Health::Unknown, _) => Some(("subject-unknown", Level::Skipped)),
        // Agents report a fault only after `broken_ticks` failures, which takes minutes.
        (Health::Ok, _) => last_tick_failed.then_some(("tick-failed", Level::Warning)),
    }
}

fn hold(subject: &SubjectView, section: &mut Section) {
    let name = &subject.name;
    let fix = format!("run `zeta-bft explain {name}` to see how to resume them");
    match subject.held_by.as_deref() {
        None => {}
        Some("journal") => {
            let text = "all repairs are paused because the warden cannot use its journal";
            section.error("repairs-paused", "warden", text, "run `zeta-bft quorum` for the recovery steps");
        }
        Some("operator") => section.note("repairs-paused", name, "repairs are paused by an operator's hold", Some(fix)),
        Some(limit) => {
            section.warning("repairs-paused", name, format!("repairs are paused: the {limit} is exhausted"), fix);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_healthy_subject_whose_last_tick_succeeded_has_no_finding() {
        let level = |health, reason, failed| rank(Assessment { health, reason, vendors: 2 }, failed).map(|of| of.1);
        for health in Health::ALL {
            assert_eq!(level(health, None, false).is_none(), health == Health::Ok, "{health:?}");
        }
        assert_eq!(level(Health::Ok, None, true), Some(Level::Warning));
        assert_eq!(level(Health::Blocked, Some(Reason::Auth), true), Some(Level::Error));
        assert_eq!(level(Health::Blocked, Some(Reason::Quota), true), Some(Level::Warning));
    }
}
