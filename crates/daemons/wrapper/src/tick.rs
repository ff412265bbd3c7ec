//! The sequence of one tick, for the wrapper's own persona and for a guest. A function here returns `None` if its job is
//! stopped first.

use crate::disks::Disks;
use crate::inspect::Inspector;
use crate::job::{Job, Role};
use crate::judge::Judge;
use crate::process::runaway::RunawayWatch;
use crate::process::silence::{SilenceWatch, Start};
use crate::process::{Watches, probe, program};
use crate::publish::notes::NotesFile;
use crate::publish::progress::Progress;
use crate::publish::tick_log::TickLogger;
use crate::run::spending::Spending;
use crate::run::{self, Finished, Outcome, brief};
use crate::schedule::{Due, Schedule, login};
use crate::{WrapperConfig, private_tmp, repair_query};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_harness::budget::Spent;
use zeta_bft_harness::daily::Used;
use zeta_bft_harness::{Ended, Report, RetryWatch};
use zeta_bft_host::clock;
use zeta_bft_judge::{TickResult, Verdict, conclude};
use zeta_bft_published::wrapper_notes::Notes;
use zeta_bft_rollback::Keeper;
use zeta_bft_status::overview::Overview;

const SILENCE_POLL: Duration = Duration::from_secs(1);

pub(crate) enum Tick {
    /// The model was not run, because there was no work, nothing had changed or a daily limit was reached.
    Skipped,
    Judged(Box<Finished>, Verdict),
}

/// The parts of a wrapper, in the order of a tick.
pub(crate) struct Parts {
    pub schedule: Schedule,
    pub keeper: Keeper,
    disks: Arc<Disks>,
    spending: Spending,
    inspector: Inspector,
    judge: Judge,
    log: TickLogger,
    pub notes: NotesFile,
    pub progress: Progress,
}

impl Parts {
    pub fn new(schedule: Schedule, keeper: Keeper, judge: Judge, progress: Progress, disks: Arc<Disks>) -> Self {
        let inspector = Inspector::default();
        Self {
            schedule,
            keeper,
            disks,
            spending: Spending::default(),
            inspector,
            judge,
            log: TickLogger::default(),
            notes: NotesFile::default(),
            progress,
        }
    }

    pub async fn tick(&mut self, job: &mut Job) -> Option<Tick> {
        self.prepare(job).await?;
        job.unless_stopped(self.review_blocks(&job.wrapper)).await?;
        if private_tmp::is_missing(private_tmp::TMP) {
            let report = run::full_disk(
                "its /tmp is not writable, because the node's was full or read-only at its start".to_owned(),
            );
            return Some(self.fail(job, report).await);
        }
        if let Some(runaway) = self.schedule.blocks.of(&job.persona) {
            let report = run::full_disk(format!("its {runaway}"));
            return Some(self.fail(job, report).await);
        }
        if job.role == Role::Own && !self.settings_allow_run(job).await {
            return Some(self.refuse(job).await);
        }

        let overview = brief::overview(job).await;
        let overview = overview.as_ref();
        self.add_notices(job);
        let outcome = match self.schedule.decide(job, overview, &mut self.keeper).await? {
            Due::Now => self.run(job, overview).await?,
            // Nothing shows yet whether the CLI works.
            Due::Idle if !self.progress.has_result() => self.probe_only(job).await?,
            Due::Idle | Due::Quiet => Outcome::Skipped,
        };
        let mut finished = match outcome {
            Outcome::Finished(finished) => finished,
            Outcome::Refused => return Some(self.refuse(job).await),
            Outcome::Skipped => {
                self.write_notes(&job.wrapper).await;
                return Some(Tick::Skipped);
            }
        };

        let history = self.judge.history(&job.persona);
        let is_new_program = history.is_new_program(finished.program.as_deref());
        let findings = self.inspector.after_run(job, &mut finished, history, &self.keeper.cli).await;

        let mut verdict = self.judge.verdict(job, &finished, findings, &mut self.keeper).await;
        if job.role != Role::Guest {
            self.check_settings(job).await;
            verdict = conclude(verdict, self.judge.history(&job.persona), &self.keeper.settings.facts());
            self.schedule.login.review(verdict.reading, is_new_program);
        }

        self.log.append(job, &finished, &verdict).await;
        self.publish(job, &finished, &verdict).await;
        self.count(job, overview, &finished, &verdict).await;
        Some(Tick::Judged(finished, verdict))
    }

    /// Publishes a failure that kept a tick from beginning. It is not judged.
    pub async fn fail(&mut self, job: &Job, report: Report) -> Tick {
        let verdict = Verdict { error_line: report.error_line.clone(), ..Verdict::of(report.reading) };
        let finished = Finished::without_run(report);
        self.log.append(job, &finished, &verdict).await;
        self.note_full_disks(job, &verdict).await;
        self.write_notes(&job.wrapper).await;
        self.progress.publish(job, &finished, &verdict);
        Tick::Judged(finished.into(), verdict)
    }

    /// Ends the blocks of personas whose disks have room again.
    pub async fn review_blocks(&mut self, wrapper: &WrapperConfig) {
        if !self.schedule.blocks.by_persona.is_empty() {
            self.schedule.blocks.review().await;
            self.write_notes(wrapper).await;
        }
    }

