//! The sequence of one tick, for the wrapper's own persona and for a guest. A function here returns `None` if its job
//! is stopped first.

use crate::disks::DiskMonitor;
use crate::inspect::{TickInspector, boot_locks};
use crate::job::{TickJob, TickRole};
use crate::judge::TickJudge;
use crate::process::runaway::RunawayWatch;
use crate::process::silence::{SilenceWatch, StartupState};
use crate::process::{TickWatches, probe, program};
use crate::publish::notes::NotesFile;
use crate::publish::progress::TickProgress;
use crate::publish::tick_log::TickLogger;
use crate::run::spending::CostTracker;
use crate::run::{self, FinishedTick, TickOutcome, brief};
use crate::schedule::{ScheduleDecision, TickSchedule, login};
use crate::{WrapperConfig, orders, private_tmp, repair_query};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_harness::budget::RunSpending;
use zeta_bft_harness::daily::UsageCounts;
use zeta_bft_harness::{ProcessEnd, RetryWatch, TickReport, Transcript};
use zeta_bft_host::clock;
use zeta_bft_host::paths::ServiceManager;
use zeta_bft_judge::{SettingsEvidence, TickVerdict, schedule_now_if_settings_damaged};
use zeta_bft_published::tick_log::Unfinished;
use zeta_bft_published::wrapper_notes::WrapperNotes;
use zeta_bft_rollback::RollbackKeeper;
use zeta_bft_status::overview::NodeOverview;

const SILENCE_POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) enum CompletedTick {
    /// The model was not run, because there was no work, nothing had changed or a daily limit was reached.
    Skipped,
    Judged(Box<FinishedTick>, TickVerdict),
}

/// Takes each tick through the parts of the wrapper. The fields are in the order in which a tick uses them.
pub(crate) struct TickPipeline {
    pub schedule: TickSchedule,
    pub keeper: RollbackKeeper,
    disks: Arc<DiskMonitor>,
    spending: CostTracker,
    inspector: TickInspector,
    judge: TickJudge,
    log: TickLogger,
    pub notes: NotesFile,
    pub progress: TickProgress,
    /// The operator's last request for a tick of each persona that this wrapper has served, in Unix milliseconds.
    served_requests: BTreeMap<PersonaId, Option<u64>>,
}

impl TickPipeline {
    pub fn new(
        schedule: TickSchedule,
        keeper: RollbackKeeper,
        judge: TickJudge,
        log: TickLogger,
        progress: TickProgress,
        disks: Arc<DiskMonitor>,
    ) -> Self {
        let inspector = TickInspector::default();
        Self {
            schedule,
            keeper,
            disks,
            spending: CostTracker::default(),
            inspector,
            judge,
            log,
            notes: NotesFile::default(),
            progress,
            served_requests: BTreeMap::new(),
        }
    }

    /// Runs one tick, and ends it without a result if `interruption` completes first.
    pub(crate) async fn run_tick_until(
        &mut self,
        job: &TickJob,
        interruption: impl Future<Output = ()>,
    ) -> Option<CompletedTick> {
        let (cancel, cancelled) = watch::channel(false);
        let cancelling = async {
            job.unless_stopped(interruption).await;
            cancel.send_replace(true);
            std::future::pending::<!>().await
        };
        let mut cancellable = TickJob { stopped: cancelled, ..job.clone() };
        let completed = tokio::select! {
            completed = self.run_tick(&mut cancellable) => completed,
            never = cancelling => match never {},
        };

        if completed.is_none() {
            // A run that has ended its own wrapper stays counted against an update.
            if job.role == TickRole::Own && (!*job.stopped.borrow() || is_stop_requested(&job.wrapper).await) {
                self.keeper.cli.end_run().await;
            }
            self.progress.end_without_result();
        }
        completed
    }

    /// Records that the job's persona runs no ticks, because it is paused.
    pub(crate) async fn skip_for_pause(&mut self, job: &TickJob) {
        self.progress.end_without_result();
        self.log.append_skipped(job, Unfinished::Paused).await;
    }

    /// The operator's request that the persona's last tick knew of.
    pub(crate) fn served_request(&self, persona: &PersonaId) -> Option<u64> {
        self.served_requests.get(persona).copied().flatten()
    }

