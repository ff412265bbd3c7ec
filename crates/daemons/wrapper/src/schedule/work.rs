//! Checks whether a persona has work, stays within its daily limits and makes progress (docs/vendor-clis.md).
//!
//! None of this affects a vote. The counts are kept in a file, so that a restart neither lifts a limit nor hides a
//! stall.

use super::allowance::Allowance;
use crate::counts_file;
use crate::process::{Run, Runner, describe_silent_failure};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use zeta_bft_core::protocol::types::{Digest, PersonaId};
use zeta_bft_harness::Ended;
use zeta_bft_harness::daily::{DayCount, Used, today};
use zeta_bft_harness::settings::WorkSettings;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::wrapper_notes::{Idle, Notes, Stall};
use zeta_bft_status::problems::disk;
use zeta_bft_untrusted as untrusted;

const CHECK_LIMIT: Duration = Duration::from_secs(60);
/// Once a persona counts as stalled, the wait between its ticks doubles after each tick, at most this many times.
const MAX_DOUBLINGS: u32 = 4;
/// A persona is reported as repeating itself once this many ticks in a row give the same answer.
const SAME_ANSWERS: u32 = 3;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct State {
    /// The day that `used` counts, as days since 1970 in UTC.
    day: u64,
    used: Used,
    last_tick_failed: bool,
    /// A digest of the persona's `progress` command and of its last output. A change in the output counts as progress.
    progress: Option<String>,
    progress_at_ms: u64,
    ticks_without_progress: u32,
}

#[derive(Debug)]
pub(crate) struct Work {
    settings: WorkSettings,
    paths: Paths,
    /// The file that stores `state`. `None` unless the persona has a `when` command (a check for work), a `progress`
    /// command (a check for stalls) or a daily limit.
    file: Option<PathBuf>,
    state: State,
    saved: State,
    allowance: Arc<Allowance>,
    idle: Option<Idle>,
    /// Whether `quiet_interval` skipped the last tick.
    is_quiet: bool,
    /// When the last tick that ran the model ended, in Unix milliseconds.
    last_run_ms: Option<u64>,
    /// True if the last tick before the wrapper restarted had failed. The next tick then ignores the daily limits, to
    /// show whether the fault remains.
    must_retry: bool,
    when_error: Option<String>,
    progress_error: Option<String>,
    /// The model's answer in the last tick, and how many ticks in a row gave that same answer. Only ticks that called
    /// no tool count.
    answer: (String, u32),
}

