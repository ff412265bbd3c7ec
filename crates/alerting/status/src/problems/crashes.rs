//! Warns of failed runs that a unit's present state does not show.

use super::{Kind, Problem, Severity};
use crate::advice;
use crate::site::Site;
use std::collections::BTreeMap;
use zeta_bft_alerter::Topic;
use zeta_bft_core::protocol::policy::SubjectKind;
use zeta_bft_core::protocol::warden::facts::{Facts, Runs, SubjectFacts};

/// The units that work only because systemd keeps restarting them.
pub(crate) fn frequent(facts: &Facts, site: &Site) -> Vec<Problem> {
    // An agent's crashes matter only if they cost its vote. A subject that is down is listed for that.
    let is_listed = |it: &&SubjectFacts| {
        !matches!(it.kind, SubjectKind::Agent(_)) && it.health.is_up() && it.runs.crashes_often(facts.at)
    };
    let problem = |subject: &SubjectFacts| {
        let name = subject.name.as_str();
        let text =
            format!("{name} has crashed at least {} times within an hour, and was restarted each time", Runs::FREQUENT);
        let next_step = format!("See {}.", advice::log(name, site));
        Problem::new(Kind::CrashesOften, Severity::Warning, text, next_step).about(name)
    };
    facts.subjects.iter().filter(is_listed).map(problem).collect()
}

/// The jobs whose page is still open, although a new run, a reboot or `reset-failed` has made systemd forget their failure.
pub(crate) fn of_jobs(facts: &Facts, starts: &BTreeMap<Topic, u64>, site: &Site) -> Vec<Problem> {
    let problem = |(topic, since_ms): (&Topic, &u64)| {
        let name = topic.outage_of()?;
        facts.subject(name).filter(|job| job.health.is_up() && job.runs.awaits_good_run())?;

        let text = format!("{name}'s job has not succeeded since it last failed");
        let unit = site.unit(name).unwrap_or(name);
        let next_step = format!(
            "See {}. Unless a run is under way, start one with `systemctl start {unit}`.",
            advice::log(name, site)
        );
        let problem = Problem::new(Kind::Failing, Severity::Warning, text, next_step);
        Some(Problem { is_explained: true, ..problem.about(name).since(Some(*since_ms)) })
    };
    starts.iter().filter_map(problem).collect()
}