    /// Takes account of current and recent repairs.
    async fn prepare(&mut self, job: &mut Job) -> Option<()> {
        job.under_repair = repair_query::subject_under_repair(&job.wrapper.paths, job.wrapper.persona.as_str()).await;
        // A guest shares the CLI's installation, and so must not update it either.
        job.env.extend(self.keeper.cli.update_hold().await);

        if job.role == Role::Own && self.keeper.settings.wants_rejected_back() && may_repair(job).await {
            self.keeper.settings.put_rejected_back().await;
        }
        (!*job.stopped.borrow()).then_some(())
    }

    fn add_notices(&self, job: &mut Job) {
        if job.role == Role::Own {
            job.add_notice("ZETA_BFT_STALLED", self.schedule.work.stall_notice());
            job.add_notice("ZETA_BFT_RESTORED", self.keeper.settings.notice());
        }
    }

    async fn check_settings(&mut self, job: &Job) {
        if self.inspector.check_settings(job, &mut self.keeper.settings).await {
            self.schedule.quiet.demand_tick(&job.wrapper.persona);
        }
    }

    async fn settings_allow_run(&mut self, job: &Job) -> bool {
        self.check_settings(job).await;
        self.judge.allows_run(job, &self.keeper.settings.facts())
    }

    async fn refuse(&mut self, job: &Job) -> Tick {
        let verdict = self.judge.refusal(job, self.keeper.settings.facts()).await;
        let finished = Finished::without_run(Report::new(verdict.reading, None));
        self.publish(job, &finished, &verdict).await;
        if job.role == Role::Own {
            self.count(job, None, &finished, &verdict).await;
        }
        Tick::Judged(finished.into(), verdict)
    }

    async fn probe_only(&mut self, job: &Job) -> Option<Outcome> {
        let outcome = run::probe_only(job).await?;
        if matches!(outcome, Outcome::Skipped) {
            self.progress.end_idle(clock::now());
        }
        Some(outcome)
    }

    async fn run(&mut self, job: &mut Job, overview: Option<&Overview>) -> Option<Outcome> {
        // A guest's tick counts as running too, so that a repair of this wrapper for a BROKEN fault waits for its end.
        self.progress.begin(clock::now());
        brief::add(job, overview, !self.progress.has_result()).await;

        if job.role == Role::Own {
            let may_undo = self.keeper.cli.wants_update_back() && may_repair(job).await;
            job.unless_stopped(self.keeper.cli.before_tick(may_undo)).await?;
            if let Some(runs) = self.keeper.cli.fatal_runs().await {
                return Some(Outcome::Finished(Finished::of_fatal_runs(runs).into()));
            }
            self.begin_test(job).await?;
        }
        let program = program::identify(&job.argv, job.working_dir()).await;
        self.inspector.rules.set_program(program.clone());
        job.cost_left_micros = job.cost_left_micros.or_else(|| self.schedule.work.cost_left());
        let budget = self.spending.add_budget(job).await;

        // Read the settings last, because an edit during the checks above is not the persona's.
        let mut outcome = Outcome::Refused;
        if self.settings_allow_run(job).await {
            let mut finished = self.run_model(job).await?;
            self.spending.settle(job, budget, &mut finished).await;
            outcome =
                Outcome::Finished(Finished { program: program.filter(|_| job.role == Role::Own), ..finished }.into());
        }
        if job.role == Role::Own {
            self.keeper.cli.end_run().await;
        }
        Some(outcome)
    }

    /// Records the release, the settings and the login that the run will test.
    async fn begin_test(&mut self, job: &Job) -> Option<()> {
        self.keeper.cli.begin_run().await;
        if let Some(argv) = job.probe.as_ref().filter(|_| self.keeper.cli.wants_version()) {
            let probed = probe::run(&job.runner(), argv, job.limit).await?;
            self.keeper.cli.set_version(probed.result, &probed.output);
        }
        self.write_notes(&job.wrapper).await;

        if job.reporting.quiet_interval.is_some() {
            self.schedule.quiet.begin_test(job, &mut self.keeper).await;
            self.schedule.login.remember(job).await?;
        }
        Some(())
    }

    async fn run_model(&mut self, job: &Job) -> Option<Finished> {
        self.keeper.settings.begin_run().await;
        let retries = RetryWatch::new(job.role != Role::Guest && self.keeper.settings.has_changed());
        let must_be_prompt = job.harness == job.wrapper.settings.harness && self.keeper.cli.must_start_promptly();
        let (start, changes) = watch::channel(Start::Pending);
        let run_dir = job.wrapper.paths.run().to_owned();
        let disks = Arc::clone(&self.disks);
        let silence = SilenceWatch { must_be_prompt, run_dir, start, disks, room: watch::Sender::default() };
        let runaway = RunawayWatch::new(&job.wrapper, Arc::clone(&self.disks));
        let (spent, last_spent) = watch::channel(Spent::default());
        let (last_output, outputs) = watch::channel(clock::now());
        let watches = Watches {
            retries,
            silence: job.streams_events().then_some(silence),
            runaway,
            spent,
            relay: job.relay.clone(),
            last_output,
        };

        let (finished, ()) = tokio::join!(run::command(job, watches), self.report_silence(job, changes, outputs));
        let Some(finished) = finished else {
            let spent = last_spent.borrow().clone();
            self.schedule.work.charge(self.spending.settle_interrupted(job, spent).await).await;
            self.keeper.settings.after_tick(TickResult::Unrelated).await;
            return None;
        };

        if let Some(runaway) = finished.runaway.clone() {
            self.schedule.blocks.add(&job.persona, runaway).await;
        }
        self.notes.is_silent &= finished.run.ended == Ended::TimedOut;
        if job.role == Role::Own {
            self.keeper.cli.record_run(finished.start.is_prompt()).await;
        }
        Some(finished)
    }

