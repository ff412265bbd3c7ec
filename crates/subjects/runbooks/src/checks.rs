//! Runs the preconditions of one subject's runbooks, for an agent or for the collector.
//!
//! A *call* is the warden's request for votes on a subject's runbooks. While the call is open, all preconditions are
//! checked, at growing intervals. Otherwise only preventive runbooks, which may run on a healthy subject, are checked.
//! The intervals are reset as soon as the subject stops being healthy.
//! A result counts only for the call under which its check started.

use crate::catalogue::{CatalogueEntry, SCRIPT};
use crate::command::{self, CommandExit, CommandRunError};
use crate::settings::{CHECK_LIMIT, RunbookSettings};
use futures_util::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use zeta_bft_core::protocol::runbook::ballot::BallotRequest;
use zeta_bft_core::protocol::types::{SubjectName, Timestamp};
use zeta_bft_host::backoff::exponential_delay;
use zeta_bft_host::clock;
use zeta_bft_host::polled::Dated;
use zeta_bft_host::trusted_command::arguments_to_check;
use zeta_bft_untrusted as untrusted;

const FIRST_INTERVAL: Duration = Duration::from_secs(2);
const LONGEST_INTERVAL: Duration = Duration::from_secs(30);
/// The interval between runs of the runbook checks doubles after this many runs.
const ROUNDS_PER_INTERVAL: u32 = 4;
const PREVENTIVE_INTERVAL: Duration = Duration::from_secs(45);
/// Check results older than this are ignored.
const MAX_AGE: Duration = Duration::from_secs(90);
/// Directories whose files an agent's check cannot see, because each agent has its own.
const PRIVATE_DIRECTORIES: [&str; 2] = ["/tmp", "/var/tmp"];

/// Limits the checks that run at once, so that they stay within the unit's `TasksMax=`.
static SLOTS: Semaphore = Semaphore::const_new(4);

/// Reads a masked excerpt of a subject's log.
pub type LogReader = dyn Fn(SubjectName) -> BoxFuture<'static, Result<Vec<String>, String>> + Send + Sync;

/// The kind of process that runs a runbook's precondition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckRunner {
    /// An agent under systemd, in its sandbox.
    Agent,
    Collector,
    /// An agent under `up`, which has no sandbox and no collector.
    Up,
}

impl CheckRunner {
    /// Whether this process runs the runbook's check: the collector runs those that need root, and an agent the others.
    /// Under `up`, an agent runs all.
    pub(crate) fn is_responsible_for(self, runbook: &RunbookSettings) -> bool {
        self == Self::Up || runbook.check_as_root == (self == Self::Collector)
    }
}

/// The results of running each check once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckRound {
    pub(crate) nonce: String,
    pub(crate) open: bool,
    /// When the checks finished, in nanoseconds of `CLOCK_BOOTTIME`.
    pub(crate) ended_at: u64,
    /// Whether each precondition holds, by the runbook's index. A check that could not run is left out.
    pub(crate) checks: BTreeMap<usize, bool>,
    /// For each precondition that only has to wait: the time from which it holds, in nanoseconds of `CLOCK_BOOTTIME`.
    #[serde(default)]
    pub(crate) due: BTreeMap<usize, u64>,
    /// What each precondition has found that holds and [raises](CatalogueEntry::raises) a warning.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) findings: BTreeMap<usize, CheckFinding>,
    /// The last lines of the subject's log, oldest first, with secrets masked.
    pub(crate) log: Vec<String>,
}

/// The last two lines of a check's output. They are untrusted text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CheckFinding {
    pub(crate) text: String,
    pub(crate) next_step: String,
}

impl CheckFinding {
    fn from_exit(runbook: &RunbookSettings, exit: &CommandExit) -> Option<Self> {
        if exit.code != 0 || CatalogueEntry::behind(runbook)?.raises.is_none() {
            return None;
        }
        let mut lines = exit.output.lines().rev().map(untrusted::safe_line);
        Some(Self { next_step: lines.next()?, text: lines.next()? })
    }
}

impl Dated for CheckRound {
    const MAX_AGE: Duration = MAX_AGE;

    fn date(&self) -> Timestamp {
        Timestamp::from_nanos(self.ended_at)
    }
}

