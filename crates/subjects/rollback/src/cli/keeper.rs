//! Identifies the installed CLI before each tick. After the tick, stores what the judge has learned about it.
//!
//! File access runs on one detached thread at a time, so a slow disk delays neither pings nor shutdown.

use super::record::ReleaseRecord;
use super::release::{CliRelease, find_version};
use super::settling::InstallationSample;
use super::trial::CliTrial;
use super::unfinished;
use super::worker::{self, CliScan, CopyWorker};
use crate::target::RollbackTarget;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_harness::VersionProbeResult;
use zeta_bft_host::clock;
use zeta_bft_judge::{CliHistory, PersonaHistory};
use zeta_bft_published::wrapper_notes::CliChange;

/// The longest that a scan may delay a tick. It normally reads only metadata.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// An update is blamed once the wrapper has died during this many of its runs in a row. Fewer deaths may be restarts by
/// the operator.
const FATAL_RUNS: u32 = 3;
/// How long such an update is not run. The wrapper must live until the rollback has been voted on.
const FATAL_PAUSE: Duration = Duration::from_mins(10);

/// The name and value of an environment variable.
type EnvVariable = (&'static str, &'static str);

/// Keeps the last-known-good copy of a persona's CLI up to date. `CliKeeper::default()` does nothing.
#[derive(Debug, Default)]
pub struct CliKeeper {
    worker: Option<Arc<Mutex<CopyWorker>>>,
    store: Option<PathBuf>,
    update_switch: Option<EnvVariable>,
    /// Whether the `rollback` step needs the operator's approval. Such a rollback is never undone automatically.
    pub(crate) needs_approval: bool,
    trial: CliTrial,
    /// A scan of the CLI installation that the current tick uses.
    tick_scan: Option<CliScan>,
    /// The installation's metadata in the last scan that finished.
    pub(crate) last_fingerprint: Option<worker::InstallationFingerprint>,
    is_scan_late: bool,
    /// The files in the last scan that finished.
    last_sample: Option<InstallationSample>,
    /// When those files were first seen. `None` if they have settled under an earlier wrapper.
    pub(super) changed_at: Option<Timestamp>,
    /// When this wrapper was first about to run the CLI.
    first_run_due_at: Option<Timestamp>,
    /// Whether the current run is counted as unfinished.
    is_run_counted: bool,
}

impl CliKeeper {
    pub(crate) fn new(target: RollbackTarget, update_switch: Option<EnvVariable>) -> Self {
        let store = Some(target.store.clone());
        Self { worker: Some(Arc::new(Mutex::new(CopyWorker::new(target)))), store, update_switch, ..Self::default() }
    }

    /// The environment variable that keeps the CLI from updating itself. `None` unless there was a recent rollback.
    pub async fn update_hold_variable(&self) -> Option<(String, OsString)> {
        let (name, value) = self.update_switch?;
        let store = self.store.clone()?;

        // Read the rollback record directly, because the background worker may be busy copying the CLI.
        let read = tokio::task::spawn_blocking(move || ReleaseRecord::read(&store, clock::unix_ms()));
        let record = tokio::time::timeout(SCAN_TIMEOUT, read).await.ok()?.ok()?;
        let are_updates_held = record.updates_held_until().is_some();
        are_updates_held.then(|| (name.to_owned(), value.into()))
    }

    /// Whether the last rollback should be undone because the old version fails too. `before_tick(true)` then
    /// reinstalls the update.
    pub fn should_undo_rollback(&self) -> bool {
        !self.needs_approval && self.trial.should_undo_rollback()
    }

    /// Records which installation of the CLI the next tick will run. If `may_undo_rollback` is true, a CLI update that
    /// was rolled back may be reinstalled first. Cancel-safe.
    pub async fn before_tick(&mut self, may_undo_rollback: bool) {
        self.tick_scan = None;
        let scan = self.spawn_job(move |worker| worker.scan(may_undo_rollback));
        let scan = tokio::time::timeout(SCAN_TIMEOUT, scan).await;
        self.is_scan_late = self.worker.is_some() && !matches!(scan, Ok(Ok(_)));

        match scan {
            Ok(Ok(Some(scan))) => {
                self.trial.record_scan(scan.installed.id.clone(), scan.saved_id.clone(), scan.record.clone());
                self.last_fingerprint = scan.fingerprint.as_ref().ok().cloned();
                self.note_sample(scan.sample.clone());
                self.tick_scan = Some(scan);
                self.remember_scanned_release();
            }
            Ok(Ok(None)) => self.trial = CliTrial::default(),
            Ok(Err(_)) => {}
            Err(_) => {
                tracing::warn!(limit = ?SCAN_TIMEOUT, "scanning the CLI timed out; this tick is not part of its trial")
            }
        }
    }