    /// Keeps the notes and the metrics about a silent CLI up to date, until the run ends.
    async fn report_silence(
        &mut self,
        job: &Job,
        start: watch::Receiver<Start>,
        mut outputs: watch::Receiver<Timestamp>,
    ) {
        let deadline = clock::now() + job.limit;
        let mut is_running = true;

        while is_running {
            // This wait ends early only when the run drops its sender.
            is_running = tokio::time::timeout(SILENCE_POLL, outputs.wait_for(|_| false)).await.is_err();
            let now = clock::now();
            let silence = if is_running { now.saturating_since(*outputs.borrow()) } else { Duration::ZERO };
            let left = deadline.saturating_since(now);
            self.progress.metrics.set_silence(silence, is_running.then_some(left));

            let was_silent = self.notes.is_silent;
            self.notes.is_silent = match *start.borrow() {
                Start::Overdue => true,
                Start::Done { .. } => false,
                Start::Pending | Start::Late | Start::Failed => was_silent,
            };
            let has_changed = self.notes.record_silence(silence, left);
            if has_changed || self.notes.is_silent != was_silent {
                self.notes.full_disks.extend(self.disks.full());
                self.write_notes(&job.wrapper).await;
            }
        }
    }

    async fn publish(&mut self, job: &Job, finished: &Finished, verdict: &Verdict) {
        // Write the notes first, because `status` uses them to explain the result.
        if job.role == Role::Own {
            self.notes.record(job, finished, verdict);
        }
        self.note_full_disks(job, verdict).await;
        self.write_notes(&job.wrapper).await;
        self.progress.publish(job, finished, verdict);
    }

    /// Records the file systems that are full as a tick ends, so that their pages can stand for the persona's.
    async fn note_full_disks(&mut self, job: &Job, verdict: &Verdict) {
        if verdict.reading.reason == Reason::DiskFull {
            let disks = Arc::clone(&self.disks);
            job.unless_stopped(tokio::task::spawn_blocking(move || disks.sample())).await;
        }

        self.notes.full_disks = self.disks.full();
        if private_tmp::is_missing(private_tmp::TMP) {
            let of_node = private_tmp::full_disks(&job.wrapper.paths, private_tmp::TMP).await;
            self.notes.full_disks.extend(of_node.unwrap_or_default());
        }
    }

    /// Tells the schedule how a tick went.
    async fn count(&mut self, job: &Job, overview: Option<&Overview>, finished: &Finished, verdict: &Verdict) {
        let is_good = verdict.reading.fault.is_none();
        self.schedule.quiet.record(&job.persona, overview, is_good);
        if self.judge.history(&job.persona).awaits_calls() {
            self.schedule.quiet.demand_tick(&job.persona);
        }

        if job.role == Role::Own {
            let capture = &finished.run.capture;
            // A report on the brief needs no tool, and rightly stays the same on a healthy node.
            let plain_answer = (capture.tool_calls() == Some(0) && !job.reporting.brief).then(|| capture.answer());
            self.schedule.quiet.postpone_recheck(clock::now());
            let used = Used::by_run(finished.report.usage, finished.charge_micros);
            self.schedule.work.end(&job.runner(), is_good, used, plain_answer).await;
            self.write_notes(&job.wrapper).await;
        }
    }

    pub async fn write_notes(&mut self, wrapper: &WrapperConfig) {
        let history = self.judge.history(&wrapper.persona);
        let notes = Notes {
            login_ends_ms: login::ends_at_ms(&wrapper.settings).await,
            cli: self.keeper.cli.note(),
            settings: self.keeper.settings.notes(),
            calls: history.warning(),
            stalled_calls: self.schedule.work.stall().and_then(|stall| history.cause_of_stall(stall.ticks)),
            unloaded_rules: self.inspector.rules.errors().find(|error| !self.keeper.settings.explains(error)).cloned(),
            has_only_own_rules: self.inspector.rules.are_only_own(),
            is_disk_full: self.disks.is_any_full(),
            disk_blocks: self.schedule.blocks.by_persona.clone(),
            ..self.schedule.work.notes()
        };
        self.notes.write(wrapper, notes).await;
    }
}

async fn may_repair(job: &Job) -> bool {
    repair_query::is_allowed(&job.wrapper.paths, job.persona.as_str()).await
}
