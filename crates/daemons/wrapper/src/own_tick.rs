//! Runs a tick of the wrapper's own persona. [`super::work`] checks whether there is work to do and whether the tick
//! made progress. After a CLI update, the tick's result also helps to decide whether the new version works.

use super::process::Runner;
use super::rollback::TickResult;
use super::tick::{Finished, Job, Tick, TickLoop};
use super::{probe, repair, until};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::{Probe, Report, reading};
use zeta_bft_host::clock;
use zeta_bft_published::wrapper_notes::Notes;
use zeta_bft_status::overview::Overview;

impl TickLoop {
    /// Runs the tick and publishes its result. `None` if the job is stopped first.
    pub async fn own_tick(&mut self, job: &Job<'_>, under_repair: &str) -> Option<Tick> {
        self.review_settings(job).await;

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
        // Write `notes.json` before publishing the result, because `status` uses the notes to explain the result.
        self.write_notes().await;
        if let Tick::Ran(finished) = &tick {
            let Finished { end, report, answer, .. } = &**finished;
            self.save_tools(job.persona, finished).await;
            self.record_for_schedule(job.persona, overview.as_ref(), finished);
            self.log_tick(job.persona, finished).await;
            self.publish(end.clone(), report);
            let cost = report.usage.and_then(|usage| usage.cost_usd).unwrap_or(0.0);
            // A report on the brief needs no tool, and rightly stays the same on a healthy node.
            let plain_answer = (finished.tool_calls == Some(0) && !job.reporting.brief).then_some(answer.as_str());
            self.work.end(&runner, end.fault.is_none(), cost, plain_answer).await;
            self.write_notes().await;
        }
        Some(tick)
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
            return Some(self.report_fatal_runs(number, runs));
        }

        self.keeper.begin_run().await;
        self.ask_for_version(&job, runner).await?;
        self.remember_cli(&job).await;
        self.remember_login(&job, runner).await?;

        // Read the settings again, because an edit during the checks above is not the persona's.
        self.keeper.settings.before_tick().await;
        let before = self.before(&job).await;
        let Some(mut finished) = self.tick(&job, number, under_repair).await else {
            self.keeper.settings.after_tick(TickResult::Unrelated).await;
            return None;
        };
        self.keeper.end_run().await;

        self.find_obstacle(&job, runner, &mut finished).await;
        self.assign_blame(&job, &before, &mut finished).await;
        self.review_login(&finished.end, before.is_new_program);
        Some(finished)
    }

    /// Tells the persona's quiet schedule how a tick went. Only further ticks show whether its tools keep failing.
    pub(super) fn record_for_schedule(&mut self, persona: &PersonaId, overview: Option<&Overview>, tick: &Finished) {
        self.quiet.record(persona, overview, tick.end.fault.is_none());
        if tick.failed_call.is_some() && self.tools.of(persona).is_failing() {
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

    /// Learns of a restore of the settings, and undoes it if it did not help.
    async fn review_settings(&mut self, job: &Job<'_>) {
        let settings = &mut self.keeper.settings;
        settings.before_tick().await;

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
        let report = Report::new(reading::broken(Reason::CliBroken), failed.error_line);
        let mut finished = Finished::without_run(self.progress.begin(clock::now()), report);
        self.find_obstacle(job, runner, &mut finished).await;
        Some(Tick::Ran(Box::new(finished)))
    }

    pub async fn write_notes(&mut self) {
        let notes = Notes {
            cli: self.keeper.note(),
            settings: self.keeper.settings.notes(),
            obstacle: self.obstacle,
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
