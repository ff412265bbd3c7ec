//! The CLI's last-known-good copy on disk: `manifest.json` and two directories (slots), `copy-0` and `copy-1`.
//!
//! A new copy goes into the unused slot and is synced before the manifest is replaced. A crash at any point leaves one
//! complete copy, and the next save removes the other slot.

use super::installation::Installation;
use super::release::{Release, id_of, version_at};
use crate::error::{AtPath as _, RollbackError};
use crate::target::{Cli, Target};
use crate::tree::{self, Tree};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use zeta_bft_host::files;

const VERSION: u32 = 1;
const MANIFEST: &str = "manifest.json";
/// The disk space, in bytes, that must remain free after saving a copy of the CLI and later restoring it.
const RESERVE: u64 = 64 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    version: u32,
    second_slot: bool,
    pub cli: Cli,
    /// The wrapper's `PATH` when the copy was saved. It is stored because the process that restores the copy has its
    /// own `PATH`.
    pub search_path: Vec<PathBuf>,
    pub executable: PathBuf,
    pub fingerprint: Vec<(PathBuf, String)>,
    /// The path and checksum of each file or directory that a restore replaces, in restore order.
    pub parts: Vec<(PathBuf, String)>,
    /// Whether `parts` has outlines in place of checksums. Only an update that was rolled back is kept in this way.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_outlines: bool,
}

impl Manifest {
    /// The manifest of a copy that has no parts yet.
    fn empty(target: &Target, installation: &Installation) -> Self {
        Self {
            version: VERSION,
            second_slot: false,
            cli: target.cli.clone(),
            search_path: target.search_path.clone(),
            executable: installation.executable.clone(),
            fingerprint: Vec::new(),
            parts: Vec::new(),
            has_outlines: false,
        }
    }

    /// Writes the installation into the copy's slot, which must not exist, and lists its parts.
    fn fill(&mut self, store: &Path, installation: &Installation) -> Result<(), RollbackError> {
        let slot = slot(store, self.second_slot);
        fs::create_dir(&slot).at(&slot)?;

        for (index, (root, tree)) in installation.parts.iter().enumerate() {
            let part = slot.join(index.to_string());
            if self.has_outlines { tree.link_to(&part) } else { tree.copy_to(&part) }?;
            self.parts.push((root.clone(), self.checksum(tree)?));
        }
        Ok(())
    }

    fn checksum(&self, tree: &Tree) -> Result<String, RollbackError> {
        if self.has_outlines { tree.outline() } else { tree.checksum() }
    }

    pub fn path(store: &Path) -> PathBuf {
        store.join(MANIFEST)
    }

    /// Reads the manifest. This needs no lock, because the file is replaced atomically.
    pub fn read(store: &Path) -> Result<Self, RollbackError> {
        let path = Self::path(store);
        let file = match files::open_plain(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(RollbackError::NoCopy(store.into())),
            opened => opened.at(&path)?,
        };
        let manifest = files::read_limited(file, files::SMALL_FILE).ok();
        let manifest = manifest.and_then(|bytes| serde_json::from_slice::<Self>(&bytes).ok());
        manifest.filter(|manifest| manifest.version == VERSION).ok_or_else(|| RollbackError::Damaged(store.into()))
    }

    pub fn write(&self, store: &Path) -> Result<(), RollbackError> {
        let path = Self::path(store);
        files::replace(&path, &serde_json::to_vec_pretty(self).at(&path)?, 0o600).at(&path)
    }

    /// Whether `installation` has the copy's files. Their metadata nearly always decides.
    ///
    /// An interpreter that the copy lacks is no difference, because a restore would not touch it.
    pub fn equals(&self, store: &Path, installation: &Installation) -> bool {
        let is_saved = |root: &PathBuf| self.parts.iter().any(|(saved, _)| saved == root);
        let is_compared = |root: &PathBuf| is_saved(root) || !installation.interpreter.contains(root);
        let parts: Vec<_> = installation.parts.iter().filter(|(root, _)| is_compared(root)).collect();
        let mut fingerprint = installation.fingerprint();
        fingerprint.retain(|(root, _)| is_compared(root));

        let is_same = |index: usize| {
            let (root, tree) = parts[index];
            let Ok(mut copy) = self.part(store, index) else { return false };
            copy.disregard(|name| installation.rewrites.contains(&root.join(name)));
            *root == self.parts[index].0 && copy.equals(tree)
        };
        fingerprint == self.fingerprint || (parts.len() == self.parts.len() && (0..self.parts.len()).all(is_same))
    }

    fn part(&self, store: &Path, index: usize) -> Result<Tree, RollbackError> {
        Tree::of_copy(&slot(store, self.second_slot).join(index.to_string()))
    }