    /// Whether the operator has asked for a tick since this wrapper last ran the persona.
    async fn take_request(&mut self, job: &TickJob) -> bool {
        let asked_ms = orders::read(job).await.tick_asked_ms;
        self.served_requests.insert(job.persona.clone(), asked_ms).is_some_and(|served| served != asked_ms)
    }

    /// Runs one tick: runs the model if it is due, inspects the node, and judges and publishes the result.
    async fn run_tick(&mut self, job: &mut TickJob) -> Option<CompletedTick> {
        if self.served_requests.is_empty() {
            job.unless_stopped(boot_locks::remove_once(Arc::clone(&job.wrapper))).await?;
        }
        job.is_requested = self.take_request(job).await;
        self.apply_repair_state(job).await?;
        job.unless_stopped(self.end_resolved_disk_blocks(&job.wrapper)).await?;

        if private_tmp::is_missing(private_tmp::TMP) {
            let report = run::disk_full_report(
                "its /tmp is not writable, because the node's was full or read-only at its start".to_owned(),
            );
            return Some(self.fail_without_run(job, report).await);
        }
        if let Some(runaway) = self.schedule.blocks.for_persona(&job.persona) {
            let report = run::disk_full_report(format!("its {runaway}"));
            return Some(self.fail_without_run(job, report).await);
        }
        if job.role == TickRole::Own && !self.settings_allow_run(job).await {
            return Some(self.refuse_tick(job).await);
        }

        let overview = brief::fetch_overview(job).await;
        let overview = overview.as_ref();
        let outcome = match self.schedule.decide(job, overview, &mut self.keeper).await? {
            ScheduleDecision::RunNow => self.run_due_job(job, overview).await?,
            // No tick has shown yet whether the CLI works, so run its version probe.
            ScheduleDecision::Idle if !self.progress.has_result() => self.run_probe_instead(job).await?,
            ScheduleDecision::Idle | ScheduleDecision::Quiet => TickOutcome::Skipped,
        };
        let mut finished = match outcome {
            TickOutcome::Finished(finished) => finished,
            TickOutcome::Refused => return Some(self.refuse_tick(job).await),
            TickOutcome::Skipped => {
                let why = if job.role == TickRole::Own { self.schedule.work.skip_reason() } else { Unfinished::Quiet };
                self.log.append_skipped(job, why).await;
                self.write_notes(&job.wrapper).await;
                return Some(CompletedTick::Skipped);
            }
        };

        let history = self.judge.history_mut(&job.persona);
        let is_new_program = history.is_new_program(finished.program_fingerprint.as_deref());
        let findings = self.inspector.inspect_run(job, &mut finished, history, &self.keeper.cli).await;

        let mut verdict = self.judge.judge_run(job, &finished, findings, &mut self.keeper).await;
        if job.role != TickRole::Guest {
            self.check_settings(job).await;
            verdict = schedule_now_if_settings_damaged(
                verdict,
                self.judge.history_mut(&job.persona),
                &self.keeper.settings.facts_without_tick(),
            );
            self.schedule.login.forget_if_doubtful(verdict.classification, is_new_program);
        }

        self.log.append(job, &finished, &verdict).await;
        self.publish_verdict(job, &finished, &verdict).await;
        self.update_schedule(job, overview, &finished, &verdict).await;
        Some(CompletedTick::Judged(finished, verdict))
    }

    /// Publishes a failure that kept a tick from beginning. It is not judged.
    pub(crate) async fn fail_without_run(&mut self, job: &TickJob, report: TickReport) -> CompletedTick {
        let verdict = TickVerdict { error_line: report.error_line.clone(), ..TickVerdict::new(report.classification) };
        let finished = FinishedTick::without_run(report);
        self.log.append(job, &finished, &verdict).await;
        self.note_full_disks(job, &verdict).await;
        self.write_notes(&job.wrapper).await;
        self.progress.publish_verdict(job, &finished, &verdict);
        CompletedTick::Judged(finished.into(), verdict)
    }

    /// Ends the blocks of personas whose disks have free space again.
    pub(crate) async fn end_resolved_disk_blocks(&mut self, wrapper: &WrapperConfig) {
        if !self.schedule.blocks.by_persona.is_empty() {
            self.schedule.blocks.end_resolved_blocks().await;
            self.write_notes(wrapper).await;
        }
    }

