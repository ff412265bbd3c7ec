//! The versions of one persona's memory files. Each version is a complete snapshot in `NUMBER.json`, and is never
//! modified.

use super::{MemoryAuthor, MemoryFiles, apply_changes};
use crate::store::unique_id;
use serde::{Deserialize, Serialize};
use std::fs::Permissions;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use zeta_bft_host::files;
use zeta_bft_host::stored::StoredFile;
use zeta_bft_net::v1::MemoryChange;

/// The size limit of a version file. It fits the largest memory even if every byte needs a JSON escape.
const MAX_VERSION_BYTES: u64 = 4 * 1024 * 1024;

/// How many of the latest versions of a persona's memory are kept.
const RECENT_VERSIONS_KEPT: usize = 50;
/// Suffix of a marker file. It marks the last version of a persona's memory from before the persona changed vendor.
/// Marked versions are kept longer, so that the new vendor cannot push all earlier versions out of the history.
const HANDOVER_SUFFIX: &str = ".handover";
/// Suffix of the marker file for a version in which a conflicting edit was saved as a separate copy. Marked versions
/// are kept longer, so that the edit can be recovered after its copy is deleted.
const CONFLICT_SUFFIX: &str = ".conflict";
/// Besides the [`RECENT_VERSIONS_KEPT`] newest versions, keep this many that are marked with [`HANDOVER_SUFFIX`] and
/// this many that are marked with [`CONFLICT_SUFFIX`].
const MARKED_VERSIONS_KEPT: usize = 20;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryVersion {
    /// The version number, starting at 1. The empty memory before the first version has number 0.
    pub number: u64,
    /// The vendor whose tick wrote this version, or `operator` for a revert.
    pub written_by: String,
    pub instance: Option<String>,
    pub at_ms: u64,
    pub files: MemoryFiles,
}

#[derive(Clone, Debug)]
pub(crate) struct MemoryHistory {
    dir: PathBuf,
}

impl MemoryHistory {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// The numbers of the stored versions, oldest first.
    pub(crate) fn version_numbers(&self) -> io::Result<Vec<u64>> {
        self.numbers_with_suffix(".json")
    }

    pub fn read_version(&self, number: u64) -> io::Result<MemoryVersion> {
        StoredFile::new(self.file_path(number, ".json")).with_max_bytes(MAX_VERSION_BYTES).no_follow().read()
    }

    /// The latest version that is not damaged.
    pub(crate) fn read_latest(&self) -> io::Result<MemoryVersion> {
        self.latest_among(&self.version_numbers()?)
    }

    /// Stores a tick's edits to the persona's memory files as a new version, unless that tick was already stored.
    /// Returns [`apply_changes`]'s messages about files that could not be saved.
    pub fn commit(&self, changes: &[MemoryChange], author: MemoryAuthor<'_>, at_ms: u64) -> io::Result<Vec<String>> {
        let mut notes = Vec::new();
        if changes.is_empty() {
            return Ok(notes);
        }

        self.append(|latest| {
            // Use the tick's id to detect that its changes are already stored. File digests cannot show this, because a
            // revert can restore the files that the tick started from.
            if self.has_version_from_tick(author.instance) {
                return None;
            }

            let mut files = latest.files.clone();
            notes = apply_changes(&mut files, changes, author);
            if files == latest.files {
                return None;
            }

            let written_by = author.model_line.to_owned();
            let instance = Some(author.instance.to_owned());
            Some(MemoryVersion { number: 0, written_by, instance, at_ms, files })
        })?;
        Ok(notes)
    }

    /// Reverts to version `number`, by storing its files as a new version.
    pub fn revert(&self, number: u64, at_ms: u64) -> io::Result<()> {
        let files = if number == 0 { MemoryFiles::new() } else { self.read_version(number)?.files };
        let version = MemoryVersion { number: 0, written_by: "operator".to_owned(), instance: None, at_ms, files };
        self.append(|_| Some(version.clone()))
    }

    fn has_version_from_tick(&self, instance: &str) -> bool {
        let mut versions =
            self.version_numbers().into_iter().flatten().rev().filter_map(|number| self.read_version(number).ok());
        versions.any(|version| version.instance.as_deref() == Some(instance))
    }

