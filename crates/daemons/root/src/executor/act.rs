//! Carries out a repair step through systemd, in the root executor.
//!
//! * Jobs use mode `fail`, so systemd refuses ours if the operator has one queued. The one exception is a stop, which
//!   replaces the start job that `RestartMode=direct` keeps after a crash.
//! * The unit is read again just before each action (rule S3 in docs/protocol.md), once all pending D-Bus signals are
//!   handled. The action is cancelled if the unit has restarted, has a pending job, or was stopped by the operator.
//! * A hung process is killed first, because a normal stop would use the whole stop timeout. The executor then waits
//!   for systemd to notice the exit, to avoid restarting a unit that systemd also restarts. The executor restarts the
//!   unit only if [`classify_unit`] now reports a crash.
//! * A service that fails its probe is never killed, because it may hold unsaved data. Its processes get SIGCONT, so
//!   that a stopped one can shut down. systemd sends that only after `ExecStop=`, and often only to the main process.
//! * A unit is not restarted if that would start a unit that the operator stopped, or stop a running one.
//! * A restart that outlasts [`JOB_TIMEOUT`] has not failed: the warden judges it when the job ends. k3s is the
//!   exception, because its ladder has steps for a start that hangs.
//! * If another job cancels our restart before a new process starts, the repair does not count as failed.
//! * An expired request is not started. A request that has started is finished, even if it expires midway.
//! * A k3s that is stuck starting is killed before its restart. Only the main process is killed, because the containers
//!   share its cgroup.
//! * `run`, `move-aside` and `copy-aside` steps run in a separate systemd unit. That unit gets only the step's name,
//!   and looks the action up in root's configuration.
//! * A lost D-Bus connection or a shutdown is never reported as a failure. The executor reconnects and asks how the
//!   step's unit ended. If it cannot find out, it reports a lost result, and the warden verifies the subject.

pub(super) mod runbook;
mod step_unit;

use crate::executor::Executor;
use crate::policy::{CompiledPolicy, PolicyStore, RootPolicy, RootSubjectKind, Subject};
use rustix::process::Signal;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::oneshot;
use zeta_bft_host::clock;
use zeta_bft_host::systemd::bus::manager_proxy;
use zeta_bft_host::systemd::request::{ActionRequest, EXPIRED};
use zeta_bft_host::systemd::{
    ActReport, BackendError, JobKind, JobOrder, ObserverRequest, SystemdConnection, connection_lost_error,
    failed_call_error, is_outcome_unknown,
};
use zeta_bft_policy::action::{Action, Consent, RungPolicy};
use zeta_bft_policy::evidence::{Activity, FaultClass, Reason, UnitReading, UnitState, classify_unit, is_starting};
use zeta_bft_policy::steps::StepId;
use zeta_bft_policy::types::{Incarnation, SubjectName};
use zeta_bft_policy::{never, steps};

/// How long to wait for systemd to notice that a killed process has exited.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for a systemd job.
const JOB_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for the file system when checking the source of a copy.
const STAT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the unit of a `copy-aside` step.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);
/// The pause between two queries while the executor waits for a unit.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Performs the requested step.
pub(super) async fn perform_step(
    systemd: SystemdConnection,
    executor: &Executor,
    request: &ActionRequest,
) -> Result<ActReport, BackendError> {
    let number = match request.step {
        StepId::Ladder(number) => number,
        StepId::Runbook(step) => return runbook::perform_runbook_step(systemd, executor, request, step).await,
    };

    let (subject, RungPolicy { action, .. }) = find_allowed_step(&executor.policy, &request.subject, number)?;
    let mut execution =
        ActionExecution { systemd, executor, subject, action, request, has_acted: false, was_start_rejected: false };
    match execution.perform_ladder_action().await {
        Err(error) if execution.has_acted => Err(execution.error_after_partial_action(error).await),
        result => result,
    }
}