impl CheckRound {
    /// Whether these results were produced for `request`, and are still recent enough to use.
    pub(crate) fn is_valid_for(&self, request: &BallotRequest, now: Timestamp) -> bool {
        self.nonce == request.nonce && self.open == request.open && self.check_age(now).is_ok()
    }
}

/// The runbooks whose preconditions must be checked to answer the warden's `request` for ballots, each with its index.
/// Those are all of the subject's runbooks while the request is open, and otherwise only the preventive ones.
pub(crate) fn runbooks_to_check<'a>(
    runbooks: &'a [RunbookSettings],
    request: &BallotRequest,
) -> impl Iterator<Item = (usize, &'a RunbookSettings)> {
    runbooks.iter().enumerate().filter(|(_, settings)| {
        let runbook = &settings.runbook;
        let is_needless = request.healthy && CatalogueEntry::behind(settings).is_some_and(|entry| entry.is_first_aid);
        runbook.subject == request.subject && (request.open || (runbook.preventive && !is_needless))
    })
}

/// Keeps rerunning a subject's runbook preconditions, for one request for ballots from the warden. Dropping it kills
/// any running check.
pub(crate) struct PreconditionChecker {
    request: BallotRequest,
    pub(crate) started_at: Timestamp,
    rounds: watch::Receiver<Option<CheckRound>>,
    _task: JoinSet<()>,
}

impl PreconditionChecker {
    /// Starts the checks in the background. With a `log_reader`, each round of checks also reads the subject's log.
    pub(crate) fn start(
        runbooks: &[RunbookSettings],
        request: &BallotRequest,
        runner: CheckRunner,
        log_reader: Option<Arc<LogReader>>,
    ) -> Self {
        let assigned = runbooks_to_check(runbooks, request)
            .filter(|(_, runbook)| runner.is_responsible_for(runbook))
            .map(|(index, runbook)| (index, runbook.clone()))
            .collect();

        let (sender, rounds) = watch::channel(None);
        let _task = JoinSet::from_iter([run_check_rounds(assigned, request.clone(), runner, log_reader, sender)]);
        Self { request: request.clone(), started_at: clock::now(), rounds, _task }
    }

    pub(crate) fn is_for(&self, request: &BallotRequest) -> bool {
        self.request.subject == request.subject
            && self.request.nonce == request.nonce
            && self.request.open == request.open
            && (request.open || self.request.healthy == request.healthy)
    }

    /// The latest results. `None` until every check has finished once, or if the results are too old.
    pub(crate) fn latest_round(&self) -> Option<CheckRound> {
        self.rounds.borrow().clone().filter(|round| round.is_valid_for(&self.request, clock::now()))
    }
}

/// Checks the preconditions of `runbooks` again and again, at growing intervals while the request is open, and sends
/// the results of each round to `rounds`. A result is logged only when it changes.
async fn run_check_rounds(
    runbooks: Vec<(usize, RunbookSettings)>,
    request: BallotRequest,
    runner: CheckRunner,
    log_reader: Option<Arc<LogReader>>,
    rounds: watch::Sender<Option<CheckRound>>,
) {
    let mut last_logged = BTreeMap::new();
    let mut applicable_at = BTreeMap::new();
    for round in 0..u32::MAX {
        let running: Vec<_> = runbooks.iter().map(|(_, runbook)| run_precondition(runbook, runner)).collect();
        let (results, log) = tokio::join!(join_all(running), read_log(log_reader.as_deref(), &request.subject));

        let mut checks = BTreeMap::new();
        let mut findings = BTreeMap::new();
        for ((index, settings), result) in runbooks.iter().zip(results) {
            let runbook = &settings.runbook.name;
            let holds = result.as_ref().ok().map(|exit| exit.code == 0);
            checks.extend(holds.map(|holds| (*index, holds)));
            let finding = result.as_ref().ok().and_then(|exit| CheckFinding::from_exit(settings, exit));
            findings.extend(finding.map(|finding| (*index, finding)));
            if let Ok(exit) = &result
                && let Some(wait) = time_until_applicable(settings, exit)
            {
                applicable_at.insert(*index, (clock::now() + wait).as_nanos());
            } else if holds != Some(true) {
                applicable_at.remove(index);
            }

            let is_already_logged = last_logged.insert(*index, holds) == Some(holds);
            if is_already_logged {
                continue;
            }
            match result {
                Ok(exit) => {
                    let result = untrusted::safe_line(&exit.to_string());
                    tracing::info!(runbook, holds, result, "checked a runbook's precondition");
                }
                Err(error) => {
                    tracing::error!(runbook, error, "cannot check the precondition, so the runbook will not run")
                }
            }
        }

        let ended_at = clock::now().as_nanos();
        rounds.send_replace(Some(CheckRound {
            nonce: request.nonce.clone(),
            open: request.open,
            ended_at,
            checks,
            due: applicable_at.clone(),
            findings,
            log,
        }));
        let interval = exponential_delay(FIRST_INTERVAL, round / ROUNDS_PER_INTERVAL, LONGEST_INTERVAL);
        tokio::time::sleep(if request.open || !request.healthy { interval } else { PREVENTIVE_INTERVAL }).await;
    }
}

