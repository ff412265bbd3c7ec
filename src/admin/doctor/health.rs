//! Turns the warden's list of problems into findings. A finding about a subject's health includes the details that
//! `zeta-bft explain` shows.

use super::finding::{Level, Section};
use super::runtime::PATIENCE;
use crate::admin::report::Report;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_status::health::{Assessment, FirstTick, Health, assess};
use zeta_bft_status::problems::{Kind, Problem, Severity};

/// Adds findings for the warden's `problems`, and for each subject in `view` that is unhealthy, failed its last tick or
/// has exhausted its ladder or budget.
pub(super) async fn check(paths: &Paths, view: &QuorumView, problems: &[Problem], section: &mut Section) {
    problems.iter().for_each(|problem| listed(problem, section));
    for subject in &view.subjects {
        let report = Report::collect(paths, view, subject, PATIENCE).await;
        health(&subject.name, assess(view, subject), &report, section);
        pause(subject, section);
    }
    let mut personas = view.subjects.iter().filter(|subject| subject.kind == "persona").peekable();
    let is_down = |subject| {
        let found = assess(view, subject);
        matches!(found.health, Health::Failing | Health::Blocked) || found.first_tick == Some(FirstTick::Failed)
    };
    if personas.peek().is_some() && personas.all(is_down) {
        let text = "every persona is failing or blocked";
        section.error("no-persona-works", "committee", text, "look for a shared cause, such as the network or disk");
    }
}

fn listed(problem: &Problem, section: &mut Section) {
    let (subject, text) = (problem.subject.as_deref().unwrap_or("node"), problem.text.clone());
    let fix = problem.next_step.clone().unwrap_or_else(|| "see `journalctl -u zeta-bft-warden`".to_owned());
    match (problem.kind, problem.severity) {
        // Other `doctor` checks report these kinds of problem in more detail.
        (Kind::Failing | Kind::NoGoodTick | Kind::Blocked | Kind::Stopped | Kind::Unknown | Kind::Repair, _) => {}
        (Kind::ExecutorDown | Kind::Agent, _) => {}
        (Kind::Journal, _) => section.error("repairs-paused", "warden", text, fix),
        (Kind::Hold, _) => section.note("repairs-paused", subject, text, Some(fix)),
        (Kind::Starting, _) => section.skipped("starting", subject, text),
        (_, Severity::Notice) => section.note("node-problem", subject, text, Some(fix)),
        (_, Severity::Warning) => section.warning("node-problem", subject, text, fix),
        (_, Severity::Error) => section.error("node-problem", subject, text, fix),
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
    section.push(level, id, name, text, (level != Level::Skipped).then_some(fix));
}

/// The finding ID and level for a subject's health. A blocked subject that will recover by itself is only a warning.
fn rank(found: Assessment, last_tick_failed: bool) -> Option<(&'static str, Level)> {
    match (found.health, found.reason) {
        (Health::Failing, _) => Some(("subject-failing", Level::Error)),
        (Health::Blocked, Some(Reason::Quota | Reason::VendorDown | Reason::VendorSilent)) => {
            Some(("subject-blocked", Level::Warning))
        }
        (Health::Blocked, _) => Some(("subject-blocked", Level::Error)),
        (Health::Stopped, _) => Some(("subject-stopped", Level::Warning)),
        _ if found.first_tick == Some(FirstTick::Running) => None,
        _ if found.first_tick == Some(FirstTick::Failed) => Some(("tick-failed", Level::Error)),
        (Health::Unknown, _) => Some(("subject-unknown", Level::Skipped)),
        // Warn after one failed tick even if the subject still counts as healthy, because agents report a fault only
        // after `broken_ticks` failures, which takes minutes.
        (Health::Ok, _) => last_tick_failed.then_some(("tick-failed", Level::Warning)),
    }
}

fn pause(subject: &SubjectView, section: &mut Section) {
    if let Some(limit @ ("ladder" | "budget")) = subject.held_by.as_deref() {
        let (name, text) = (&subject.name, format!("repairs are paused: the {limit} is exhausted"));
        section.warning(
            "repairs-paused",
            name,
            text,
            format!("run `zeta-bft status {name}` to see how to resume them"),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_healthy_subject_whose_last_tick_succeeded_has_no_finding() {
        let level = |health, reason, failed| {
            rank(Assessment { health, reason, vendors: 2, first_tick: None }, failed).map(|of| of.1)
        };
        for &health in Health::ALL {
            assert_eq!(level(health, None, false).is_none(), health == Health::Ok, "{health:?}");
        }
        assert_eq!(level(Health::Ok, None, true), Some(Level::Warning));
        assert_eq!(level(Health::Blocked, Some(Reason::Auth), true), Some(Level::Error));
        assert_eq!(level(Health::Blocked, Some(Reason::Quota), true), Some(Level::Warning));
    }
}
