//! Records the fingerprint (binary and configuration) with which k3s last ran stably. The record is in an agent's state
//! directory, so it survives a reboot.
//!
//! * The first healthy invocation is recorded at once. A later one replaces it after being healthy for [`STABLE`].
//! * A change with which k3s has worked for [`WORKING`] is blamed only for a fault that has no other explanation: no newer
//!   change, and no cause that a rule names. That much is kept in memory only.
//! * A marker file holds the boot id while the agent runs. A marker left from another boot shows an unclean shutdown.
//!   Removing the marker needs no free space, so a full disk is not mistaken for an unclean shutdown.
//! * An unreadable record is treated as missing, and a failed write is only logged.

use super::{Changes, Fingerprint, STABLE};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::warn;
use zeta_bft_core::protocol::types::{BootId, PersonaId, SubjectName, Timestamp};
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::stored::StoredFile;

/// Maximum size of the file in which a [`Record`] is stored, in bytes.
const MAX_RECORD: u64 = 256 * 1024;
/// After this much health, the next fault is a new incident.
const WORKING: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    stable: Option<Fingerprint>,
    /// Whether the node has had an unclean shutdown since k3s was last stable.
    unclean: bool,
}

/// Remembers the fingerprint (binary and configuration) with which k3s last ran stably. It also keeps a marker file,
/// which is removed on drop. A marker that survives a reboot therefore shows an unclean shutdown.
#[derive(Debug)]
pub struct Record {
    path: PathBuf,
    stored: Stored,
    current: Fingerprint,
    /// The last fingerprint with which k3s was healthy for [`WORKING`].
    worked: Option<Fingerprint>,
    /// Since when k3s has been healthy without a change to `current` (its version, configuration and so on). `None`
    /// while it is unhealthy.
    healthy_since: Option<Timestamp>,
}

impl Record {
    /// The file in which a persona's agent keeps its record of `subject`.
    pub fn path(paths: &Paths, persona: &PersonaId, subject: &SubjectName) -> PathBuf {
        paths.state().join(format!("agent-{persona}/stable-{}.json", subject.as_str().replace('/', "@")))
    }

    pub fn open(path: PathBuf, boot: BootId) -> Self {
        let mut stored = Stored::file(&path).read().unwrap_or_default();
        let marker = marker(&path);
        let boot = boot.to_string();
        let left_by = files::read_text(&marker, 64).ok();
        if left_by.as_ref().is_some_and(|left_by| *left_by != boot) {
            stored.unclean = true;
            stored.save(&path);
        }
        if left_by.as_ref() != Some(&boot) {
            log_failure(&marker, files::replace(&marker, boot.as_bytes(), 0o600));
        }
        Self { path, stored, current: Fingerprint::default(), worked: None, healthy_since: None }
    }

    /// Updates the record with one sample. If the record changed, returns a blocking closure that saves it to disk.
    pub fn note(&mut self, now: Timestamp, seen: &Fingerprint, healthy: bool) -> Option<impl FnOnce() + Send + use<>> {
        // The fingerprint must describe the files that k3s loaded, so keep the first hashes seen for this k3s process.
        // A restarted collector hashes the files again, and may find edits that k3s has not loaded.
        let earlier = [Some(&self.current), self.stored.stable.as_ref()];
        let current = match earlier.into_iter().flatten().find(|earlier| seen.run.is_some() && earlier.run == seen.run)
        {
            Some(earlier) => Fingerprint {
                version: earlier.version.clone().or_else(|| seen.version.clone()),
                kernel: seen.kernel.clone(),
                generation: seen.generation.clone(),
                ..earlier.clone()
            },
            None => seen.clone(),
        };
        let unchanged = std::mem::replace(&mut self.current, current) == self.current;
        self.healthy_since = healthy.then(|| self.healthy_since.filter(|_| unchanged).unwrap_or(now));
        let healthy_for = now.saturating_since(self.healthy_since?);
        if healthy_for >= WORKING {
            self.worked = Some(self.current.clone());
        }

        let is_stable = healthy_for >= STABLE;
        let stored = Stored { stable: Some(self.current.clone()), unclean: self.stored.unclean && !is_stable };
        if stored == self.stored || !is_stable && self.stored.stable.is_some() {
            return None;
        }
        self.stored = stored.clone();
        let path = self.path.clone();
        Some(move || stored.save(&path))
    }

    /// The changes that may have caused a fault. `is_explained` says whether a rule has found its cause.
    pub(crate) fn changes_for(&self, is_explained: bool) -> Option<Changes> {
        let stable = self.stored.stable.as_ref().unwrap_or(&self.current);
        let all =
            Changes::between(stable, &self.current, self.stored.unclean).map(|it| it.since("k3s was last stable"));
        let worked =
            self.worked.as_ref().filter(|worked| Changes::between(stable, worked, self.stored.unclean).is_some());
        let Some(worked) = worked else { return all };

        match Changes::between(worked, &self.current, false) {
            Some(newer) => Some(newer.since("k3s last worked")),
            None if is_explained => all.map(Changes::cleared),
            None => all,
        }
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let marker = marker(&self.path);
        if let Err(error) = files::remove(&marker) {
            warn!(path = %marker.display(), %error, "cannot remove the marker; a reboot will look unclean");
        }
    }
}

impl Stored {
    fn file(path: &Path) -> StoredFile<Self> {
        StoredFile::new(path).max_bytes(MAX_RECORD)
    }

    fn save(&self, path: &Path) {
        log_failure(path, Self::file(path).write(self));
    }
}

fn marker(record: &Path) -> PathBuf {
    record.with_extension("running")
}

fn log_failure(path: &Path, written: std::io::Result<()>) {
    if let Err(error) = written {
        warn!(path = %path.display(), %error, "cannot record the last stable run of k3s");
    }
}