/// Looks up the requested step, and checks that root may run it.
fn find_allowed_step<'a>(
    policy: &'a RootPolicy,
    subject_name: &SubjectName,
    step_index: usize,
) -> Result<(&'a Subject, &'a RungPolicy), BackendError> {
    let name = format!("step {} of {subject_name}", step_index.saturating_add(1));
    let unknown = || BackendError::Untouched(format!("the configuration has no {name}"));
    let subject = policy.subject(subject_name).ok_or_else(unknown)?;
    let rung = subject.ladder.get(step_index).ok_or_else(unknown)?;

    // Check only commands here. The paths of `move-aside` and `copy-aside` are checked against the k3s data directory
    // later, in the step's own systemd unit.
    if let Some(argv) = &rung.action.command() {
        never::check_command(argv, rung.consent == Consent::QuorumAndOperator)
            .map_err(|why| BackendError::Untouched(format!("{name}: {why}")))?;
    }
    Ok((subject, rung))
}

/// Checks that `source` can be copied, so that k3s is not stopped for nothing. It must exist, and no part of its path
/// may be a symbolic link. Nor may any entry directly inside it, except `snapshots`.
///
/// A permission error passes, because the unit that makes the copy has more access than the executor. A timeout passes
/// too, because a hung disk must not block the executor.
async fn check_copy_source(source: &str) -> Result<(), BackendError> {
    let source_path = PathBuf::from(source);
    let stat = tokio::task::spawn_blocking(move || {
        let entries = std::fs::read_dir(&source_path).into_iter().flatten().flatten().map(|entry| entry.path());
        let entries = entries.filter(|path| !path.ends_with("snapshots"));
        let link = source_path.ancestors().map(Path::to_owned).chain(entries).find(|path| path.is_symlink());
        (link, std::fs::symlink_metadata(&source_path))
    });

    let why = match tokio::time::timeout(STAT_TIMEOUT, stat).await {
        Ok(Ok((Some(link), _))) => format!(
            "{} is a symbolic link, and backups do not follow links. Set `data_dir` to its target, or use a bind mount",
            link.display()
        ),
        Ok(Ok((None, Err(error)))) if error.kind() == ErrorKind::NotFound => {
            format!("{source} does not exist. If k3s keeps its data elsewhere, set `data_dir`")
        }
        _ => return Ok(()),
    };
    Err(BackendError::NotAsked(format!("k3s was not stopped because its data cannot be copied: {why}")))
}

/// Checks that the configuration on disk is still the one that authorised the request. The step's unit reads the
/// configuration from disk, while the warden and the executor use the one loaded at startup.
pub(crate) fn check_policy_unchanged(current: CompiledPolicy, request: &ActionRequest) -> Result<(), BackendError> {
    match current.policy {
        Ok(policy) if policy.digest == request.policy.to_string() => Ok(()),
        Ok(_) => Err(BackendError::NotAsked(
            "node.toml changed after this repair was authorised. Run `zeta-bft apply`".into(),
        )),
        Err(error) => Err(BackendError::NotAsked(format!("cannot reload the configuration: {error}"))),
    }
}

/// One requested action, while the executor carries it out.
struct ActionExecution<'a> {
    /// The connection that this action used last.
    systemd: SystemdConnection,
    executor: &'a Executor,
    subject: &'a Subject,
    action: &'a Action,
    request: &'a ActionRequest,
    /// Whether this action has changed anything yet.
    has_acted: bool,
    /// Whether systemd itself, and not the bus, refused to start the step's unit.
    was_start_rejected: bool,
}

