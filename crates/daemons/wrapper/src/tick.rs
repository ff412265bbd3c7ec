//! The tick loop: run the persona's command, classify the result, publish it, wait.

use super::backoff::TickWait;
use super::histories::Histories;
use super::judge::{Standing, Verdict};
use super::process::{Limits, Run, Runner, describe_silent_failure};
use super::quiet::Quiet;
use super::rules_check::RulesCheck;
use super::service::Progress;
use super::shell_test::ShellTest;
use super::stale_lock::StaleLock;
use super::work::Work;
use super::{WrapperConfig, failed_call, probe, repair, session, until};
use crate::own_secrets;
use crate::rollback::Keeper;
use jiff::tz::TimeZone;
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;
use tokio::sync::watch;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason, TickEnd};
use zeta_bft_core::protocol::markers::{Cli, CliReport as _};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::login::Login;
use zeta_bft_harness::pace::Need;
use zeta_bft_harness::relay::Relay;
use zeta_bft_harness::rule_errors::RuleErrors;
use zeta_bft_harness::settings::Reporting;
use zeta_bft_harness::{self as harness, Capture, Classifier, Ended, Harness, Report, RetryWatch, ToolUse, reading};
use zeta_bft_net::grpc::server::SocketFile;
use zeta_bft_published::recent_ticks::RecentTicks;
use zeta_bft_published::wrapper_notes::Notes;

/// How long a CLI may take to exit after reporting success, capped at a tenth of the tick limit.
const EXIT_GRACE: Duration = Duration::from_secs(15);
/// How many lines at the end of stderr are searched for the name of a settings file.
const STDERR_LINES: usize = 10;

pub(super) struct Job<'a> {
    pub persona: &'a PersonaId,
    pub argv: &'a [String],
    pub probe: Option<&'a [String]>,
    pub harness: Option<Harness>,
    pub limit: Duration,
    pub env: &'a [(String, OsString)],
    pub relay: &'a Relay,
    pub reporting: Reporting,
    pub need: Need,
    /// The brief from the guard post that requested the tick.
    pub posts_brief: Option<&'a str>,
    /// The tick is stopped when this value becomes true.
    pub stopped: &'a watch::Receiver<bool>,
}

impl<'a> Job<'a> {
    pub fn runner(&self, working_dir: Option<&'a Path>, under_repair: &'a str) -> Runner<'a> {
        Runner { persona: self.persona, working_dir, under_repair, env: self.env, stopped: self.stopped }
    }
}

pub(super) enum Tick {
    /// The model was not run, because there was no work, nothing had changed or a daily limit was reached.
    Skipped,
    Ran(Box<Finished>),
}

pub(super) struct Finished {
    pub end: TickEnd,
    pub ended: Ended,
    pub report: Report,
    /// The model's last message, if the CLI's output is structured.
    pub answer: String,
    /// The number of tool calls; `None` if the output format omits them.
    pub tool_calls: Option<u32>,
    pub tools: ToolUse,
    /// The last failed tool call and its error, masked.
    pub failed_call: Option<String>,
    /// The last lines of stderr, if the tick failed.
    pub stderr_end: String,
    /// `answer`, or the start of a plain command's output.
    pub shown_answer: String,
    /// The lock files that the tick complained about.
    pub locks: Vec<String>,
    pub rule_errors: RuleErrors,
    /// Whether this stands for several runs, each of which ended its wrapper.
    pub ends_wrapper: bool,
    /// Until the tick is judged, this is what the CLI reported.
    pub verdict: Verdict,
}

impl Finished {
    /// A tick that failed before its command could run.
    pub fn without_run(number: u64, report: Report) -> Self {
        let began_at = zeta_bft_host::clock::now();
        let ended = Ended::NotStarted;
        let run = Run { began_at, duration: Duration::ZERO, ended, capture: Capture::default(), spawn_error: None };
        Self::of(number, &run, report)
    }

    pub fn set_verdict(&mut self, verdict: Verdict) {
        let Verdict { reading, asks_for_rollback, .. } = verdict;
        self.report.reading = reading;
        self.report.error_line.clone_from(&verdict.error_line);
        self.end.fault = reading.fault;
        self.end.reason = reading.reason;
        self.end.resume_at = reading.resume_at;
        self.end.set_cli(if asks_for_rollback { Cli::OnTrial } else { Cli::NotSuspected });
        self.verdict = verdict;
    }

