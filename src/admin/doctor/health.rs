//! Turns the warden's list of problems into findings of the same severity, so that `doctor` agrees with `status`. A
//! finding about a subject's health includes the details that `zeta-bft explain` shows.

use super::finding::{Level, Section};
use super::runtime::PATIENCE;
use crate::admin::report::Report;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_status::problems::{Kind, Problem, Severity};

/// The kinds of problem that mean that a subject tries to work and cannot.
const NOT_WORKING: [Kind; 3] = [Kind::Failing, Kind::NoGoodTick, Kind::Blocked];

/// Adds findings for the warden's `problems`, and a note for each other subject whose last tick failed.
pub(super) async fn check(paths: &Paths, view: &QuorumView, problems: &[Problem], section: &mut Section) {
    let mut problems = problems.to_vec();
    for subject in &view.subjects {
        let report = Report::collect(paths, view, subject, PATIENCE).await;
        if let Some(problem) = problems.iter_mut().find(|problem| is_health_of(problem, subject)) {
            problem.error = report.error_line;
            problem.next_step = report.next_step;
        } else if report.last_tick_failed == Some(true) {
            let text = with_error("the last tick failed", report.error_line.as_deref());
            section.note("tick-failed", &subject.name, text, Some(explain(&subject.name)));
        }
    }

    // `runtime::sessions` reports the agents' problems, each under an ID of its own.
    problems.iter().filter(|problem| problem.kind != Kind::Agent).for_each(|problem| listed(problem, section));
    view.subjects.iter().for_each(|subject| pause(subject, section));
    shared_cause(view, &problems, section);
}

fn is_health_of(problem: &Problem, subject: &SubjectView) -> bool {
    let is_health = NOT_WORKING.contains(&problem.kind) || matches!(problem.kind, Kind::Stopped | Kind::Unknown);
    is_health && problem.subject.as_ref() == Some(&subject.name)
}

fn listed(problem: &Problem, section: &mut Section) {
    let subject = problem.subject.as_deref().unwrap_or("node");
    let text = problem.text.strip_prefix(&format!("{subject}: ")).unwrap_or(&problem.text);
    let text = with_error(text, problem.error.as_deref());
    let text = problem.repair.iter().fold(text, |text, repair| format!("{text}; {repair}"));

    let (id, subject) = match problem.kind {
        Kind::Starting => return section.skipped("starting", subject, text),
        Kind::Failing => ("subject-failing", subject),
        Kind::NoGoodTick => ("tick-failed", subject),
        Kind::Blocked => ("subject-blocked", subject),
        Kind::Stopped => ("subject-stopped", subject),
        Kind::Unknown => ("subject-unknown", subject),
        Kind::Hold => ("repairs-paused", subject),
        Kind::Journal => ("repairs-paused", "warden"),
        Kind::ExecutorDown => ("hand-away", "zeta-bft-hand.service"),
        _ => ("node-problem", subject),
    };
    section.push(level(problem.severity), id, subject, text, Some(fix(problem)));
}

const fn level(severity: Severity) -> Level {
    match severity {
        Severity::Notice => Level::Ok,
        Severity::Warning => Level::Warning,
        Severity::Error => Level::Error,
    }
}

fn with_error(text: &str, error: Option<&str>) -> String {
    error.map_or_else(|| text.to_owned(), |line| format!("{text}: \"{line}\""))
}

/// The problem's next step, without any sentence that sends the reader to `doctor`. The text can come from a warden or
/// an agent of another version.
fn fix(problem: &Problem) -> String {
    let sentences = problem.next_step.as_deref().unwrap_or_default().split_inclusive(". ");
    let step: String = sentences.filter(|sentence| !sentence.contains("zeta-bft doctor")).collect();
    match (step.trim_end(), &problem.subject) {
        ("", Some(subject)) => explain(subject),
        ("", None) => "fix the other findings first, then see the warden's log".to_owned(),
        (step, _) => step.to_owned(),
    }
}

fn explain(subject: &str) -> String {
    format!("run `zeta-bft explain {subject}`")
}

fn pause(subject: &SubjectView, section: &mut Section) {
    if let Some(limit @ ("ladder" | "budget")) = subject.held_by.as_deref() {
        let name = &subject.name;
        let text = format!("repairs are paused: the {limit} is exhausted");
        let fix = format!("run `zeta-bft status {name}` to see how to resume them");
        section.warning("repairs-paused", name, text, fix);
    }
}

/// Points to a shared cause if every persona is listed as not working. It is as severe as the worst of those problems.
fn shared_cause(view: &QuorumView, problems: &[Problem], section: &mut Section) {
    let severity = |persona: &SubjectView| {
        let problem = problems.iter().find(|problem| is_health_of(problem, persona))?;
        NOT_WORKING.contains(&problem.kind).then_some(problem.severity)
    };
    let personas = view.subjects.iter().filter(|subject| subject.kind == "persona");
    let severities: Option<Vec<_>> = personas.map(severity).collect();

    if let Some(worst) = severities.into_iter().flatten().max() {
        let text = "every persona is failing or blocked".to_owned();
        let fix = "look for a shared cause, such as the network or disk".to_owned();
        section.push(level(worst), "no-persona-works", "committee", text, Some(fix));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::doctor::finding::Group;

    #[test]
    fn every_kind_of_problem_keeps_its_severity_and_never_advises_doctor() {
        for &kind in Kind::ALL.iter().filter(|kind| **kind != Kind::Starting) {
            for &severity in Severity::ALL {
                let mut section = Section::new(Group::Runtime);
                listed(&Problem::new(kind, severity, "broken", "Mend it. Run `zeta-bft doctor`."), &mut section);

                assert_eq!(section.level(), level(severity), "{kind:?}");
                assert_eq!(section.findings[0].fix.as_deref(), Some("Mend it."), "{kind:?}");
            }
        }
    }
}