    /// Tells the job which subject is under repair, keeps a CLI that was rolled back from updating itself, and undoes a
    /// restore of the settings that has not helped.
    async fn apply_repair_state(&mut self, job: &mut TickJob) -> Option<()> {
        job.under_repair = repair_query::subject_under_repair(&job.wrapper.paths, job.wrapper.persona.as_str()).await;
        // A guest shares the CLI's installation, and so must not update it either.
        job.env.extend(self.keeper.cli.update_hold_variable().await);

        if job.role == TickRole::Own && self.keeper.settings.should_undo_restore() && may_repair(job).await {
            self.keeper.settings.undo_restore().await;
        }

        if *job.stopped.borrow() {
            return None;
        }
        Some(())
    }

    /// Tells the own persona's model if it is stalled, or if its settings were restored. The brief comes last, because it
    /// is cut to the space that is left.
    fn complete_prompt(&self, job: &mut TickJob, brief: Option<String>) {
        if job.role == TickRole::Own {
            job.add_notice("ZETA_BFT_STALLED", self.schedule.work.stall_notice());
            job.add_notice("ZETA_BFT_RESTORED", self.keeper.settings.restore_notice());
        }
        if let Some((prompt, brief)) = job.argv.last_mut().zip(brief) {
            zeta_bft_harness::brief::append_to_prompt(prompt, &brief);
        }
    }

    /// Checks the CLI's settings, and makes a tick due if only a run of the model can show whether they load.
    async fn check_settings(&mut self, job: &TickJob) {
        if self.inspector.check_settings(job, &mut self.keeper.settings).await {
            self.schedule.quiet.demand_tick(&job.wrapper.persona);
        }
    }

    async fn settings_allow_run(&mut self, job: &TickJob) -> bool {
        self.check_settings(job).await;
        self.judge.allows_run(job, &self.keeper.settings.facts_without_tick())
    }

    /// Judges and publishes a tick whose settings allow no run.
    async fn refuse_tick(&mut self, job: &TickJob) -> CompletedTick {
        let verdict = self.judge.judge_refused_tick(job, self.keeper.settings.facts_without_tick()).await;
        let finished = FinishedTick::without_run(TickReport::new(verdict.classification, None));
        self.log.append(job, &finished, &verdict).await;
        self.publish_verdict(job, &finished, &verdict).await;
        if job.role == TickRole::Own {
            self.update_schedule(job, None, &finished, &verdict).await;
        }
        CompletedTick::Judged(finished.into(), verdict)
    }

    /// Runs the version probe in place of the model. Unless it fails, the wrapper is reported as idle and healthy.
    async fn run_probe_instead(&mut self, job: &TickJob) -> Option<TickOutcome> {
        let outcome = run::run_probe_instead(job).await?;
        if matches!(outcome, TickOutcome::Skipped) {
            self.progress.end_idle(clock::now());
        }
        Some(outcome)
    }

    /// Adds the brief and the budget to a job that is due, and runs its model unless its CLI or settings forbid that.
    async fn run_due_job(&mut self, job: &mut TickJob, overview: Option<&NodeOverview>) -> Option<TickOutcome> {
        let outcome = self.run_until_stopped(job, overview).await;
        if job.role == TickRole::Own && outcome.is_some() {
            self.keeper.cli.end_run().await;
        }
        outcome
    }

    async fn run_until_stopped(&mut self, job: &mut TickJob, overview: Option<&NodeOverview>) -> Option<TickOutcome> {
        // A guest's tick counts as running too, so that a repair of this wrapper for a BROKEN fault waits for its end.
        self.progress.begin_tick(clock::now());
        let brief = brief::write(job, overview, !self.progress.has_result()).await;

        if job.role == TickRole::Own {
            let may_undo = self.keeper.cli.should_undo_rollback() && may_repair(job).await;
            job.unless_stopped(self.keeper.cli.before_tick(may_undo)).await?;
            if let Some(runs) = self.keeper.cli.count_runs_that_killed_wrapper().await {
                return Some(TickOutcome::Finished(FinishedTick::for_fatal_runs(runs).into()));
            }
            self.record_tested_setup(job).await?;
        }

        let program = program::fingerprint(&job.argv, job.working_dir()).await;
        self.inspector.rules.set_program(program.clone());
        job.cost_left_micros = job.cost_left_micros.or_else(|| self.schedule.work.cost_left_micros());
        let budget = self.spending.add_budget(job).await;

        // Read the settings last, because an edit during the checks above is not the persona's.
        let mut outcome = TickOutcome::Refused;
        if self.settings_allow_run(job).await {
            self.complete_prompt(job, brief);
            let mut finished = self.run_model(job).await?;
            self.spending.account_for_tick(job, budget, &mut finished).await;
            finished.program_fingerprint = if job.role == TickRole::Own { program } else { None };
            outcome = TickOutcome::Finished(finished.into());
        }
        Some(outcome)
    }

