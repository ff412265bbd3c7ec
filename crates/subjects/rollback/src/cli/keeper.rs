//! Identifies the installed CLI before each tick. After the tick, stores what the judge has learned about it.
//!
//! File access runs on one detached thread at a time, so a slow disk delays neither pings nor shutdown.

use super::record::Record;
use super::release::{Release, version_in};
use super::settling::Sample;
use super::trial::Trial;
use super::unfinished;
use super::worker::{self, Scan, Worker};
use crate::target::Target;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_harness::Probe;
use zeta_bft_host::clock;
use zeta_bft_judge::{CliHistory, PersonaHistory};
use zeta_bft_published::wrapper_notes::CliChange;

/// The longest that a scan may delay a tick. It normally reads only metadata.
const SCAN_LIMIT: Duration = Duration::from_secs(30);

/// An update is blamed once the wrapper has ended in this many of its runs in a row. Fewer may be the operator's restarts.
const FATAL_RUNS: u32 = 3;
/// How long such an update is not run. The wrapper must live until the rollback has been voted on.
const FATAL_PAUSE: Duration = Duration::from_mins(10);

type Variable = (&'static str, &'static str);

/// Keeps the last-known-good copy of a persona's CLI up to date. `CliKeeper::default()` does nothing.
#[derive(Debug, Default)]
pub struct CliKeeper {
    worker: Option<Arc<Mutex<Worker>>>,
    store: Option<PathBuf>,
    update_switch: Option<Variable>,
    /// Whether the `rollback` step needs the operator's approval. Such a rollback is never undone automatically.
    pub(crate) needs_approval: bool,
    trial: Trial,
    /// A scan of the CLI installation that the current tick uses.
    before: Option<Scan>,
    /// The installation's metadata in the last scan that finished.
    pub(crate) scanned: Option<worker::Fingerprint>,
    is_scan_late: bool,
    /// The files in the last scan that finished.
    sample: Option<Sample>,
    /// When they were first seen. `None` if they have settled under an earlier wrapper.
    pub(super) changed_at: Option<Timestamp>,
    /// When this wrapper was first about to run the CLI.
    first_run_due: Option<Timestamp>,
    /// Whether the current run is counted as unfinished.
    is_run_counted: bool,
}

impl CliKeeper {
    pub(crate) fn of(target: Target, update_switch: Option<Variable>) -> Self {
        let store = Some(target.store.clone());
        Self { worker: Some(Arc::new(Mutex::new(Worker::new(target)))), store, update_switch, ..Self::default() }
    }

    /// The environment variable that keeps the CLI from updating itself. `None` unless there was a recent rollback.
    pub async fn update_hold(&self) -> Option<(String, OsString)> {
        let ((name, value), store) = self.update_switch.zip(self.store.clone())?;
        // Read the rollback record directly, because the background worker may be busy copying the CLI.
        let read = tokio::task::spawn_blocking(move || Record::read(&store, clock::unix_ms()));
        let record = tokio::time::timeout(SCAN_LIMIT, read).await.ok()?.ok()?;
        record.updates_held_until().map(|_| (name.to_owned(), value.into()))
    }

    /// Whether the last rollback should be undone because the old version fails too. `before_tick(true)` then
    /// reinstalls the update.
    pub fn wants_update_back(&self) -> bool {
        !self.needs_approval && self.trial.wants_update_back()
    }

    /// Records which installation of the CLI the next tick will run. If `may_undo_rollback` is true, a CLI update that
    /// was rolled back may be reinstalled first. Cancel-safe.
    pub async fn before_tick(&mut self, may_undo_rollback: bool) {
        self.before = None;
        let scan = self.spawn(move |worker| worker.scan(may_undo_rollback));
        let scan = tokio::time::timeout(SCAN_LIMIT, scan).await;
        self.is_scan_late = self.worker.is_some() && !matches!(scan, Ok(Ok(_)));

        match scan {
            Ok(Ok(Some(scan))) => {
                self.trial.observe(scan.installed.id.clone(), scan.saved.clone(), scan.record.clone());
                self.scanned = scan.fingerprint.as_ref().ok().cloned();
                self.note_sample(scan.sample.clone());
                self.before = Some(scan);
                self.remember_version();
            }
            Ok(Ok(None)) => self.trial = Trial::default(),
            Ok(Err(_)) => {}
            Err(_) => {
                tracing::warn!(limit = ?SCAN_LIMIT, "scanning the CLI timed out; this tick is not part of its trial")
            }
        }
    }

    fn note_sample(&mut self, sample: Sample) {
        let is_known = match &self.sample {
            Some(last) => last.has_same_files(&sample),
            None => self.trial.history().is_failing,
        };
        if !is_known {
            self.changed_at = Some(clock::now());
        }
        self.sample = Some(sample);
    }

    /// Whether the scanned installation may still be in progress.
    pub fn is_installing(&self) -> bool {
        let Some(Scan { installed, saved, sample, .. }) = &self.before else { return false };
        let is_new = saved.as_ref().map_or(sample.is_unfinished, |saved| *saved != installed.id);
        let age = self.changed_at.map_or(Duration::MAX, |at| clock::now().saturating_since(at));
        is_new && !sample.is_settled(age)
    }

    /// The number of runs in a row in which the CLI on trial has ended the wrapper, if that is enough to blame it. A
    /// wrapper gets this answer only for [`FATAL_PAUSE`], so that the CLI is tried again if it is not rolled back.
    pub async fn fatal_runs(&mut self) -> Option<u32> {
        let now = clock::now();
        if now > *self.first_run_due.get_or_insert(now) + FATAL_PAUSE || !self.is_on_trial() {
            return None;
        }
        let installed = self.trial.installed.clone();
        let runs = self.in_store(move |store| Ok(unfinished::count(store, &installed))).await;
        let runs = runs.filter(|runs| *runs >= FATAL_RUNS)?;

        // Each of those wrappers found the same files, so they have settled.
        self.changed_at = None;
        Some(runs)
    }

