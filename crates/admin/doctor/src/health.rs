//! Turns the warden's list of problems into findings, so that `doctor` agrees with `status`. A finding about a
//! subject's health includes the details that `zeta-bft explain` shows.

use super::finding::{Level, NODE_WATCH, Section};
use super::runtime::PATIENCE;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_report::{Listed, Reader, Report};
use zeta_bft_status::health;
use zeta_bft_status::problems::{Kind, Problem, Severity};

/// The kinds of problem that mean that a subject tries to work and cannot.
const NOT_WORKING: [Kind; 3] = [Kind::Failing, Kind::NoGoodTick, Kind::Blocked];
const ABOUT_DISKS: [Kind; 3] = [Kind::Disk, Kind::DiskLow, Kind::DiskReadOnly];

/// Adds findings for the warden's `problems`, and for each other subject whose last tick failed. The personas
/// `without_cli` already have a finding, so their waiting for it gets no second one.
pub(super) async fn check(
    paths: &Paths,
    view: &QuorumView,
    listed_problems: &[Problem],
    without_cli: &[PersonaId],
    section: &mut Section,
) {
    let mut problems = listed_problems.to_vec();
    for subject in &view.subjects {
        if without_cli.iter().any(|persona| persona.as_str() == subject.name) && awaits_cli(view, subject) {
            problems.retain(|problem| !is_health_of(problem, subject));
            continue;
        }

        let listed = Listed { view, problems: listed_problems, subject };
        let response = Report::collect(Reader::Operator, paths, listed, PATIENCE).await.response;
        if let Some(problem) = problems.iter_mut().find(|problem| is_health_of(problem, subject)) {
            *problem = response.in_problem(problem.clone());
        } else if response.evidence.has_last_tick_failed() {
            let text = with_error("the last tick failed", response.evidence.error_line.as_deref());
            section.warning("tick-failed", &subject.name, text, explain(&subject.name));
        }
    }

    // `runtime::sessions` reports the agents' problems, each under an ID of its own.
    let others = problems.iter().filter(|problem| problem.kind != Kind::Agent && !ABOUT_DISKS.contains(&problem.kind));
    others.for_each(|problem| listed(problem, section));
    view.subjects.iter().for_each(|subject| pause(subject, section));
    shared_cause(view, &problems, section);
}

/// Adds the warden's problems with disks to the section about disks, which [`check`] leaves out.
pub(super) fn check_disks(problems: &[Problem], section: &mut Section) {
    problems.iter().filter(|problem| ABOUT_DISKS.contains(&problem.kind)).for_each(|problem| listed(problem, section));
}

/// Whether a persona's ticks do not start, and no repair will follow. That includes its first tick.
fn awaits_cli(view: &QuorumView, persona: &SubjectView) -> bool {
    let found = health::assess(view, persona);
    found.awaits_cli() || found.first_tick.is_some()
}

fn is_health_of(problem: &Problem, subject: &SubjectView) -> bool {
    problem.kind.is_health() && problem.subject.as_ref() == Some(&subject.name)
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
        Kind::CollectorDown => ("collector-down", subject),
        Kind::Unchecked => ("subject-unchecked", subject),
        Kind::DiskLow | Kind::DiskReadOnly | Kind::UnitFailed if problem.severity < Severity::Error => {
            (NODE_WATCH, subject)
        }
        _ => ("node-problem", subject),
    };
    section.push(level(problem), id, subject, text, Some(fix(problem)));
}

/// The level decides `doctor`'s exit code, which is about the node's set-up. So a hold or a running repair does not
/// count.
fn level(problem: &Problem) -> Level {
    match (problem.kind, problem.shown_severity()) {
        // Crashes are still repaired, and a silent collector was released as a warning.
        (Kind::CollectorDown, _) => Level::Warning,
        (_, Severity::Error) => Level::Error,
        (Kind::Unknown, _) => Level::Skipped,
        // A probe that has never passed leaves the node healthy, but its set-up is incomplete.
        (Kind::CheckFails, _) => Level::Warning,
        (Kind::DiskLow | Kind::DiskReadOnly | Kind::UnitFailed, _) => Level::Warning,
        (Kind::Hold | Kind::Repair, _) | (_, Severity::Notice) => Level::Ok,
        (_, Severity::Warning) => Level::Warning,
    }
}

