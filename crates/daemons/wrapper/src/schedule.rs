//! Decides whether a tick runs the model. None of its checks costs tokens.

pub mod allowance;
pub mod backoff;
pub mod disk_blocks;
pub mod login;
pub mod quiet;
pub mod work;

use crate::job::{Job, Role};
use zeta_bft_host::clock;
use zeta_bft_rollback::Keeper;
use zeta_bft_status::overview::Overview;

pub(crate) enum Due {
    Now,
    /// Nothing has changed within `quiet_interval`.
    Quiet,
    /// There is no work, or a daily limit is reached.
    Idle,
}

pub(crate) struct Schedule {
    pub work: work::Work,
    pub quiet: quiet::Quiet,
    pub login: login::LoginWatch,
    pub blocks: disk_blocks::DiskBlocks,
}

impl Schedule {
    /// `None` if the job is stopped first.
    pub async fn decide(&mut self, job: &Job, overview: Option<&Overview>, keeper: &mut Keeper) -> Option<Due> {
        let is_due = self.quiet.is_due(job, overview);
        if job.role != Role::Own {
            return Some(if is_due { Due::Now } else { Due::Quiet });
        }

        if !is_due && !self.needs_test(job, keeper).await? {
            self.work.rest(&job.runner()).await?;
            return Some(Due::Quiet);
        }
        if self.work.begin(&job.runner()).await? {
            return Some(Due::Now);
        }

        job.unless_stopped(keeper.cli.before_tick(false)).await?;
        Some(Due::Idle)
    }

    /// Whether only a run of the model can show that a quiet persona still works.
    async fn needs_test(&mut self, job: &Job, keeper: &mut Keeper) -> Option<bool> {
        if self.quiet.has_failed_question() || keeper.cli.is_on_trial() {
            return Some(true);
        }

        job.unless_stopped(keeper.cli.before_tick(false)).await?;
        let has_expired = self.quiet.expire_answers(clock::now());
        self.login.files.take_if(|_| has_expired);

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
