//! Checks the node for faults that a tick's output does not show. It only reports them: the judge gives the verdict.

pub(crate) mod boot_locks;
pub mod obstacle;
mod rules_check;
mod shell_test;
mod stale_lock;

use crate::job::{TickJob, TickRole};
use crate::process::{CommandRunner, cgroup};
use crate::repair_query;
use crate::run::FinishedTick;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_judge::PersonaHistory;
use zeta_bft_published::wrapper_notes::TickObstacle;
use zeta_bft_rollback::{CliKeeper, SettingsKeeper};

/// What the checks after a run have found on the node.
#[derive(Default)]
pub(crate) struct InspectionFindings {
    pub obstacle: Option<TickObstacle>,
    /// How the test of the persona's shell failed.
    pub shell_error: Option<String>,
}

/// Checks the persona's settings before a run, and looks for faults on the node after it.
#[derive(Default)]
pub(crate) struct TickInspector {
    pub rules: rules_check::RulesCheck,
    shell_test: shell_test::ShellTest,
    stale_lock: Option<stale_lock::StaleLock>,
    /// [`cgroup::refused_task_count`] at the end of the last run.
    refused_tasks: u64,
}

impl TickInspector {
    /// Checks the settings with which the next run would begin. Returns true if a run of the model is needed to show
    /// whether the CLI loads them. If damage to them disables a restriction, runs are halted unless the mode is
    /// observe.
    pub(crate) async fn check_settings(&mut self, job: &TickJob, keeper: &mut SettingsKeeper) -> bool {
        keeper.before_tick().await;
        let runner = CommandRunner { under_repair: repair_query::NO_SUBJECT, ..job.runner() };
        let needs_tick = self.rules.reload_and_validate(&job.wrapper.settings, &runner, keeper).await;

        if keeper.has_lost_restriction_to_damage() {
            keeper.halts_when_exposed = job.wrapper.current_mode().await != Some(Mode::Observe);
        }
        needs_tick
    }

    /// Looks for an obstacle and tests the persona's shell after a run. An obstacle is named in the tick's error line.
    pub(crate) async fn inspect_run(
        &mut self,
        job: &TickJob,
        finished: &mut FinishedTick,
        history: &PersonaHistory,
        cli: &CliKeeper,
    ) -> InspectionFindings {
        let is_good = finished.report.classification.fault.is_none();
        let tools = finished.run.capture.tool_use();
        self.rules.record_tick_errors(&finished.run.capture.rule_errors(), is_good, &job.runner());

        let refused_before = self.refused_tasks;
        self.refused_tasks = cgroup::refused_task_count().unwrap_or(0);
        let was_refused_a_process = self.refused_tasks > refused_before;

        let mut findings = InspectionFindings::default();
        if job.role != TickRole::Guest {
            findings.obstacle =
                obstacle::find_obstacle(job, finished, cli, &mut self.stale_lock, was_refused_a_process).await;
        }
        if is_good && (tools.shell.total > 0 || history.shell_has_worked()) {
            let harness = job.harness.or(job.wrapper.settings.cli());
            findings.shell_error = self.shell_test.run_if_needed(harness, tools, &job.runner()).await;
        }
        findings
    }
}