fn with_error(text: &str, error: Option<&str>) -> String {
    error.map_or_else(|| text.to_owned(), |line| format!("{text}: \"{line}\""))
}

fn fix(problem: &Problem) -> String {
    match (&problem.next_step, &problem.subject) {
        (Some(step), _) => step.clone(),
        (None, Some(subject)) => explain(subject),
        (None, None) => "fix the other findings first, then see the warden's log".to_owned(),
    }
}

fn explain(subject: &str) -> String {
    format!("run `zeta-bft explain {subject}`")
}

fn pause(subject: &SubjectView, section: &mut Section) {
    if let Some(limit) = subject.held_by.as_ref().filter(|_| subject.is_out_of_repairs()) {
        let name = &subject.name;
        let text = format!("repairs are paused: the {limit} is exhausted");
        let fix = format!("run `zeta-bft status {name}` to see how to resume them");
        section.warning("repairs-paused", name, text, fix);
    }
}

/// Reports it if every persona is listed as not working. A missing CLI is a persona's own cause.
fn shared_cause(view: &QuorumView, problems: &[Problem], section: &mut Section) {
    let is_fault = |problem: &Problem| NOT_WORKING.contains(&problem.kind) && !problem.is_held_down();
    let is_listed = |persona| problems.iter().any(|problem| is_health_of(problem, persona) && is_fault(problem));
    let is_down = |persona| is_listed(persona) && !health::assess(view, persona).awaits_cli();
    let mut personas = view.subjects.iter().filter(|subject| subject.kind == KindName::Persona).peekable();

    if personas.peek().is_some() && personas.all(is_down) {
        let text = "every persona is failing or blocked";
        section.error("no-persona-works", "committee", text, "compare their errors in `zeta-bft status`");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::Group;
    use zeta_bft_status::attention::Attention;

    #[test]
    fn a_listed_error_of_any_kind_is_an_error_with_its_next_step() {
        for &kind in Kind::ALL.iter().filter(|kind| ![Kind::Starting, Kind::CollectorDown].contains(kind)) {
            let mut section = Section::new(Group::Runtime);
            listed(&Problem::new(kind, Severity::Error, "broken", "Mend it."), &mut section);

            assert_eq!(section.level(), Level::Error, "{kind:?}");
            assert_eq!(section.findings[0].fix.as_deref(), Some("Mend it."), "{kind:?}");
        }
    }

    #[test]
    fn a_subject_that_is_held_and_down_is_a_warning() {
        let down = Problem::new(Kind::Failing, Severity::Error, "", "");
        assert_eq!(level(&Problem { attention: Some(Attention::IfUnintended), ..down }), Level::Warning);
    }

    #[test]
    fn the_disks_are_not_called_ok_beside_a_full_volume() {
        let mut section = Section::new(Group::Disk).summed_up("free: plenty");
        check_disks(&[Problem::new(Kind::DiskLow, Severity::Notice, "/srv is 100% full", "Free it.")], &mut section);

        let report = crate::finding::Report::of(&[section]);
        assert!(report.render().starts_with("warning  disk: node: /srv is 100% full"), "{report:?}");
        assert_eq!((report.findings.len(), report.exit_code()), (1, 0));
    }

    #[test]
    fn a_hold_a_quota_and_a_lost_login_keep_their_released_exit_codes() {
        let of = |kind, attention| level(&Problem { attention, ..Problem::new(kind, Severity::Warning, "", "") });
        assert_eq!(of(Kind::Hold, None), Level::Ok);
        assert_eq!(of(Kind::Blocked, Some(Attention::IfItLasts)), Level::Warning);
        assert_eq!(of(Kind::Blocked, Some(Attention::Needed)), Level::Error);
    }
}
