//! Follows the git checkout in which the ticks run. It asks git as the persona's user, and writes only a [`trace`].
//!
//! The checkout is read before and after each run of the model, and now and then while none runs. What a tick has left
//! is the difference. Other wrappers may work in it at the same time, so the warden decides what is a problem.

mod commits;
mod git;
pub(crate) mod layout;
mod snapshot;
mod trace;

use crate::job::TickJob;
use crate::process::own_secrets;
use crate::{WrapperConfig, counts_file};
use serde::{Deserialize, Serialize};
use snapshot::CheckoutSnapshot;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_harness::Transcript;
use zeta_bft_host::clock;
use zeta_bft_host::polled::PolledFile;
use zeta_bft_published::activity::FailedPushes;
use zeta_bft_published::checkout::{CheckoutActivity, CheckoutReport, CheckoutState};
use zeta_bft_published::tick_log::LoggedCommit;

/// While no model runs, a checkout with work in it is read after this many intervals, and any other six times less often.
const IDLE_INTERVALS: u32 = 5;
const MAX_IDLE_WAIT: Duration = Duration::from_mins(5);
/// How long a tick that is being stopped waits for its commits.
const STOPPING_LIMIT: Duration = Duration::from_millis(500);
const QUOTED_PUSH_LINES: usize = 4;
const MAX_STORED_BYTES: u64 = 256 * 1024;

/// The commits of one tick, or why they are unknown.
pub(crate) type TickCommits = Result<Vec<LoggedCommit>, String>;

/// What outlasts a restart of the wrapper.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct CheckoutRecord {
    report: CheckoutReport,
    /// The author's time of the oldest unpushed commit, which a rebase keeps.
    oldest_unpushed: Option<u64>,
    /// The last `HEAD` that a remote was seen to have.
    pushed_head: Option<String>,
    /// The digests of the changed files' names.
    changed: BTreeSet<u64>,
    /// Those of them that a tick has left.
    own_changed: BTreeSet<u64>,
    /// Whether a tick that may write has run since the checkout was read.
    has_unread_run: bool,
    /// The file in which the running tick's git commands record themselves, or why there is none.
    trace: Option<Result<PathBuf, String>>,
}

#[derive(Debug)]
pub(crate) struct CheckoutWatch {
    wrapper: Arc<WrapperConfig>,
    /// `None` while there is no checkout to read.
    record: Option<CheckoutRecord>,
    saved: Option<CheckoutRecord>,
    common_dir: PathBuf,
    head: Option<String>,
    last_edit: Option<SystemTime>,
    read_at: Option<Timestamp>,
    /// What 0.10.0 has seen. The first read takes it over, if commits are still unpushed.
    failed_pushes: Option<FailedPushes>,
}

impl CheckoutWatch {
    pub(crate) fn open(wrapper: Arc<WrapperConfig>, failed_pushes: Option<FailedPushes>) -> Self {
        let mut record = if wrapper.settings.work.reads_checkout { stored_file(&wrapper).read().ok() } else { None };
        record.iter_mut().for_each(|record| record.report.running_since_ms = None);
        let common_dir = PathBuf::new();
        Self { wrapper, record, saved: None, common_dir, head: None, last_edit: None, read_at: None, failed_pushes }
    }

    /// The state at the last read. `None` if that has failed, or there is no checkout.
    pub(crate) fn state(&self) -> Option<&CheckoutState> {
        let report = &self.record.as_ref()?.report;
        report.error.is_none().then_some(&report.state)
    }

    /// Reads the checkout before a run, and has git trace what the run does. `None` if the job is stopped first.
    pub(crate) async fn begin_run(&mut self, job: &mut TickJob) -> Option<()> {
        job.unless_stopped(self.read()).await?;
        if let Some(record) = &mut self.record {
            record.report.running_since_ms = Some(clock::unix_ms());
            record.has_unread_run = !job.is_default_report;

            // Even a CLI's sandbox must let git write there, if the tick may commit.
            let path = self.common_dir.join(format!("zeta-bft-{}.trace", job.persona));
            let trace = job.unless_stopped(reset_trace(path)).await?;
            if let Ok(path) = &trace {
                job.env.push((trace::VARIABLE.to_owned(), path.into()));
            }
            record.trace = Some(trace);
        }
        self.save().await;
        Some(())
    }

