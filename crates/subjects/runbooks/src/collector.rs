//! The evidence service, a root service that does the agents' privileged work.
//!
//! It runs the precondition checks of runbooks that set `check_as_root`, and reads a failing unit's log for the AI
//! models that choose a runbook. It also runs the `remember` commands, which save a subject's healthy state for a
//! runbook to restore later. The warden can influence only when commands run. The commands themselves come from root's
//! configuration.

pub use crate::checks::LogReader;

use crate::checks::{self, CheckRound, CheckRunner, PreconditionChecker};
use crate::command;
use crate::node::{POLL_INTERVAL, RunbookContext};
use crate::settings::RunbookSettings;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use zeta_bft_core::protocol::runbook::ChosenBy;
use zeta_bft_core::protocol::runbook::ballot::BallotRequest;
use zeta_bft_core::protocol::runbook::status::RunbookOverview;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_host::rate::LogThrottle;
use zeta_bft_host::{clock, files};
use zeta_bft_published::own_text;

pub const UNIT: &str = "zeta-bft-checks.service";
/// The status with which the evidence service exits if no runbook needs it. Its unit lists this status in
/// `RestartPreventExitStatus=`, so systemd does not restart it.
pub const NOTHING_TO_DO: u8 = 77;
const REMEMBER_INTERVAL: Duration = Duration::from_secs(60);
const REMEMBER_LIMIT: Duration = Duration::from_secs(300);

/// Whether the collector has work to do for this runbook: a check as root, a `remember` command, or reading the log for
/// the models.
pub fn has_work_for(runbook: &RunbookSettings) -> bool {
    runbook.check_as_root || !runbook.remember.is_empty() || runbook.runbook.chosen_by == ChosenBy::Models
}

/// The file in which the collector publishes its latest check results. Only root can write to the file's directory.
pub(crate) fn results_file(paths: &Paths) -> PolledFile<Vec<CheckRound>> {
    PolledFile::new(paths.run().join("checks/rounds.json"), files::SMALL_FILE)
}

/// Publishes `rounds`. Only the agents get the subjects' logs in them.
fn publish_results(context: &RunbookContext, rounds: &Vec<CheckRound>) -> std::io::Result<()> {
    let public = rounds.iter().map(|round| CheckRound { log: Vec::new(), ..round.clone() }).collect();
    results_file(&context.paths).write_with_private_copy(
        &public,
        rounds,
        own_text::agent_uids(&context.policy).collect(),
    )
}

/// Reads the recent precondition results that the collector has published for the warden's `request` for ballots.
pub(crate) fn read_results(paths: &Paths, request: &BallotRequest) -> Option<CheckRound> {
    results_file(paths).read_fullest().ok()?.into_iter().find(|round| round.is_valid_for(request, clock::now()))
}

