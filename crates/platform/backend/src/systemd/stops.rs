//! Saves what only D-Bus signals show about a unit that is down, so that a restarted warden still knows it.
//!
//! * `stops.json` has the failed units that the operator has stopped. Such a stop changes no property, so the warden
//!   would see a crash and start the unit. An entry names the invocation.
//! * `unit-endings.json` says who ended each unit that is down without a plain crash. It is valid for one boot.
//!
//! An entry has no effect once the unit has run again. A missing or damaged file counts as empty.
//!
//! Each file has one copy in `/run` and one on disk, so either file system may be full. The copy in `/run` is read
//! first, and is therefore removed if it cannot be updated.

use crate::BackendEvent;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use zeta_bft_core::protocol::evidence::{Activity, UnitState};
use zeta_bft_core::protocol::types::{InvocationId, SubjectName};
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_host::systemd::{RunEnding, SystemdClient, WatchedUnitDetails};
use zeta_bft_host::{clock, files};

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

/// Where the two copies of each file are.
#[derive(Clone, Debug)]
pub(super) struct StopDirectories {
    /// This is not the warden's runtime directory, which systemd empties when the warden is stopped.
    runtime: PathBuf,
    disk: PathBuf,
}

pub(super) struct SavedStops {
    directories: StopDirectories,
    stops: StoppedInvocations,
    endings: UnitEndings,
}

impl StopDirectories {
    pub(super) fn new(paths: &Paths) -> Self {
        Self { runtime: paths.run().join("stops"), disk: paths.state().join("warden") }
    }

    fn read<T: Default + Serialize + DeserializeOwned>(&self, name: &str) -> T {
        let read_from = |directory: &PathBuf| StoredFile::new(directory.join(name)).read();
        read_from(&self.runtime).or_else(|_| read_from(&self.disk)).unwrap_or_default()
    }

    /// Starts to write each value that is sent on the returned channel to both copies of the file `name`. Neither copy
    /// waits for the other. The `initial` value is not written.
    fn spawn_savers<T>(&self, name: &str, initial: T) -> watch::Sender<T>
    where
        T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
    {
        let (sender, changes) = watch::channel(initial);
        tokio::spawn(keep_saved(changes.clone(), StoredFile::new(self.runtime.join(name)), write_or_remove));
        tokio::spawn(keep_saved(changes, StoredFile::new(self.disk.join(name)), StoredFile::write));
        sender
    }
}

impl SavedStops {
    /// Reads both files. Endings that were saved during an earlier boot are dropped.
    pub(super) fn read(directories: &StopDirectories) -> Self {
        let boot = clock::boot_id().unwrap_or_default().to_string();
        let saved: UnitEndings = directories.read(ENDINGS_FILE);
        let endings = if saved.boot == boot { saved } else { UnitEndings { boot, subjects: BTreeMap::new() } };
        Self { directories: directories.clone(), stops: directories.read(STOPS_FILE), endings }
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
        let stops = self.directories.spawn_savers(STOPS_FILE, self.stops);
        let endings = self.directories.spawn_savers(ENDINGS_FILE, self.endings);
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

/// Writes each new value to `file`. A failed write is tried again at the next change, or after [`RETRY_DELAY`].
async fn keep_saved<T>(
    mut changes: watch::Receiver<T>,
    file: StoredFile<T>,
    write: fn(&StoredFile<T>, &T) -> io::Result<()>,
) where
    T: Clone + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    while changes.changed().await.is_ok() {
        let value = changes.borrow_and_update().clone();
        let target = file.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || write(&target, &value)).await {
            tracing::warn!(%error, file = %file.path().display(), "cannot save which units the operator has stopped");
            if let Ok(Err(_closed)) = tokio::time::timeout(RETRY_DELAY, changes.changed()).await {
                return;
            }
            changes.mark_changed();
        }
    }
}

/// Leaves no outdated `file`. Removing it may also free the space for the new one.
fn write_or_remove<T: Serialize + DeserializeOwned>(file: &StoredFile<T>, value: &T) -> io::Result<()> {
    file.write(value).or_else(|_| {
        files::remove(file.path())?;
        file.write(value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_value_is_read_back_whichever_copy_cannot_be_written() {
        for full in ["runtime", "disk"] {
            let root = tempfile::tempdir().unwrap();
            let directories = StopDirectories { runtime: root.path().join("runtime"), disk: root.path().join("disk") };
            for directory in [&directories.runtime, &directories.disk] {
                std::fs::create_dir(directory).unwrap();
                std::fs::write(directory.join(STOPS_FILE), "1").unwrap();
            }
            // A directory in place of the temporary file makes the write fail, as a full disk would.
            std::fs::create_dir(root.path().join(full).join("stops.json.new")).unwrap();

            let saver = directories.spawn_savers(STOPS_FILE, 1_u8);
            for value in [2, 3] {
                saver.send(value).unwrap();
                let read_back = async {
                    while directories.read::<u8>(STOPS_FILE) != value {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                };
                tokio::time::timeout(RETRY_DELAY / 2, read_back).await.expect(full);
            }
        }
    }
}
