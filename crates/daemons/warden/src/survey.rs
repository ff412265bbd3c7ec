//! Periodically collects the problems that the protocol core cannot see. They never cause a vote or a repair.
//! The core is only told which personas root has paused.

use super::settings::WardenSettings;
use crate::mailbox::Mailbox;
use crate::metrics::WardenMetrics;
use crate::pager_link::Pager;
use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_causes::Cause;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::protocol::warden::WardenInput;
use zeta_bft_host::clock;
use zeta_bft_published::staffing;
use zeta_bft_status::problems::{Problem, Severity, SurveyedNode, disk, executor, journal, survey};
use zeta_bft_status::tracker::START_LIMIT;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval once no problem has been found for [`CALM_AFTER`]. It must stay below the alerter's `NOTES_LAG`.
const POLL_WHEN_CALM: Duration = Duration::from_secs(4);
const CALM_AFTER: Duration = Duration::from_mins(2);
const POLL_AT_START: Duration = Duration::from_secs(1);

/// What only the warden can tell about its journal and the executor.
pub(super) struct JournalAndExecutorState {
    /// The file to which the warden appends, if any.
    pub(super) journal_file: Option<File>,
    pub(super) is_executor_failing: watch::Receiver<bool>,
}

/// Checks the node every few seconds, and passes the problems that it finds to the tracker.
pub(super) async fn run(
    settings: Arc<WardenSettings>,
    pager: Pager,
    mailbox: Mailbox,
    metrics: WardenMetrics,
    state: JournalAndExecutorState,
) {
    let state = Arc::new(state);
    let tracker = mailbox.tracker.clone();
    let mut last_paused = BTreeSet::new();
    let paths = settings.paths.clone();
    let mut alarm = Alarm::new();
    let quick_until = clock::now() + START_LIMIT;
    let mut calm_from = clock::now() + CALM_AFTER;
    let mut was_invalid = false;

    loop {
        let settings = Arc::clone(&settings);
        let metrics = metrics.clone();
        let state = Arc::clone(&state);
        let policy = Arc::clone(&settings.policy);
        let node = SurveyedNode { paths: settings.paths.clone(), policy, undelivered: pager.undelivered() };
        let disks_tracker = tracker.clone();
        let surveyed = tokio::task::spawn_blocking(move || {
            disks_tracker.set_disks(disk::users::find_disk_dependencies(&node, &settings.k3s_directories));
            collect_problems(&settings, &node, &metrics, &state)
        });
        let surveyed = surveyed.await;
        let mut problems = surveyed.unwrap_or_else(|error| {
            let text = format!("the warden could not check the node: {error}");
            vec![Problem::new(Cause::Other, Severity::Error, text, "Read the warden's log, and report this as a bug.")]
        });

        problems.extend(pager.absence_problem(&paths));

        let pauses = problems.iter().filter(|problem| problem.cause == Cause::Paused);
        let paused: BTreeSet<_> = pauses.filter_map(|pause| SubjectName::new(pause.subject.as_ref()?).ok()).collect();
        if paused != last_paused && mailbox.submit(WardenInput::PausesRead(paused.clone())).await.is_ok() {
            last_paused = paused;
        }

        let invalid = problems.iter().find(|problem| problem.cause == Cause::Configuration);
        if !was_invalid && let Some(problem) = invalid {
            tracing::warn!("{}", problem.text);
        }
        was_invalid = invalid.is_some();

        let now = clock::now();
        if problems.iter().any(|problem| problem.cause != Cause::Paused) {
            calm_from = now + CALM_AFTER;
        }
        tracker.set_surveyed_problems(problems);

        let interval = if now < quick_until {
            POLL_AT_START
        } else if now < calm_from {
            POLL_INTERVAL
        } else {
            POLL_WHEN_CALM
        };
        alarm.sleep_until_multiple(interval).await;
    }
}

/// Collects the node's problems from all sources, and updates the guard-post metrics. It reads files, so it may block.
fn collect_problems(
    settings: &WardenSettings,
    node: &SurveyedNode,
    metrics: &WardenMetrics,
    state: &JournalAndExecutorState,
) -> Vec<Problem> {
    let post_count = staffing::count_posts(&node.policy);
    if post_count > 0 {
        metrics.set_staffing((settings.file_readers.staffing)(&node.paths, post_count));
    }

    let lost_journal = state.journal_file.as_ref().and_then(|file| journal::lost_file_problem(&node.paths, file));
    let is_executor_failing = *state.is_executor_failing.borrow();
    let executor = executor::executor_problem(node, is_executor_failing);

    let extension_problems: Vec<_> = settings.file_readers.problems.iter().flat_map(|source| source(node)).collect();
    let surveyed = survey(node);
    extension_problems.into_iter().chain(executor).chain(surveyed).chain(lost_journal).collect()
}
