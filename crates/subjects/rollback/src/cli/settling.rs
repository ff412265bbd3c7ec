//! Tells whether an installation is still being written.
//!
//! npm moves the old package and its links aside, unpacks the new one in place, and removes the old one last. While it
//! downloads, no file changes, so an unfinished installation gets more time than a complete one.

use super::installation::Installation;
use super::store::CopyManifest;
use crate::target::RollbackTarget;
use crate::tree::FileTree;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the files of a complete update must stay the same.
const SETTLES_IN: Duration = Duration::from_secs(10);
/// How long the files of an unfinished update must stay the same. With the default `tick_interval`, it is still rolled
/// back within 3 minutes.
const ABANDONED_AFTER: Duration = Duration::from_secs(80);
/// The length of the suffix that npm gives a path which it moves aside.
const NPM_SUFFIX_LENGTH: usize = 8;
/// How npm's process title begins while it installs.
const NPM_TITLES: [&str; 3] = ["npm i", "npm up", "npm add"];

/// An installation's files at one moment, even if its program is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InstallationSample {
    /// The stamp of each path that can be read.
    stamps: BTreeMap<PathBuf, String>,
    /// Whether the program is missing or unreadable, or npm has not yet removed the previous version.
    pub is_unfinished: bool,
    /// Whether it is unfinished or lacks a saved part, such as its interpreter, and npm is still running.
    pub is_installer_running: bool,
}

impl InstallationSample {
    pub fn take(target: &RollbackTarget) -> Self {
        Self::from_scan(target, Installation::scan(target).ok().as_ref())
    }

    /// Takes a stamp of each path of the installation that a scan has `found`, and finds out whether npm has finished.
    /// If the scan has failed, this reads the installed paths that the saved copy lists.
    pub(crate) fn from_scan(target: &RollbackTarget, found: Option<&Installation>) -> Self {
        let saved = CopyManifest::read(&target.store).map(|manifest| manifest.parts).unwrap_or_default();
        let stamps: BTreeMap<_, _> = match found {
            Some(found) => found.trees.iter().map(|(root, tree)| (root.clone(), tree.stamp())).collect(),
            None => saved
                .iter()
                .filter_map(|(root, _)| Some((root.clone(), FileTree::scan_installed(root).ok()?.stamp())))
                .collect(),
        };

        // Ignore what a killed npm has left behind, if the CLI has been restored or saved since then.
        let manifest_changed_at = CopyManifest::path(&target.store).metadata().ok().as_ref().map(changed_at);
        let is_fresh =
            |old: PathBuf| old.symlink_metadata().is_ok_and(|meta| Some(changed_at(&meta)) >= manifest_changed_at);
        let is_unfinished = found.is_none() || stamps.keys().flat_map(|root| find_moved_aside(root)).any(is_fresh);
        let lacks_part = stamps.len() < saved.len();
        Self {
            stamps,
            is_unfinished,
            is_installer_running: (is_unfinished || lacks_part) && is_npm_running(target.uid),
        }
    }

    pub(crate) fn has_same_files(&self, other: &Self) -> bool {
        self.stamps == other.stamps
    }

    /// Whether an installation whose files have stayed the same for `age` may be judged.
    pub fn is_settled(&self, age: Duration) -> bool {
        let min_age = if self.is_unfinished { ABANDONED_AFTER } else { SETTLES_IN };
        !self.is_installer_running && age >= min_age
    }
}

/// The file's change time, in seconds and nanoseconds. A rename counts as a change.
fn changed_at(meta: &fs::Metadata) -> (i64, i64) {
    (meta.ctime(), meta.ctime_nsec())
}

/// Finds the old versions of `root` that npm has moved aside during an update. They are beside it, as `.NAME-SUFFIX`.
pub(super) fn find_moved_aside(root: &Path) -> Vec<PathBuf> {
    let prefix = format!(".{}-", root.file_name().unwrap_or_default().display());
    let is_suffix =
        |text: &str| text.len() == NPM_SUFFIX_LENGTH && text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_old_version = |name: &str| name.strip_prefix(&prefix).is_some_and(is_suffix);

    let siblings = root.parent().into_iter().flat_map(fs::read_dir).flatten().flatten();
    siblings.filter(|entry| entry.file_name().to_str().is_some_and(is_old_version)).map(|entry| entry.path()).collect()
}

/// Whether the user `uid` has an npm process that is installing or updating packages.
fn is_npm_running(uid: u32) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let user_processes = processes.filter(|process| process.metadata().is_ok_and(|meta| meta.uid() == uid));
    let mut titles = user_processes.filter_map(|process| fs::read_to_string(process.path().join("comm")).ok());
    titles.any(|title| NPM_TITLES.iter().any(|start| title.starts_with(start)))
}