    fn of(number: u64, run: &Run, report: Report) -> Self {
        let answer = run.capture.answer().to_owned();
        let tool_calls = run.capture.tool_calls();
        let stderr = report.reading.fault.map(|_| run.capture.stderr().lines()).unwrap_or_default();

        let end = TickEnd {
            number,
            began_at: run.began_at,
            duration: run.duration,
            exit_code: if let Ended::Exited(code) = run.ended { Some(code) } else { None },
            signal: if let Ended::Signalled(signal) = run.ended { Some(signal) } else { None },
            fault: report.reading.fault,
            reason: report.reading.reason,
            resume_at: report.reading.resume_at,
        };
        Self {
            end,
            ended: run.ended,
            verdict: Verdict::of(report.reading),
            report,
            answer,
            tool_calls,
            stderr_end: stderr[stderr.len().saturating_sub(STDERR_LINES)..].join("\n"),
            tools: run.capture.tool_use(),
            failed_call: None,
            shown_answer: run.capture.shown_answer(),
            locks: run.capture.locks(),
            rule_errors: run.capture.rule_errors(),
            ends_wrapper: false,
        }
    }
}

pub(super) struct TickLoop {
    pub config: WrapperConfig,
    pub keeper: Keeper,
    pub work: Work,
    pub quiet: Quiet,
    pub histories: Histories,
    pub shell_test: ShellTest,
    /// What the CLI last said about its login. Only a persona that is quiet or logged out asks.
    pub login: Option<Login>,
    pub rules: RulesCheck,
    /// Stays empty with guard posts, which keep their own record.
    pub recent: RecentTicks,
    /// The last content written to `notes.json`.
    pub notes: Option<Notes>,
    /// The verdict on the last tick of the wrapper's own persona.
    pub last_verdict: Option<Verdict>,
    pub stale_lock: Option<StaleLock>,
    pub tick_log_fails: bool,
    pub progress: Progress,
    pub relay: Relay,
    pub stopped: watch::Receiver<bool>,
}