    /// Stores `sample`, and notes the time if its files differ from those of the last one.
    fn note_sample(&mut self, sample: InstallationSample) {
        let were_files_seen_before = match &self.last_sample {
            Some(last) => last.has_same_files(&sample),
            // If a tick has already failed with this installation, an earlier wrapper has seen its files.
            None => self.trial.history().is_failing,
        };
        if !were_files_seen_before {
            self.changed_at = Some(clock::now());
        }
        self.last_sample = Some(sample);
    }

    /// Whether an installer may still be writing the CLI: the scanned installation is new, and its files have not yet
    /// settled.
    pub fn is_installing(&self) -> bool {
        let Some(CliScan { installed, saved_id: saved, sample, .. }) = &self.tick_scan else { return false };
        let is_new = match saved {
            Some(saved) => *saved != installed.id,
            None => sample.is_unfinished,
        };
        let age = self.changed_at.map_or(Duration::MAX, |at| clock::now().saturating_since(at));
        is_new && !sample.is_settled(age)
    }

    /// The number of runs in a row in which the CLI on trial has ended the wrapper, if that is enough to blame it. A
    /// wrapper gets this answer only for [`FATAL_PAUSE`], so that the CLI is tried again if it is not rolled back.
    pub async fn count_runs_that_killed_wrapper(&mut self) -> Option<u32> {
        let now = clock::now();
        let pause_end = *self.first_run_due_at.get_or_insert(now) + FATAL_PAUSE;
        if now > pause_end || !self.is_on_trial() {
            return None;
        }

        let installed = self.trial.installed_id.clone();
        let runs = self.run_in_store(move |store| Ok(unfinished::count(store, &installed))).await?;
        if runs < FATAL_RUNS {
            return None;
        }

        // Each of those wrappers found the same files, so they have settled.
        self.changed_at = None;
        Some(runs)
    }

    /// Counts the coming run as unfinished until [`Self::end_run`], if the CLI is on trial.
    pub async fn begin_run(&mut self) {
        if self.is_on_trial() {
            let installed = self.trial.installed_id.clone();
            self.is_run_counted =
                self.run_in_store(move |store| unfinished::increment(store, installed)).await.is_some();
        }
    }

    /// Clears the count of unfinished runs, because the wrapper has survived this one.
    pub async fn end_run(&mut self) {
        if std::mem::take(&mut self.is_run_counted) {
            self.run_in_store(unfinished::clear).await;
        }
    }

    /// Records whether a run of the scanned CLI printed its first event promptly, if that is known. Also learns which
    /// of its own files the CLI rewrote in that run.
    pub async fn record_run(&mut self, started_promptly: Option<bool>) {
        let Some(scan) = &self.tick_scan else { return };
        if let Some(release) = self.trial.record.release_mut(&scan.installed.id)
            && let Some(started_promptly) = started_promptly
        {
            release.record_start(started_promptly);
        }
        let _ = tokio::time::timeout(SCAN_TIMEOUT, self.spawn_job(CopyWorker::learn_rewrites)).await;
    }

    /// Whether the CLI is on trial, and the saved version's last ticks gave their first event promptly.
    pub fn must_start_promptly(&self) -> bool {
        let saved = self.trial.saved_id.as_ref().and_then(|id| self.trial.record.release(id));
        self.is_on_trial() && saved.is_some_and(CliRelease::starts_promptly)
    }

    /// Whether each run of the scanned CLI writes its program's file.
    pub fn cli_rewrites_own_program(&self) -> bool {
        self.tick_scan.as_ref().is_some_and(|scan| scan.rewrites_program)
    }

    /// Whether npm was installing the CLI when it was scanned.
    pub fn was_installer_running(&self) -> bool {
        self.tick_scan.as_ref().is_some_and(|scan| scan.sample.is_installer_running)
    }