    /// Reads what a run has left, and finds its commits.
    pub(crate) async fn end_run(&mut self, job: &TickJob, transcript: &Transcript) -> TickCommits {
        let is_traced = self.record.as_ref().is_some_and(|record| record.report.running_since_ms.is_some());
        let before = (self.head.clone(), self.last_edit, self.state().cloned());
        // If the wrapper stops now, the next one reads it.
        job.unless_stopped(self.read()).await;

        let commits = if !is_traced {
            Err("`working_dir` is in no git checkout".to_owned())
        } else if let Some(commits) = job.unless_stopped(self.last_commits()).await {
            commits
        } else {
            tokio::time::timeout(STOPPING_LIMIT, self.last_commits()).await.unwrap_or(Ok(Vec::new()))
        };
        let has_worked = before != (self.head.clone(), self.last_edit, self.state().cloned());

        if let Some(CheckoutRecord { report, trace, .. }) = &mut self.record {
            if let Some(Ok(path)) = trace.take() {
                // It is emptied and not removed, or a process that the run has left would create it with another mode.
                job.unless_stopped(reset_trace(path)).await;
            }
            report.running_since_ms = None;
            report.activity = if has_worked { CheckoutActivity::Working } else { CheckoutActivity::Idle };
            if let Some(output) = transcript.last_push_output().filter(|_| report.state.unpushed > 0) {
                report.push_output = Some(push_quote(&own_secrets::collect(&job.env).mask_lines(output)));
            }
        }
        self.save().await;
        commits
    }

    /// The commits of the last run, even if an earlier wrapper has begun it.
    pub(crate) async fn last_commits(&self) -> TickCommits {
        let Some(CheckoutRecord { report, trace: Some(trace), .. }) = &self.record else { return Ok(Vec::new()) };
        commits::find_traced(Path::new(&report.path), &trace.clone()?).await
    }

    /// Records that no model runs, and reads the checkout if that is due.
    pub(crate) async fn record_idleness(&mut self, activity: CheckoutActivity) {
        if activity == CheckoutActivity::Paused {
            self.read_at = Some(clock::now());
        } else if self.is_read_due() {
            self.read().await;
        }
        if let Some(CheckoutRecord { report, .. }) = &mut self.record {
            report.activity = activity;
        }
        self.save().await;
    }

    pub(crate) fn is_read_due(&self) -> bool {
        let has_work = self.record.as_ref().is_some_and(|CheckoutRecord { report, .. }| {
            report.error.is_some()
                || report.unpushed_since_ms.or(report.own_changes_since_ms).or(report.operation_since_ms).is_some()
        });
        let wait = (self.wrapper.settings.tick_interval * IDLE_INTERVALS).min(MAX_IDLE_WAIT);
        let wait = if has_work { wait } else { 6 * wait };
        self.wrapper.settings.work.reads_checkout && self.read_at.is_none_or(|at| clock::now() >= at + wait)
    }