impl TickLoop {
    /// Runs ticks until the wrapper is stopped or `socket` is removed.
    pub async fn run(mut self, socket: SocketFile) {
        let WrapperConfig { persona, paths, settings, .. } = self.config.clone();
        let relay = self.relay.clone();
        let stopped = self.stopped.clone();
        let interval = settings.tick_interval;
        let mut backoff = TickWait::new(interval, settings.blocked_retry_max);
        let job = Job {
            persona: &persona,
            argv: &settings.command,
            probe: settings.probe.as_deref(),
            harness: settings.harness,
            limit: settings.tick_limit,
            env: &[],
            reporting: settings.work.reporting,
            need: Need::Routine,
            posts_brief: None,
            relay: &relay,
            stopped: &stopped,
        };

        self.await_committee().await;
        let mut tested_repair = None;
        while socket.is_there() {
            let under_repair = repair::subject_under_repair(&paths, persona.as_str()).await;
            let Some(tick) = self.own_tick(&job, &under_repair).await else { return };
            self.record(&tick);
            self.write_notes().await;

            let finished = if let Tick::Ran(finished) = &tick { Some(finished) } else { None };
            let reading = match finished {
                // Do not back off, so that the operator's fix of the settings takes effect soon.
                _ if self.keeper.settings.needs_operator() => reading::GOOD,
                Some(finished) if finished.verdict.standing != Standing::Unconfirmed => finished.report.reading,
                _ => reading::GOOD,
            };
            let wait = backoff.after(reading, zeta_bft_host::clock::unix(), getrandom::u32().unwrap_or(0));
            if wait > interval {
                tracing::info!(%persona, seconds = wait.as_secs(), "persona is blocked; delaying the next tick");
            }
            let wait = if reading.reason == Reason::Auth { self.await_login(&job, wait).await } else { Some(wait) };
            let Some(wait) = wait else { return };

            let wait = wait.saturating_mul(self.work.slow_down());
            let wait = finished.and_then(|it| it.verdict.next_tick_in).map_or(wait, |sooner| sooner.min(wait));

            let is_broken = reading.fault == Some(FaultClass::Broken) && !self.keeper.settings.runs_exposed();
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                repair = repair::await_untested(&paths, persona.as_str(), tested_repair.clone()), if is_broken => {
                    tested_repair = Some(repair);
                }
                () = until(self.stopped.clone()) => return,
            }
        }
    }

    fn record(&mut self, tick: &Tick) {
        match tick {
            Tick::Skipped => self.recent.record_skip(),
            Tick::Ran(finished) if finished.end.fault.is_none() => self.recent.record_success(),
            Tick::Ran(finished) => {
                self.recent.record_failure(finished.report.error_line.as_deref().map(zeta_bft_untrusted::line));
            }
        }
    }

    /// Runs the job's command and classifies the result. Also runs the CLI's version probe if that could change the
    /// classification. Returns `None` if the job is stopped first.
    pub async fn tick(&self, job: &Job<'_>, number: u64, under_repair: &str) -> Option<Finished> {
        let settings = &self.config.settings;
        let runner = job.runner(settings.working_dir.as_deref(), under_repair);
        let classifier = Classifier::new(job.harness, job.argv, settings.vendor.as_str(), &settings.patterns);
        let total = job.limit;
        let limits = Limits { total, after_success: classifier.runs_cli().then(|| EXIT_GRACE.min(total / 10)) };
        let cli = session::direct_cli(settings, job.harness, job.argv).await;
        let settings_have_changed = *job.persona == self.config.persona && self.keeper.settings.has_changed();
        let retries = RetryWatch::new(settings_have_changed);
        let mut run = session::run_tick(cli, job.argv, job.relay, &runner, limits, retries, &classifier).await?;

        let classify = |zone| classifier.classify(&run.capture, run.ended, run.duration, &wall_clock(zone));
        // Look up the local time zone only after an ENVIRONMENT fault, whose output may state when a quota resets. The
        // lookup is slow, because it lists the whole zone database.
        let mut report = classify(TimeZone::UTC);
        if report.reading.fault == Some(FaultClass::Environment) {
            report = classify(TimeZone::system());
        }
        report.error_line =
            run.spawn_error.take().or(report.error_line).map(|line| own_secrets::mask(&line, runner.env));

        if harness::wants_probe(run.outcome(), report.reading)
            && let Some(argv) = job.probe
        {
            let probed = probe::run(&runner, argv, probe::LIMIT).await?;
            report.reading = harness::probed(report.reading, probed.result);
            report.error_line = probed.error_line.or(report.error_line);
        }

        if report.reading.fault.is_some() {
            report.error_line.get_or_insert_with(|| describe_silent_failure(run.ended, total));
        }
        let failed_call = run.capture.failed_call().map(|call| failed_call::describe(call, runner.env));
        Some(Finished { failed_call, ..Finished::of(number, &run, report) })
    }

    pub fn publish(&self, Finished { end, report, verdict, .. }: &Finished) {
        let persona = &self.config.persona;
        let number = end.number;
        let reason = end.reason.as_str();
        let millis = u64::try_from(end.duration.as_millis()).unwrap_or(u64::MAX);
        match end.fault.map(FaultClass::as_str) {
            None => tracing::info!(%persona, number, millis, "tick succeeded"),
            Some(class) => {
                let exit = end.exit_code;
                let signal = end.signal;
                let resume_at = report.reading.resume_at;
                let error = report.error_line.as_deref().map(zeta_bft_untrusted::line);
                tracing::warn!(%persona, number, millis, class, reason, exit, signal, resume_at, error, "tick failed");
            }
        }
        self.progress.metrics.add_usage(report.usage);
        match verdict.standing {
            Standing::Unconfirmed => return self.progress.end_unconfirmed(end),
            Standing::Usual => {}
            Standing::Conclusive => self.progress.count_next_failure_as(self.config.broken_ticks),
        }

        zeta_bft_host::service_manager::set_status(|| match end.fault {
            None => "the last tick succeeded".to_owned(),
            Some(_) => format!("the last tick failed: {}", zeta_bft_status::wording::cause(end.reason)),
        });
        self.progress.end(end.clone(), report.error_line.as_deref());
    }
}

fn wall_clock(zone: TimeZone) -> jiff::Zoned {
    let seconds = i64::try_from(zeta_bft_host::clock::unix().as_secs()).unwrap_or(0);
    jiff::Timestamp::from_second(seconds).unwrap_or_default().to_zoned(zone)
}
