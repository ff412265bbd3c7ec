//! Puts the last-known-good copy back. The copy is only read, so an interrupted restore can be run again.

use super::error::{AtPath as _, RollbackError};
use super::installation::{Installation, check_scope};
use super::program;
use super::store::{Manifest, Store, check_space};
use super::target::Target;
use super::tree::{self, Tree};
use crate::sys::files;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs;
use std::path::{Path, PathBuf};

/// Restores the installation, and returns a line for the receipt.
pub(crate) fn restore(target: &Target) -> Result<String, RollbackError> {
    let store = Store::lock(&target.store)?;
    let manifest = store.manifest()?;
    if manifest.cli != target.cli {
        return Err(RollbackError::Reconfigured);
    }
    let target = &Target { search_path: manifest.search_path.clone(), ..target.clone() };
    if is_installed(target, &manifest) {
        return Ok("the installation already matches the last-known-good copy; nothing was changed".into());
    }
    let roots: Vec<_> = manifest.parts.iter().map(|(root, _)| root).collect();
    roots.iter().try_for_each(|root| check_scope(target, root))?;
    let trees = store.verified(&manifest)?;

    let staged = roots.iter().zip(&trees).try_for_each(|(root, tree)| stage(root, tree));
    let swapped = staged.and_then(|()| roots.iter().try_for_each(|root| swap(root)));
    let leftovers: Vec<_> = roots.iter().filter_map(|root| tree::remove(&staging(root)).err()).collect();
    swapped?;

    if roots.iter().any(|root| manifest.executable.starts_with(root)) {
        let found = program::find(&target.cli.program, &target.search_path)?.real;
        if found != manifest.executable {
            return Err(RollbackError::Shadowed(found));
        }
    }
    let warning = leftovers.first().map(|error| format!("; cannot remove {error}")).unwrap_or_default();
    Ok(format!("restored the last-known-good copy of {roots:?}{warning}"))
}

fn is_installed(target: &Target, manifest: &Manifest) -> bool {
    let checksums = |now: Installation| -> Result<Vec<_>, RollbackError> {
        now.parts.into_iter().map(|(root, tree)| Ok((root, tree.checksum()?))).collect()
    };
    Installation::scan(target).and_then(checksums).is_ok_and(|parts| parts == manifest.parts)
}

/// A sibling of `root`, so that a rename stays on one file system.
fn staging(root: &Path) -> PathBuf {
    root.with_file_name(format!(".{}.zeta-bft-restore", root.file_name().unwrap_or_default().display()))
}

fn stage(root: &Path, tree: &Tree) -> Result<(), RollbackError> {
    let (staged, parent) = (staging(root), root.parent().unwrap_or(root));
    fs::create_dir_all(parent).at(parent)?;
    tree::remove(&staged)?;
    check_space(parent, tree::check_size([tree])?)?;
    tree.copy_to(&staged)?;
    let is_dir = |path: &Path| path.symlink_metadata().is_ok_and(|meta| meta.is_dir());
    if is_dir(root) && is_dir(&staged) {
        // A directory that was private stays private.
        let mode = std::os::unix::fs::MetadataExt::mode(&root.metadata().at(root)?) | 0o700;
        rustix::fs::chmod(&staged, rustix::fs::Mode::from_raw_mode(mode)).at(&staged)?;
        keep_credentials(root, &staged)?;
    }
    Ok(())
}

/// The copy has no credentials, so those in the directory that it replaces are carried over.
fn keep_credentials(installed: &Path, staged: &Path) -> Result<(), RollbackError> {
    // An unreadable directory is part of the damage.
    for entry in installed.read_dir().into_iter().flatten().flatten() {
        let (from, to) = (entry.path(), staged.join(entry.file_name()));
        if tree::is_credential(&from) {
            fs::create_dir_all(staged).at(staged)?;
            Tree::of_copy(&from)?.copy_to(&to)?;
            if !to.is_symlink() && to.is_dir() {
                fs::set_permissions(&to, entry.metadata().at(&from)?.permissions()).at(&to)?;
            }
        } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !to.is_symlink() {
            keep_credentials(&from, &to)?;
        }
    }
    Ok(())
}

fn swap(root: &Path) -> Result<(), RollbackError> {
    let staged = staging(root);
    match renameat_with(CWD, &staged, CWD, root, RenameFlags::EXCHANGE) {
        // Nothing to exchange with, or the file system cannot (NFS, a lower layer of overlayfs).
        Err(Errno::NOENT | Errno::INVAL | Errno::NOSYS | Errno::XDEV) if staged.symlink_metadata().is_ok() => {
            tree::remove(root)?;
            fs::rename(&staged, root).at(root)?;
        }
        exchanged => exchanged.at(root)?,
    }
    files::sync_folder(root).at(root)
}
