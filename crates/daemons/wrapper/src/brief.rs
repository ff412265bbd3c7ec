//! Adds the node's brief to the prompt of a persona with `brief = true`.

use crate::tick::{Job, TickLoop};
use crate::until;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use zeta_bft_harness::node_brief;
use zeta_bft_harness::settings::Reporting;
use zeta_bft_status::overview::Overview;
use zeta_bft_status::problems::{Kind, Severity};

/// How long a tick waits for the warden, and again for the details of faults.
const LIMIT: Duration = Duration::from_secs(2);
/// How long the first tick waits for a node that is starting.
const START_LIMIT: Duration = Duration::from_secs(10);
const START_POLL: Duration = Duration::from_millis(250);
const STARTING: &str = "\nzeta-bft seems to be starting. Missing reports are normal then, and are no fault.\n";
const NO_DETAILS: &str = "\nThe details of faults and holds are not available.\n";

impl TickLoop {
    /// Lets the committee start, so that the first brief has something to say. This never delays the tick after a repair,
    /// because the warden answers then.
    pub(super) async fn await_committee(&self) {
        let ask = || node_brief::overview(&self.config.paths, LIMIT);
        if !self.config.settings.work.reporting.brief || ask().await.is_some() {
            return;
        }

        let waiting = async {
            while ask().await.as_ref().is_none_or(is_starting) {
                tokio::time::sleep(START_POLL).await;
            }
        };
        tokio::select! {
            _ = tokio::time::timeout(START_LIMIT, waiting) => {}
            () = until(self.stopped.clone()) => {}
        }
    }

    /// The warden's report. `None` if the job has no use for it, or the warden does not answer.
    pub(super) async fn overview(&self, job: &Job<'_>) -> Option<Overview> {
        if job.reporting == Reporting::default() {
            return None;
        }
        node_brief::overview(&self.config.paths, LIMIT).await
    }

    /// The job's command line, with the brief if the persona gets one.
    pub(super) async fn with_brief(&self, job: &Job<'_>, overview: Option<&Overview>) -> Vec<String> {
        let mut argv = job.argv.to_vec();
        let Some(prompt) = argv.last_mut().filter(|_| job.reporting.brief) else { return argv };

        let mut summary = overview.map(node_brief::summary).unwrap_or_default();
        if !self.progress.has_result() && overview.is_none_or(is_starting) {
            summary += STARTING;
        }

        let details = match job.posts_brief {
            Some(brief) => format!("\n{brief}"),
            None => self.faults(overview).await.unwrap_or_else(|| NO_DETAILS.to_owned()),
        };
        let persona = job.persona;
        let brief =
            format!("You are the persona {persona}. Its state below dates from before this tick.\n{summary}{details}");

        zeta_bft_harness::brief::append(prompt, &brief);
        argv
    }

    /// Runs on a detached thread, because the sources read files, and a slow disk must delay no ping.
    async fn faults(&self, overview: Option<&Overview>) -> Option<String> {
        let sources = self.config.brief_sources?;
        let paths = self.config.paths.clone();
        let view = overview.map(|overview| Arc::new(overview.view.clone()));

        let (sender, receiver) = oneshot::channel();
        let collect = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
            sender.send(runtime.block_on(sources.faults(&paths, view, None))).ok()
        };
        std::thread::Builder::new().name("brief".into()).spawn(collect).ok()?;
        tokio::time::timeout(LIMIT, receiver).await.ok()?.ok()
    }
}

/// A persona's unfinished first tick is only a notice, and does not count.
fn is_starting(overview: &Overview) -> bool {
    overview.problems.iter().any(|problem| problem.kind == Kind::Starting && problem.severity > Severity::Notice)
}
