//! Adds the node's brief to the prompt of a persona with `brief = true`.

use crate::WrapperConfig;
use crate::job::Job;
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

/// Lets the committee start, so that the first brief has something to say. This never delays the tick after a repair,
/// because the warden answers then.
pub(crate) async fn await_committee(job: &Job) {
    let ask = || node_brief::overview(&job.wrapper.paths, LIMIT);
    if !job.reporting.brief || ask().await.is_some() {
        return;
    }

    let waiting = async {
        while ask().await.as_ref().is_none_or(is_starting) {
            tokio::time::sleep(START_POLL).await;
        }
    };
    job.unless_stopped(tokio::time::timeout(START_LIMIT, waiting)).await;
}

/// The warden's report. `None` if the job has no use for it, or the warden does not answer.
pub(crate) async fn overview(job: &Job) -> Option<Overview> {
    if job.reporting == Reporting::default() {
        return None;
    }
    node_brief::overview(&job.wrapper.paths, LIMIT).await
}

/// Adds the brief to the job's prompt, if the persona gets one.
pub(crate) async fn add(job: &mut Job, overview: Option<&Overview>, is_first_tick: bool) {
    let Some(prompt) = job.argv.last_mut().filter(|_| job.reporting.brief) else { return };

    let mut summary = overview.map(node_brief::summary).unwrap_or_default();
    if is_first_tick && overview.is_none_or(is_starting) {
        summary += STARTING;
    }

    let details = match &job.posts_brief {
        Some(brief) => format!("\n{brief}"),
        None => faults(&job.wrapper, overview).await.unwrap_or_else(|| NO_DETAILS.to_owned()),
    };
    let persona = &job.persona;
    let brief =
        format!("You are the persona {persona}. Its state below dates from before this tick.\n{summary}{details}");

    zeta_bft_harness::brief::append(prompt, &brief);
}

/// Runs on a detached thread, because the evidence comes from files, and a slow disk must delay no ping.
async fn faults(wrapper: &WrapperConfig, overview: Option<&Overview>) -> Option<String> {
    let evidence = wrapper.brief_evidence?;
    let paths = wrapper.paths.clone();
    let view = overview.map(|overview| Arc::new(overview.view.clone()));

    let (sender, receiver) = oneshot::channel();
    let collect = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        sender.send(runtime.block_on(node_brief::faults(evidence, &paths, view, None))).ok()
    };
    std::thread::Builder::new().name("brief".into()).spawn(collect).ok()?;
    tokio::time::timeout(LIMIT, receiver).await.ok()?.ok()
}

/// A persona's unfinished first tick is only a notice, and does not count.
fn is_starting(overview: &Overview) -> bool {
    overview.problems.iter().any(|problem| problem.kind == Kind::Starting && problem.severity > Severity::Notice)
}
