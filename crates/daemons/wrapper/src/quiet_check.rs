//! The checks that decide whether [`crate::quiet`] may skip a tick. None of them runs the model.

use crate::process::Runner;
use crate::program::Program;
use crate::quiet::{Cli, cli_files};
use crate::tick::{Job, TickLoop};
use crate::{probe, until};
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::Ordering;
use zeta_bft_harness::pace::Need;
use zeta_bft_host::clock;
use zeta_bft_status::overview::Overview;

impl TickLoop {
    /// Whether the persona's schedule or a guard post calls for a run of the model.
    pub(super) fn is_due(&mut self, job: &Job<'_>, overview: Option<&Overview>) -> bool {
        let Some(interval) = job.reporting.quiet_interval else { return true };
        self.quiet.is_due(job.persona, interval, overview) || job.need == Need::Result
    }

    /// Whether the wrapper's own persona needs no tick now. `None` if the job is stopped first.
    pub(super) async fn is_quiet(
        &mut self,
        job: &Job<'_>,
        runner: &Runner<'_>,
        overview: Option<&Overview>,
    ) -> Option<bool> {
        let question_has_failed = self.quiet.question_has_failed.load(Ordering::Relaxed);
        if self.is_due(job, overview) || question_has_failed || self.keeper.is_on_trial() {
            return Some(false);
        }

        tokio::select! {
            () = self.keeper.before_tick(false) => {}
            () = until(job.stopped.clone()) => return None,
        }
        self.quiet.expire_answers(clock::now());
        let cli = self.cli(job).await;
        let has_changed = match job.probe {
            _ if !self.quiet.has_tested(&cli) => true,
            Some(argv) => self.probe_has_changed(job, runner, argv).await?,
            None => false,
        };

        if has_changed {
            self.quiet.demand_tick(job.persona);
        } else {
            self.keeper.maintain_copy();
        }
        Some(!has_changed)
    }

    /// Runs the probe `argv`, unless it would only start the same files of the CLI again.
    async fn probe_has_changed(&mut self, job: &Job<'_>, runner: &Runner<'_>, argv: &[String]) -> Option<bool> {
        let files = match argv {
            [program, flags @ ..] if flags == ["--version"] || job.argv.first() == Some(program) => {
                cli_files::stamp(program, runner.working_dir).await
            }
            _ => None,
        };
        if self.quiet.has_probed(files) {
            return Some(false);
        }

        let probed = probe::run_unlogged(runner, argv, job.limit).await?;
        Some(self.quiet.probe_has_changed(&probed, files))
    }

    /// Remembers the CLI and the settings that the next tick will test.
    pub(super) async fn remember_cli(&mut self, job: &Job<'_>) {
        if job.reporting.quiet_interval.is_some() {
            let cli = self.cli(job).await;
            self.quiet.begin_test(cli);
            self.quiet.demand_tick(job.persona);
        }
    }

    async fn cli(&mut self, job: &Job<'_>) -> Cli {
        let setup = self.keeper.setup().await;
        let program = async {
            let found = Program::find(job.argv.first()?, self.config.settings.working_dir.as_deref()).await?;
            let file = tokio::task::spawn_blocking(move || found.path.metadata()).await.ok()?.ok()?;
            Some((file.ino(), file.ctime(), file.ctime_nsec()))
        };
        Cli { setup, program: program.await }
    }
}
