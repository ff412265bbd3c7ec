//! Carries out a runbook's step or undo through systemd.
//!
//! * Just before a step, the unit's state is checked again, as for a ladder step (rule S3 in docs/protocol.md). An undo
//!   runs whatever the unit's state is. A unit in a crash loop may have restarted since the vote.
//! * Afterwards the unit's current state decides whether it is started: see [`RunbookFollowUp`]. A unit that does not
//!   start is not a failure here, because the warden judges whether the subject recovers.
//! * A crashed unit is also started if the command's result is lost, or if the command outlived the previous executor.
//!   Otherwise the warden would find the unit down, and undo a step that worked.

use super::step_unit::{self, UnitProgress, read_step_output};
use super::{
    ActionExecution, JOB_TIMEOUT, POLL_INTERVAL, build_final_check, check_policy_unchanged, untouched_if_unreachable,
};
use crate::executor::Executor;
use crate::policy::{PolicyStore, RootSubjectKind, Runbook};
use crate::step::runbook::NOT_RUN_PREFIX;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::systemd::request::ActionRequest;
use zeta_bft_host::systemd::{ActReport, BackendError, JobKind, JobOrder, SystemdConnection, bus, is_outcome_unknown};
use zeta_bft_policy::action::Action;
use zeta_bft_policy::evidence::{Activity, FaultClass, UnitReading, UnitState, classify_unit};
use zeta_bft_policy::steps::{RunbookFollowUp, RunbookStep, STEP_UNIT_PATTERNS, StepId};
use zeta_bft_policy::types::{Digest, Incarnation, Timestamp};

/// After a runbook's command ends, how long to wait for the unit to finish changing state, or for systemd to finish a
/// reload.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
/// A unit that systemd has restarted this often is in a crash loop, if a quorum reports a crash.
const CRASH_LOOP_RESTARTS: u32 = 3;

/// Runs the requested step or undo of a runbook, and then starts the subject's unit if needed.
pub(super) async fn perform_runbook_step(
    systemd: SystemdConnection,
    executor: &Executor,
    request: &ActionRequest,
    step: RunbookStep,
) -> Result<ActReport, BackendError> {
    let policy = &executor.policy;
    let name = &request.subject;
    let runbook = policy.runbooks.get(step.index).filter(|runbook| runbook.subject == *name);
    let unknown = || BackendError::Untouched(format!("the configuration has no runbook {} of {name}", step.index));
    let runbook = runbook.ok_or_else(unknown)?;
    let subject = policy.subject(name).ok_or_else(unknown)?;
    let action = &Action::Run { argv: Vec::new(), limit: runbook.limit };
    let mut execution =
        ActionExecution { systemd, executor, subject, action, request, has_acted: false, was_start_rejected: false };

    let _lock = executor.runbook_lock.lock().await;
    let on_disk = executor.load_policy(PolicyStore::recompile).await?;
    // Refuse to act if the configuration has changed since this action was authorised. For an undo, only the runbook's
    // own definition must be unchanged, so that an unrelated edit cannot prevent it.
    let is_unchanged_undo = step.undo && on_disk.policy.as_ref().is_ok_and(|policy| policy.runbooks.contains(runbook));
    if !is_unchanged_undo {
        check_policy_unchanged(on_disk, request)?;
    }
    if !step.undo {
        execution.check_before_step().await?;
    }

    let began_at = clock::now();
    let mut result = execution.run_runbook_command(runbook, step.undo).await;
    let ended_at =
        step_unit::step_end_time(&executor.store.paths.rung_output(&runbook.instance_name(step.undo)), began_at);
    match &mut result {
        Ok(report) => {
            if let Err(error) = execution.start_subject(runbook.restart, ended_at).await {
                report.output += &format!("\n{} was not started: {error}", subject.unit);
            }
        }
        // The command may have changed nothing, so leave a running unit alone.
        Err(error) if is_outcome_unknown(error) => {
            let restart_if_running = false;
            drop(execution.start_subject(restart_if_running, ended_at).await);
        }
        Err(_) => {}
    }
    result
}

/// Waits for a step or undo that the previous executor left running, and then starts its subject as that executor would
/// have. Returns `None` if there was nothing to do.
pub(in crate::executor) async fn resume_interrupted(executor: &Executor) -> Option<Result<(), BackendError>> {
    // A request that arrives first starts the subject itself.
    let lock = executor.runbook_lock.try_lock().ok()?;
    let systemd = executor.systemd.wait_for_connection(JOB_TIMEOUT).await.ok()?;
    let manager = bus::manager_proxy(&systemd.connection).await.ok()?;
    let running = manager.list_units_by_patterns(&["activating"], &STEP_UNIT_PATTERNS).await.ok()?;
    let runbooks = executor.policy.runbooks.iter();
    let mut units = runbooks.flat_map(|runbook| runbook.unit_names().map(|unit| (runbook, unit)));
    let (runbook, unit) = units.find(|(_, unit)| running.iter().any(|(name, ..)| name == unit))?;
    drop(lock);

    // The original request is gone. Starting the subject needs only its name and its current state.
    let request = &ActionRequest {
        subject: runbook.subject.clone(),
        step: StepId::Ladder(0),
        run: Incarnation::default(),
        class: FaultClass::Crash,
        policy: Digest::default(),
        ordered_at: clock::now(),
    };
    let subject = executor.policy.subject(&runbook.subject)?;
    let mut execution = ActionExecution {
        systemd,
        executor,
        subject,
        action: &Action::Restart,
        request,
        has_acted: true,
        was_start_rejected: false,
    };
    let ended = execution.wait_until_down(&unit, clock::deadline(runbook.limit * 2 + JOB_TIMEOUT)).await?;

    let _lock = executor.runbook_lock.try_lock().ok()?;
    let may_act = executor.policy.acts && !executor.load_policy(PolicyStore::current).await.ok()?.forbids_repairs;
    if ended == UnitProgress::Failed || !may_act {
        return None;
    }
    Some(execution.start_subject(runbook.restart, clock::now()).await)
}

