//! Restores a CLI from its last-known-good copy. The copy is never modified, so an interrupted restore can be run
//! again.

use super::installation::{Installation, check_affects_only_cli};
use super::program;
use super::record::{LastRollback, ReleaseRecord};
use super::release::{CliRelease, UNREADABLE_ID};
use super::rewrites::RewrittenFiles;
use super::settling::{InstallationSample, find_moved_aside};
use super::store::{self, CopyManifest, LockedStore, check_free_space};
use crate::access;
use crate::error::{AtPath as _, RollbackError};
use crate::target::{RestoreRequester, RollbackTarget};
use crate::tree::{self, FileTree};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::markers::ROLLBACK_OUTPUT;
use zeta_bft_host::{clock, files};
use zeta_bft_judge::RepairAttempt;

/// Restores the CLI's last-known-good copy, and returns a line for the receipt. Changes nothing if the CLI already
/// matches the copy. An automatic rollback also changes nothing if the CLI was updated again after the tick that
/// failed, because that update may work.
pub fn restore_cli_copy(target: &RollbackTarget, requester: RestoreRequester) -> Result<String, RollbackError> {
    match roll_back(target, requester) {
        // A failed step would make the ladder move on, although the new installation may work.
        Err(error @ RollbackError::Installing) if requester == RestoreRequester::RepairStep => Ok(error.to_string()),
        result => result,
    }
}

/// Does the work of [`restore_cli_copy`], but fails with [`RollbackError::Installing`] whoever has asked for it.
fn roll_back(target: &RollbackTarget, requester: RestoreRequester) -> Result<String, RollbackError> {
    let store = LockedStore::lock(&target.store)?;
    let (ref target, mut manifest) = open_saved_copy(target)?;
    let saved = manifest.release(store.dir);
    let installation = Installation::scan(target).ok();
    let mut sample = InstallationSample::from_scan(target, installation.as_ref());
    let record = ReleaseRecord::read(store.dir, clock::unix_ms());
    let is_unjudged = requester == RestoreRequester::RepairStep && record.failing.is_none();

    // Compare the files that the CLI rewrites too, because what it has written there may be why it fails.
    let full_scan = Installation::scan_with_rewrites(target, RewrittenFiles::default());
    let replaced = if full_scan.is_ok_and(|installed| manifest.matches_installation(store.dir, &installed)) {
        saved.id.clone()
    } else if let Some(found) = &installation {
        record.id_for_cli_update(found)
    } else {
        UNREADABLE_ID.to_owned()
    };

    if requester == RestoreRequester::Operator {
        tree::remove(&target.with_replaced_store().store)?;
    }

    let has_changed_again = record.failing.is_some_and(|failing| failing != replaced);
    if requester == RestoreRequester::RepairStep && replaced != saved.id && has_changed_again {
        return Ok("the CLI has changed again since its last tick, and gets its own trial; nothing was changed".into());
    }
    if replaced == saved.id {
        return Ok("the installation already matches the last-known-good copy; nothing was changed".into());
    }
    if sample.is_installer_running || (sample.is_unfinished && is_unjudged) {
        return Err(RollbackError::Installing);
    }

    if restore_access(&manifest) {
        sample = InstallationSample::take(target);
    }

    let mut releases = vec![saved.clone()];
    // In an automatic rollback, first save the installation that is being replaced, so that the rollback can be undone.
    // Ignore errors, such as a full disk, because they must not stop the restore.
    let _ = tree::remove(&target.with_replaced_store().store);
    if let Some(installation) = installation {
        releases.push(CliRelease::new(replaced.clone(), installation.version()));
        if requester == RestoreRequester::RepairStep {
            let kept = target.with_replaced_store();
            let _ = store::set_aside(&kept, &installation).or_else(|_| tree::remove(&kept.store));
        }
    }

    let mut warning = install_copy(target, &store, &manifest, &sample)?;
    // Store the fingerprint of the restored files, so that the wrapper need not compare them with the copy.
    if let Ok(restored) = Installation::scan(target)
        && restored.trees.iter().map(|(root, _)| root).eq(manifest.parts.iter().map(|(root, _)| root))
    {
        manifest.fingerprint = restored.fingerprint();
        let _ = manifest.write(store.dir);
    }

    let mut names = None;
    let recorded = ReleaseRecord::update(&store, |record| {
        for release in releases {
            if record.release(&release.id).is_none() {
                record.remember_release(release, Some(&saved.id));
            }
        }
        names = Some(record.display_names(&replaced, &saved.id));
        let earlier = record.rollback.as_ref().filter(|earlier| record.is_same_release(&earlier.replaced, &replaced));
        let attempt = RepairAttempt { failures: 0, helped: earlier.is_some_and(|earlier| earlier.attempt.helped) };
        record.rollback = Some(LastRollback { at_ms: clock::unix_ms(), replaced, attempt });
        record.failing = None;
    });
    if let Err(error) = recorded {
        warning += &format!("; self-update stays on: {error}");
    }

    let (new, old) = names.unwrap_or_default();
    let root = manifest.parts.first().map(|(root, _)| root);
    Ok(format!("{ROLLBACK_OUTPUT} of {:?}: {old} replaces {new}{warning}", root.unwrap_or(&manifest.executable)))
}

