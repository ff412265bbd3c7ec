//! Gathers what a tick showed, has it [judged](crate::judge), and stores the result. It decides nothing itself.

use crate::judge::{self, History, Observed, Run, SettingsFacts, Task, TickResult};
use crate::process::Runner;
use crate::tick::{Finished, Job, TickLoop};
use crate::{obstacle, repair};
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_harness::brief::REPORT_PROMPT;
use zeta_bft_harness::{Report, configured_patterns, reading};
use zeta_bft_host::clock;

impl TickLoop {
    /// Reads the settings with which the job's model would run. Returns whether it may.
    pub(super) async fn settings_allow_run(&mut self, job: &Job<'_>) -> bool {
        self.check_settings(job).await;
        // A CLI cannot start without its directory, and the attempt names that.
        obstacle::lacks_working_dir(&self.config.settings) || self.may_run(job)
    }

    async fn check_settings(&mut self, job: &Job<'_>) {
        self.keeper.settings.before_tick().await;
        let runner = job.runner(self.config.settings.working_dir.as_deref(), repair::NONE);
        if self.rules.check(&self.config.settings, &runner, &mut self.keeper.settings).await {
            self.quiet.demand_tick(&self.config.persona);
        }

        if self.keeper.settings.is_exposed() {
            let mode = repair::mode(&self.config.paths.inspect_socket()).await.unwrap_or(self.config.mode);
            self.keeper.settings.halts = mode == Mode::Act;
        }
    }

    fn may_run(&mut self, job: &Job<'_>) -> bool {
        let settings = self.keeper.settings.facts();
        if self.is_own(job) { judge::may_run(self.histories.of(job.persona), &settings) } else { !settings.is_halted }
    }

    /// The result of tick `number`, for which the settings allowed no run.
    pub(super) async fn judge_without_run(&mut self, job: &Job<'_>, number: u64) -> Finished {
        let mut finished = Finished::without_run(number, Report::new(reading::GOOD, None));
        let history = History { persona: self.histories.of(job.persona).clone(), ..History::default() };
        let observed = Observed { settings: self.keeper.settings.facts(), ..Observed::default() };

        let (verdict, history) = judge::judge(&history, &observed);
        *self.histories.of(job.persona) = history.persona;
        self.histories.save().await;
        finished.set_verdict(verdict);
        finished
    }

    /// Replaces the CLI's own result with the verdict. `program` identifies the CLI with which the tick began.
    pub(super) async fn judge_run(
        &mut self,
        job: &Job<'_>,
        runner: &Runner<'_>,
        program: Option<&str>,
        finished: &mut Finished,
    ) {
        let is_own = self.is_own(job);
        self.rules.record(&finished.rule_errors, finished.end.fault.is_none(), runner);
        let obstacle = if is_own { self.find_obstacle(job, runner, finished).await } else { None };
        let shell_error = self.test_shell(job, runner, finished).await;
        let run = Run {
            reading: finished.report.reading,
            ended: finished.ended,
            duration: finished.end.duration,
            error_line: finished.report.error_line.as_deref(),
            obstacle,
            has_known_cause: self.matches_pattern(finished),
            is_vendor_cli: self.config.settings.cli().is_some(),
            ends_wrapper: finished.ends_wrapper,
            tools: finished.tools,
            failed_call: finished.failed_call.as_deref(),
            shell_error: shell_error.as_deref(),
            program,
        };

        let mut history = History::default();
        let mut observed = Observed {
            run: Some(run),
            task: self.task(job),
            has_custom_repair: is_own && self.config.has_custom_repair,
            now_ms: clock::unix_ms(),
            ..Observed::default()
        };
        if is_own {
            let has_started = finished.tool_calls.is_some() || !finished.answer.is_empty();
            let result = run.result_for_settings(has_started, &finished.stderr_end);
            observed.is_scan_late = self.keeper.is_scan_late();
            observed.is_installing = self.keeper.is_installing()
                || (result != TickResult::Good && self.keeper.has_changed_since_scan().await);
            observed.settings = self.keeper.settings.after_tick(result).await;

            history.cli = self.keeper.history(self.histories.of(job.persona));
            history.restore = self.keeper.settings.history();
        } else {
            let changes = self.keeper.settings.after_tick(TickResult::Unrelated).await.changes;
            observed.settings = SettingsFacts { changes, ..SettingsFacts::default() };
        }
        history.persona = self.histories.of(job.persona).clone();

        let (verdict, History { persona, cli, restore }) = judge::judge(&history, &observed);
        *self.histories.of(job.persona) = persona;
        self.histories.save().await;
        if !is_own {
            return finished.set_verdict(verdict);
        }

        self.keeper.store(cli, verdict.saves_cli);
        self.keeper.settings.store(restore, &verdict).await;
        self.check_settings(job).await;
        finished.set_verdict(judge::conclude(verdict, self.histories.of(job.persona), &self.keeper.settings.facts()));
    }

    fn is_own(&self, job: &Job<'_>) -> bool {
        *job.persona == self.config.persona
    }

    fn task(&self, job: &Job<'_>) -> Task {
        let guest = self.config.posts.as_ref().filter(|_| !self.is_own(job));
        let text = match guest.and_then(|posts| posts.profiles.get(job.persona.as_str())) {
            Some(profile) => format!("{}\0{}", profile.permissions.as_str(), profile.prompt.as_deref().unwrap_or("")),
            None => self.config.settings.command.join("\0"),
        };
        Task { digest: Digest::of(text.as_bytes()).to_string(), is_report: text.contains(REPORT_PROMPT) }
    }

    async fn test_shell(&mut self, job: &Job<'_>, runner: &Runner<'_>, finished: &Finished) -> Option<String> {
        let uses_shell = finished.tools.shell.total > 0 || self.histories.of(job.persona).shell_has_worked();
        if !uses_shell || finished.end.fault.is_some() {
            return None;
        }
        self.shell_test.after_tick(job.harness.or(self.config.settings.cli()), finished.tools, runner).await
    }

    fn matches_pattern(&self, Finished { end, report, .. }: &Finished) -> bool {
        let mut configured = configured_patterns(&self.config.settings.patterns).filter(|it| it.reason == end.reason);
        report.error_line.as_ref().is_some_and(|line| configured.any(|pattern| pattern.regex.is_match(line)))
    }
}
