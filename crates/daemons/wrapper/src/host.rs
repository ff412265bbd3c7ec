//! With `[posts]` the wrapper has no tick loop of its own. It runs the ticks that the guard posts (the scheduler
//! processes) request, one at a time.
//!
//! A tick can belong to this wrapper's persona or to a guest: another persona that borrows this wrapper's CLI. Agents
//! see only the results of the wrapper's own persona. A guest's failure never makes the wrapper BROKEN, and a guest's
//! success never hides a failure. An idle wrapper still answers pings, so it stays healthy.

mod command;
mod service;
mod unattended;

pub(super) use service::HostService;

use super::judge::TickResult;
use super::tick::{Finished, Job, Tick, TickLoop};
use super::{own_secrets, program, repair, until};
use command::TickCommand;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::pace::{Need, Pace};
use zeta_bft_harness::relay::Relay;
use zeta_bft_harness::{Report, reading};
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_net::grpc::MAX_MESSAGE;
use zeta_bft_net::grpc::server::SocketFile;
use zeta_bft_net::grpc::sizes::MAX_LINE;
use zeta_bft_net::v1::{HostedResult, RunRequest, TickName};
use zeta_bft_posts::memory::workspace::{Workspace, read_text};
use zeta_bft_posts::memory::{MAX_CHANGES_BYTES, MAX_NOTES};
use zeta_bft_posts::settings::PostsConfig;

/// How often an idle wrapper checks that its socket still exists.
const SOCKET_CHECK: Duration = Duration::from_secs(1);
const MAX_DIAGNOSIS_CHARS: usize = 4000;
/// The most bytes of a tick's result: its diagnosis, the notes on its memory, its error line, and a line's worth of names.
const MAX_RESULT_BYTES: usize = 4 * MAX_DIAGNOSIS_CHARS + (MAX_NOTES + 2) * MAX_LINE;
const _: () =
    assert!(MAX_CHANGES_BYTES + MAX_RESULT_BYTES <= MAX_MESSAGE, "a guard post must be able to collect a tick");

/// State shared by the gRPC service and the tick loop.
#[derive(Debug)]
pub(super) struct Host {
    config: Arc<PostsConfig>,
    /// The directory that holds one [`Workspace`] per tick, named by the tick's instance id.
    spool: PathBuf,
    latest: Mutex<Option<Latest>>,
}

#[derive(Clone, Debug)]
struct Latest {
    tick: TickName,
    running: bool,
    result: Option<HostedResult>,
    /// Whether the tick was skipped, and how much to delay the next one. Sent with `result` to the guard post, the
    /// daemon that schedules ticks.
    pace: Pace,
}

#[derive(Debug)]
pub(super) struct Accepted {
    request: RunRequest,
    instance: String,
    command: TickCommand,
    need: Need,
    /// Forwards the tick's output to the guard post. It closes when the post disconnects.
    output: Relay,
}

impl Host {
    pub fn new(config: Arc<PostsConfig>, paths: &Paths, member: &PersonaId) -> Self {
        let spool = if Manager::of(paths) == Manager::Up {
            paths.state().join(format!("wrap-{member}/ticks"))
        } else {
            super::own_home().join(".local/state/zeta-bft-ticks").join(member.as_str())
        };
        // Make the path absolute, because ticks may run in another working directory.
        Self { config, spool: std::path::absolute(&spool).unwrap_or(spool), latest: Mutex::new(None) }
    }

    fn latest(&self) -> MutexGuard<'_, Option<Latest>> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The working files of the tick with this instance id. `None` unless the id is 1 to 32 hex digits.
    fn workspace(&self, instance: &str) -> Option<Workspace> {
        let is_id = (1..=32).contains(&instance.len()) && instance.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_id.then(|| Workspace { dir: self.spool.join(instance) })
    }
}

impl TickLoop {
    /// Runs the ticks that this wrapper has accepted from guard posts, until the wrapper is stopped or `socket` is
    /// removed.
    pub(super) async fn host(mut self, host: Arc<Host>, mut accepted: mpsc::Receiver<Accepted>, socket: SocketFile) {
        self.write_notes().await;
        let mut reporter = tokio::task::JoinSet::new();
        reporter.spawn(unattended::report(self.config.paths.clone(), host.config.plan.count));
        while socket.is_there() {
            let tick = tokio::select! {
                biased;
                () = until(self.stopped.clone()) => return,
                Some(tick) = accepted.recv() => tick,
                () = tokio::time::sleep(SOCKET_CHECK) => continue,
            };
            let (result, pace) = self.host_one(&host, &tick).await.unzip();
            if let Some(latest) = host.latest().as_mut() {
                latest.running = false;
                latest.result = result;
                latest.pace = pace.unwrap_or_default();
            }
            // Dropping `tick` ends the output stream, which tells the guard post to fetch the result.
        }
    }

