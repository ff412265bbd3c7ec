//! The wrapper's hook: fingerprints the installation before a tick, and saves it after a successful one.
//!
//! File access runs on one detached thread at a time, so a slow disk delays neither pings nor shutdown.

use super::error::RollbackError;
use super::installation::Installation;
use super::store;
use super::target::Target;
use crate::config::Settings;
use crate::config::extensions::Extensions;
use crate::config::rung::has_rollback;
use crate::protocol::types::{PersonaId, SubjectName, Timestamp};
use crate::sys::clock;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};

/// Longest delay of a tick. After a slower scan, that tick saves nothing.
const SCAN_LIMIT: Duration = Duration::from_secs(10);
/// Time until a failed save of an unchanged installation is tried again.
const RETRY: Duration = Duration::from_mins(10);
/// Time until the copy of an unchanged installation is verified again.
const VERIFY: Duration = Duration::from_hours(24);

/// Keeps a persona's last-known-good copy current. The default does nothing.
#[derive(Debug, Default)]
pub(crate) struct Keeper {
    worker: Option<Arc<Mutex<Worker>>>,
    /// The fingerprint from before the running tick.
    before: Option<Result<Vec<(PathBuf, String)>, RollbackError>>,
}

impl Keeper {
    /// A keeper for a configured persona. It does nothing unless the ladder has a `rollback` step.
    pub(crate) fn new(settings: &Settings, extensions: &Extensions, persona: &PersonaId) -> Self {
        if !settings.policy.subject(&SubjectName::wrapper(persona)).is_some_and(|own| has_rollback(&own.ladder)) {
            return Self::default();
        }
        match Target::new(settings, extensions, persona, &std::env::var_os("PATH").unwrap_or_default()) {
            Ok(target) if target.uid == rustix::process::geteuid().as_raw() => return Self::of(target),
            Ok(target) => {
                tracing::warn!(%persona, uid = target.uid, "rollback is off: not running as the persona's user")
            }
            Err(error) => tracing::warn!(%persona, %error, "rollback is off"),
        }
        Self::default()
    }

    pub(super) fn of(target: Target) -> Self {
        let worker = Worker { target, handled: Vec::new(), due: Timestamp::ZERO, last_error: String::new() };
        Self { worker: Some(Arc::new(Mutex::new(worker))), before: None }
    }

    /// Records which installation the next tick runs. Cancel-safe.
    pub(crate) async fn before_tick(&mut self) {
        self.before = None;
        let scan = self.spawn(|worker| Installation::scan(&worker.target).map(|found| found.fingerprint()));
        match tokio::time::timeout(SCAN_LIMIT, scan).await {
            Ok(scanned) => self.before = scanned.ok(),
            Err(_) => tracing::warn!(limit = ?SCAN_LIMIT, "scanning the CLI timed out; this tick saves no copy"),
        }
    }

    /// After a successful tick, starts saving the installation that ran it.
    pub(crate) fn after_tick(&mut self, good: bool) {
        if let Some(before) = self.before.take().filter(|_| good) {
            drop(self.spawn(|worker| {
                let saved = before.and_then(|ticked| worker.save(ticked));
                worker.report(saved);
            }));
        }
    }

    /// Runs `job` on a thread. While an earlier job runs, it is skipped and the channel closes.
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

#[derive(Debug)]
struct Worker {
    target: Target,
    /// The fingerprint of the last save attempt, which is not repeated before `due`.
    handled: Vec<(PathBuf, String)>,
    due: Timestamp,
    last_error: String,
}

impl Worker {
    fn save(&mut self, ticked: Vec<(PathBuf, String)>) -> Result<(), RollbackError> {
        if ticked == self.handled && clock::now() < self.due && self.target.store.exists() {
            return Ok(());
        }
        let saved = store::save(&self.target, &ticked);
        (self.handled, self.due) = (ticked, clock::now() + if saved.is_ok() { VERIFY } else { RETRY });
        if let Some(bytes) = saved? {
            tracing::info!(store = %self.target.store.display(), bytes, "saved a last-known-good copy of the CLI");
        }
        Ok(())
    }

    /// Logs an error once, not after every tick.
    fn report(&mut self, saved: Result<(), RollbackError>) {
        let error = saved.err().map(|error| error.to_string()).unwrap_or_default();
        if !error.is_empty() && error != self.last_error {
            tracing::warn!(program = %self.target.cli.program.display(), %error, "the CLI was not copied for rollback");
        }
        self.last_error = error;
    }
}
