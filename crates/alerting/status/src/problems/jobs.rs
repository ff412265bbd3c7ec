//! Warns of a timer's job that counts as working, but does not start or does not end.

use super::{Problem, Severity};
use crate::site::LocalSetup;
use zeta_bft_alerter::Topic;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::evidence::{JobTrouble, RunLimit};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::facts::{SubjectFacts, WardenFacts};
use zeta_bft_settings::platform::current_platform;

/// One warning for each job that no longer starts or does not end.
///
/// `is_open` tells the problems that the log has as open. Those stay listed until the job is seen to work.
pub(crate) fn problems(
    facts: &WardenFacts,
    is_open: impl Fn(&Topic) -> bool,
    setup: &LocalSetup,
    to_unix_ms: impl Fn(Timestamp) -> u64,
) -> Vec<Problem> {
    let job_problem = |job: &SubjectFacts| {
        let trouble = job.runs.job_trouble();
        if trouble.is_none() && !job.runs.is_job_in_doubt() {
            return None;
        }

        let problem = stalled_job_problem(job, trouble, setup).with_start(job.runs.trouble_since().map(&to_unix_ms));
        let is_listed = trouble.is_some() || is_open(&problem.page_topic()?);
        is_listed.then_some(problem)
    };
    facts.subjects.iter().filter(|job| job.health.is_up()).filter_map(job_problem).collect()
}

/// The warning about a timer's job that no longer starts or does not end. Without `trouble`, it says that the job has
/// yet to show that it runs regularly again.
fn stalled_job_problem(job: &SubjectFacts, trouble: Option<&JobTrouble>, setup: &LocalSetup) -> Problem {
    let name = job.name.as_str();
    let unit = setup.unit(name).unwrap_or(name);

    let (text, next_step) = match trouble {
        Some(JobTrouble::TimerElapsed(timer)) => (
            format!("{name}'s job no longer runs: {timer} has elapsed, although it is meant to repeat"),
            format!(
                "See `systemctl cat {timer}`. OnUnitActiveSec= and OnUnitInactiveSec= count from a first run: start that \
                 with `systemctl start {unit}`, and add OnActiveSec= for later boots. If it has OnCalendar=, extend its dates."
            ),
        ),
        Some(JobTrouble::TimerBlocked(timer)) => (
            format!("{name}'s job no longer runs: {timer} cannot start {unit}, which stays active after its run"),
            format!(
                "Remove RemainAfterExit= from {unit}, then run `systemctl daemon-reload` and `systemctl restart {unit}`."
            ),
        ),
        Some(JobTrouble::LongRun(limit)) => (
            format!(
                "{name}'s job has been running for over an hour with no time limit; further runs are skipped until it ends"
            ),
            format!("See `journalctl -u {unit}`. {}", long_run_advice(name, unit, *limit)),
        ),
        None => (
            format!("{name}'s job hung or no longer ran, and is not yet seen to run regularly again"),
            format!(
                "This ends once a run succeeds and its timer will repeat. See `systemctl status {unit}` and \
                 `systemctl list-timers --all`."
            ),
        ),
    };
    Problem {
        is_explained_by_warden: true,
        ..Problem::new(Cause::Stalled, Severity::Warning, text, next_step).with_subject(name)
    }
}

fn long_run_advice(name: &str, unit: &str, limit: RunLimit) -> String {
    let stop = format!("To end this run, run `systemctl stop {unit}`. If a run may take this long, set its");
    match limit {
        RunLimit::Start => format!("{stop} TimeoutStartSec=."),
        RunLimit::Runtime => format!(
            "{stop} RuntimeMaxSec=. If it is a daemon, set `exit0 = \"fault\"` in {} and {}.",
            current_platform().table_name(&format!("subjects.{name}")),
            current_platform().apply_config_advice()
        ),
        RunLimit::Stop => format!(
            "It hangs while it stops. To end this run, run `systemctl kill --signal=KILL {unit}`. Set its TimeoutStopSec=."
        ),
    }
}