    /// Reads the latest of the versions `numbers` that is not damaged. If there is none, returns the empty memory.
    fn latest_among(&self, numbers: &[u64]) -> io::Result<MemoryVersion> {
        for number in numbers.iter().rev() {
            match self.read_version(*number) {
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    tracing::warn!(file = %self.file_path(*number, ".json").display(), %error, "skipping a damaged memory version");
                }
                result => return result,
            }
        }
        Ok(MemoryVersion::default())
    }

    /// Adds the version that `next` derives from the latest version. If another process adds a version first, `next` is
    /// called again.
    fn append(&self, mut next: impl FnMut(&MemoryVersion) -> Option<MemoryVersion>) -> io::Result<()> {
        loop {
            let numbers = self.version_numbers()?;
            let latest = self.latest_among(&numbers)?;
            let Some(version) = next(&latest) else { return Ok(()) };
            let version = MemoryVersion { number: numbers.last().map_or(1, |last| last.saturating_add(1)), ..version };

            files::create_directories(&self.dir, 0o700)?;
            // Mark the versions that are kept longer: the last one before a change of vendor, and one with a new
            // conflict copy.
            if latest.number > 0 && latest.written_by != version.written_by {
                self.create_marker(latest.number, HANDOVER_SUFFIX)?;
            }
            let suffix = version.instance.as_ref().map(|instance| format!(".from-{instance}"));
            if suffix.is_some_and(|suffix| version.files.keys().any(|path| path.ends_with(&suffix))) {
                self.create_marker(version.number, CONFLICT_SUFFIX)?;
            }

            let draft = self.dir.join(unique_id()?);
            let path = self.file_path(version.number, ".json");
            files::create(&draft, &serde_json::to_vec(&version)?, 0o644)?;
            // Make the file world-readable: after a revert it belongs to root, and the guard posts must still read it.
            // The directory's mode keeps other users out.
            files::open_no_follow(&draft)?.set_permissions(Permissions::from_mode(0o644))?;

            // Unlike a rename, a link fails if the version's file already exists.
            let linked = std::fs::hard_link(&draft, &path);
            files::remove(&draft)?;
            match linked {
                // Another process has stored a version with this number first, so start again.
                Err(error) if error.kind() == ErrorKind::AlreadyExists && version.number < u64::MAX => {}
                Err(error) => return Err(error),
                Ok(()) => {
                    files::sync_parent(&path)?;
                    return self.prune(&numbers);
                }
            }
        }
    }

    fn create_marker(&self, number: u64, suffix: &str) -> io::Result<()> {
        match files::create_fresh(&self.file_path(number, suffix), 0o644) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the old versions that are neither recent nor among the latest marked ones. `numbers` lists the versions
    /// from before the one that was just added.
    fn prune(&self, numbers: &[u64]) -> io::Result<()> {
        let mut kept = Vec::new();
        for mark in [HANDOVER_SUFFIX, CONFLICT_SUFFIX] {
            kept.extend(self.numbers_with_suffix(mark)?.into_iter().rev().take(MARKED_VERSIONS_KEPT));
        }
        for number in numbers.iter().rev().skip(RECENT_VERSIONS_KEPT - 1).filter(|number| !kept.contains(number)) {
            [HANDOVER_SUFFIX, CONFLICT_SUFFIX, ".json"]
                .iter()
                .try_for_each(|suffix| files::remove(&self.file_path(*number, suffix)))?;
        }
        Ok(())
    }

    fn file_path(&self, number: u64, suffix: &str) -> PathBuf {
        self.dir.join(format!("{number}{suffix}"))
    }

    /// The version numbers for which a file `NUMBER` + `suffix` exists, in ascending order.
    fn numbers_with_suffix(&self, suffix: &str) -> io::Result<Vec<u64>> {
        let entries = match std::fs::read_dir(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };
        let number = |entry: &std::fs::DirEntry| entry.file_name().to_str()?.strip_suffix(suffix)?.parse().ok();
        let mut numbers: Vec<u64> = entries.iter().filter_map(number).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }
}
