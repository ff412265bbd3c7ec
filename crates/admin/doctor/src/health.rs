//! Turns the warden's list of problems into findings, so that `doctor` agrees with `status`. A finding about a
//! subject's health includes the details that `zeta-bft explain` shows.

use super::finding::{FindingLevel, NODE_WATCH_ID, ReportSection};
use super::runtime::RESPONSE_TIMEOUT;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::KindName;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_host::paths::Paths;
use zeta_bft_net::v1::{QuorumView, SubjectView};
use zeta_bft_report::{ListedSubject, ReportAudience, SubjectReport};
use zeta_bft_status::problems::{Problem, Severity};

/// The kinds of problem that mean that a subject tries to work and cannot.
const NOT_WORKING_KINDS: [Cause; 3] = [Cause::Failing, Cause::NoGoodTick, Cause::Blocked];
const DISK_KINDS: [Cause; 3] = [Cause::Disk, Cause::DiskLow, Cause::DiskReadOnly];

/// Adds findings for the warden's `listed_problems`, and for each other subject whose last tick failed. The personas in
/// `without_cli` already have a finding about their missing CLI, so they get no second one while they wait for it.
pub(super) async fn check(
    paths: &Paths,
    view: &QuorumView,
    listed_problems: &[Problem],
    without_cli: &[PersonaId],
    section: &mut ReportSection,
) {
    let mut problems = listed_problems.to_vec();
    for subject in &view.subjects {
        if without_cli.iter().any(|persona| persona.as_str() == subject.name) && awaits_cli_or_first_tick(subject) {
            problems.retain(|problem| !is_health_problem_of(problem, subject));
            continue;
        }

        let listed = ListedSubject { view, problems: listed_problems, subject };
        let response = SubjectReport::collect(ReportAudience::Operator, paths, listed, RESPONSE_TIMEOUT).await.response;
        if let Some(problem) = problems.iter_mut().find(|problem| is_health_problem_of(problem, subject)) {
            *problem = response.apply_to_problem(problem.clone());
        } else if response.evidence.has_last_tick_failed() {
            let text = append_error_line("the last tick failed", response.evidence.error_line.as_deref());
            section.warning("tick-failed", &subject.name, text, explain_hint(&subject.name));
        }
    }

    // `runtime::check_agent_sessions` reports the agents' problems, each under an ID of its own.
    let others =
        problems.iter().filter(|problem| problem.cause != Cause::Agent && !DISK_KINDS.contains(&problem.cause));
    others.for_each(|problem| report_problem(problem, section));
    view.subjects.iter().for_each(|subject| report_exhausted_repairs(subject, section));
    report_if_no_persona_works(view, &problems, section);
}

/// Adds the warden's disk problems to `section`. [`check`] leaves them out, because disks have their own section.
pub(super) fn report_disk_problems(problems: &[Problem], section: &mut ReportSection) {
    problems
        .iter()
        .filter(|problem| DISK_KINDS.contains(&problem.cause))
        .for_each(|problem| report_problem(problem, section));
}

/// Whether a persona is only waiting for its CLI to be installed, or for its first successful tick. No repair follows
/// in either case.
fn awaits_cli_or_first_tick(persona: &SubjectView) -> bool {
    let assessment = persona.assessment();
    assessment.awaits_cli() || assessment.first_tick.is_some()
}

/// Whether `problem` is about the health of `subject`.
fn is_health_problem_of(problem: &Problem, subject: &SubjectView) -> bool {
    problem.cause.is_health() && problem.subject.as_ref() == Some(&subject.name)
}

/// Adds the finding for one of the warden's problems.
fn report_problem(problem: &Problem, section: &mut ReportSection) {
    let subject = problem.subject.as_deref().unwrap_or("node");
    let text = problem.text.strip_prefix(&format!("{subject}: ")).unwrap_or(&problem.text);
    let text = append_error_line(text, problem.error.as_deref());
    let text = match &problem.repair {
        Some(repair) => format!("{text}; {repair}"),
        None => text,
    };

    let (id, subject) = match problem.cause {
        Cause::Starting => return section.skipped("starting", subject, text),
        Cause::Failing => ("subject-failing", subject),
        Cause::NoGoodTick => ("tick-failed", subject),
        Cause::Blocked => ("subject-blocked", subject),
        Cause::Stopped => ("subject-stopped", subject),
        Cause::Unknown => ("subject-unknown", subject),
        Cause::Hold => ("repairs-paused", subject),
        Cause::Journal => ("repairs-paused", "warden"),
        Cause::ExecutorDown => ("hand-away", "zeta-bft-hand.service"),
        Cause::CollectorDown => ("collector-down", subject),
        Cause::Unchecked => ("subject-unchecked", subject),
        cause if cause.is_from_node_watch() && problem.severity < Severity::Error => (NODE_WATCH_ID, subject),
        _ => ("node-problem", subject),
    };
    section.push(finding_level(problem), id, subject, text, Some(fix_text(problem)));
}