/// Gives the persona access to its own directories in and above the installation. Returns whether it lacked any.
fn restore_access(manifest: &CopyManifest) -> bool {
    let mut lacked_access = false;
    for (root, _) in &manifest.parts {
        lacked_access |= access::grant_access_to_parents(root);
        lacked_access |= access::grant_access_to_tree(root);
    }
    lacked_access
}

/// Reinstalls the CLI version that the last `rollback` step replaced. Its saved copy is then deleted, even if
/// reinstalling failed. Returns false if there is no such copy.
pub(super) fn undo_rollback(target: &RollbackTarget) -> Result<bool, RollbackError> {
    let store = LockedStore::lock(&target.store)?;
    let kept = target.with_replaced_store();
    let sample = InstallationSample::take(&kept);
    let installed = match open_saved_copy(&kept) {
        Err(RollbackError::NoCopy(_)) => return Ok(false),
        opened => opened
            .and_then(|(kept, manifest)| install_copy(&kept, &LockedStore::lock(&kept.store)?, &manifest, &sample)),
    };
    tree::remove(&kept.store)?;
    installed?;

    // The update has new files now, and so a new id.
    let update = Installation::scan(target)?;
    ReleaseRecord::update(&store, |record| record.set_rolled_back_update_id(record.id_for_cli_update(&update)))?;
    Ok(true)
}

/// Reads the saved copy's manifest. Also returns `target` with the `PATH` that was in use when the copy was saved.
fn open_saved_copy(target: &RollbackTarget) -> Result<(RollbackTarget, CopyManifest), RollbackError> {
    let manifest = CopyManifest::read(&target.store)?;
    if manifest.cli != target.cli {
        return Err(RollbackError::Reconfigured);
    }
    Ok((RollbackTarget { search_path: manifest.search_path.clone(), ..target.clone() }, manifest))
}