impl ActionExecution<'_> {
    /// Carries out the action of a ladder step.
    async fn perform_ladder_action(&mut self) -> Result<ActReport, BackendError> {
        let action = self.action;
        let is_hung = self.request.class == FaultClass::Hang || self.is_stuck_starting().await?;

        match action {
            Action::Restart => self.restart(is_hung, JobKind::Restart).await?,
            Action::ResetFailed => self.restart(is_hung, JobKind::ResetAndRestart).await?,
            Action::Stop => self.stop(is_hung).await?,
            Action::Run { limit, .. } | Action::RunAsPersona { limit, .. } | Action::Rollback { limit } => {
                let report = self.recheck_and_run_step(*limit + JOB_TIMEOUT).await?;
                // Start the unit after the command, unless systemd has already restarted it in the meantime.
                if action.starts_anew(self.request.class) && self.is_same_run().await? {
                    let kill_first = false;
                    self.restart(kill_first, JobKind::Restart).await?;
                }
                return Ok(report);
            }
            Action::CopyAside { path } => {
                // Stop k3s first, because the copy would be inconsistent if k3s wrote to the files meanwhile.
                if self.subject.kind == RootSubjectKind::K3s {
                    return self.stop_and_copy(path).await;
                }
                return self.recheck_and_run_step(COPY_TIMEOUT).await;
            }
            Action::MoveAside { .. } => {
                let moved = self.recheck_and_run_step(JOB_TIMEOUT).await?;
                self.restart(is_hung, JobKind::Restart).await?;
                return Ok(moved);
            }
            Action::Page => {}
        }
        Ok(ActReport::default())
    }

    /// Corrects an error that means "nothing changed", once an earlier part of the action has changed something. If the
    /// unit cannot be read, a shutdown or a lost connection cut the action short, so it is not known to have failed.
    async fn error_after_partial_action(&self, error: BackendError) -> BackendError {
        let (BackendError::Untouched(why) | BackendError::NotAsked(why)) = error else { return error };
        match self.systemd.read_state(&self.request.subject).await {
            Ok(_) => BackendError::Refused(why),
            Err(_) => BackendError::Nonsense(why),
        }
    }

    /// Switches to the newest connection, in case D-Bus or systemd has restarted.
    fn use_newest_connection(&mut self) {
        if let Ok(systemd) = self.executor.systemd.connection() {
            self.systemd = systemd;
        }
    }

    /// Queues a systemd job, after a final check that the unit is still in the state that was voted on.
    async fn queue_checked_job(&mut self, job: JobKind) -> Result<String, BackendError> {
        let subject = self.subject.clone();
        let run = self.request.run;
        let requires_unit_down =
            matches!(self.action, Action::CopyAside { .. }) && subject.kind == RootSubjectKind::K3s;
        let final_check = build_final_check(self.request, self.subject, self.has_acted);
        let check = Box::new(move |state: &UnitState| {
            final_check(state)?;
            // A `copy-aside` step must never stop a running k3s. Check again here, because k3s may have started since
            // its state was last read.
            if requires_unit_down && state.is_running() {
                return Err(BackendError::Untouched(format!(
                    "{} is running again, so it was not stopped for a copy",
                    subject.unit
                )));
            }
            Ok(())
        });
        self.queue_order(JobOrder { subject: self.request.subject.clone(), run, check, job }).await
    }

    /// Queues the order's systemd job if the order's check passes, and returns the job's path.
    async fn queue_order(&mut self, order: JobOrder) -> Result<String, BackendError> {
        let (answer, queued) = oneshot::channel();
        self.systemd
            .requests
            .send(ObserverRequest::QueueJob(order, answer))
            .await
            .map_err(|_| untouched_if_unreachable(connection_lost_error()))?;
        let job = queued.await.map_err(|_| connection_lost_error())??;
        self.has_acted = true;
        Ok(job)
    }

    /// Rereads the unit and checks that it is still in the state that was voted on. Called before actions that are not
    /// systemd jobs on the unit, such as killing it or running a step's command.
    async fn recheck_unit(&self) -> Result<(), BackendError> {
        let state = self.systemd.read_state(&self.request.subject).await.map_err(untouched_if_unreachable)?;
        build_final_check(self.request, self.subject, self.has_acted)(&state)
    }

    /// Whether the subject is a k3s that is stuck starting. Such a k3s is killed like a hung process, because its start
    /// job would not end until the process exits.
    async fn is_stuck_starting(&self) -> Result<bool, BackendError> {
        if self.subject.kind != RootSubjectKind::K3s || self.request.class != FaultClass::Broken {
            return Ok(false);
        }
        let state = self.systemd.read_state(&self.request.subject).await.map_err(untouched_if_unreachable)?;
        Ok(state.activity == Activity::Activating)
    }

    /// Whether the unit's current run is still the one that was voted on.
    async fn is_same_run(&self) -> Result<bool, BackendError> {
        let state = self.systemd.read_state(&self.request.subject).await.map_err(untouched_if_unreachable)?;
        Ok(state.incarnation == self.request.run)
    }

    /// Restarts the unit with a job of `job_kind`, and waits for that job. With `kill_first`, its process is killed
    /// beforehand, and no job is queued if systemd then restarts the unit itself.
    async fn restart(&mut self, kill_first: bool, job_kind: JobKind) -> Result<(), BackendError> {
        let unit = self.subject.unit.as_str();
        if kill_first {
            self.recheck_unit().await?;
            if let Some(why) = self.executor.systemd.details(&self.request.subject).context.start_side_effect() {
                return Err(BackendError::Untouched(format!("{unit} is not restarted: {why}")));
            }
            let needs_restart = self.kill_and_wait().await?;
            if !needs_restart {
                return Ok(());
            }
        }

        let had_acted_before_job = self.has_acted;
        let job = self.queue_checked_job(job_kind).await?;
        if self.request.class == FaultClass::Broken && self.subject.kind != RootSubjectKind::K3s {
            self.continue_processes().await;
        }

        let describe_job = || format!("restart of {unit}");
        let result = match self.subject.kind {
            RootSubjectKind::K3s => self.wait_for_job_success(job, JOB_TIMEOUT, describe_job).await,
            _ => match self.wait_for_job(job, JOB_TIMEOUT).await? {
                Some(result) => check_job_result(&result, &describe_job()),
                // The job still runs. The warden judges the restart when it ends.
                None => Ok(()),
            },
        };
        if matches!(result, Err(BackendError::Untouched(_))) {
            // The job was cancelled, but it may already have restarted the unit. Check that, because `has_acted` must
            // say whether this action has changed anything.
            let current = self.systemd.read_state(&self.request.subject).await;
            let is_same_run = current.is_ok_and(|state| state.incarnation == self.request.run);
            self.has_acted = had_acted_before_job || !is_same_run;
        }
        result
    }

    /// Sends SIGCONT to all of the unit's processes, so that a stopped one can shut down.
    ///
    /// A failure is ignored: the unit may have no process left, and systemd's stop timeout still applies.
    async fn continue_processes(&self) {
        if let Ok(manager) = manager_proxy(&self.systemd.connection).await {
            let _ = manager.kill_unit(&self.subject.unit, "all", Signal::CONT.as_raw()).await;
        }
    }

    /// Stops a k3s that is in a crash loop, copies its data and leaves it stopped: the operator must decide what
    /// happens to the data. If k3s is found running again, the step is refused.
    async fn stop_and_copy(&mut self, source: &str) -> Result<ActReport, BackendError> {
        check_policy_unchanged(self.executor.load_policy(PolicyStore::recompile).await?, self.request)?;
        check_copy_source(source).await?;
        let kill_processes = false;
        self.stop(kill_processes).await?;
        self.run_ladder_step_unit(COPY_TIMEOUT).await
    }

    /// Stops the unit, and waits until it is down. With `kill_processes`, its processes get SIGKILL once the stop job
    /// is queued.
    async fn stop(&mut self, kill_processes: bool) -> Result<(), BackendError> {
        let unit = self.subject.unit.as_str();
        let job = self.queue_checked_job(JobKind::Stop).await?;
        if kill_processes {
            // The stop job is queued, so systemd will not restart the killed process.
            let manager = manager_proxy(&self.systemd.connection).await.map_err(failed_call_error)?;
            manager.kill_unit(unit, "all", Signal::KILL.as_raw()).await.map_err(failed_call_error)?;
        }

        let deadline = clock::deadline(JOB_TIMEOUT);
        match self.wait_for_job_success(job, JOB_TIMEOUT, || format!("stop of {unit}")).await {
            Err(error) if is_outcome_unknown(&error) => {
                let is_down = self.wait_until_down(unit, deadline).await.is_some();
                if is_down { Ok(()) } else { Err(error) }
            }
            result => result,
        }
    }

    /// Kills a hung process and waits for systemd to notice. Returns true if the caller must restart the unit, or false
    /// if systemd has already done so.
    async fn kill_and_wait(&mut self) -> Result<bool, BackendError> {
        let unit = self.subject.unit.as_str();
        let manager = manager_proxy(&self.systemd.connection).await.map_err(failed_call_error)?;
        // For k3s, kill only the main process, because the containers share its cgroup.
        let target = if self.subject.kind == RootSubjectKind::K3s { "main" } else { "all" };
        manager.kill_unit(unit, target, Signal::KILL.as_raw()).await.map_err(failed_call_error)?;
        self.has_acted = true;

        let mut states = self.systemd.states.clone();
        let settled = states.wait_for(|states| {
            let state = states.get(&self.request.subject).copied().flatten();
            state.is_some_and(|state| self.kill_outcome(&state).is_some())
        });
        let settled = tokio::time::timeout(KILL_TIMEOUT, settled).await;

        match settled {
            Ok(Ok(states)) => {
                let state = states.get(&self.request.subject).copied().flatten();
                match state.and_then(|state| self.kill_outcome(&state)) {
                    Some(KillOutcome::Crashed) => Ok(true),
                    Some(KillOutcome::Restarted) => Ok(false),
                    Some(KillOutcome::TakenOverByOperator(reason)) => Err(BackendError::Refused(format!(
                        "the operator took over {unit} during the repair ({reason}); not restarting it"
                    ))),
                    None => Err(BackendError::Nonsense(format!("the state of {unit} is unknown after it was killed"))),
                }
            }
            Ok(Err(_)) => Err(connection_lost_error()),
            Err(_) => Err(BackendError::Refused(format!(
                "{unit} did not exit within {} s of SIGKILL",
                KILL_TIMEOUT.as_secs()
            ))),
        }
    }

    /// Works out what became of the unit after the executor killed its process. Returns `None` while that is not known
    /// yet.
    fn kill_outcome(&self, state: &UnitState) -> Option<KillOutcome> {
        // A new invocation, even one that is still starting, means that systemd restarted the unit itself.
        if state.incarnation != self.request.run {
            return Some(KillOutcome::Restarted);
        }
        match classify_unit(state, self.subject.exit_zero, clock::now()) {
            UnitReading::Crashed(_) => Some(KillOutcome::Crashed),
            UnitReading::Operator(reason) => Some(KillOutcome::TakenOverByOperator(reason)),
            UnitReading::Running | UnitReading::Unknown(_) => None,
        }
    }

    /// Runs the step in its own unit, after the final checks.
    async fn recheck_and_run_step(&mut self, limit: Duration) -> Result<ActReport, BackendError> {
        check_policy_unchanged(self.executor.load_policy(PolicyStore::recompile).await?, self.request)?;
        self.recheck_unit().await?;
        self.run_ladder_step_unit(limit).await
    }

    /// Runs the ladder step in its own unit without further checks, and waits up to `limit` for its output.
    async fn run_ladder_step_unit(&mut self, limit: Duration) -> Result<ActReport, BackendError> {
        let subject = &self.request.subject;
        let number = self.request.step.encode();
        self.run_unit(
            &steps::step_unit_name(subject, number, self.action),
            &steps::instance_name(subject, number),
            limit,
        )
        .await
    }

    /// Waits up to `limit` for a systemd job, and fails unless it succeeds. `describe_job` describes the job in errors.
    async fn wait_for_job_success(
        &self,
        job_path: String,
        limit: Duration,
        describe_job: impl Fn() -> String,
    ) -> Result<(), BackendError> {
        match self.wait_for_job(job_path, limit).await? {
            Some(result) => check_job_result(&result, &describe_job()),
            None => {
                Err(BackendError::Refused(format!("{} did not finish within {} s", describe_job(), limit.as_secs())))
            }
        }
    }

    /// Waits for a systemd job and returns its result, or `None` if it still runs after `limit`.
    async fn wait_for_job(&self, job_path: String, limit: Duration) -> Result<Option<String>, BackendError> {
        let (answer, ended) = oneshot::channel();
        self.systemd
            .requests
            .send(ObserverRequest::AwaitJob(job_path, answer))
            .await
            .map_err(|_| connection_lost_error())?;

        match tokio::time::timeout(limit, ended).await {
            Ok(Ok(result)) => Ok(Some(result)),
            Ok(Err(_)) => Err(connection_lost_error()),
            Err(_elapsed) => Ok(None),
        }
    }
}

