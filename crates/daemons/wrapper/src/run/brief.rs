//! Adds the node's brief to the prompt of a persona with `brief = true`.

use crate::WrapperConfig;
use crate::job::TickJob;
use crate::process::memory_file;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use zeta_bft_causes::Cause;
use zeta_bft_harness::node_brief;
use zeta_bft_harness::settings::ReportingSettings;
use zeta_bft_status::overview::NodeOverview;
use zeta_bft_status::problems::Severity;

/// How long a tick waits for the warden, and again for the details of faults.
const TIMEOUT: Duration = Duration::from_secs(2);
/// How long the first tick waits for a node that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const START_POLL_INTERVAL: Duration = Duration::from_millis(250);
const STARTING_NOTICE: &str = "\nzeta-bft seems to be starting. Missing reports are normal then, and are no fault.\n";
const NO_DETAILS_NOTICE: &str = "\nThe details of faults and holds are not available.\n";

/// Waits for the warden and the agents to start, so that the first brief has something to say. This never delays the
/// tick after a repair, because the warden already answers then.
pub(crate) async fn wait_for_committee_start(job: &TickJob) {
    let fetch = || node_brief::fetch_overview(&job.wrapper.paths, TIMEOUT);
    if !job.reporting.brief || fetch().await.is_some() {
        return;
    }

    let waiting = async {
        while fetch().await.as_ref().is_none_or(is_starting) {
            tokio::time::sleep(START_POLL_INTERVAL).await;
        }
    };
    job.unless_stopped(tokio::time::timeout(START_TIMEOUT, waiting)).await;
}

/// Asks the warden for the node's overview. `None` if the job has no use for it, or the warden does not answer.
pub(crate) async fn fetch_overview(job: &TickJob) -> Option<NodeOverview> {
    if job.reporting == ReportingSettings::default() {
        return None;
    }
    node_brief::fetch_overview(&job.wrapper.paths, TIMEOUT).await
}

/// Writes the brief for the job's prompt, if the persona gets one.
pub(crate) async fn write(job: &TickJob, overview: Option<&NodeOverview>, is_first_tick: bool) -> Option<String> {
    if !job.reporting.brief {
        return None;
    }

    let mut summary =
        overview.map(|overview| node_brief::summary_section(overview, job.persona.as_str())).unwrap_or_default();
    if is_first_tick && overview.is_none_or(is_starting) {
        summary += STARTING_NOTICE;
    }

    let details = match &job.posts_brief {
        Some(brief) => format!("\n{brief}"),
        None => describe_faults(&job.wrapper, overview).await.unwrap_or_else(|| NO_DETAILS_NOTICE.to_owned()),
    };
    let persona = &job.persona;
    Some(format!("You are the persona {persona}. Its state below dates from before this tick.\n{summary}{details}"))
}

/// Moves a prompt with a brief or with the operator's messages from `argv`, which every local user can read, to the
/// standard input that is returned.
pub(super) fn move_to_stdin(job: &TickJob, argv: &mut Vec<String>) -> Stdio {
    let Some(cli) = job.harness.filter(|_| job.is_preset) else { return Stdio::null() };
    // The other CLIs do not document that they read it, so no ordinary tick of theirs depends on that.
    let hides_brief = job.reporting.brief && zeta_bft_harness::question::runs_without_tools(cli);
    if !hides_brief && job.messages.is_empty() {
        return Stdio::null();
    }
    let Some(prompt) = cli.adapter().take_prompt(argv) else { return Stdio::null() };

    // Without its prompt the CLI fails, and so does the tick.
    let file = memory_file(&prompt).inspect_err(|error| tracing::warn!(%error, "cannot pass the prompt"));
    file.map_or_else(|_| Stdio::null(), Stdio::from)
}

/// Writes the part of the brief that details the node's faults. It runs on a detached thread, because the evidence
/// comes from files, and a slow disk must delay no ping.
async fn describe_faults(wrapper: &WrapperConfig, overview: Option<&NodeOverview>) -> Option<String> {
    let evidence = wrapper.brief_evidence?;
    let paths = wrapper.paths.clone();
    let reader = wrapper.persona.clone();
    let view = overview.map(|overview| Arc::new(overview.view.clone()));

    let (sender, receiver) = oneshot::channel();
    let collect = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        sender.send(runtime.block_on(node_brief::fault_sections(evidence, &paths, view, reader.as_str(), None))).ok()
    };
    std::thread::Builder::new().name("brief".into()).spawn(collect).ok()?;
    tokio::time::timeout(TIMEOUT, receiver).await.ok()?.ok()
}

/// Whether zeta-bft is still starting. A persona's unfinished first tick is only a notice, and does not count.
fn is_starting(overview: &NodeOverview) -> bool {
    overview.problems.iter().any(|problem| problem.cause == Cause::Starting && problem.severity > Severity::Notice)
}
