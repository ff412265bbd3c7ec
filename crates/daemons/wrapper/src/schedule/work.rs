//! Checks whether a persona has work, stays within its daily limits and makes progress (docs/vendor-clis.md).
//!
//! None of this affects a vote. The counts are kept in a file, so that a restart neither lifts a limit nor hides a
//! stall.

use super::allowance::DailyAllowance;
use crate::counts_file;
use crate::process::{CommandRun, CommandRunner, describe_silent_failure};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::types::{Digest, PersonaId};
use zeta_bft_harness::ProcessEnd;
use zeta_bft_harness::daily::{DayCount, UsageCounts, today_utc};
use zeta_bft_harness::settings::WorkSettings;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::tick_log::Unfinished;
use zeta_bft_published::wrapper_notes::{DailyUse, IdleReason, Stall, WrapperNotes};
use zeta_bft_status::problems::disk;
use zeta_bft_untrusted as untrusted;

const CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Once a persona counts as stalled, the wait between its ticks doubles after each tick, at most this many times.
const MAX_DOUBLINGS: u32 = 4;
/// A persona is reported as repeating itself once this many ticks in a row give the same answer.
const MIN_REPEATED_ANSWERS: u32 = 3;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct WorkCounts {
    /// The day that `used` counts, as days since 1970 in UTC.
    day: u64,
    used: UsageCounts,
    last_tick_failed: bool,
    /// A digest of the persona's `progress` command and of its last output. A change in the output counts as progress.
    progress: Option<String>,
    progress_at_ms: u64,
    ticks_without_progress: u32,
}

/// The model's last answer, and how many ticks in a row have given it.
#[derive(Debug, Default)]
struct RepeatedAnswer {
    text: String,
    ticks: u32,
}

/// Tracks a persona's daily usage and progress, and runs its `when` and `progress` commands.
#[derive(Debug)]
pub(crate) struct WorkTracker {
    settings: WorkSettings,
    paths: Paths,
    /// The file that stores `state`. `None` unless the persona has a `when` command (a check for work), a `progress`
    /// command (a check for stalls) or a daily limit.
    file: Option<PathBuf>,
    state: WorkCounts,
    saved: WorkCounts,
    allowance: Arc<DailyAllowance>,
    idle: Option<IdleReason>,
    /// Whether `quiet_interval` skipped the last tick.
    is_quiet: bool,
    /// When the last tick that ran the model ended, in Unix milliseconds.
    last_run_ms: Option<u64>,
    /// True if the last tick before the wrapper restarted had failed. The next tick then ignores the daily limits, to
    /// show whether the fault remains.
    must_retry: bool,
    when_error: Option<String>,
    progress_error: Option<String>,
    /// Only ticks that called no tool count as repeating an answer.
    answer: RepeatedAnswer,
}

impl WorkTracker {
    pub fn open(settings: WorkSettings, paths: &Paths, persona: &PersonaId, allowance: Arc<DailyAllowance>) -> Self {
        let WorkSettings { when, progress, limits, .. } = &settings;
        let is_used = when.is_some() || progress.is_some() || limits.has_any_limit();
        let file = is_used.then(|| counts_file::path(paths, persona));
        let state: WorkCounts = match &file {
            Some(file) => counts_file::read_or_default(file),
            None => WorkCounts::default(),
        };
        allowance.set_tick_count(DayCount { day: state.day, used: state.used });

        let saved = state.clone();
        let answer = RepeatedAnswer::default();
        let must_retry = state.last_tick_failed;
        Self {
            settings,
            paths: paths.clone(),
            file,
            state,
            saved,
            allowance,
            idle: None,
            is_quiet: false,
            last_run_ms: None,
            must_retry,
            when_error: None,
            progress_error: None,
            answer,
        }
    }

    /// Returns whether this tick should run the model: no daily limit is reached, and there is work or the operator has
    /// asked for it. If so, counts it towards the daily limit. `None` if the wrapper is stopped first.
    pub(crate) async fn admit_tick(&mut self, runner: &CommandRunner<'_>, is_requested: bool) -> Option<bool> {
        self.is_quiet = false;
        let today = today_utc();
        if self.state.day != today {
            self.state.day = today;
            self.state.used = UsageCounts::default();
        }

        let used = self.used_today();
        let must_retry = std::mem::take(&mut self.must_retry) && self.settings.limits.unmeasured.is_none();
        let idle = if !must_retry && used.reaches_any_limit(self.settings.limits, 1) {
            Some(IdleReason::DailyLimit)
        } else if is_requested || self.has_work(runner).await? {
            None
        } else {
            Some(IdleReason::NoWork)
        };
        if std::mem::replace(&mut self.idle, idle) != idle && idle.is_some() {
            tracing::info!(persona = %runner.persona, "skipping ticks: {}", self.skip_reason().text());
        }

        let needs_sample = if idle.is_some() { self.stall().is_some() } else { self.state.progress.is_none() };
        // A skipped tick may find that a stall has ended. The first run needs a sample to compare with.
        if needs_sample {
            self.measure_progress(runner, 0).await?;
        }

        let runs_model = idle.is_none();
        if runs_model {
            self.state.used.ticks = self.state.used.ticks.saturating_add(1);
        }
        self.save().await;
        Some(runs_model)
    }