    /// Records the release, the settings and the login that the run will test.
    async fn record_tested_setup(&mut self, job: &TickJob) -> Option<()> {
        self.keeper.cli.begin_run().await;
        if let Some(argv) = &job.version_probe
            && self.keeper.cli.needs_version_probe()
        {
            let probed = probe::run(&job.runner(), argv, job.time_limit).await?;
            self.keeper.cli.record_version_probe(probed.result, &probed.output);
        }
        self.write_notes(&job.wrapper).await;

        if job.reporting.quiet_interval.is_some() {
            self.schedule.quiet.record_tested_cli(job, &mut self.keeper).await;
            self.schedule.login.record_login_if_unknown(job).await?;
        }
        Some(())
    }

    /// Runs the job's command under the watches for retries, silence and runaway writes, and records what they found.
    async fn run_model(&mut self, job: &TickJob) -> Option<FinishedTick> {
        self.keeper.settings.begin_run().await;

        let retries = RetryWatch::new(job.role != TickRole::Guest && self.keeper.settings.has_changed());
        let must_be_prompt = job.harness == job.wrapper.settings.harness && self.keeper.cli.must_start_promptly();
        let (start, startup_changes) = watch::channel(StartupState::Pending);
        let run_dir = job.wrapper.paths.run().to_owned();
        let disks = Arc::clone(&self.disks);
        let silence =
            SilenceWatch { must_be_prompt, run_dir, startup: start, disks, disk_space: watch::Sender::default() };
        let runaway = RunawayWatch::new(&job.wrapper, Arc::clone(&self.disks));
        let (spent, last_spent) = watch::channel((RunSpending::default(), Transcript::default()));
        let began_at = clock::now();
        let (last_output, output_times) = watch::channel(clock::now());
        let watches = TickWatches {
            retries,
            silence: job.streams_events().then_some(silence),
            runaway,
            spent,
            relay: job.relay.clone(),
            last_output,
        };

        let (finished, ()) =
            tokio::join!(run::run_and_classify(job, watches), self.report_silence(job, startup_changes, output_times));
        let Some(finished) = finished else {
            let (spent, transcript) = last_spent.borrow().clone();
            self.log.append_stopped(job, clock::now().saturating_since(began_at), transcript).await;
            self.schedule.work.charge(self.spending.account_for_interrupted_run(job, spent).await).await;
            self.keeper.settings.after_tick(SettingsEvidence::Unrelated).await;
            return None;
        };

        if let Some(runaway) = finished.runaway.clone() {
            self.schedule.blocks.add(&job.persona, runaway).await;
        }
        if job.is_default_report {
            self.notes.kept_tools.clone_from(&finished.kept_tools);
        }
        self.notes.is_silent &= finished.run.ended == ProcessEnd::TimedOut;
        if job.role == TickRole::Own {
            self.keeper.cli.record_run(finished.startup.is_prompt()).await;
        }
        Some(finished)
    }

    /// Keeps the notes and the metrics about a silent CLI up to date, until the run ends.
    async fn report_silence(
        &mut self,
        job: &TickJob,
        startup: watch::Receiver<StartupState>,
        mut last_output: watch::Receiver<Timestamp>,
    ) {
        let deadline = clock::now() + job.time_limit;
        let mut is_running = true;

        while is_running {
            // This wait ends early only when the run drops its sender.
            is_running = tokio::time::timeout(SILENCE_POLL_INTERVAL, last_output.wait_for(|_| false)).await.is_err();
            let now = clock::now();
            let silence = if is_running { now.saturating_since(*last_output.borrow()) } else { Duration::ZERO };
            let time_left = deadline.saturating_since(now);
            self.progress.metrics.set_silence(silence, is_running.then_some(time_left));

            let was_silent = self.notes.is_silent;
            self.notes.is_silent = match *startup.borrow() {
                StartupState::Overdue => true,
                StartupState::Done { .. } => false,
                StartupState::Pending | StartupState::Late | StartupState::Failed => was_silent,
            };
            let has_changed = self.notes.record_silence(silence, time_left);
            if has_changed || self.notes.is_silent != was_silent {
                self.notes.full_disks.extend(self.disks.full_mounts());
                self.write_notes(&job.wrapper).await;
            }
        }
    }

