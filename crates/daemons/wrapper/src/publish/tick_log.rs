//! Records each finished tick for `explain` and the daily digest.

use super::days;
use crate::job::TickJob;
use crate::run::FinishedTick;
use std::io;
use zeta_bft_host::clock;
use zeta_bft_judge::TickVerdict;
use zeta_bft_published::tick_log::{LoggedTick, TickLog};

#[derive(Default)]
pub(crate) struct TickLogger {
    /// Whether the last write failed. Only the first failure in a row is logged.
    is_failing: bool,
}

impl TickLogger {
    /// Records a tick of the wrapper's own persona, or of a guest.
    pub(crate) async fn append(&mut self, job: &TickJob, finished: &FinishedTick, verdict: &TickVerdict) {
        let job = job.clone();
        let is_good = verdict.classification.fault.is_none();
        let tick = summarise_tick(finished, verdict);

        let writing = tokio::task::spawn_blocking(move || {
            let counted = days::count_tick(&job, &tick, is_good);

            let uid = rustix::process::geteuid().as_raw();
            let log = TickLog::locate(&job.wrapper.paths, &job.wrapper.persona, Some(uid), &job.persona);
            log.ok_or_else(|| io::Error::other("the user has no home directory"))?.append(tick)?;
            counted
        });
        let error = writing.await.ok().and_then(Result::err);

        if let Some(error) = &error
            && !self.is_failing
        {
            tracing::warn!(%error, "cannot record the tick; `explain` or the daily digest may lack it");
        }
        self.is_failing = error.is_some();
    }
}

/// Builds the tick's entry for the log. The count of failed tool calls is left out unless the CLI's output shows it.
fn summarise_tick(finished: &FinishedTick, verdict: &TickVerdict) -> LoggedTick {
    let usage = finished.report.usage;
    let capture = &finished.run.capture;
    let calls = capture.tool_use().all;
    let shows_call_results = calls.total > 0 || capture.tool_calls() == Some(0);
    let mut error_line = verdict.error_line.clone();
    if error_line.is_none() && finished.ends_at_cost_limit {
        error_line = Some("cut short at the daily cost limit".to_owned());
    }

    LoggedTick {
        ended_ms: clock::unix_ms(),
        duration_ms: u64::try_from(finished.run.duration.as_millis()).unwrap_or(u64::MAX),
        reason: verdict.classification.reason.to_string(),
        error_line,
        answer: capture.answer_or_stdout(),
        tool_calls: capture.tool_calls(),
        failed_tool_calls: shows_call_results.then_some(calls.failed),
        tokens: usage.map(|usage| usage.input + usage.output + usage.cache_read + usage.cache_write),
        cost_usd: usage.and_then(|usage| usage.cost_usd),
    }
}
