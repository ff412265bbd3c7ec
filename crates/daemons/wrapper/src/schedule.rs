//! Decides whether a tick runs the model. None of its checks costs tokens.

pub mod allowance;
pub mod backoff;
pub mod disk_blocks;
pub mod login;
pub mod quiet;
pub mod work;

use crate::job::{TickJob, TickRole};
use zeta_bft_host::clock;
use zeta_bft_rollback::RollbackKeeper;
use zeta_bft_status::overview::NodeOverview;

/// Whether a tick runs the model, or else why it is skipped.
pub(crate) enum ScheduleDecision {
    RunNow,
    /// Nothing has changed within `quiet_interval`.
    Quiet,
    /// There is no work, or a daily limit is reached.
    Idle,
}

/// The state from which the wrapper decides whether a tick runs the model.
pub(crate) struct TickSchedule {
    pub work: work::WorkTracker,
    pub quiet: quiet::QuietState,
    pub login: login::LoginWatch,
    pub blocks: disk_blocks::DiskBlocks,
}

impl TickSchedule {
    /// Decides whether the job's model runs now. Returns `None` if the job is stopped first.
    pub async fn decide(
        &mut self,
        job: &TickJob,
        overview: Option<&NodeOverview>,
        keeper: &mut RollbackKeeper,
    ) -> Option<ScheduleDecision> {
        let is_due = self.quiet.is_run_due(job, overview);
        if job.role != TickRole::Own {
            return Some(if is_due { ScheduleDecision::RunNow } else { ScheduleDecision::Quiet });
        }

        if !is_due && !self.needs_test_run(job, keeper).await? {
            self.work.record_quiet_tick(&job.runner()).await?;
            return Some(ScheduleDecision::Quiet);
        }
        if self.work.admit_tick(&job.runner(), job.is_requested).await? {
            return Some(ScheduleDecision::RunNow);
        }

        let may_undo_rollback = false;
        job.unless_stopped(keeper.cli.before_tick(may_undo_rollback)).await?;
        Some(ScheduleDecision::Idle)
    }

    /// Whether only a run of the model can show that a quiet persona still works: a question has failed, its CLI is on
    /// trial or has changed, or it was logged out. `None` if the job is stopped first.
    async fn needs_test_run(&mut self, job: &TickJob, keeper: &mut RollbackKeeper) -> Option<bool> {
        if self.quiet.has_failed_question() || keeper.cli.is_on_trial() {
            return Some(true);
        }

        let may_undo_rollback = false;
        job.unless_stopped(keeper.cli.before_tick(may_undo_rollback)).await?;
        if self.quiet.expire_cli_answers(clock::now()) {
            self.login.file_stamps = None;
        }

        if !self.quiet.cli_has_changed(job, keeper).await? {
            keeper.cli.maintain_copy();
            if !self.login.was_logged_out(job).await? {
                return Some(false);
            }
        }
        self.quiet.demand_tick(&job.persona);
        Some(true)
    }
}
