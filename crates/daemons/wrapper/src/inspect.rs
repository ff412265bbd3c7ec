//! Looks on the node for what a tick's output does not show. It decides nothing.

pub mod obstacle;
mod rules_check;
mod shell_test;
mod stale_lock;

use crate::job::{Job, Role};
use crate::process::{Runner, cgroup};
use crate::repair_query;
use crate::run::Finished;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_judge::PersonaHistory;
use zeta_bft_published::wrapper_notes::Obstacle;
use zeta_bft_rollback::{CliKeeper, SettingsKeeper};

#[derive(Default)]
pub(crate) struct Findings {
    pub obstacle: Option<Obstacle>,
    /// How the test of the persona's shell failed.
    pub shell_error: Option<String>,
}

#[derive(Default)]
pub(crate) struct Inspector {
    pub rules: rules_check::RulesCheck,
    shell_test: shell_test::ShellTest,
    stale_lock: Option<stale_lock::StaleLock>,
    /// [`cgroup::refused_tasks`] at the end of the last run.
    refused_tasks: u64,
}

impl Inspector {
    /// Reads the settings with which the next run would begin. Returns whether only that run can show if they load.
    pub async fn check_settings(&mut self, job: &Job, keeper: &mut SettingsKeeper) -> bool {
        keeper.before_tick().await;
        let runner = Runner { under_repair: repair_query::NONE, ..job.runner() };
        let needs_tick = self.rules.check(&job.wrapper.settings, &runner, keeper).await;

        if keeper.is_exposed() {
            keeper.halts = job.wrapper.mode().await != Some(Mode::Observe);
        }
        needs_tick
    }

    /// If a file is in the tick's way, this names it in the tick's error line.
    pub async fn after_run(
        &mut self,
        job: &Job,
        finished: &mut Finished,
        history: &PersonaHistory,
        cli: &CliKeeper,
    ) -> Findings {
        let is_good = finished.report.reading.fault.is_none();
        let tools = finished.run.capture.tool_use();
        self.rules.record(&finished.run.capture.rule_errors(), is_good, &job.runner());

        let refused_before = self.refused_tasks;
        self.refused_tasks = cgroup::refused_tasks().unwrap_or(0);
        let lacked_tasks = self.refused_tasks > refused_before;

        let mut findings = Findings::default();
        if job.role != Role::Guest {
            findings.obstacle = obstacle::find(job, finished, cli, &mut self.stale_lock, lacked_tasks).await;
        }
        if is_good && (tools.shell.total > 0 || history.shell_has_worked()) {
            let harness = job.harness.or(job.wrapper.settings.cli());
            findings.shell_error = self.shell_test.after_tick(harness, tools, &job.runner()).await;
        }
        findings
    }
}