    /// Why the last tick was skipped.
    pub(crate) const fn skip_reason(&self) -> Unfinished {
        match self.idle {
            Some(IdleReason::NoWork) => Unfinished::NoWork,
            Some(IdleReason::DailyLimit) if self.settings.limits.unmeasured.is_some() => Unfinished::UnmeasuredLimit,
            Some(IdleReason::DailyLimit) => Unfinished::DailyLimit,
            None => Unfinished::Quiet,
        }
    }

    /// What the persona's ticks and questions together have used today.
    fn used_today(&self) -> UsageCounts {
        DayCount { day: self.state.day, used: self.state.used }
            .used_on(today_utc())
            .plus(self.allowance.questions_today())
    }

    /// What is left of today's cost limit, in millionths of a dollar. `None` without one, as with guard posts.
    pub fn cost_left_micros(&self) -> Option<u64> {
        self.used_today().cost_left_micros(self.settings.limits, 1)
    }

    /// Records a tick that `quiet_interval` skips. If the persona is stalled or its `progress` command has failed, that
    /// command runs again, because either can end without a tick. Returns `None` if the wrapper is stopped first.
    pub(crate) async fn record_quiet_tick(&mut self, runner: &CommandRunner<'_>) -> Option<()> {
        self.is_quiet = true;
        self.idle = None;
        if self.stall().is_some() || self.progress_error.is_some() {
            self.measure_progress(runner, 0).await?;
            self.save().await;
        }
        Some(())
    }

    /// Runs the persona's `when` command to decide whether a tick has work to do. Exit status 1 means no; anything
    /// else, even an error, means yes. After a failed tick, the answer is yes without running `when`, because only
    /// another tick can show a recovery.
    async fn has_work(&mut self, runner: &CommandRunner<'_>) -> Option<bool> {
        if self.state.last_tick_failed {
            return Some(true);
        }
        let Some(argv) = &self.settings.when else { return Some(true) };

        let run = runner.run_check(argv, CHECK_TIMEOUT).await?;
        let has_work = run.ended != ProcessEnd::Exited(1);
        let error = match run.ended {
            ProcessEnd::Exited(0 | 1) => None,
            _ => Some(describe_check_failure("when", &run, "every tick runs the model")),
        };
        set_check_error(&mut self.when_error, error, runner.persona);
        Some(has_work)
    }

    /// Adds to the day's counts, and saves them.
    pub async fn charge(&mut self, used: UsageCounts) {
        self.state.used = self.state.used.plus(used);
        self.save().await;
    }

    /// Records a tick that ran the model. `plain_answer` is its answer, if it called no tool.
    pub async fn record_run(
        &mut self,
        runner: &CommandRunner<'_>,
        is_good: bool,
        used: UsageCounts,
        plain_answer: Option<&str>,
    ) {
        self.last_run_ms = Some(clock::unix_ms());
        self.state.last_tick_failed = !is_good;
        self.charge(used).await;
        if !is_good {
            self.answer = RepeatedAnswer::default();
            return;
        }

        let text = plain_answer.unwrap_or_default().trim();
        let is_repeated = !text.is_empty() && text == self.answer.text;
        let ticks = if is_repeated { self.answer.ticks.saturating_add(1) } else { 1 };
        self.answer = RepeatedAnswer { text: text.to_owned(), ticks };

        // A tick on a full disk does not count towards a stall. The disk's critical page already explains it, and a
        // stall would outlast that page, because a stall delays the next tick.
        let is_excused = self.settings.progress.is_some() && disk::find_full_disks(&self.paths).next().is_some();
        let counted_ticks = if is_excused { 0 } else { 1 };
        self.measure_progress(runner, counted_ticks).await;
        self.save().await;
    }