    /// Runs a short file operation in the directory of the saved copy. A failure is only logged.
    async fn run_in_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let store = self.store.clone()?;
        let done =
            tokio::time::timeout(SCAN_TIMEOUT, tokio::task::spawn_blocking(move || job(&store))).await.ok()?.ok()?;
        done.inspect_err(|error| tracing::warn!(%error, "cannot count the CLI's unfinished runs")).ok()
    }

    /// Whether the installed CLI is new, so that it must be asked for its version. Ask before the tick, because the CLI
    /// may update itself during the tick.
    pub fn needs_version_probe(&self) -> bool {
        self.tick_scan.as_ref().is_some_and(|scan| scan.record.release(&scan.installed.id).is_none())
    }

    /// Records the result and output of asking the CLI for its version.
    pub fn record_version_probe(&mut self, probe: VersionProbeResult, output: &str) {
        let Some(CliScan { installed, .. }) = &mut self.tick_scan else { return };
        installed.starts = probe != VersionProbeResult::Fails;
        if probe == VersionProbeResult::Starts
            && let Some(version) = find_version(output)
        {
            installed.version = Some(version);
        }
        self.remember_scanned_release();
    }

    /// Adds the scanned release to the record, unless it is already there.
    fn remember_scanned_release(&mut self) {
        if self.needs_version_probe()
            && let Some(scan) = &self.tick_scan
        {
            self.trial.record.remember_release(scan.installed.clone(), scan.saved_id.as_deref());
        }
    }

    pub fn is_on_trial(&self) -> bool {
        self.trial.history().is_on_trial()
    }

    /// Whether the last scan timed out or had to wait for a copy, so that the CLI may have changed unseen.
    pub const fn is_scan_late(&self) -> bool {
        self.is_scan_late
    }

    /// Whether the files of a CLI that has a saved copy changed during the tick. If they cannot be sampled in time,
    /// they count as changed.
    pub async fn has_changed_since_scan(&self) -> bool {
        let Some(before) = &self.tick_scan else { return false };
        if before.saved_id.is_none() {
            return false;
        }

        let sampled = tokio::time::timeout(SCAN_TIMEOUT, self.spawn_job(|worker| worker.sample())).await;
        match sampled {
            Ok(Ok(current)) => !current.has_same_files(&before.sample),
            _ => true,
        }
    }

    /// The history of the CLI with which the tick began. Earlier releases of zeta-bft stored in the CLI's record
    /// whether tools have worked, so that is copied to `persona`.
    pub fn history(&self, persona: &mut PersonaHistory) -> Option<CliHistory> {
        let worked = self.trial.record.tools_worked;
        persona.import_legacy_tool_state(worked.any, worked.shell);
        self.tick_scan.is_some().then(|| self.trial.history())
    }

    /// Stores the history after a tick. With `should_save_copy`, starts saving the CLI as the copy to roll back to.
    pub fn store_history(&mut self, history: Option<CliHistory>, should_save_copy: bool) {
        let Some(scan) = self.tick_scan.take() else { return };
        let Some(history) = history else { return };

        self.trial.set_history(history);
        let record = self.trial.record.clone();
        drop(self.spawn_job(move |worker| worker.finish_tick(scan, record, should_save_copy)));
    }

    /// Retries or verifies the copy between ticks. Call this only if the scanned installation's last tick succeeded.
    pub fn maintain_copy(&mut self) {
        let is_proven = !self.is_on_trial() && !self.is_installing();
        let Some(scan) = self.tick_scan.take() else { return };
        if !is_proven {
            return;
        }

        let record = self.trial.record.clone();
        let should_save_copy = true;
        drop(self.spawn_job(move |worker| worker.finish_tick(scan, record, should_save_copy)));
    }

    /// What `status` shows about the CLI's trial or rollback.
    pub fn status_note(&self) -> Option<CliChange> {
        self.trial.status_note(self.update_switch.is_some())
    }

    /// Runs `job` on a thread. If an earlier job is still running, `job` is skipped and the channel closes.
    fn spawn_job<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut CopyWorker) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        if let Some(worker) = self.worker.clone()
            && let Ok(mut worker) = worker.try_lock_owned()
        {
            let started = std::thread::Builder::new().name("rollback".into()).spawn(move || {
                let result = job(&mut worker);
                drop(worker);
                let _ = sender.send(result);
            });
            if let Err(error) = started {
                tracing::warn!(%error, "cannot start the thread that copies the CLI");
            }
        }
        receiver
    }

    #[cfg(test)]
    pub(super) async fn idle(&self) {
        drop(self.worker.as_ref().expect("the keeper is active").lock().await);
    }
}
