//! Carries out a runbook's step or undo through systemd.
//!
//! * Just before a step, the unit's state is checked again, as for a ladder step (rule S3 in docs/protocol.md). An undo
//!   runs whatever the unit's state is.
//! * Afterwards the unit's current state decides whether it is started: see [`FollowUp`]. A unit that does not start is
//!   not a failure here, because the warden judges whether the subject recovers.

use super::{Execution, JOB_LIMIT, output, unchanged, untouched_if_unreachable};
use crate::executor::Executor;
use crate::policy::{Runbook, Store};
use crate::step::runbook::NOT_RUN;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::systemd::request::ActionRequest;
use zeta_bft_host::systemd::{ActReport, BackendError, Job, Live, Order};
use zeta_bft_policy::action::Action;
use zeta_bft_policy::evidence::{Activity, FaultClass, UnitState};
use zeta_bft_policy::steps::{FollowUp, RunbookStep};
use zeta_bft_policy::types::Timestamp;

/// After a runbook's command ends, how long to wait for the unit to finish changing state, or for systemd to finish a
/// reload.
const SETTLE_LIMIT: Duration = Duration::from_secs(20);

pub(super) async fn act(
    live: &Live,
    executor: &Executor,
    request: &ActionRequest,
    step: RunbookStep,
) -> Result<ActReport, BackendError> {
    let (policy, name) = (&executor.policy, &request.subject);
    let runbook = policy.runbooks.get(step.index).filter(|runbook| runbook.subject == *name);
    let unknown = || BackendError::Untouched(format!("the configuration has no runbook {} of {name}", step.index));
    let (runbook, subject) = runbook.zip(policy.subject(name)).ok_or_else(unknown)?;
    let action = &Action::Run { argv: Vec::new(), limit: runbook.limit };
    let mut execution = Execution { live, executor, subject, action, request, begun: false };

    let _alone = executor.runbook_lock.lock().await;
    let on_disk = executor.ask_store(Store::recompile).await?;
    // Refuse to act if the configuration has changed since this action was authorised. For an undo, only the runbook's
    // own definition must be unchanged, so that an unrelated edit cannot prevent it.
    if !(step.undo && on_disk.policy.as_ref().is_ok_and(|policy| policy.runbooks.contains(runbook))) {
        unchanged(on_disk, request)?;
    }
    if !step.undo {
        execution.check().await?;
    }
    let mut report = execution.run_command(runbook, step.undo).await?;
    let (ended_at, deadline) = (clock::now(), clock::deadline(SETTLE_LIMIT));
    while let Err(error) = execution.follow_up(runbook.restart, ended_at).await {
        if !matches!(error, BackendError::Untouched(_)) || clock::is_past(deadline) {
            report.output += &format!("\n{} was not started: {error}", subject.unit);
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(report)
}

impl Execution<'_> {
    async fn run_command(&mut self, runbook: &Runbook, undo: bool) -> Result<ActReport, BackendError> {
        let instance = runbook.instance(undo);
        // Allow twice the runbook's time limit, because after an executor restart an undo may first have to wait for
        // the runbook's command to finish.
        let result = self.start_unit(&runbook.unit(undo), &instance, runbook.limit * 2 + JOB_LIMIT).await;
        let Err(BackendError::Refused(why)) = &result else { return result };
        match output(&self.executor.store.paths.rung_output(&instance)).strip_prefix(NOT_RUN) {
            Some(why) if self.begun => Err(BackendError::Untouched(why.to_owned())),
            // If systemd rejected the start, for example because the unit is masked, no job was queued. Report that
            // nothing changed.
            _ if !self.begun && why.contains("(org.freedesktop.systemd1.") => Err(BackendError::Untouched(why.clone())),
            _ => result,
        }
    }

    /// Starts or restarts the subject's unit if needed. An `Untouched` error means that the caller should retry.
    async fn follow_up(&mut self, restart: bool, ended_at: Timestamp) -> Result<(), BackendError> {
        let (name, exit_zero, class) = (&self.request.subject, self.subject.exit_zero, self.request.class);
        let changing = || BackendError::Untouched("its state kept changing".into());
        let decide = move |state: &UnitState| FollowUp::of(state, exit_zero, restart, ended_at);
        let state = self.live.read(name).await.map_err(untouched_if_unreachable)?;
        let (run, wanted) = (state.incarnation, decide(&state));
        let hangs =
            class == FaultClass::Hang || (class == FaultClass::Broken && state.activity == Activity::Activating);
        match wanted {
            FollowUp::Nothing => return Ok(()),
            FollowUp::Wait => return Err(changing()),
            FollowUp::Restart if hangs && run == self.request.run => return self.kill().await.and(Err(changing())),
            FollowUp::Start | FollowUp::Restart => {}
        }
        let is_same = move |now: &UnitState| (now.incarnation, decide(now)) == (run, wanted);
        let check = Box::new(move |now: &UnitState| is_same(now).then_some(()).ok_or_else(changing));
        let job = self.queue(Order { subject: name.clone(), run, check, job: Job::ResetAndRestart }).await?;
        // Wait only until the unit's new invocation begins. systemd's restart job lasts until the unit is ready, which
        // may never happen.
        let mut states = self.live.states.clone();
        let is_new = |state: UnitState| state.incarnation != run;
        tokio::select! {
            _ = self.done(job, JOB_LIMIT, String::new) => {}
            _ = states.wait_for(|states| states.get(name).copied().flatten().is_some_and(is_new)) => {}
        }
        Ok(())
    }
}
