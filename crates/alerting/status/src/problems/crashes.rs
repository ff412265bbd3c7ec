//! Warns of failed runs that a unit's present state does not show.

use super::{Problem, Severity};
use crate::advice;
use crate::site::LocalSetup;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::warden::facts::{RunHistory, SubjectFacts, WardenFacts};
use zeta_bft_outages::{Downtime, Downtimes};

/// The units that work only because systemd keeps restarting them.
pub(crate) fn frequent_crash_problems(facts: &WardenFacts, setup: &LocalSetup) -> Vec<Problem> {
    // An agent's crashes matter only if they cost its vote. A subject that is down is listed for that.
    let is_listed = |subject: &&SubjectFacts| {
        !matches!(subject.kind, SubjectKind::Agent(_)) && subject.health.is_up() && subject.runs.crashes_often(facts.at)
    };
    let problem = |subject: &SubjectFacts| {
        let name = subject.name.as_str();
        let text = format!(
            "{name} has crashed at least {} times within an hour, and was restarted each time",
            RunHistory::FREQUENT_CRASHES
        );
        let next_step = format!("See {}.", advice::log_location(name, setup));
        Problem::new(Cause::CrashesOften, Severity::Warning, text, next_step).with_subject(name)
    };
    facts.subjects.iter().filter(is_listed).map(problem).collect()
}

/// The jobs whose outage lasts, although a new run, a reboot or `reset-failed` has made systemd forget their
/// failure.
pub(crate) fn failed_job_problems(facts: &WardenFacts, downtimes: &Downtimes, setup: &LocalSetup) -> Vec<Problem> {
    let problem = |(name, downtime): (&String, &Downtime)| {
        let span = downtime.span.filter(|_| downtime.is_open)?;
        let job = facts.subject(name)?;
        if !job.health.is_up() || !job.runs.awaits_good_run() {
            return None;
        }

        let text = format!("{name}'s job has not succeeded since it last failed");
        let unit = setup.unit(name).unwrap_or(name);
        let next_step = format!(
            "See {}. Unless a run is under way, start one with `systemctl start {unit}`.",
            advice::log_location(name, setup)
        );
        let problem = Problem::new(Cause::Failing, Severity::Warning, text, next_step);
        Some(Problem { is_explained_by_warden: true, ..problem.with_subject(name).with_start(Some(span.since_ms)) })
    };
    downtimes.iter().filter_map(problem).collect()
}