/// How long a built-in runbook's precondition must still wait, if it lacks nothing else. [`SCRIPT`] then ends its
/// output with `applies in N s: ...`.
fn time_until_applicable(runbook: &RunbookSettings, exit: &CommandExit) -> Option<Duration> {
    if runbook.check.first()? != SCRIPT {
        return None;
    }

    let last_line = exit.output.lines().next_back()?;
    let (seconds, _) = last_line.strip_prefix("applies in ")?.split_once(" s: ")?;
    Some(Duration::from_secs(seconds.parse::<u32>().ok()?.into()))
}

/// Reads the subject's log excerpt. It is empty if there is no `reader`, or if the read fails, which is logged.
async fn read_log(reader: Option<&LogReader>, subject: &SubjectName) -> Vec<String> {
    let Some(reader) = reader else { return Vec::new() };
    reader(subject.clone()).await.unwrap_or_else(|error| {
        tracing::warn!(%subject, error = untrusted::safe_line(&error), "cannot read the unit's log for the models");
        Vec::new()
    })
}

/// Runs a precondition. Returns its exit, with status 0 or 1, or why the result is unknown. Under systemd, the command
/// is refused unless only root can change it.
async fn run_precondition(runbook: &RunbookSettings, runner: CheckRunner) -> Result<CommandExit, String> {
    let argv = &runbook.check;
    let is_under_systemd = runner != CheckRunner::Up;
    let unit = if is_under_systemd { runbook.persona_unit.as_deref() } else { None };

    let _slot = SLOTS.acquire().await;
    if runner == CheckRunner::Agent {
        require_visible_paths(argv).await?;
    }

    let trusted = is_under_systemd.then_some(arguments_to_check(argv));
    match command::run_with_unit_path(unit, argv, trusted, CHECK_LIMIT).await {
        Ok(exit) if matches!(exit.code, 0 | 1) => Ok(exit),
        Ok(exit) => Err(untrusted::safe_line(&exit.to_string())),
        Err(CommandRunError::NotExecuted(why)) if runner == CheckRunner::Agent => Err(format!(
            "{}. If the sandbox forbids the program, run `zeta-bft apply --restart-all` or set check_as_root = true",
            untrusted::safe_line(&why)
        )),
        Err(error) => Err(untrusted::safe_line(&error.to_string())),
    }
}

/// Fails if an argument is a path that the agent cannot see, because a check such as `test -e` would wrongly report
/// that file as missing.
pub(crate) async fn require_visible_paths(argv: &[String]) -> Result<(), String> {
    let is_hidden = |argument: &String| {
        let path = Path::new(argument);
        let is_denied = || path.metadata().is_err_and(|error| error.kind() == ErrorKind::PermissionDenied);
        path.is_absolute() && (PRIVATE_DIRECTORIES.iter().any(|private| path.starts_with(private)) || is_denied())
    };

    let argv = argv.to_vec();
    let search = tokio::task::spawn_blocking(move || argv.into_iter().find(is_hidden));
    match tokio::time::timeout(CHECK_LIMIT, search).await {
        Ok(Ok(None)) => Ok(()),
        Ok(Ok(Some(path))) => Err(format!("the agents cannot see {path}. Set check_as_root = true for this runbook")),
        _ => Err("the file system did not answer in time".to_owned()),
    }
}
