//! Runs a tick of the wrapper's own persona. [`super::work`] checks whether there is work to do and whether the tick
//! made progress. After a CLI update, the tick's result also helps to decide whether the new version works.

use super::process::Runner;
use super::rollback::Evidence;
use super::tick::{Finished, Job, Tick, TickLoop};
use super::{probe, repair, until};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::markers::{Cli, CliReport as _};
use zeta_bft_harness::{Probe, Report, configured_patterns, reading};
use zeta_bft_host::clock;
use zeta_bft_status::wrapper_notes::Notes;

impl TickLoop {
    /// Runs the tick and publishes its result. `None` if the job is stopped first.
    pub async fn own_tick(&mut self, job: &Job<'_>, under_repair: &str) -> Option<Tick> {
        let mut env = job.env.to_vec();
        env.extend(self.keeper.update_hold().await);
        let stall = self.work.stall_notice();
        env.extend(stall.iter().map(|notice| ("ZETA_BFT_STALLED".to_owned(), notice.into())));
        let mut argv = job.argv.to_vec();
        if let Some((prompt, notice)) =
            argv.last_mut().zip(stall).filter(|_| self.config.settings.work.ends_with_prompt)
        {
            *prompt = format!("{prompt}\n\n{notice}");
        }
        let job = Job { argv: &argv, env: &env, ..*job };
        let working_dir = self.config.settings.working_dir.clone();
        let runner = job.runner(working_dir.as_deref(), under_repair);

        let tick = if self.work.begin(&runner).await? {
            let number = self.progress.begin(clock::now());
            self.identify_cli(&job, &runner).await?;
            let mut finished = self.tick(&job, number, under_repair).await?;
            self.find_obstacle(&job, &runner, &mut finished).await;
            self.apply_trial(&mut finished);
            Tick::Ran(Box::new(finished))
        } else {
            self.skip(&job, &runner).await?
        };
        // Write `notes.json` before publishing the result, because `status` uses the notes to explain the result.
        self.write_notes().await;
        if let Tick::Ran(finished) = &tick {
            let Finished { end, report, answer, .. } = &**finished;
            self.log_tick(job.persona, finished).await;
            self.publish(end.clone(), report);
            let cost = report.usage.and_then(|usage| usage.cost_usd).unwrap_or(0.0);
            let plain_answer = (finished.tool_calls == Some(0)).then_some(answer.as_str());
            self.work.end(&runner, end.fault.is_none(), cost, plain_answer).await;
            self.write_notes().await;
        }
        Some(tick)
    }

    async fn identify_cli(&mut self, job: &Job<'_>, runner: &Runner<'_>) -> Option<()> {
        let keeper = &mut self.keeper;
        let may_undo = keeper.wants_update_back()
            && repair::is_allowed(&self.config.paths.inspect_socket(), job.persona.as_str()).await;
        tokio::select! {
            () = keeper.before_tick(may_undo) => {}
            () = until(job.stopped.clone()) => return None,
        }
        if let Some(argv) = job.probe.filter(|_| keeper.wants_version()) {
            let probed = probe::run(runner, argv, job.limit).await?;
            keeper.set_version(probed.result, &probed.output);
        }
        self.write_notes().await;
        Some(())
    }

    fn apply_trial(&mut self, Finished { end, report, ended, tools, obstacle, .. }: &mut Finished) {
        // If a configured pattern matches the error, the cause is outside the CLI, so do not blame a CLI update.
        let configured = configured_patterns(&self.config.settings.patterns);
        let is_explained = report.error_line.as_ref().is_some_and(|line| {
            configured.filter(|pattern| pattern.reason == end.reason).any(|pattern| pattern.regex.is_match(line))
        });
        let is_unrelated = is_explained || obstacle.is_some();
        let evidence = if is_unrelated { Evidence::Unrelated } else { Evidence::of(report.reading, *ended) };
        let evidence = self.keeper.weigh_tools(evidence, *tools);

        if let (true, Evidence::Suspect(reason)) = (self.keeper.after_tick(evidence), evidence) {
            let calls = if tools.all.all_failed() { "tool call" } else { "shell command" };
            report
                .error_line
                .get_or_insert_with(|| format!("every {calls} failed, and none has worked since the update"));
            report.reading = reading::broken(reason);
            end.fault = report.reading.fault;
            end.reason = reason;
            end.set_cli(Cli::OnTrial);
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
        match tokio::task::spawn_blocking(move || notes.write(&paths, &persona).map(|()| notes)).await {
            Ok(Ok(notes)) => self.notes = Some(notes),
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot write notes.json; `status` will not show trials or stalls")
            }
            Err(_) => {}
        }
    }
}