/// The level of the finding for `problem`. It decides `doctor`'s exit code, which is about the node's set-up, so a hold
/// or a running repair does not count.
fn finding_level(problem: &Problem) -> FindingLevel {
    match (problem.cause, problem.shown_severity()) {
        // Crashes are still repaired without the collector, and earlier releases reported this as a warning.
        (Cause::CollectorDown, _) => FindingLevel::Warning,
        (_, Severity::Error) => FindingLevel::Error,
        (Cause::Unknown, _) => FindingLevel::Skipped,
        // A probe that has never passed leaves the node healthy, but its set-up is incomplete.
        (Cause::CheckFails, _) => FindingLevel::Warning,
        (cause, _) if cause.is_from_node_watch() => FindingLevel::Warning,
        (Cause::Hold | Cause::Repair, _) | (_, Severity::Notice) => FindingLevel::Ok,
        (_, Severity::Warning) => FindingLevel::Warning,
    }
}

fn append_error_line(text: &str, error: Option<&str>) -> String {
    error.map_or_else(|| text.to_owned(), |line| format!("{text}: \"{line}\""))
}

/// The fix to print for `problem`: its own next step, or else where to look.
fn fix_text(problem: &Problem) -> String {
    match (&problem.next_step, &problem.subject) {
        (Some(step), _) => step.clone(),
        (None, Some(subject)) => explain_hint(subject),
        (None, None) => "fix the other findings first, then see the warden's log".to_owned(),
    }
}

fn explain_hint(subject: &str) -> String {
    format!("run `zeta-bft explain {subject}`")
}

/// Warns if the subject's repairs are paused because it has used up a limit, such as its budget.
fn report_exhausted_repairs(subject: &SubjectView, section: &mut ReportSection) {
    if let Some(limit) = &subject.held_by
        && subject.is_out_of_repairs()
    {
        let name = &subject.name;
        let text = format!("repairs are halted: the {limit} is exhausted");
        let fix = format!("run `zeta-bft status {name}` to see how to resume them");
        section.warning("repairs-paused", name, text, fix);
    }
}

/// Reports an error if every persona is failing or blocked, which suggests a shared cause. A persona that lacks its CLI
/// does not count as failing, because that cause is its own.
fn report_if_no_persona_works(view: &QuorumView, problems: &[Problem], section: &mut ReportSection) {
    let is_fault = |problem: &Problem| NOT_WORKING_KINDS.contains(&problem.cause) && !problem.is_down_under_hold();
    let is_listed =
        |persona| problems.iter().any(|problem| is_health_problem_of(problem, persona) && is_fault(problem));
    let is_down = |persona| is_listed(persona) && !persona.assessment().awaits_cli();
    let mut personas = view.subjects.iter().filter(|subject| subject.kind == KindName::Persona).peekable();

    if personas.peek().is_some() && personas.all(is_down) {
        let text = "every persona is failing or blocked";
        section.error("no-persona-works", "committee", text, "compare their errors in `zeta-bft status`");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::finding::CheckGroup;
    use zeta_bft_causes::Attention;

    #[test]
    fn a_listed_error_of_any_kind_is_an_error_with_its_next_step() {
        for &kind in Cause::ALL.iter().filter(|kind| ![Cause::Starting, Cause::CollectorDown].contains(kind)) {
            let mut section = ReportSection::new(CheckGroup::Runtime);
            report_problem(&Problem::new(kind, Severity::Error, "broken", "Mend it."), &mut section);

            assert_eq!(section.level(), FindingLevel::Error, "{kind:?}");
            assert_eq!(section.findings[0].fix.as_deref(), Some("Mend it."), "{kind:?}");
        }
    }

    #[test]
    fn a_subject_that_is_held_and_down_is_a_warning() {
        let down = Problem::new(Cause::Failing, Severity::Error, "", "");
        assert_eq!(finding_level(&Problem { attention: Some(Attention::IfUnintended), ..down }), FindingLevel::Warning);
    }

    #[test]
    fn the_disks_are_not_called_ok_beside_a_full_volume() {
        let mut section = ReportSection::new(CheckGroup::Disk).summed_up("free: plenty");
        report_disk_problems(
            &[Problem::new(Cause::DiskLow, Severity::Notice, "/srv is 100% full", "Free it.")],
            &mut section,
        );

        let report = crate::finding::DoctorReport::from_sections(&[section]);
        assert!(report.render().starts_with("warning  disk: node: /srv is 100% full"), "{report:?}");
        assert_eq!((report.findings.len(), report.exit_code()), (1, 0));
    }

    #[test]
    fn a_hold_a_quota_and_a_lost_login_keep_their_released_exit_codes() {
        let of =
            |kind, attention| finding_level(&Problem { attention, ..Problem::new(kind, Severity::Warning, "", "") });
        assert_eq!(of(Cause::Hold, None), FindingLevel::Ok);
        assert_eq!(of(Cause::Blocked, Some(Attention::IfItLasts)), FindingLevel::Warning);
        assert_eq!(of(Cause::Blocked, Some(Attention::Needed)), FindingLevel::Error);
    }
}