    /// Shows the verdict to `status` and to the agents.
    async fn publish_verdict(&mut self, job: &TickJob, finished: &FinishedTick, verdict: &TickVerdict) {
        // Write the notes first, because `status` uses them to explain the result.
        if job.role == TickRole::Own {
            self.notes.record_tick(job, finished, verdict);
        }
        self.note_full_disks(job, verdict).await;
        self.write_notes(&job.wrapper).await;
        self.progress.publish_verdict(job, finished, verdict);
    }

    /// Records the file systems that are full as a tick ends, so that a page about such a disk can replace the page
    /// about the persona.
    async fn note_full_disks(&mut self, job: &TickJob, verdict: &TickVerdict) {
        if verdict.classification.reason == Reason::DiskFull {
            let disks = Arc::clone(&self.disks);
            job.unless_stopped(tokio::task::spawn_blocking(move || disks.sample())).await;
        }

        self.notes.full_disks = self.disks.full_mounts();
        if private_tmp::is_missing(private_tmp::TMP) {
            self.notes.full_disks.extend(private_tmp::writable_mount_on_node(private_tmp::TMP));
        }
    }

    /// Tells the schedule how a tick went: whether it was good and, for the own persona, what it used and answered.
    async fn update_schedule(
        &mut self,
        job: &TickJob,
        overview: Option<&NodeOverview>,
        finished: &FinishedTick,
        verdict: &TickVerdict,
    ) {
        let is_good = verdict.classification.fault.is_none();
        self.schedule.quiet.record_tick(&job.persona, overview, is_good);
        if self.judge.history_mut(&job.persona).awaits_more_calls() {
            self.schedule.quiet.demand_tick(&job.persona);
        }

        if job.role == TickRole::Own {
            let capture = &finished.run.capture;
            // A report on the brief needs no tool, and rightly stays the same on a healthy node.
            let is_plain_answer = capture.tool_calls() == Some(0) && !job.reporting.brief;
            let plain_answer = is_plain_answer.then(|| capture.answer());

            self.schedule.quiet.postpone_recheck(clock::now());
            let used = UsageCounts::from_run(finished.report.usage, finished.charge_micros);
            self.schedule.work.record_run(&job.runner(), is_good, used, plain_answer).await;
            self.write_notes(&job.wrapper).await;
        }
    }

    /// Collects the notes of all parts, and writes `notes.json` if they have changed.
    pub(crate) async fn write_notes(&mut self, wrapper: &WrapperConfig) {
        let history = self.judge.history_mut(&wrapper.persona);
        let notes = WrapperNotes {
            login_ends_ms: login::read_expiry_ms(&wrapper.settings).await,
            cli: self.keeper.cli.status_note(),
            settings: self.keeper.settings.notes(),
            calls: history.failed_calls_warning(),
            stalled_calls: self.schedule.work.stall().and_then(|stall| history.failed_calls_behind_stall(stall.ticks)),
            unloaded_rules: self
                .inspector
                .rules
                .errors()
                .find(|error| !self.keeper.settings.error_names_damaged_file(error))
                .cloned(),
            has_only_own_rules: self.inspector.rules.has_only_own_deny_rules(),
            is_disk_full: self.disks.is_any_full(),
            disk_blocks: self.schedule.blocks.by_persona.clone(),
            ..self.schedule.work.notes()
        };
        self.notes.write(wrapper, notes).await;
    }
}

/// Asks the warden whether the wrapper may repair the job's persona now.
async fn may_repair(job: &TickJob) -> bool {
    repair_query::is_repair_allowed(&job.wrapper.paths, job.persona.as_str()).await
}

/// Whether the service manager is stopping the wrapper, as opposed to a signal from elsewhere, such as from its tick.
async fn is_stop_requested(wrapper: &WrapperConfig) -> bool {
    if ServiceManager::for_paths(&wrapper.paths) == ServiceManager::Up {
        return true;
    }
    let unit = tokio::time::timeout(Duration::from_secs(1), zeta_bft_host::systemd::sample_unit(&wrapper.unit)).await;
    unit.ok().flatten().is_none_or(|unit| unit.job_pending)
}
