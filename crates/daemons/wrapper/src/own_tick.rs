//! Runs a tick of the wrapper's own persona. [`super::work`] checks whether there is work to do and whether the tick
//! made progress. After a CLI update, the tick's result also helps to decide whether the new version works.

use super::judge::TickResult;
use super::process::Runner;
use super::tick::{Finished, Job, Tick, TickLoop};
use super::{login, probe, program, repair, until};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::{Probe, Report, reading};
use zeta_bft_host::clock;
use zeta_bft_published::wrapper_notes::Notes;
use zeta_bft_status::overview::Overview;

impl TickLoop {
    /// Runs the tick and publishes its result. `None` if the job is stopped first.
    pub async fn own_tick(&mut self, job: &Job<'_>, under_repair: &str) -> Option<Tick> {
        self.undo_failed_restore(job).await;
        if !self.settings_allow_run(job).await {
            let finished = self.judge_without_run(job, self.progress.begin(clock::now())).await;
            let runner = job.runner(None, under_repair);
            self.conclude(job, &runner, None, &finished).await;
            return Some(Tick::Ran(Box::new(finished)));
        }

        let mut env = job.env.to_vec();
        env.extend(self.keeper.update_hold().await);
        let mut argv = job.argv.to_vec();
        let notices =
            [("ZETA_BFT_STALLED", self.work.stall_notice()), ("ZETA_BFT_RESTORED", self.keeper.settings.notice())];
        for (variable, notice) in notices {
            let Some(notice) = notice else { continue };
            if let Some(prompt) = argv.last_mut().filter(|_| self.config.settings.work.ends_with_prompt) {
                *prompt = format!("{prompt}\n\n{notice}");
            }
            env.push((variable.to_owned(), notice.into()));
        }

        let job = Job { argv: &argv, env: &env, ..*job };
        let working_dir = self.config.settings.working_dir.clone();
        let runner = job.runner(working_dir.as_deref(), under_repair);

        let overview = self.overview(&job).await;
        if self.is_quiet(&job, &runner, overview.as_ref()).await? && !self.was_logged_out(&job, &runner).await? {
            self.work.rest(&runner).await?;
            self.write_notes().await;
            return Some(Tick::Skipped);
        }

        let tick = if self.work.begin(&runner).await? {
            Tick::Ran(Box::new(self.run_cli(&job, &runner, overview.as_ref(), under_repair).await?))
        } else {
            self.skip(&job, &runner).await?
        };
        match &tick {
            Tick::Ran(finished) => {
                self.log_tick(job.persona, finished).await;
                self.conclude(&job, &runner, overview.as_ref(), finished).await;
            }
            Tick::Skipped => self.write_notes().await,
        }
        Some(tick)
    }

    /// Publishes and counts a judged tick.
    async fn conclude(&mut self, job: &Job<'_>, runner: &Runner<'_>, overview: Option<&Overview>, finished: &Finished) {
        // Write `notes.json` before publishing the result, because `status` uses the notes to explain the result.
        self.last_verdict = Some(finished.verdict.clone());
        self.write_notes().await;
        self.record_for_schedule(job.persona, overview, finished);
        self.quiet.postpone_recheck(clock::now());
        self.publish(finished);

        let Finished { end, report, answer, tool_calls, .. } = finished;
        let cost = report.usage.and_then(|usage| usage.cost_usd).unwrap_or(0.0);
        // A report on the brief needs no tool, and rightly stays the same on a healthy node.
        let plain_answer = (*tool_calls == Some(0) && !job.reporting.brief).then_some(answer.as_str());
        self.work.end(runner, end.fault.is_none(), cost, plain_answer).await;
        self.write_notes().await;
    }

    async fn run_cli(
        &mut self,
        job: &Job<'_>,
        runner: &Runner<'_>,
        overview: Option<&Overview>,
        under_repair: &str,
    ) -> Option<Finished> {
        let number = self.progress.begin(clock::now());
        let argv = self.with_brief(job, overview).await;
        let job = Job { argv: &argv, ..*job };
        self.scan_cli(&job).await?;
        if let Some(runs) = self.keeper.fatal_runs().await {
            return Some(self.report_fatal_runs(&job, runner, number, runs).await);
        }

        self.keeper.begin_run().await;
        self.ask_for_version(&job, runner).await?;
        self.remember_cli(&job).await;
        self.remember_login(&job, runner).await?;
        let program = program::identify(job.argv, runner.working_dir).await;
        self.rules.set_program(program.clone());

        // Read the settings again, because an edit during the checks above is not the persona's.
        if !self.settings_allow_run(&job).await {
            self.keeper.end_run().await;
            return Some(self.judge_without_run(&job, number).await);
        }
        self.keeper.settings.begin_run().await;
        let Some(mut finished) = self.tick(&job, number, under_repair).await else {
            self.keeper.settings.after_tick(TickResult::Unrelated).await;
            return None;
        };
        self.keeper.end_run().await;

        let is_new_program = self.histories.of(job.persona).is_new_program(program.as_deref());
        self.judge_run(&job, runner, program.as_deref(), &mut finished).await;
        self.review_login(&finished.end, is_new_program);
        Some(finished)
    }

