//! Saves what only D-Bus signals show about a unit that is down, so that a restarted warden still knows it.
//!
//! * `stops.json` has the failed units that the operator has stopped. Such a stop changes no property, so the warden
//!   would see a crash and start the unit. An entry names the invocation.
//! * `unit-endings.json` says who ended each unit that is down without a plain crash. It is valid for one boot.
//!
//! An entry has no effect once the unit has run again. A missing or damaged file counts as empty.

use crate::BackendEvent;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_core::protocol::evidence::{Activity, UnitState};
use zeta_bft_core::protocol::types::{InvocationId, SubjectName};
use zeta_bft_host::clock;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_host::systemd::{RunEnding, SystemdClient, WatchedUnitDetails};

const STOPS_FILE: &str = "stops.json";
const ENDINGS_FILE: &str = "unit-endings.json";
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The stopped invocations, by subject.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct StoppedInvocations(BTreeMap<String, [u8; 16]>);

/// How each subject's unit ended, during the boot with the ID `boot`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct UnitEndings {
    boot: String,
    subjects: BTreeMap<String, RunEnding>,
}

pub(super) struct SavedStops {
    directory: PathBuf,
    stops: StoppedInvocations,
    endings: UnitEndings,
}

impl SavedStops {
    /// Reads both files from `directory`. Endings that were saved during an earlier boot are dropped.
    pub(super) fn read(directory: &Path) -> Self {
        let boot = clock::boot_id().unwrap_or_default().to_string();
        let saved: UnitEndings = StoredFile::new(directory.join(ENDINGS_FILE)).read().unwrap_or_default();
        let endings = if saved.boot == boot { saved } else { UnitEndings { boot, subjects: BTreeMap::new() } };
        let stops = StoredFile::new(directory.join(STOPS_FILE)).read().unwrap_or_default();
        Self { directory: directory.to_owned(), stops, endings }
    }

    /// The subject's failed invocation that the operator has stopped, if one is saved.
    pub(super) fn stopped_invocation(&self, subject: &SubjectName) -> Option<InvocationId> {
        self.stops.0.get(subject.as_str()).copied().map(InvocationId)
    }

    pub(super) fn saved_ending(&self, subject: &SubjectName) -> Option<RunEnding> {
        self.endings.subjects.get(subject.as_str()).cloned()
    }

    /// Passes `events` on, and keeps the files up to date with them. A slow disk delays no event.
    pub(super) fn forward_and_save(
        self,
        mut events: mpsc::Receiver<BackendEvent>,
        client: SystemdClient,
    ) -> mpsc::Receiver<BackendEvent> {
        let (forward, forwarded) = mpsc::channel(events.max_capacity());
        let stops = spawn_saver(self.stops, self.directory.join(STOPS_FILE));
        let endings = spawn_saver(self.endings, self.directory.join(ENDINGS_FILE));
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                if let BackendEvent::Unit(subject, Some(state)) = &event {
                    stops.send_if_modified(|stops| stops.update(subject, state));
                    endings.send_if_modified(|endings| endings.update(subject, state, client.details(subject)));
                }
                if forward.send(event).await.is_err() {
                    return;
                }
            }
        });
        forwarded
    }
}

impl StoppedInvocations {
    /// Records the subject's invocation if its unit has failed and was then stopped, and otherwise forgets it. Returns
    /// whether anything changed.
    fn update(&mut self, subject: &SubjectName, state: &UnitState) -> bool {
        let run = state.incarnation.invocation;
        let is_stopped_failure = state.stop_requested && state.activity == Activity::Failed;
        if is_stopped_failure && run != InvocationId::default() {
            self.0.insert(subject.to_string(), run.0) != Some(run.0)
        } else {
            self.0.remove(subject.as_str()).is_some()
        }
    }
}

impl UnitEndings {
    /// Records how the subject's unit ended, or forgets that once it runs again. Returns whether anything changed.
    ///
    /// A plain crash is not saved, so that no write competes with its repair.
    fn update(&mut self, subject: &SubjectName, state: &UnitState, details: WatchedUnitDetails) -> bool {
        let is_more_than_crash = state.stop_requested || details.context.cause.is_some();
        if is_more_than_crash && let Some(ending) = details.ending {
            self.subjects.insert(subject.to_string(), ending.clone()) != Some(ending)
        } else if state.is_running() {
            self.subjects.remove(subject.as_str()).is_some()
        } else {
            false
        }
    }
}

/// Starts a task that writes to `file` each value that is sent on the returned channel. It retries a failed write. The
/// `initial` value is not written.
fn spawn_saver<T>(initial: T, file: PathBuf) -> watch::Sender<T>
where
    T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let (sender, mut changes) = watch::channel(initial);
    tokio::spawn(async move {
        while changes.changed().await.is_ok() {
            let value = changes.borrow_and_update().clone();
            let stored = StoredFile::new(&file);
            let saved = tokio::task::spawn_blocking(move || stored.write(&value)).await;
            if let Ok(Err(error)) = saved {
                tracing::warn!(%error, file = %file.display(), "cannot save which units the operator has stopped");
                tokio::time::sleep(RETRY_DELAY).await;
                changes.mark_changed();
            }
        }
    });
    sender
}