    /// Runs the persona's `progress` command to detect a stall: unchanged output means no progress. `good_ticks` is the
    /// number of successful ticks since the last run.
    async fn measure_progress(&mut self, runner: &CommandRunner<'_>, good_ticks: u32) -> Option<()> {
        let Some(progress) = &self.settings.progress else { return Some(()) };
        let run = runner.run_check(&progress.command, CHECK_TIMEOUT).await?;
        if run.ended != ProcessEnd::Exited(0) {
            let error = describe_check_failure("progress", &run, "a stall is not noticed");
            set_check_error(&mut self.progress_error, Some(error), runner.persona);
            return Some(());
        }

        self.progress_error = None;
        let was_stalled = self.stall().is_some();
        let output = format!("{:?} {:?}", progress.command, run.capture.stdout().after(0));
        let digest = Some(Digest::sha256(output.as_bytes()).to_string());
        let state = &mut self.state;
        if digest == state.progress {
            state.ticks_without_progress = state.ticks_without_progress.saturating_add(good_ticks);
        } else {
            state.progress = digest;
            state.progress_at_ms = clock::unix_ms();
            state.ticks_without_progress = 0;
        }

        match self.stall() {
            Some(stall) if !was_stalled => tracing::warn!(persona = %runner.persona, "persona is stalled: {stall}"),
            None if was_stalled => tracing::info!(persona = %runner.persona, "persona is making progress again"),
            _ => {}
        }
        Some(())
    }

    /// How far the count of ticks without progress exceeds `stalled_after`. `None` if the persona is not stalled.
    fn ticks_past_stall_threshold(&self) -> Option<u32> {
        self.state.ticks_without_progress.checked_sub(self.settings.progress.as_ref()?.stalled_after)
    }

    /// For how long the persona has made no progress, if it counts as stalled.
    pub fn stall(&self) -> Option<Stall> {
        let is_stalled = self.ticks_past_stall_threshold().is_some();
        is_stalled.then_some(Stall { ticks: self.state.ticks_without_progress, since_ms: self.state.progress_at_ms })
    }

    /// The factor by which to lengthen the wait before the next tick. It is 1 unless the persona is stalled, meaning
    /// that its ticks succeed but make no progress.
    pub(crate) fn wait_factor(&self) -> u32 {
        let has_run_successfully = !self.state.last_tick_failed && self.idle.is_none() && !self.is_quiet;
        match self.ticks_past_stall_threshold() {
            Some(ticks) if has_run_successfully => 1 << ticks.saturating_add(1).min(MAX_DOUBLINGS),
            _ => 1,
        }
    }

    /// The text that tells a stalled persona's model to make progress.
    pub(crate) fn stall_notice(&self) -> Option<String> {
        let ticks = self.stall()?.ticks;
        let command = self.settings.progress.as_ref()?.command.join(" ");
        Some(format!(
            "You are stalled: the output of `{command}` has not changed in your last {ticks} ticks. Take a concrete step on \
             your task now, or say exactly what blocks you."
        ))
    }

    /// The part of `notes.json` that is about work, limits and stalls.
    pub fn notes(&self) -> WrapperNotes {
        let is_repeating = self.answer.ticks >= MIN_REPEATED_ANSWERS && self.settings.progress.is_none();
        let UsageCounts { ticks, cost_micros, tokens } = self.used_today();
        WrapperNotes {
            used: self.settings.limits.has_any_limit().then(|| DailyUse {
                day: today_utc(),
                ticks,
                tokens,
                cost_micros,
            }),
            stall: self.stall(),
            idle: self.idle,
            spent_limit: self.used_today().reached_spending_limit(self.settings.limits, 1),
            quiet_interval: if self.is_quiet { self.settings.reporting.quiet_interval } else { None },
            quiet_since_ms: if self.is_quiet { self.last_run_ms } else { None },
            failed_check: self.when_error.clone().or_else(|| self.progress_error.clone()),
            same_answers: is_repeating.then_some(self.answer.ticks),
            ..WrapperNotes::default()
        }
    }

    /// Shares the day's counts with the allowance, and writes them to the file if they have changed.
    async fn save(&mut self) {
        self.allowance.set_tick_count(DayCount { day: self.state.day, used: self.state.used });

        if self.state == self.saved {
            return;
        }
        let Some(file) = self.file.clone() else { return };

        let state = self.state.clone();
        let written = tokio::task::spawn_blocking(move || counts_file::write(&file, &state));
        match written.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(()) => self.saved = self.state.clone(),
            Err(error) => {
                tracing::warn!(file = ?self.file, %error, "cannot save the tick counts; a restart would reset them")
            }
        }
    }
}

/// The error line for a failed run of the command that the config key `key` sets.
fn describe_check_failure(key: &str, run: &CommandRun, consequence: &str) -> String {
    let line = match run.ended {
        ProcessEnd::TimedOut => format!("it ran for more than {} s", CHECK_TIMEOUT.as_secs()),
        ended => run.error_line().unwrap_or_else(|| describe_silent_failure(ended, CHECK_TIMEOUT)),
    };
    untrusted::safe_line(&format!("its `{key}` command fails, so {consequence}: {line}"))
}

/// Stores `error` in `slot`. Logs it only if `slot` was empty, so that a lasting error is not logged at every tick.
fn set_check_error(slot: &mut Option<String>, error: Option<String>, persona: &PersonaId) {
    if let Some(error) = &error
        && slot.is_none()
    {
        tracing::warn!(%persona, error, "a check of the persona's work failed");
    }
    *slot = error;
}