/// Interprets systemd's result for one of our jobs. `canceled` means that another job replaced it.
fn check_job_result(result: &str, job_description: &str) -> Result<(), BackendError> {
    match result {
        "done" => Ok(()),
        "canceled" => Err(BackendError::Untouched(format!("{job_description} was cancelled by another systemd job"))),
        other => Err(BackendError::Refused(format!("{job_description} ended with result `{other}`"))),
    }
}

/// What became of a unit after the executor killed its process.
enum KillOutcome {
    Crashed,
    Restarted,
    TakenOverByOperator(Reason),
}

/// Turns a lost connection to systemd into `Untouched`, which means that nothing was changed. Use this only before any
/// job has been sent.
fn untouched_if_unreachable(error: BackendError) -> BackendError {
    match error {
        BackendError::Unreachable { .. } => BackendError::Untouched(error.to_string()),
        other => other,
    }
}

/// Builds the check that runs just before acting. The unit must still be in the state that was voted on. Unless the
/// action `has_acted` already, the request must also not have expired.
fn build_final_check(
    request: &ActionRequest,
    subject: &Subject,
    has_acted: bool,
) -> impl Fn(&UnitState) -> Result<(), BackendError> + use<> {
    let request = request.clone();
    let subject = subject.clone();
    move |state| {
        if !has_acted && !request.is_timely(clock::now()) {
            return Err(BackendError::Untouched(EXPIRED.into()));
        }
        check_unit_state(state, &subject, request.run)
    }
}