    /// Runs one tick that a guard post requested, and returns its result. `None` if the tick was interrupted.
    async fn host_one(&mut self, host: &Host, tick: &Accepted) -> Option<(HostedResult, Pace)> {
        let command = &tick.command;
        let workspace = host.workspace(&tick.instance)?;
        let persona = &command.persona;
        let instance = &tick.instance;

        let wrapper_stopped = self.stopped.clone();
        let (cancel, cancelled) = watch::channel(false);
        let cancelling = async {
            tokio::select! {
                () = until(wrapper_stopped) => {}
                () = tick.output.closed() => tracing::warn!(%persona, instance, "the post closed the call; ending its tick"),
            }
            cancel.send_replace(true);
            std::future::pending().await
        };

        let outcome = tokio::select! {
            outcome = self.prepare_and_run(host, tick, &workspace, &cancelled) => outcome,
            never = cancelling => never,
        };
        let Finished { end, report, answer, verdict, .. } = match outcome {
            Some(Tick::Ran(finished)) => *finished,
            Some(Tick::Skipped) => {
                let result = HostedResult { reason: Reason::TickOk.to_string(), ..HostedResult::default() };
                return Some((result, Pace { skipped: true, ..Pace::default() }));
            }
            None => {
                self.progress.end_without_result();
                return None;
            }
        };

        let cost = report.usage.and_then(|usage| usage.cost_usd).unwrap_or(0.0);
        let diagnosis = read_text(&workspace.diagnosis()).ok().filter(|text| !text.trim().is_empty());
        let diagnosis = own_secrets::mask(&diagnosis.unwrap_or(answer), &command.env);
        let result = HostedResult {
            fault_class: end.fault.map(|class| class.to_string()).unwrap_or_default(),
            reason: end.reason.to_string(),
            resume_at: report.reading.resume_at,
            error_line: report.error_line,
            cost_micros: (cost * 1e6) as u64,
            diagnosis: diagnosis.chars().take(MAX_DIAGNOSIS_CHARS).collect(),
        };
        let slow_down = if command.own { self.work.slow_down() } else { 1 };
        Some((result, Pace { skipped: false, slow_down, confirm_in: verdict.next_tick_in }))
    }

    async fn prepare_and_run(
        &mut self,
        host: &Host,
        tick: &Accepted,
        workspace: &Workspace,
        cancelled: &watch::Receiver<bool>,
    ) -> Option<Tick> {
        let command = &tick.command;
        let spool = host.spool.clone();
        let new = workspace.clone();
        let request = tick.request.clone();
        let brief = format!("{}\n{}", command.introduction, request.brief);

        let prepared = tokio::task::spawn_blocking(move || {
            clear_spool(&spool, &request.keep)?;
            new.create(&request.memory.into_iter().collect(), &brief)
        });
        if let Err(error) = prepared.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            let finished = Finished::without_run(self.progress.begin(clock::now()), not_prepared(workspace, &error));
            self.log_tick(&command.persona, &finished).await;
            if !command.own {
                return Some(self.end_guest_tick(tick, finished));
            }
            self.publish(&finished);
            return Some(Tick::Ran(Box::new(finished)));
        }

        let under_repair = repair::subject_under_repair(&self.config.paths, self.config.persona.as_str()).await;
        // If a rollback has turned off the CLI's self-update, keep it off for every persona's tick, because all ticks
        // in this wrapper share the CLI's installation.
        let env: Vec<_> = command.env.iter().cloned().chain(self.keeper.update_hold().await).collect();
        if *cancelled.borrow() {
            return None;
        }

        let job = Job {
            persona: &command.persona,
            argv: &command.argv,
            probe: command.probe.as_deref(),
            harness: command.harness,
            limit: command.limit,
            env: &env,
            reporting: command.reporting,
            need: tick.need,
            posts_brief: Some(&tick.request.brief),
            relay: &tick.output,
            stopped: cancelled,
        };
        if command.own {
            return self.own_tick(&job, &under_repair).await;
        }

        let overview = self.overview(&job).await;
        if !self.is_due(&job, overview.as_ref()) {
            return Some(Tick::Skipped);
        }
        let argv = self.with_brief(&job, overview.as_ref()).await;
        let job = Job { argv: &argv, ..job };

        // This tick runs on behalf of another persona. Report it as running anyway, so that a repair of this wrapper
        // for a BROKEN fault waits for the tick to end.
        let number = self.progress.begin(clock::now());
        self.rules.set_program(program::identify(job.argv, self.config.settings.working_dir.as_deref()).await);
        if !self.settings_allow_run(&job).await {
            let finished = self.judge_without_run(&job, number).await;
            self.write_notes().await;
            return Some(self.end_guest_tick(tick, finished));
        }

        self.keeper.settings.begin_run().await;
        let Some(mut finished) = self.tick(&job, number, &under_repair).await else {
            self.keeper.settings.after_tick(TickResult::Unrelated).await;
            return None;
        };
        let working_dir = self.config.settings.working_dir.clone();
        self.judge_run(&job, &job.runner(working_dir.as_deref(), &under_repair), None, &mut finished).await;
        self.write_notes().await;

        self.record_for_schedule(job.persona, overview.as_ref(), &finished);
        self.log_tick(&command.persona, &finished).await;
        Some(self.end_guest_tick(tick, finished))
    }

    fn end_guest_tick(&self, tick: &Accepted, finished: Finished) -> Tick {
        let member = &self.config.persona;
        let persona = &tick.command.persona;
        let instance = &tick.instance;
        tracing::info!(%member, %persona, instance, result = finished.end.reason.as_str(), "guest tick ended");
        self.progress.metrics.add_usage(finished.report.usage);
        self.progress.end_without_result();
        Tick::Ran(Box::new(finished))
    }
}

/// Removes the directories of earlier ticks, except those in `keep`.
fn clear_spool(spool: &Path, keep: &[String]) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(spool)?;
    for entry in std::fs::read_dir(spool)?.flatten() {
        if !keep.iter().any(|instance| entry.file_name() == instance.as_str())
            && let Err(error) = std::fs::remove_dir_all(entry.path()).or_else(|_| std::fs::remove_file(entry.path()))
        {
            tracing::warn!(path = %entry.path().display(), %error, "cannot remove the directory of an earlier tick");
        }
    }
    Ok(())
}

/// Reports a failure to create the workspace as ENVIRONMENT, because a restart would not help.
fn not_prepared(workspace: &Workspace, error: &io::Error) -> Report {
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let reading = reading::environment(if is_full { Reason::DiskFull } else { Reason::Setup });
    let error_line = Some(format!("cannot create {}: {error}", workspace.dir.display()));
    Report::new(reading, error_line)
}
