//! Records each finished tick for `explain` and the daily digest.

use super::days;
use crate::job::Job;
use crate::run::Finished;
use std::io;
use zeta_bft_host::clock;
use zeta_bft_judge::Verdict;
use zeta_bft_published::tick_log::{LoggedTick, TickLog};

#[derive(Default)]
pub(crate) struct TickLogger {
    is_failing: bool,
}

impl TickLogger {
    /// Records a tick of the wrapper's own persona, or of a guest.
    pub(crate) async fn append(&mut self, job: &Job, finished: &Finished, verdict: &Verdict) {
        let job = job.clone();
        let is_good = verdict.reading.fault.is_none();
        let tick = summarise(finished, verdict);

        let writing = tokio::task::spawn_blocking(move || {
            let counted = days::add(&job, &tick, is_good);

            let uid = rustix::process::geteuid().as_raw();
            let log = TickLog::locate(&job.wrapper.paths, &job.wrapper.persona, Some(uid), &job.persona);
            log.ok_or_else(|| io::Error::other("the user has no home directory"))?.append(tick).and(counted)
        });
        let error = writing.await.ok().and_then(Result::err);

        if let Some(error) = error.as_ref().filter(|_| !self.is_failing) {
            tracing::warn!(%error, "cannot record the tick; `explain` or the daily digest may lack it");
        }
        self.is_failing = error.is_some();
    }
}

fn summarise(finished: &Finished, verdict: &Verdict) -> LoggedTick {
    let usage = finished.report.usage;
    let capture = &finished.run.capture;
    let calls = capture.tool_use().all;
    let shows_results = calls.total > 0 || capture.tool_calls() == Some(0);
    let cut_short = finished.ends_at_cost_limit.then(|| "cut short at the daily cost limit".to_owned());

    LoggedTick {
        ended_ms: clock::unix_ms(),
        duration_ms: u64::try_from(finished.run.duration.as_millis()).unwrap_or(u64::MAX),
        reason: verdict.reading.reason.to_string(),
        error_line: verdict.error_line.clone().or(cut_short),
        answer: capture.shown_answer(),
        tool_calls: capture.tool_calls(),
        failed_tool_calls: shows_results.then_some(calls.failed),
        tokens: usage.map(|usage| usage.input + usage.output + usage.cache_read + usage.cache_write),
        cost_usd: usage.and_then(|usage| usage.cost_usd),
    }
}