    /// Reports the `runs` that earlier wrappers did not survive in place of tick `number`. Another run would end this
    /// wrapper too, before the agents could vote for a rollback.
    async fn report_fatal_runs(&mut self, job: &Job<'_>, runner: &Runner<'_>, number: u64, runs: u32) -> Finished {
        let error_line = format!("the wrapper was ended during each of the last {runs} runs of the updated CLI");
        let report = Report::new(reading::broken(Reason::TickFailed), Some(error_line));
        let mut finished = Finished { ends_wrapper: true, ..Finished::without_run(number, report) };

        self.judge_run(job, runner, None, &mut finished).await;
        finished
    }

    /// Tells the persona's quiet schedule how a tick went. Only further ticks show whether its tools keep failing.
    pub(super) fn record_for_schedule(&mut self, persona: &PersonaId, overview: Option<&Overview>, tick: &Finished) {
        self.quiet.record(persona, overview, tick.end.fault.is_none());
        if self.histories.of(persona).awaits_calls() {
            self.quiet.demand_tick(persona);
        }
    }

    async fn scan_cli(&mut self, job: &Job<'_>) -> Option<()> {
        let keeper = &mut self.keeper;
        let may_undo = keeper.wants_update_back()
            && repair::is_allowed(&self.config.paths.inspect_socket(), job.persona.as_str()).await;
        tokio::select! {
            () = keeper.before_tick(may_undo) => Some(()),
            () = until(job.stopped.clone()) => None,
        }
    }

    async fn ask_for_version(&mut self, job: &Job<'_>, runner: &Runner<'_>) -> Option<()> {
        if let Some(argv) = job.probe.filter(|_| self.keeper.wants_version()) {
            let probed = probe::run(runner, argv, job.limit).await?;
            self.keeper.set_version(probed.result, &probed.output);
        }
        self.write_notes().await;
        Some(())
    }

    async fn undo_failed_restore(&mut self, job: &Job<'_>) {
        let settings = &mut self.keeper.settings;
        let inspect = self.config.paths.inspect_socket();
        if settings.wants_rejected_back() && repair::is_allowed(&inspect, job.persona.as_str()).await {
            settings.put_rejected_back().await;
        }
    }

    /// Skips the tick. If no tick has run since the wrapper started, nothing shows yet whether the CLI works. In that
    /// case this runs the CLI's version command, and reports its failure as a failed tick.
    async fn skip(&mut self, job: &Job<'_>, runner: &Runner<'_>) -> Option<Tick> {
        tokio::select! {
            () = self.keeper.before_tick(false) => {}
            () = until(job.stopped.clone()) => return None,
        }
        if self.progress.has_result() {
            return Some(Tick::Skipped);
        }
        let probed = match job.probe {
            Some(argv) => Some(probe::run(runner, argv, probe::LIMIT).await?),
            None => None,
        };
        let Some(failed) = probed.filter(|probed| probed.result == Probe::Fails) else {
            self.progress.end_idle(clock::now());
            return Some(Tick::Skipped);
        };
        let is_missing = program::identify(job.argv, runner.working_dir).await.is_none();
        let reason = if is_missing { Reason::TickNotStarted } else { Reason::CliBroken };
        let report = Report::new(reading::broken(reason), failed.error_line);
        let mut finished = Finished::without_run(self.progress.begin(clock::now()), report);
        self.judge_run(job, runner, None, &mut finished).await;
        Some(Tick::Ran(Box::new(finished)))
    }

    pub async fn write_notes(&mut self) {
        let login_ends_ms = login::ends_at_ms(&self.config.settings).await;
        let verdict = self.last_verdict.as_ref();
        let notes = Notes {
            cli: self.keeper.note(),
            settings: self.keeper.settings.notes(),
            obstacle: verdict.and_then(|verdict| verdict.obstacle),
            names_changes: verdict.is_some_and(|verdict| verdict.names_changes),
            calls: self.histories.of(&self.config.persona).warning(),
            unloaded_rules: self.rules.errors().find(|error| !self.keeper.settings.explains(error)).cloned(),
            has_only_own_rules: self.rules.are_only_own(),
            login_ends_ms,
            failing_ticks: self.recent.report(),
            ..self.work.notes()
        };
        if self.notes.as_ref() == Some(&notes) {
            return;
        }
        let paths = self.config.paths.clone();
        let persona = self.config.persona.clone();
        if let Some(change) = notes.cli.as_ref().filter(|_| self.notes.as_ref().is_none_or(|old| old.cli != notes.cli))
        {
            tracing::info!(%persona, "CLI: {change}");
        }
        for note in &notes.settings {
            if self.notes.as_ref().is_none_or(|old| !old.settings.contains(note)) {
                tracing::warn!(%persona, "settings: {note}");
            }
        }

        match tokio::task::spawn_blocking(move || notes.write(&paths, &persona).map(|()| notes)).await {
            Ok(Ok(notes)) => self.notes = Some(notes),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot write notes.json; `status` will not show trials or stalls")
            }
            Err(_) => {}
        }
    }
}
