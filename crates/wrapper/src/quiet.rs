//! Skips the model of a persona with `quiet_interval` while nothing changes (docs/reports.md).
//!
//! The tick loop keeps its pace, and makes every check that costs no tokens. A changed or damaged CLI therefore gets its
//! next tick as soon as it would without `quiet_interval`.

mod schedule;

use crate::probe;
use crate::process::Runner;
use crate::program::Program;
use crate::rollback::{Setup, version_in};
use crate::tick::{Job, TickLoop};
use crate::until;
use schedule::{Problems, Schedule};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::Probe;
use zeta_bft_host::clock;
use zeta_bft_posts::pace::Need;
use zeta_bft_status::overview::Overview;

#[derive(Debug, Default)]
pub(super) struct Quiet {
    /// The schedules of the wrapper's own persona and of its guests.
    schedules: BTreeMap<PersonaId, Schedule>,
    /// The CLI with which the own persona's last tick began.
    tested: Option<Cli>,
    probe_fails: bool,
    /// The version that the probe last printed.
    version: Option<String>,
}

#[derive(Debug, PartialEq)]
struct Cli {
    setup: Setup,
    /// The program's inode and change time. They reveal an update of a CLI that cannot be rolled back.
    program: Option<(u64, i64, i64)>,
}

impl Quiet {
    /// Whether the time, a failed tick, the node's problems or a guard post call for a run of the model.
    pub fn is_due(&mut self, job: &Job<'_>, overview: Option<&Overview>) -> bool {
        let Some(interval) = job.reporting.quiet_interval else { return true };
        let schedule = self.schedules.entry(job.persona.clone()).or_default();
        job.need == Need::Result || schedule.is_due(clock::now(), interval, &Problems::of(overview))
    }

    /// Records a finished tick that began with `overview`.
    pub fn record(&mut self, job: &Job<'_>, overview: Option<&Overview>, is_good: bool) {
        if let Some(schedule) = self.schedules.get_mut(job.persona) {
            schedule.record(clock::now(), Problems::of(overview), is_good);
        }
    }

    /// Makes the persona's tick due until one has finished.
    fn demand_tick(&mut self, job: &Job<'_>) {
        if let Some(schedule) = self.schedules.get_mut(job.persona) {
            schedule.demand_tick();
        }
    }

    /// Records the result of a version probe, and returns whether it differs from the last one.
    fn probe_has_changed(&mut self, probed: &probe::Probed) -> bool {
        let fails = match probed.result {
            Probe::Starts => false,
            Probe::Fails | Probe::Late => true,
        };
        let version = version_in(&probed.output).filter(|_| !fails);
        let has_changed = fails != self.probe_fails || (self.version.is_some() && version != self.version);

        self.probe_fails = fails;
        self.version = version;
        has_changed
    }
}

impl TickLoop {
    /// Whether the wrapper's own persona needs no tick now. `None` if the job is stopped first.
    pub(super) async fn is_quiet(
        &mut self,
        job: &Job<'_>,
        runner: &Runner<'_>,
        overview: Option<&Overview>,
    ) -> Option<bool> {
        if self.quiet.is_due(job, overview) || self.keeper.is_on_trial() {
            return Some(false);
        }

        tokio::select! {
            () = self.keeper.before_tick(false) => {}
            () = until(job.stopped.clone()) => return None,
        }
        let mut has_changed = Some(self.cli(job).await) != self.quiet.tested;
        if has_changed {
            self.quiet.version = None;
        } else if let Some(argv) = job.probe {
            has_changed = self.quiet.probe_has_changed(&probe::run_unlogged(runner, argv, job.limit).await?);
        }

        if has_changed {
            self.quiet.demand_tick(job);
        } else {
            self.keeper.maintain_copy();
        }
        Some(!has_changed)
    }

    /// Remembers the CLI and the settings that the next tick will test.
    pub(super) async fn remember_cli(&mut self, job: &Job<'_>) {
        if job.reporting.quiet_interval.is_some() {
            self.quiet.tested = Some(self.cli(job).await);
            self.quiet.demand_tick(job);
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