/// Installs the saved copy, unless the installation has changed since the sample `judged` was taken. Returns a warning
/// to append to the receipt, or an empty string.
pub(super) fn install_copy(
    target: &RollbackTarget,
    store: &LockedStore<'_>,
    manifest: &CopyManifest,
    judged: &InstallationSample,
) -> Result<String, RollbackError> {
    let roots: Vec<_> = manifest.parts.iter().map(|(root, _)| root).collect();
    roots.iter().try_for_each(|root| check_affects_only_cli(target, root))?;
    let trees = store.read_verified_trees(manifest)?;

    let staged = roots.iter().zip(&trees).try_for_each(|(root, tree)| stage_copy(root, tree));

    // Remove what a killed npm has moved aside, because it would make npm's next installation fail with ENOTEMPTY.
    let packages = roots.iter().filter(|root| root.iter().any(|name| name == "node_modules"));
    let abandoned: Vec<_> = packages.flat_map(|root| find_moved_aside(root)).collect();

    // Verifying and staging take seconds, in which an installer may have started.
    let swapped = if InstallationSample::take(target) == *judged {
        staged.and_then(|()| roots.iter().try_for_each(|root| swap_in_staged(root)))
    } else {
        Err(RollbackError::Installing)
    };

    let mut needless = if swapped.is_ok() && !judged.is_installer_running { abandoned } else { Vec::new() };
    needless.extend(roots.iter().map(|root| staging_path(root)));
    let leftovers: Vec<_> = needless.iter().filter_map(|path| tree::remove(path).err()).collect();
    swapped?;

    if roots.iter().any(|root| manifest.executable.starts_with(root)) {
        let found = program::find(&target.cli.program, &target.search_path)?.real;
        if found != manifest.executable {
            return Err(RollbackError::Shadowed(found));
        }
    }
    Ok(leftovers.first().map(|error| format!("; cannot remove {error}")).unwrap_or_default())
}

/// The staging path for `root`. It is in the same directory, so that the rename stays on one file system.
fn staging_path(root: &Path) -> PathBuf {
    root.with_file_name(format!(".{}.zeta-bft-restore", root.file_name().unwrap_or_default().display()))
}

/// Copies `tree` to the staging path of `root`, with the installed directory's mode and credentials.
fn stage_copy(root: &Path, tree: &FileTree) -> Result<(), RollbackError> {
    let staged = staging_path(root);
    let parent = root.parent().unwrap_or(root);
    fs::create_dir_all(parent).at(parent)?;
    tree::remove(&staged)?;
    check_free_space(parent, tree::checked_disk_usage([tree])?)?;
    tree.copy_to(&staged)?;

    let is_dir = |path: &Path| path.symlink_metadata().is_ok_and(|meta| meta.is_dir());
    if is_dir(root) && is_dir(&staged) {
        // Keep the installed directory's mode, so that a private directory stays private.
        let mode = std::os::unix::fs::MetadataExt::mode(&root.metadata().at(root)?) | 0o700;
        rustix::fs::chmod(&staged, rustix::fs::Mode::from_raw_mode(mode)).at(&staged)?;
        keep_credentials(root, &staged)?;
    }
    Ok(())
}

/// Carries credentials over from the installed directory, because the saved copy contains no credentials.
fn keep_credentials(installed: &Path, staged: &Path) -> Result<(), RollbackError> {
    // If the installed directory cannot be read, carry on without its credentials. The restore is meant to replace a
    // damaged installation.
    for entry in installed.read_dir().into_iter().flatten().flatten() {
        let from = entry.path();
        let to = staged.join(entry.file_name());
        if tree::is_credential(&from) {
            fs::create_dir_all(staged).at(staged)?;
            FileTree::scan_copy(&from)?.copy_to(&to)?;
            if !to.is_symlink() && to.is_dir() {
                fs::set_permissions(&to, entry.metadata().at(&from)?.permissions()).at(&to)?;
            }
        } else if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !to.is_symlink() {
            keep_credentials(&from, &to)?;
        }
    }
    Ok(())
}

/// Replaces `root` with its staged copy, atomically if the file system can.
fn swap_in_staged(root: &Path) -> Result<(), RollbackError> {
    let staged = staging_path(root);
    match renameat_with(CWD, &staged, CWD, root, RenameFlags::EXCHANGE) {
        // Fall back to removing and renaming if `root` is missing, or if the file system cannot swap two paths
        // atomically (NFS, a lower layer of overlayfs).
        Err(Errno::NOENT | Errno::INVAL | Errno::NOSYS | Errno::XDEV) if staged.symlink_metadata().is_ok() => {
            tree::remove(root)?;
            fs::rename(&staged, root).at(root)?;
        }
        exchanged => exchanged.at(root)?,
    }
    files::sync_parent(root).at(root)
}
