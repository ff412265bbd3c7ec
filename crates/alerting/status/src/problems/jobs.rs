//! Warns of a timer's job that counts as working, but does not start or does not end.

use super::{Kind, Problem, Severity};
use crate::site::Site;
use zeta_bft_core::protocol::evidence::JobTrouble;
use zeta_bft_core::protocol::warden::facts::{Facts, SubjectFacts};

pub(crate) fn problems(facts: &Facts, site: &Site) -> Vec<Problem> {
    let working = facts.subjects.iter().filter(|job| job.health.is_up());
    working.filter_map(|job| Some(problem(job, job.runs.job_trouble()?, site))).collect()
}

fn problem(job: &SubjectFacts, trouble: &JobTrouble, site: &Site) -> Problem {
    let name = job.name.as_str();
    let unit = site.unit(name).unwrap_or(name);

    let (text, next_step) = match trouble {
        JobTrouble::TimerElapsed(timer) => (
            format!("{name}'s job no longer runs: {timer} has elapsed, although it is meant to repeat"),
            format!(
                "See `systemctl cat {timer}`. OnUnitActiveSec= and OnUnitInactiveSec= count from a first run: start that \
                 with `systemctl start {unit}`, and add OnActiveSec= for later boots. If it has OnCalendar=, extend its dates."
            ),
        ),
        JobTrouble::TimerBlocked(timer) => (
            format!("{name}'s job no longer runs: {timer} cannot start {unit}, which stays active after its run"),
            format!(
                "Remove RemainAfterExit= from {unit}, then run `systemctl daemon-reload` and `systemctl restart {unit}`."
            ),
        ),
        JobTrouble::LongRun => (
            format!("{name}'s job has been running for over an hour, and has no time limit"),
            format!("See `journalctl -u {unit}`. If a run may take this long, set its TimeoutStartSec=."),
        ),
    };
    Problem { is_explained: true, ..Problem::new(Kind::Stalled, Severity::Warning, text, next_step).about(name) }
}
