//! Reads and writes `trial.json`, which records the CLI's recently installed versions and its last rollback. The file
//! is stored beside the saved copy of the CLI.

use super::installation::Installation;
use super::release::{CliRelease, UNREADABLE_ID};
use super::store::LockedStore;
use crate::error::{AtPath as _, RollbackError};
use serde::{Deserialize, Serialize};
use std::path::Path;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_judge::RepairAttempt;

/// How long a rollback is remembered and keeps self-update off.
pub(super) const HOLD_MS: u64 = 24 * 3600 * 1000;
const MAX_RELEASES: usize = 8;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ReleaseRecord {
    /// The recently installed releases of the CLI, oldest first.
    releases: Vec<CliRelease>,
    pub rollback: Option<LastRollback>,
    /// The id of the CLI update that failed in the latest tick. A `rollback` step does nothing if another update has
    /// replaced that one, because the newer update may work.
    pub failing: Option<String>,
    /// The tools that had worked according to an earlier release of zeta-bft. The judge's history takes this over.
    #[serde(skip_serializing)]
    pub tools_worked: ToolsWorked,
    /// A checksum of how the last tick before the update failed. The error line itself may hold a secret.
    pub earlier_failure: Option<String>,
    /// A checksum of how the last tick that counted against an update failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_failure: Option<String>,
    /// Whether updates are identified by their metadata. This is false until a tick has worked with the saved copy,
    /// because zeta-bft 0.4.0 identified an update by its contents, and may have left one on trial.
    pub has_metadata_ids: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(super) struct ToolsWorked {
    pub any: bool,
    pub shell: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct LastRollback {
    pub at_ms: u64,
    /// The id of the CLI update that was rolled back.
    pub replaced: String,
    /// How the restored version has fared. A good tick shows that the update was at fault.
    #[serde(flatten)]
    pub attempt: RepairAttempt,
}

impl ReleaseRecord {
    fn file(store: &Path) -> StoredFile<Self> {
        StoredFile::new(store.join("trial.json")).no_follow().pretty()
    }

    /// Reads the record. A missing or damaged file gives an empty record. The `rollback` field is cleared if it is
    /// older than `HOLD_MS` or dated in the future.
    pub fn read(store: &Path, now_ms: u64) -> Self {
        let mut record = Self::file(store).read().unwrap_or_default();
        record.rollback.take_if(|rollback| now_ms.checked_sub(rollback.at_ms).is_none_or(|age| age >= HOLD_MS));
        record
    }

    /// Applies `change` to the record on disk. It takes a `LockedStore`, because both the wrapper and a CLI restore
    /// write this file.
    pub fn update(store: &LockedStore<'_>, change: impl FnOnce(&mut Self)) -> Result<(), RollbackError> {
        let before = Self::read(store.dir, zeta_bft_host::clock::unix_ms());
        let mut record = before.clone();
        change(&mut record);
        if record == before {
            return Ok(());
        }
        let file = Self::file(store.dir);
        file.write(&record).at(file.path())
    }

    /// Computes the id of `update`, an installation of the CLI that differs from the saved copy. It is a digest of the
    /// metadata, or of the contents while this record still has the ids of zeta-bft 0.4.0.
    pub(crate) fn id_for_cli_update(&self, update: &Installation) -> String {
        if self.has_metadata_ids { update.metadata_id() } else { update.content_id() }
    }

    /// Whether two installation ids belong to the same release. Reinstalling a release gives it another id.
    pub fn is_same_release(&self, one: &str, other: &str) -> bool {
        // The version counts only if the release is able to start.
        let version = |id| self.release(id).filter(|release| release.starts)?.version.as_ref();
        one == other || (version(one).is_some() && version(one) == version(other))
    }

    /// Gives the update that was rolled back a new id.
    pub(crate) fn set_rolled_back_update_id(&mut self, id: String) {
        let Some(rollback) = &mut self.rollback else { return };
        if let Some(release) = self.releases.iter_mut().find(|release| release.id == rollback.replaced) {
            release.id.clone_from(&id);
        }
        rollback.replaced = id;
    }

    pub fn release(&self, id: &str) -> Option<&CliRelease> {
        self.releases.iter().find(|release| release.id == id)
    }

    pub(crate) fn release_mut(&mut self, id: &str) -> Option<&mut CliRelease> {
        self.releases.iter_mut().find(|release| release.id == id)
    }

    /// Adds or replaces a release in the list of recent installations. A full list drops its oldest entry, but never
    /// `saved`, the ID of the last-known-good copy.
    pub(crate) fn remember_release(&mut self, release: CliRelease, saved: Option<&str>) {
        self.releases.retain(|known| known.id != release.id);
        if self.releases.len() >= MAX_RELEASES {
            let is_oldest_saved = Some(self.releases[0].id.as_str()) == saved;
            self.releases.remove(if is_oldest_saved { 1 } else { 0 });
        }
        self.releases.push(release);
    }

    /// Distinct display names for the installations with the ids `new` and `old`, in that order. A name is the version,
    /// if that is known.
    pub(crate) fn display_names(&self, new: &str, old: &str) -> (String, String) {
        let version = |id| self.release(id).and_then(|release| release.version.clone());
        let build = |id: &str| format!("build {}", id.get(..8).unwrap_or(id));
        let new_name = match version(new) {
            Some(same) if version(old).as_ref() == Some(&same) => format!("{same} (changed files)"),
            Some(version) => version,
            None if new == UNREADABLE_ID => "an incomplete installation".to_owned(),
            None => build(new),
        };
        (new_name, version(old).unwrap_or_else(|| build(old)))
    }

    /// The Unix time, in milliseconds, until which the CLI must not update itself. `None` if there was no recent
    /// rollback, or if the restored version keeps failing.
    pub(crate) fn updates_held_until(&self) -> Option<u64> {
        let rollback = self.rollback.as_ref()?;
        if rollback.attempt.keeps_failing() {
            return None;
        }
        Some(rollback.at_ms.saturating_add(HOLD_MS))
    }
}