    /// The id and version of the saved copy. The version comes from its `package.json` or the executable's name.
    pub fn release(&self, store: &Path) -> Release {
        let version = version_at(&slot(store, self.second_slot).join("0"), &self.executable);
        Release::new(id_of(&self.parts), version)
    }
}

fn slot(store: &Path, second: bool) -> PathBuf {
    store.join(if second { "copy-1" } else { "copy-0" })
}

/// The directory that holds a persona's saved CLI copy, locked against a concurrent save or restore.
pub(super) struct Store<'a> {
    pub dir: &'a Path,
    _lock: File,
}

impl<'a> Store<'a> {
    /// Creates the store if needed, and waits for its lock.
    pub fn lock(dir: &'a Path) -> Result<Self, RollbackError> {
        Ok(Self { dir, _lock: tree::lock(dir)? })
    }

    /// Returns the saved `Tree` for each of `manifest.parts`. Fails if a tree is unreadable or does not match its
    /// checksum.
    pub fn verified(&self, manifest: &Manifest) -> Result<Vec<Tree>, RollbackError> {
        let part = |(index, (_, checksum)): (usize, &(PathBuf, String))| {
            let tree = manifest.part(self.dir, index).ok()?;
            (manifest.checksum(&tree).ok()? == *checksum).then_some(tree)
        };
        let trees = manifest.parts.iter().enumerate().map(part).collect::<Option<_>>();
        trees.ok_or_else(|| RollbackError::Damaged(self.dir.into()))
    }
}

/// Saves the installed CLI as the last-known-good copy. `ticked` is the CLI's fingerprint from the start of a
/// successful tick; saving fails if the CLI has changed since. Returns the bytes used, or `None` if an intact copy
/// already exists.
pub(super) fn save(target: &Target, ticked: &[(PathBuf, String)]) -> Result<Option<u64>, RollbackError> {
    let store = Store::lock(&target.store)?;
    let previous = match Manifest::read(store.dir) {
        Err(RollbackError::NoCopy(_) | RollbackError::Damaged(_)) => None,
        manifest => Some(manifest?),
    };
    let second_slot = previous.as_ref().is_some_and(|manifest| !manifest.second_slot);
    let other_slot = slot(store.dir, !second_slot);
    let slot = slot(store.dir, second_slot);
    tree::remove(&slot)?;
    let is_current =
        |old: &Manifest| old.fingerprint == ticked && old.cli == target.cli && old.search_path == target.search_path;
    let intact = previous.filter(is_current).and_then(|old| store.verified(&old).ok());
    if intact.is_some_and(|trees| !can_shrink(target, &trees)) {
        return Ok(None);
    }

    let installation = Installation::scan(target)?;
    if installation.fingerprint() != ticked {
        return Err(RollbackError::Changed);
    }

    let bytes = tree::check_size(installation.parts.iter().map(|(_, tree)| tree))?;
    check_space(store.dir, 2 * bytes + RESERVE)?;

    let mut manifest = Manifest { second_slot, fingerprint: ticked.to_vec(), ..Manifest::empty(target, &installation) };
    let copied = manifest.fill(store.dir, &installation).and_then(|()| {
        // Even a file that the CLI always rewrites must be copied whole.
        let now = Installation::scan(target)?;
        let is_unchanged = now.fingerprint() == ticked && now.writes() == installation.writes();
        if is_unchanged { Ok(()) } else { Err(RollbackError::Changed) }
    });
    copied.inspect_err(|_| _ = tree::remove(&slot))?;

    manifest.write(store.dir)?;
    tree::remove(&other_slot)?;
    Ok(Some(bytes))
}

/// Keeps an installation that is about to be replaced in `target`'s empty store. On one file system, it reads no file.
pub(super) fn set_aside(target: &Target, installation: &Installation) -> Result<(), RollbackError> {
    let store = Store::lock(&target.store)?;
    let mut manifest = Manifest { has_outlines: true, ..Manifest::empty(target, installation) };
    manifest.fill(store.dir, installation)?;
    manifest.write(store.dir)
}

/// Whether the copy holds a hard-linked file more than once, as copies from earlier releases of zeta-bft do.
fn can_shrink(target: &Target, copy: &[Tree]) -> bool {
    let Ok(installation) = Installation::scan(target) else { return false };
    installation.parts.iter().zip(copy).any(|((_, installed), saved)| saved.shared_bytes < installed.shared_bytes)
}

pub(super) fn check_space(dir: &Path, needed: u64) -> Result<(), RollbackError> {
    let stats = rustix::fs::statvfs(dir).at(dir)?;
    let free = stats.f_bavail.saturating_mul(stats.f_frsize);
    if free < needed { Err(RollbackError::NoSpace { path: dir.to_owned(), free, needed }) } else { Ok(()) }
}