/// Checks that the unit has not restarted since the vote, and that neither a systemd job nor the operator has
/// intervened.
fn check_unit_state(state: &UnitState, subject: &Subject, voted_run: Incarnation) -> Result<(), BackendError> {
    let unit = &subject.unit;
    if state.incarnation != voted_run {
        return Err(BackendError::Untouched(format!(
            "{unit} has restarted since the vote (current run {}, voted on {voted_run})",
            state.incarnation
        )));
    }
    let reading = classify_unit(state, subject.exit_zero, clock::now());
    if subject.kind == RootSubjectKind::K3s && is_starting(state, reading) {
        return Ok(());
    }
    if state.job_pending {
        return Err(BackendError::Untouched(format!("a systemd job is pending for {unit}")));
    }
    match reading {
        UnitReading::Operator(reason) => {
            Err(BackendError::Untouched(format!("{unit} is under operator control ({reason})")))
        }
        UnitReading::Unknown(reason) => {
            Err(BackendError::Untouched(format!("the state of {unit} is unknown ({reason})")))
        }
        UnitReading::Running | UnitReading::Crashed(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_policy::evidence::ExitZero;
    use zeta_bft_policy::types::{BootId, Digest, InvocationId, SubjectName, Timestamp};

    fn request(policy: Digest) -> ActionRequest {
        let run = Incarnation { boot: BootId([1; 16]), invocation: InvocationId([2; 16]) };
        let subject = SubjectName::new("tunnel").unwrap();
        ActionRequest {
            policy,
            subject,
            step: StepId::Ladder(0),
            run,
            class: FaultClass::Crash,
            ordered_at: clock::now(),
        }
    }

    #[tokio::test]
    async fn k3s_is_not_stopped_to_copy_a_missing_datastore() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().canonicalize().unwrap();
        check_copy_source(&data.display().to_string()).await.unwrap();
        let nowhere = check_copy_source(&data.join("server/db").display().to_string()).await;
        assert!(matches!(nowhere, Err(BackendError::NotAsked(_))));
    }

    #[tokio::test]
    async fn k3s_is_not_stopped_to_copy_a_datastore_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let place = dir.path().canonicalize().unwrap();
        std::fs::create_dir_all(place.join("disk/server/db")).unwrap();
        std::os::unix::fs::symlink("disk", place.join("k3s")).unwrap();
        check_copy_source(&place.join("disk/server/db").display().to_string()).await.unwrap();
        let Err(BackendError::NotAsked(why)) =
            check_copy_source(&place.join("k3s/server/db").display().to_string()).await
        else {
            panic!("k3s would be stopped for a copy that the step then refuses");
        };
        assert!(why.contains(&format!("{} is a symbolic link", place.join("k3s").display())), "{why}");
        // A symlink inside the datastore is refused, because it may lead to etcd data on another disk, which the copy
        // would miss. Only `snapshots` may be a symlink.
        std::os::unix::fs::symlink("/nowhere", place.join("disk/server/db/snapshots")).unwrap();
        check_copy_source(&place.join("disk/server/db").display().to_string()).await.unwrap();
        std::os::unix::fs::symlink("/nowhere", place.join("disk/server/db/etcd")).unwrap();
        check_copy_source(&place.join("disk/server/db").display().to_string()).await.unwrap_err();
    }

    #[test]
    fn an_expired_request_is_not_started_but_a_started_one_finishes() {
        let subject = &Subject {
            name: SubjectName::new("tunnel").unwrap(),
            kind: RootSubjectKind::Other,
            unit: "tunnel.service".into(),
            uid: None,
            exit_zero: ExitZero::Operator,
            k3s_data: PathBuf::new(),
            ladder: Vec::new(),
        };
        let late = ActionRequest { ordered_at: Timestamp::ZERO, ..request(Digest([0; 32])) };
        let ended = UnitState { activity: Activity::Failed, ..UnitState::never_started(late.run) };
        let refused =
            |begun, state: &UnitState| build_final_check(&late, subject, begun)(state).map_err(|why| why.to_string());
        assert!(refused(false, &ended).unwrap_err().contains("expired"));
        // An action that has begun continues after its request expires, such as the restart after a slow `move-aside`.
        refused(true, &ended).unwrap();
        for (change, why) in [
            (UnitState { stop_requested: true, ..ended }, "operator control"),
            (UnitState { job_pending: true, ..ended }, "job is pending"),
            (UnitState { incarnation: Incarnation::default(), ..ended }, "has restarted"),
        ] {
            assert!(refused(true, &change).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn a_cancelled_job_is_not_a_failed_repair() {
        check_job_result("done", "restart of x").unwrap();
        assert!(matches!(check_job_result("canceled", "restart of x"), Err(BackendError::Untouched(_))));
        assert!(matches!(check_job_result("failed", "restart of x"), Err(BackendError::Refused(_))));
    }

    #[test]
    fn a_connection_lost_before_any_job_is_reported_as_no_change() {
        assert!(matches!(untouched_if_unreachable(connection_lost_error()), BackendError::Untouched(_)));
        assert!(
            matches!(untouched_if_unreachable(BackendError::Refused("no".into())), BackendError::Refused(_)),
            "other errors are unchanged"
        );
    }
}
