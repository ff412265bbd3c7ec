//! Periodically collects the problems that the protocol core cannot see. They never cause a vote or a repair.

use super::settings::Settings;
use crate::metrics::WardenMetrics;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_backend::alarm::Alarm;
use zeta_bft_host::clock;
use zeta_bft_paging::pager::Pager;
use zeta_bft_status::problems::{Kind, Node, Problem, Severity, journal, survey};
use zeta_bft_status::staffing;
use zeta_bft_status::tracker::{START_LIMIT, Tracker};

const POLL: Duration = Duration::from_secs(2);
const POLL_AT_START: Duration = Duration::from_secs(1);

/// `journal_file` is the file to which the warden appends, if any.
pub(super) async fn run(
    settings: Arc<Settings>,
    pager: Pager,
    tracker: Tracker,
    metrics: WardenMetrics,
    journal_file: Option<File>,
) {
    let journal_file = journal_file.map(Arc::new);
    let mut alarm = Alarm::new();
    let quick_until = clock::now() + START_LIMIT;
    let mut was_invalid = false;

    loop {
        let settings = Arc::clone(&settings);
        let metrics = metrics.clone();
        let journal_file = journal_file.clone();
        let policy = Arc::clone(&settings.policy);
        let node = Node { paths: settings.paths.clone(), policy, undelivered: pager.undelivered() };
        let surveyed =
            tokio::task::spawn_blocking(move || collect(&settings, &node, &metrics, journal_file.as_deref())).await;
        let problems = surveyed.unwrap_or_else(|error| {
            let text = format!("the warden could not check the node: {error}");
            vec![Problem::new(Kind::Other, Severity::Error, text, "Read the warden's log, and report this as a bug.")]
        });

        let invalid = problems.iter().find(|problem| problem.kind == Kind::Configuration);
        if let Some(problem) = invalid.filter(|_| !was_invalid) {
            tracing::warn!("{}", problem.text);
        }
        was_invalid = invalid.is_some();

        tracker.set_surveyed(problems);
        alarm.next(if clock::now() < quick_until { POLL_AT_START } else { POLL }).await;
    }
}

/// Reads files, so it may block.
fn collect(settings: &Settings, node: &Node, metrics: &WardenMetrics, journal_file: Option<&File>) -> Vec<Problem> {
    let posts = staffing::count(&node.policy);
    if posts > 0 {
        metrics.set_staffing((settings.sources.staffing)(&node.paths, posts));
    }

    let lost_journal = journal_file.and_then(|file| journal::of_open_file(&node.paths, file));
    settings.sources.problems.iter().flat_map(|source| source(node)).chain(survey(node)).chain(lost_journal).collect()
}
