//! Records each tick for `ticks`, `explain`, the status page and the daily digest.

use super::days;
use crate::job::TickJob;
use crate::process::own_secrets;
use crate::run::FinishedTick;
use crate::{WrapperConfig, counts_file};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use zeta_bft_core::protocol::types::{PersonaId, millis};
use zeta_bft_harness::{Transcript, last_push_result};
use zeta_bft_host::clock;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_judge::TickVerdict;
use zeta_bft_published::activity::{self, WrapperActivity};
use zeta_bft_published::tick_log::{LoggedTick, TickLog, TickResult, Unfinished};
use zeta_bft_untrusted::safe_line;

pub(crate) struct TickLogger {
    activity: WrapperActivity,
    /// Why each persona's last tick was skipped, if it was.
    skipping: BTreeMap<PersonaId, Unfinished>,
    /// Whether the last write failed. Only the first failure in a row is logged.
    is_failing: bool,
}

/// A tick to record. Its texts are not masked.
#[derive(Default)]
struct TickRecord {
    tick: LoggedTick,
    transcript: Transcript,
    request_for_human: Option<String>,
}

impl TickLogger {
    /// Publishes what an earlier run of this wrapper has stored.
    pub(crate) fn open(wrapper: &WrapperConfig) -> Self {
        let activity = stored_activity(wrapper).read().unwrap_or_default();
        let mut logger = Self { activity, skipping: BTreeMap::new(), is_failing: false };
        logger.log_failure(activity::publish(&wrapper.paths, &wrapper.persona, &logger.activity));
        logger
    }

    /// Records a tick of the wrapper's own persona, or of a guest.
    pub(crate) async fn append(&mut self, job: &TickJob, finished: &FinishedTick, verdict: &TickVerdict) {
        let capture = &finished.run.capture;
        let tick = summarise_tick(finished, verdict);
        let transcript = capture.transcript().clone();
        self.record(job, TickRecord { tick, transcript, request_for_human: capture.request_for_human() }).await;
    }

    /// Records a tick that was ended from outside after `duration`.
    pub(crate) async fn append_stopped(&mut self, job: &TickJob, duration: Duration, transcript: Transcript) {
        let tick = LoggedTick {
            duration_ms: millis(duration),
            tool_calls: transcript.count_calls(),
            ..unfinished_tick(Unfinished::Stopped)
        };
        self.record(job, TickRecord { tick, transcript, request_for_human: None }).await;
    }

    /// Records the first of a run of ticks that are skipped for one reason, so that a quiet node writes nothing.
    pub(crate) async fn append_skipped(&mut self, job: &TickJob, why: Unfinished) {
        if self.skipping.get(&job.persona) != Some(&why) {
            self.record(job, TickRecord { tick: unfinished_tick(why), ..TickRecord::default() }).await;
            self.skipping.insert(job.persona.clone(), why);
        }
    }

    async fn record(&mut self, job: &TickJob, record: TickRecord) {
        self.skipping.remove(&job.persona);
        let job = job.clone();
        let mut activity = self.activity.clone();

        // Masking a long transcript must delay no ping.
        let writing = tokio::task::spawn_blocking(move || (write_record(&job, record, &mut activity), activity));
        let Ok((written, activity)) = writing.await else { return };
        self.activity = activity;
        self.log_failure(written);
    }

    fn log_failure(&mut self, written: io::Result<()>) {
        if let Err(error) = &written
            && !self.is_failing
        {
            tracing::warn!(%error, "cannot record the tick; `ticks` or the daily digest may lack it");
        }
        self.is_failing = written.is_err();
    }
}

/// Masks a tick, adds it to `activity`, and writes every file that has it. One write that fails stops no other.
fn write_record(job: &TickJob, record: TickRecord, activity: &mut WrapperActivity) -> io::Result<()> {
    let TickRecord { tick, transcript, request_for_human } = record;
    let WrapperConfig { paths, persona: member, .. } = &*job.wrapper;
    let secrets = own_secrets::collect(&job.env);
    let mask_line = |text: String| safe_line(&secrets.mask(&text));

    let mut details = transcript.to_details(tick.ended_ms, &tick.answer);
    details.mask(|text| secrets.mask_lines(text));
    let tick = tick.sanitised();
    let has_more_than_list = !details.calls.is_empty() || details.answer.trim() != tick.answer;

    let own = activity.entry(job.persona.to_string()).or_default();
    own.add_tick(&tick);
    if tick.result() == TickResult::Ok {
        own.set_request(tick.ended_ms, request_for_human.map(mask_line));
    }
    if let Some(result) = last_push_result(&transcript) {
        own.add_push(tick.ended_ms, result.map_err(mask_line));
    }

    let published = activity::publish(paths, member, activity);
    let counted = days::count_tick(job, &tick);
    let logged = TickLog::locate(paths, member, Some(rustix::process::geteuid().as_raw()), &job.persona)
        .ok_or_else(|| io::Error::other("the user has no home directory"))
        .and_then(|log| log.append(&tick, has_more_than_list.then_some(&details)));
    let stored = stored_activity(&job.wrapper).write(activity);
    published.and(counted).and(logged).and(stored)
}

/// The copy that outlasts a restart. It is not synced, because it changes with every tick.
fn stored_activity(wrapper: &WrapperConfig) -> PolledFile<WrapperActivity> {
    let path = counts_file::path(&wrapper.paths, &wrapper.persona).with_extension("activity.json");
    PolledFile::new(path, activity::MAX_BYTES).private()
}

fn unfinished_tick(why: Unfinished) -> LoggedTick {
    LoggedTick { ended_ms: clock::unix_ms(), reason: why.as_str().to_owned(), ..LoggedTick::default() }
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
        duration_ms: millis(finished.run.duration),
        reason: verdict.classification.reason.to_string(),
        error_line,
        answer: capture.answer_or_stdout(),
        tool_calls: capture.tool_calls(),
        failed_tool_calls: shows_call_results.then_some(calls.failed),
        tokens: usage.map(|usage| usage.input + usage.output + usage.cache_read + usage.cache_write),
        cost_usd: usage.and_then(|usage| usage.cost_usd),
    }
}