    /// Counts the coming run as unfinished until [`Self::end_run`], if the CLI is on trial.
    pub async fn begin_run(&mut self) {
        if self.is_on_trial() {
            let installed = self.trial.installed.clone();
            self.is_run_counted = self.in_store(move |store| unfinished::add(store, installed)).await.is_some();
        }
    }

    pub async fn end_run(&mut self) {
        if std::mem::take(&mut self.is_run_counted) {
            self.in_store(unfinished::clear).await;
        }
    }

    /// Learns from a run of the scanned CLI. `is_prompt` says whether its first event came promptly, if that is known.
    pub async fn record_run(&mut self, is_prompt: Option<bool>) {
        let Some(scan) = &self.before else { return };
        if let Some((release, is_prompt)) = self.trial.record.release_mut(&scan.installed.id).zip(is_prompt) {
            release.record_start(is_prompt);
        }
        let _ = tokio::time::timeout(SCAN_LIMIT, self.spawn(Worker::learn_rewrites)).await;
    }

    /// Whether the CLI is on trial, and the saved version's last ticks gave their first event promptly.
    pub fn must_start_promptly(&self) -> bool {
        let saved = self.trial.saved.as_ref().and_then(|id| self.trial.record.release(id));
        self.is_on_trial() && saved.is_some_and(Release::starts_promptly)
    }

    /// Whether each run of the scanned CLI writes its program's file.
    pub fn rewrites_program(&self) -> bool {
        self.before.as_ref().is_some_and(|scan| scan.rewrites_program)
    }

    /// Whether npm was installing the CLI when it was scanned.
    pub fn has_installer(&self) -> bool {
        self.before.as_ref().is_some_and(|scan| scan.sample.has_installer)
    }

    /// Runs a short file operation in the directory of the saved copy. A failure is only logged.
    async fn in_store<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> Option<T> {
        let store = self.store.clone()?;
        let done =
            tokio::time::timeout(SCAN_LIMIT, tokio::task::spawn_blocking(move || job(&store))).await.ok()?.ok()?;
        done.inspect_err(|error| tracing::warn!(%error, "cannot count the CLI's unfinished runs")).ok()
    }

    /// Whether the installed CLI is new, so that it must be asked for its version. Ask before the tick, because the CLI
    /// may update itself during the tick.
    pub fn wants_version(&self) -> bool {
        self.before.as_ref().is_some_and(|scan| scan.record.release(&scan.installed.id).is_none())
    }

    /// Records the result and output of asking the CLI for its version.
    pub fn set_version(&mut self, probe: Probe, output: &str) {
        let Some(Scan { installed, .. }) = &mut self.before else { return };
        installed.starts = probe != Probe::Fails;
        installed.version = version_in(output).filter(|_| probe == Probe::Starts).or(installed.version.take());
        self.remember_version();
    }

    fn remember_version(&mut self) {
        if let Some(scan) = self.before.as_ref().filter(|_| self.wants_version()) {
            self.trial.record.remember(scan.installed.clone(), scan.saved.as_deref());
        }
    }

    pub fn is_on_trial(&self) -> bool {
        self.trial.history().is_on_trial()
    }

    /// Whether the last scan timed out or had to wait for a copy, so that the CLI may have changed unseen.
    pub const fn is_scan_late(&self) -> bool {
        self.is_scan_late
    }

    /// Whether the files of a CLI that has a saved copy changed during the tick.
    pub async fn has_changed_since_scan(&self) -> bool {
        let Some(before) = self.before.as_ref().filter(|scan| scan.saved.is_some()) else { return false };
        let now = tokio::time::timeout(SCAN_LIMIT, self.spawn(|worker| worker.sample())).await;
        !matches!(now, Ok(Ok(now)) if now.has_same_files(&before.sample))
    }

    /// The history of the CLI with which the tick began. `persona` takes over what an earlier zeta-bft stored here.
    pub fn history(&self, persona: &mut PersonaHistory) -> Option<CliHistory> {
        let worked = self.trial.record.tools_worked;
        persona.inherit(worked.any, worked.shell);
        self.before.as_ref().map(|_| self.trial.history())
    }

    /// Stores the history after a tick. If `save` is true, starts saving the CLI as the copy to roll back to.
    pub fn store(&mut self, history: Option<CliHistory>, save: bool) {
        let Some((scan, history)) = self.before.take().zip(history) else { return };
        self.trial.store(history);
        let record = self.trial.record.clone();
        drop(self.spawn(move |worker| worker.finish(scan, record, save)));
    }

    /// Retries or verifies the copy between ticks. Call this only if the last tick succeeded with the scanned installation.
    pub fn maintain_copy(&mut self) {
        let is_proven = !self.is_on_trial() && !self.is_installing();
        let Some(scan) = self.before.take().filter(|_| is_proven) else { return };
        let record = self.trial.record.clone();
        drop(self.spawn(move |worker| worker.finish(scan, record, true)));
    }

    pub fn note(&self) -> Option<CliChange> {
        self.trial.note(self.update_switch.is_some())
    }

    /// Runs `job` on a thread. If an earlier job is still running, `job` is skipped and the channel closes.
    fn spawn<T: Send + 'static>(&self, job: impl FnOnce(&mut Worker) -> T + Send + 'static) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        if let Some(mut worker) = self.worker.clone().and_then(|worker| worker.try_lock_owned().ok()) {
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