impl ActionExecution<'_> {
    /// Checks, just before a runbook's step, that the unit is still in the state that was voted on. In a crash loop the
    /// invocation that was voted on may last only milliseconds, so any later one will do.
    async fn check_before_step(&self) -> Result<(), BackendError> {
        let state = self.systemd.read_state(&self.request.subject).await.map_err(untouched_if_unreachable)?;
        let is_crash_loop = self.request.class == FaultClass::Crash
            && self.subject.kind != RootSubjectKind::K3s
            && state.incarnation.boot == self.request.run.boot
            && state.restarts >= CRASH_LOOP_RESTARTS
            && !matches!(classify_unit(&state, self.subject.exit_zero, clock::now()), UnitReading::Operator(_));
        if is_crash_loop && self.request.is_timely(clock::now()) {
            return Ok(());
        }
        let has_acted = false;
        build_final_check(self.request, self.subject, has_acted)(&state)
    }

    /// Starts or restarts the subject's unit if needed. Retries while the unit changes state or D-Bus reconnects.
    async fn start_subject(
        &mut self,
        restart_if_running: bool,
        command_ended_at: Timestamp,
    ) -> Result<(), BackendError> {
        let deadline = clock::deadline(SETTLE_TIMEOUT);
        while let Err(error) = self.try_start_subject(restart_if_running, command_ended_at).await {
            let is_transient = is_outcome_unknown(&error) || matches!(error, BackendError::Untouched(_));
            if !is_transient || clock::is_past(deadline) {
                return Err(error);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            self.use_newest_connection();
        }
        Ok(())
    }

    /// Runs the runbook's step or undo in its own unit. The error is `Untouched` if the command is known not to have
    /// run.
    async fn run_runbook_command(&mut self, runbook: &Runbook, is_undo: bool) -> Result<ActReport, BackendError> {
        let instance = runbook.instance_name(is_undo);
        // Allow twice the runbook's time limit, because after an executor restart an undo may first have to wait for
        // the runbook's command to finish.
        let result = self.run_unit(&runbook.unit_name(is_undo), &instance, runbook.limit * 2 + JOB_TIMEOUT).await;
        let Err(BackendError::Refused(why)) = &result else { return result };

        let output = read_step_output(&self.executor.store.paths.rung_output(&instance));
        if self.has_acted
            && let Some(why_not_run) = output.strip_prefix(NOT_RUN_PREFIX)
        {
            return Err(BackendError::Untouched(why_not_run.to_owned()));
        }
        // If systemd rejected the start, for example because the unit is masked, no job was queued. Report that nothing
        // changed.
        if !self.has_acted && self.was_start_rejected {
            return Err(BackendError::Untouched(why.clone()));
        }
        result
    }

    /// Makes one attempt to start or restart the subject's unit after a runbook's command, if its state calls for that.
    /// A unit that still hangs is only killed, and is started by the next attempt. An `Untouched` error means that the
    /// caller should retry.
    async fn try_start_subject(
        &mut self,
        restart_if_running: bool,
        command_ended_at: Timestamp,
    ) -> Result<(), BackendError> {
        let name = &self.request.subject;
        let exit_zero = self.subject.exit_zero;
        let class = self.request.class;
        let still_changing_error = || BackendError::Untouched("its state kept changing".into());
        let decide =
            move |state: &UnitState| RunbookFollowUp::decide(state, exit_zero, restart_if_running, command_ended_at);

        let state = self.systemd.read_state(name).await.map_err(untouched_if_unreachable)?;
        let run = state.incarnation;
        let follow_up = decide(&state);
        let is_hung =
            class == FaultClass::Hang || (class == FaultClass::Broken && state.activity == Activity::Activating);
        match follow_up {
            RunbookFollowUp::Nothing => return Ok(()),
            RunbookFollowUp::Wait => return Err(still_changing_error()),
            RunbookFollowUp::Restart if is_hung && run == self.request.run => {
                self.kill_and_wait().await?;
                return Err(still_changing_error());
            }
            RunbookFollowUp::Start | RunbookFollowUp::Restart => {}
        }

        let check = Box::new(move |current: &UnitState| {
            let is_same = current.incarnation == run && decide(current) == follow_up;
            if is_same { Ok(()) } else { Err(still_changing_error()) }
        });
        let job =
            self.queue_order(JobOrder { subject: name.clone(), run, check, job: JobKind::ResetAndRestart }).await?;

        // Wait only until the unit's new invocation begins. systemd's restart job lasts until the unit is ready, which
        // may never happen.
        let mut states = self.systemd.states.clone();
        let is_new = |state: UnitState| state.incarnation != run;
        tokio::select! {
            _ = self.wait_for_job_success(job, JOB_TIMEOUT, String::new) => {}
            _ = states.wait_for(|states| states.get(name).copied().flatten().is_some_and(is_new)) => {}
        }
        Ok(())
    }
}
