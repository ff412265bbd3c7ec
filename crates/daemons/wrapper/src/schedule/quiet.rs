//! Skips the model of a persona with `quiet_interval` while nothing changes (docs/vendor-clis.md).
//!
//! The tick loop keeps its pace, and makes every check that costs no tokens. A changed or damaged CLI therefore gets its
//! next tick as soon as it would without `quiet_interval`. A check starts the CLI only if its files have changed, or
//! [`RECHECK`] has passed.

mod cli_files;
mod schedule;

use crate::job::Job;
use crate::process::{probe, program};
use cli_files::Stamp;
use schedule::{Problems, Schedule};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_harness::Probe;
use zeta_bft_host::clock;
use zeta_bft_rollback::{Keeper, Setup, version_in};
use zeta_bft_status::overview::Overview;

/// How long the CLI's answers are trusted. No file shows a login in a keyring, or all that a launcher starts.
const RECHECK: Duration = Duration::from_hours(1);

#[derive(Debug, Default)]
pub(crate) struct Quiet {
    /// The schedules of the wrapper's own persona and of its guests.
    schedules: BTreeMap<PersonaId, Schedule>,
    /// The CLI with which the own persona's last tick began.
    tested: Option<Cli>,
    /// Whether a question has failed since then.
    pub question_has_failed: Arc<AtomicBool>,
    probe_fails: bool,
    /// The version that the probe last printed.
    version: Option<String>,
    /// The stamp of the CLI's files when the probe last succeeded.
    probed_files: Option<Stamp>,
    /// When the model last ran, or the CLI's answers last expired.
    rechecked_at: Timestamp,
}

#[derive(Debug, PartialEq)]
struct Cli {
    setup: Setup,
    /// The program's inode and change time. They reveal an update of a CLI that cannot be rolled back.
    program: Option<(u64, i64, i64)>,
}

impl Cli {
    async fn of(job: &Job, keeper: &mut Keeper) -> Self {
        let setup = keeper.setup().await;
        let file = program::metadata(&job.argv, job.working_dir()).await.filter(|_| !keeper.cli.rewrites_program());
        Self { setup, program: file.map(|file| (file.ino(), file.ctime(), file.ctime_nsec())) }
    }
}

impl Quiet {
    /// Whether the time, a failed tick, the node's problems or a guard post call for a run of the model.
    pub fn is_due(&mut self, job: &Job, overview: Option<&Overview>) -> bool {
        let Some(interval) = job.reporting.quiet_interval else { return true };
        let schedule = self.schedules.entry(job.persona.clone()).or_default();
        schedule.is_due(clock::now(), interval, &Problems::of(overview)) || job.needs_result
    }

    pub fn has_failed_question(&self) -> bool {
        self.question_has_failed.load(Ordering::Relaxed)
    }

    /// Records a finished tick that began with `overview`.
    pub fn record(&mut self, persona: &PersonaId, overview: Option<&Overview>, is_good: bool) {
        if let Some(schedule) = self.schedules.get_mut(persona) {
            schedule.record(clock::now(), Problems::of(overview), is_good);
        }
    }

    /// Makes the persona's tick due until one has finished.
    pub fn demand_tick(&mut self, persona: &PersonaId) {
        if let Some(schedule) = self.schedules.get_mut(persona) {
            schedule.demand_tick();
        }
    }

    /// Records the CLI with which a tick of the wrapper's own persona begins.
    pub async fn begin_test(&mut self, job: &Job, keeper: &mut Keeper) {
        let cli = Some(Cli::of(job, keeper).await);
        if self.tested != cli {
            self.version = None;
            self.probed_files = None;
        }

        self.tested = cli;
        self.demand_tick(&job.persona);
        self.question_has_failed.store(false, Ordering::Relaxed);
    }

    /// Notes that the model has run, which shows more than the checks would.
    pub fn postpone_recheck(&mut self, now: Timestamp) {
        self.rechecked_at = now;
    }

    /// Once per [`RECHECK`], forgets the CLI's answers, because they can change while its files stay the same.
    /// Returns whether it did.
    pub fn expire_answers(&mut self, now: Timestamp) -> bool {
        let has_expired = now.saturating_since(self.rechecked_at) >= RECHECK;
        if has_expired {
            self.rechecked_at = now;
            self.probed_files = None;
        }
        has_expired
    }

    /// Whether the CLI, its settings or its probe's answer have changed. `None` if the job is stopped first.
    pub async fn cli_has_changed(&mut self, job: &Job, keeper: &mut Keeper) -> Option<bool> {
        if self.tested != Some(Cli::of(job, keeper).await) {
            return Some(true);
        }

        let Some(argv) = job.probe.as_deref() else { return Some(false) };
        let files = match argv {
            [program, flags @ ..] if flags == ["--version"] || job.argv.first() == Some(program) => {
                cli_files::stamp(program, job.working_dir()).await
            }
            _ => None,
        };
        if files.is_some() && files == self.probed_files {
            return Some(false);
        }

        let probed = probe::run_unlogged(&job.runner(), argv, job.limit).await?;
        let fails = probed.result != Probe::Starts;
        let version = version_in(&probed.output).filter(|_| !fails);
        let has_changed = fails != self.probe_fails || (self.version.is_some() && version != self.version);

        self.probe_fails = fails;
        self.version = version;
        self.probed_files = files.filter(|_| !fails);
        Some(has_changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cli_is_asked_again_an_hour_after_the_last_run_or_check() {
        let mut quiet = Quiet::default();
        let mut checks = Vec::new();

        for minute in 1..300 {
            let now = Timestamp::ZERO + Duration::from_mins(minute);
            if minute == 100 {
                quiet.postpone_recheck(now);
            }
            checks.extend(quiet.expire_answers(now).then_some(minute));
        }
        assert_eq!(checks, [60, 160, 220, 280]);
    }

    #[tokio::test]
    async fn a_cli_whose_files_stay_the_same_is_probed_again_after_an_hour() {
        let files = cli_files::stamp("/bin/sh", None).await;
        let mut quiet = Quiet { probed_files: files, ..Quiet::default() };

        let is_probed = [59, 60].map(|minute| {
            quiet.expire_answers(Timestamp::ZERO + Duration::from_mins(minute));
            quiet.probed_files.is_some()
        });
        assert_eq!(is_probed, [true, false]);
    }
}