impl Work {
    pub fn open(settings: WorkSettings, paths: &Paths, persona: &PersonaId, allowance: Arc<Allowance>) -> Self {
        let WorkSettings { when, progress, limits, .. } = &settings;
        let is_used = when.is_some() || progress.is_some() || limits.is_set();
        let file = is_used.then(|| counts_file::path(paths, persona));
        let state: State = file.as_deref().map(counts_file::read).unwrap_or_default();
        allowance.set_ticks(DayCount { day: state.day, used: state.used });

        let saved = state.clone();
        let answer = Default::default();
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

    /// Returns whether this tick should run the model, and if so counts it towards the daily limit. `None` if the
    /// wrapper is stopped first.
    pub async fn begin(&mut self, runner: &Runner<'_>) -> Option<bool> {
        self.is_quiet = false;
        let today = today();
        if self.state.day != today {
            self.state.day = today;
            self.state.used = Used::default();
        }

        let used = self.used_today();
        let idle = if !std::mem::take(&mut self.must_retry) && used.exhausts(self.settings.limits, 1) {
            Some(Idle::DailyLimit)
        } else {
            (!self.has_work(runner).await?).then_some(Idle::NoWork)
        };
        if let Some(why) = idle.filter(|_| idle != self.idle) {
            tracing::info!(persona = %runner.persona, "skipping ticks: {why}");
        }
        self.idle = idle;
        let needs_sample = if idle.is_some() { self.stall().is_some() } else { self.state.progress.is_none() };
        if needs_sample {
            self.measure_progress(runner, 0).await?;
        }
        self.state.used.ticks = self.state.used.ticks.saturating_add(idle.is_none().into());
        self.save().await;
        Some(idle.is_none())
    }

    fn used_today(&self) -> Used {
        DayCount { day: self.state.day, used: self.state.used }.on(today()).plus(self.allowance.questions_today())
    }

    /// What is left of today's cost limit, in millionths of a dollar. `None` without one, as with guard posts.
    pub fn cost_left(&self) -> Option<u64> {
        self.used_today().cost_left(self.settings.limits, 1)
    }

    /// Records a tick that `quiet_interval` skips. A stall, or a failure of the `progress` command, can end meanwhile.
    pub async fn rest(&mut self, runner: &Runner<'_>) -> Option<()> {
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
    async fn has_work(&mut self, runner: &Runner<'_>) -> Option<bool> {
        let Some(argv) = self.settings.when.as_ref().filter(|_| !self.state.last_tick_failed) else {
            return Some(true);
        };
        let run = runner.run(argv, CHECK_LIMIT).await?;
        let has_work = run.ended != Ended::Exited(1);
        let error =
            (has_work && run.ended != Ended::Exited(0)).then(|| failure("when", &run, "every tick runs the model"));
        set_error(&mut self.when_error, error, runner.persona);
        Some(has_work)
    }

    /// Adds to the day's counts, and saves them.
    pub async fn charge(&mut self, used: Used) {
        self.state.used = self.state.used.plus(used);
        self.save().await;
    }

    /// Records a tick that ran the model. `plain_answer` is its answer, if it called no tool.
    pub async fn end(&mut self, runner: &Runner<'_>, good: bool, used: Used, plain_answer: Option<&str>) {
        self.last_run_ms = Some(clock::unix_ms());
        self.state.last_tick_failed = !good;
        self.charge(used).await;
        if good {
            self.answer = match plain_answer.map(str::trim).filter(|answer| !answer.is_empty()) {
                Some(answer) if answer == self.answer.0 => (answer.to_owned(), self.answer.1.saturating_add(1)),
                answer => (answer.unwrap_or_default().to_owned(), 1),
            };
            // The disk's critical page explains such a tick. A stall would outlast it, because it delays the next tick.
            let is_excused = self.settings.progress.is_some() && disk::full(&self.paths).next().is_some();
            self.measure_progress(runner, (!is_excused).into()).await;
            self.save().await;
        } else {
            self.answer = Default::default();
        }
    }

    /// Runs the persona's `progress` command to detect a stall: unchanged output means no progress. `ticks` is the
    /// number of successful ticks since the last run.
    async fn measure_progress(&mut self, runner: &Runner<'_>, ticks: u32) -> Option<()> {
        let Some(progress) = &self.settings.progress else { return Some(()) };
        let run = runner.run(&progress.command, CHECK_LIMIT).await?;
        if run.ended != Ended::Exited(0) {
            let error = failure("progress", &run, "a stall is not noticed");
            set_error(&mut self.progress_error, Some(error), runner.persona);
            return Some(());
        }

        self.progress_error = None;
        let was_stalled = self.stall().is_some();
        let output = format!("{:?} {:?}", progress.command, run.capture.stdout().after(0));
        let digest = Some(Digest::of(output.as_bytes()).to_string());
        let state = &mut self.state;
        if digest == state.progress {
            state.ticks_without_progress = state.ticks_without_progress.saturating_add(ticks);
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
    fn ticks_stalled(&self) -> Option<u32> {
        self.state.ticks_without_progress.checked_sub(self.settings.progress.as_ref()?.stalled_after)
    }

    pub fn stall(&self) -> Option<Stall> {
        self.ticks_stalled()
            .map(|_| Stall { ticks: self.state.ticks_without_progress, since_ms: self.state.progress_at_ms })
    }

    /// The factor by which to lengthen the wait before the next tick. It is 1 unless the persona is stalled, meaning
    /// that its ticks succeed but make no progress.
    pub fn slow_down(&self) -> u32 {
        let doublings =
            self.ticks_stalled().filter(|_| !self.state.last_tick_failed && self.idle.is_none() && !self.is_quiet);
        1 << doublings.map_or(0, |ticks| ticks.saturating_add(1).min(MAX_DOUBLINGS))
    }

    pub fn stall_notice(&self) -> Option<String> {
        let ticks = self.stall()?.ticks;
        let command = self.settings.progress.as_ref()?.command.join(" ");
        Some(format!(
            "You are stalled: the output of `{command}` has not changed in your last {ticks} ticks. Take a concrete step on \
             your task now, or say exactly what blocks you."
        ))
    }

    pub fn notes(&self) -> Notes {
        let repeats = Some(self.answer.1).filter(|count| *count >= SAME_ANSWERS && self.settings.progress.is_none());
        Notes {
            stall: self.stall(),
            idle: self.idle,
            is_at_cost_limit: self.cost_left() == Some(0),
            spent_limit: self.used_today().spent_limit(self.settings.limits, 1),
            quiet_interval: self.settings.reporting.quiet_interval.filter(|_| self.is_quiet),
            quiet_since_ms: self.last_run_ms.filter(|_| self.is_quiet),
            failed_check: self.when_error.clone().or_else(|| self.progress_error.clone()),
            same_answers: repeats,
            ..Notes::default()
        }
    }

    async fn save(&mut self) {
        self.allowance.set_ticks(DayCount { day: self.state.day, used: self.state.used });

        let Some(file) = self.file.clone().filter(|_| self.state != self.saved) else { return };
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

fn failure(key: &str, run: &Run, consequence: &str) -> String {
    let line = match run.ended {
        Ended::TimedOut => format!("it ran for more than {} s", CHECK_LIMIT.as_secs()),
        ended => run.error_line().unwrap_or_else(|| describe_silent_failure(ended, CHECK_LIMIT)),
    };
    untrusted::line(&format!("its `{key}` command fails, so {consequence}: {line}"))
}

/// Stores `error` in `slot`. Logs it only if `slot` was empty, so that a lasting error is not logged at every tick.
fn set_error(slot: &mut Option<String>, error: Option<String>, persona: &PersonaId) {
    if let Some(error) = error.as_ref().filter(|_| slot.is_none()) {
        tracing::warn!(%persona, error, "a check of the persona's work failed");
    }
    *slot = error;
}