    async fn read(&mut self) {
        let settings = &self.wrapper.settings;
        let Some(dir) = settings.working_dir.as_deref().filter(|_| settings.work.reads_checkout) else { return };
        self.read_at = Some(clock::now());
        let Some(layout) = layout::find(dir).await else { return self.record = None };
        self.common_dir.clone_from(&layout.common_dir);

        let pushed_before = self.record.as_ref().and_then(|record| record.pushed_head.as_deref());
        let snapshot = snapshot::read(&layout, pushed_before).await;
        let record = self.record.get_or_insert_default();
        if Path::new(&record.report.path) != layout.top {
            let report = CheckoutReport { path: layout.top.display().to_string(), ..CheckoutReport::default() };
            *record = CheckoutRecord { report, ..CheckoutRecord::default() };
        }
        match snapshot {
            Ok(snapshot) => {
                self.head.clone_from(&snapshot.head);
                self.last_edit = snapshot.last_edit;
                record.update(snapshot, clock::unix_ms());
                if let Some(failed) = self.failed_pushes.take().filter(|_| record.report.state.unpushed > 0) {
                    record.report.unpushed_since_ms = Some(failed.since_ms);
                    record.report.push_output = Some(failed.error);
                }
            }
            Err(error) => record.report.error = Some(own_secrets::mask(&error, &[])),
        }
    }

    /// Publishes and stores the record, if it has changed.
    async fn save(&mut self) {
        if self.saved == self.record {
            return;
        }
        self.saved.clone_from(&self.record);

        let wrapper = Arc::clone(&self.wrapper);
        let record = self.record.clone();
        let write = move || match record {
            Some(record) => record.report.publish(&wrapper.paths, &wrapper.persona).and_then(|()| {
                counts_file::create_directory(&wrapper)?;
                stored_file(&wrapper).write(&record)
            }),
            None => CheckoutReport::withdraw(&wrapper.paths, &wrapper.persona),
        };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            tracing::warn!(%error, "cannot record the checkout's state");
        }
    }
}

impl CheckoutRecord {
    fn update(&mut self, snapshot: CheckoutSnapshot, now_ms: u64) {
        let changed = snapshot.changed();
        let CheckoutSnapshot { state, oldest_unpushed, pushed_head, .. } = snapshot;
        let report = &mut self.report;
        // If the last read has failed, what the tick has found there is unknown.
        let is_after_run = std::mem::take(&mut self.has_unread_run) && report.read_ms > 0;
        let since = |since_ms: Option<u64>, lasts: bool| lasts.then(|| since_ms.unwrap_or(now_ms).min(now_ms));

        let is_same_series = oldest_unpushed == self.oldest_unpushed;
        if !is_same_series {
            report.unpushed_since_ms = None;
            report.push_output = None;
            report.has_own_commits = false;
        }
        report.unpushed_since_ms = since(report.unpushed_since_ms, state.unpushed > 0);
        let has_grown = state.unpushed > if is_same_series { report.state.unpushed } else { 0 };
        report.has_own_commits |= is_after_run && has_grown;

        self.own_changed.retain(|file| changed.contains(file));
        let earlier_since_ms = report.own_changes_since_ms.filter(|_| !self.own_changed.is_empty());
        if is_after_run {
            self.own_changed.extend(changed.difference(&self.changed));
        }
        report.own_changes_since_ms = since(earlier_since_ms, !self.own_changed.is_empty());
        report.operation_since_ms = since(report.operation_since_ms, state.operation.is_some());

        report.state = state;
        report.read_ms = now_ms;
        report.error = None;
        self.changed = changed;
        self.oldest_unpushed = oldest_unpushed;
        self.pushed_head = pushed_head.or_else(|| self.pushed_head.take());
    }
}

async fn reset_trace(path: PathBuf) -> Result<PathBuf, String> {
    tokio::task::spawn_blocking(move || trace::reset(&path).map(|()| path)).await.map_err(|error| error.to_string())?
}

/// The last lines of a push's output, without git's hints.
fn push_quote(output: &str) -> String {
    let lines = output.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with("hint:"));
    let mut last: Vec<_> = lines.rev().take(QUOTED_PUSH_LINES).collect();
    last.reverse();
    zeta_bft_untrusted::safe_line_with_end(&last.join("\n"))
}

/// It is not synced, because it changes with every tick.
fn stored_file(wrapper: &WrapperConfig) -> PolledFile<CheckoutRecord> {
    let path = counts_file::path(&wrapper.paths, &wrapper.persona).with_extension("checkout.json");
    PolledFile::new(path, MAX_STORED_BYTES).private()
}