/// The collector's main loop: runs the checks that the warden's requests for ballots need, publishes their results, and
/// starts the `remember` commands of `copying` that are due, one at a time.
pub async fn run(context: RunbookContext, copying: Vec<RunbookSettings>, log_reader: Option<Arc<LogReader>>) -> ! {
    let mut checkers = Vec::<PreconditionChecker>::new();
    let mut published = Vec::new();
    let mut error_log = LogThrottle::default();
    let mut schedule = RememberSchedule::default();
    let mut remembering = JoinSet::new();
    let mut copy_errors = BTreeMap::new();

    loop {
        let status = context.read_warden_status().await;
        // Each request starts a checker. Take at most one per configured subject, however many the warden's status
        // file lists.
        let subjects = context.policy.subjects.keys();
        let requests: Vec<_> =
            subjects.filter_map(|name| status.calls.iter().find(|request| request.subject == *name)).collect();
        checkers.retain(|checker| requests.iter().any(|request| checker.is_for(request)));
        for request in requests {
            if !checkers.iter().any(|checker| checker.is_for(request)) {
                let reader = if may_consult_models(&context, request) { log_reader.clone() } else { None };
                checkers.push(PreconditionChecker::start(&context.runbooks, request, CheckRunner::Collector, reader));
            }
        }

        let rounds: Vec<_> = checkers.iter().filter_map(PreconditionChecker::latest_round).collect();
        if rounds != published {
            match publish_results(&context, &rounds) {
                Ok(()) => published = rounds,
                Err(error) if error_log.say(clock::now()).is_some() => {
                    tracing::error!(%error, "cannot publish the results of the runbooks' checks");
                }
                Err(_) => {}
            }
        }

        schedule.update(&copying, &status, clock::now());
        if let Some(Ok((runbook, error))) = remembering.try_join_next() {
            log_new_copy_error(&mut copy_errors, runbook, error);
        }
        if remembering.is_empty()
            && let Some(index) = schedule.take_due(clock::now())
        {
            remembering.spawn(run_remember_command(copying[index].clone(), context.paths.clone()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether the warden is asking for ballots now, about a subject that has a runbook which models choose.
fn may_consult_models(context: &RunbookContext, request: &BallotRequest) -> bool {
    request.open
        && checks::runbooks_to_check(&context.runbooks, request)
            .any(|(_, settings)| settings.runbook.chosen_by == ChosenBy::Models)
}

/// When each runbook's `remember` command is next due, by runbook index. That command saves a healthy state for the
/// runbook to restore later. It first runs once the subject has been healthy for the runbook's `verify` time, and no
/// repair of it is being verified.
#[derive(Default)]
pub(crate) struct RememberSchedule(BTreeMap<usize, Timestamp>);

impl RememberSchedule {
    /// Schedules the `remember` command of each runbook whose subject is healthy, and cancels the others.
    pub(crate) fn update(&mut self, runbooks: &[RunbookSettings], status: &RunbookOverview, now: Timestamp) {
        for (index, RunbookSettings { runbook, remember, .. }) in runbooks.iter().enumerate() {
            let is_healthy = status.calls.iter().any(|request| request.subject == runbook.subject && request.healthy);
            if is_healthy && !remember.is_empty() {
                self.0.entry(index).or_insert(now + runbook.verify);
            } else {
                self.0.remove(&index);
            }
        }
    }

    /// Returns the index of the runbook whose command has been due the longest, and schedules its next run.
    pub(crate) fn take_due(&mut self, now: Timestamp) -> Option<usize> {
        let (index, due_at) = self.0.iter_mut().min_by_key(|(_, due_at)| **due_at)?;
        if *due_at > now {
            return None;
        }

        *due_at = now + REMEMBER_INTERVAL;
        Some(*index)
    }
}

/// Runs the runbook's `remember` command. Returns the runbook's name, and the error if it failed.
async fn run_remember_command(settings: RunbookSettings, paths: Paths) -> (String, Option<String>) {
    // Skip it while the warden is down, because its leftover status file may wrongly show the subject as healthy.
    if tokio::net::UnixStream::connect(paths.inspect_socket()).await.is_err() {
        return (settings.runbook.name, None);
    }

    let error = match command::run(&settings.remember, Some(&settings.remember), REMEMBER_LIMIT).await {
        Ok(exit) if exit.code == 0 => None,
        Ok(exit) => Some(exit.to_string()),
        Err(error) => Some(error.to_string()),
    };
    (settings.runbook.name, error)
}

/// Logs why a runbook's copy was not saved, unless its last attempt failed in the same way.
fn log_new_copy_error(last_errors: &mut BTreeMap<String, Option<String>>, runbook: String, error: Option<String>) {
    let last_error = last_errors.insert(runbook.clone(), error.clone()).flatten();
    if let Some(error) = error.filter(|error| Some(error) != last_error.as_ref()) {
        let error = zeta_bft_untrusted::safe_line(&error);
        tracing::error!(runbook, error, "cannot save the healthy state that the runbook would restore");
    }
}
