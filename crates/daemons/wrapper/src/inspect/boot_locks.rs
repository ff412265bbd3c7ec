//! Removes the lock files that a power cut has left in the persona's git directory, once in each boot.
//!
//! Checkouts are shared and clocks step, so this happens only on a local disk, and while no `git` runs at all.

use super::stale_lock::{MIN_AGE, find_stale_lock_at};
use crate::{WrapperConfig, counts_file};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zeta_bft_core::protocol::policy::Mode;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::disks::{Mount, is_remote_type};
use zeta_bft_host::{clock, files};

/// Deep enough for a branch with several slashes in its name.
const MAX_DEPTH: u32 = 8;

/// Removes the stale locks, unless this is done for this boot, or the node only observes.
pub(crate) async fn remove_once(wrapper: Arc<WrapperConfig>) {
    let searching = Arc::clone(&wrapper);
    let found = tokio::task::spawn_blocking(move || find_locks_once(&searching)).await;
    let Some((git_dir, locks)) = found.ok().flatten().filter(|(_, locks)| !locks.is_empty()) else { return };
    if wrapper.current_mode().await != Some(Mode::Act) {
        return;
    }

    // After a quick reboot, a lock of the last boot is not yet old enough.
    let min_age = MIN_AGE.min(wrapper.settings.tick_interval);
    tokio::time::sleep((Timestamp::ZERO + min_age).saturating_since(clock::now())).await;

    let remove = move || {
        for lock in locks.iter().filter_map(|path| find_stale_lock_at(path, &git_dir, min_age)) {
            if is_any_git_running() {
                return;
            }
            match fs::remove_file(&lock.path) {
                Ok(()) => tracing::warn!(persona = %wrapper.persona, "removed the {lock}"),
                Err(error) => tracing::warn!(persona = %wrapper.persona, %error, "cannot remove the {lock}"),
            }
        }
    };
    let _ = tokio::task::spawn_blocking(remove).await;
}

/// The git directory and its locks. `None` if it is not on a local disk, or was searched before in this boot.
fn find_locks_once(wrapper: &WrapperConfig) -> Option<(PathBuf, Vec<PathBuf>)> {
    let git_dir = find_git_dir(&wrapper.settings.working_dir.clone().or_else(|| std::env::current_dir().ok())?)?;
    if is_remote_type(&Mount::holding(&git_dir)?.fs_type) {
        return None;
    }

    let marker = counts_file::path(&wrapper.paths, &wrapper.persona).with_extension("boot.json");
    let boot = clock::boot_id().ok()?.0;
    if counts_file::read_or_default::<[u8; 16]>(&marker) == boot {
        return None;
    }
    counts_file::write(&marker, &boot).ok()?;

    let locks = list_locks(&git_dir, MAX_DEPTH);
    Some((git_dir, locks))
}

/// The git directory of the checkout at `working_dir`. In a linked worktree, `.git` is a file that names it.
fn find_git_dir(working_dir: &Path) -> Option<PathBuf> {
    let found = working_dir.ancestors().map(|dir| dir.join(".git")).find(|path| path.exists())?;
    if found.is_dir() {
        return Some(found);
    }
    let link = files::read_text(&found, files::SMALL_FILE).ok()?;
    Some(found.with_file_name(link.strip_prefix("gitdir: ")?.trim_end()))
}

fn list_locks(dir: &Path, depth: u32) -> Vec<PathBuf> {
    let mut locks = Vec::new();
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        // The objects are many, and their locks stop no commit.
        if kind.is_dir() && depth > 0 && entry.file_name() != "objects" {
            locks.extend(list_locks(&entry.path(), depth - 1));
        } else if kind.is_file() && entry.path().extension().is_some_and(|extension| extension == "lock") {
            locks.push(entry.path());
        }
    }
    locks
}

/// Any user may read a process's name.
fn is_any_git_running() -> bool {
    let Ok(processes) = fs::read_dir("/proc") else { return true };
    let mut names = processes.flatten().filter_map(|process| fs::read_to_string(process.path().join("comm")).ok());
    names.any(|name| name == "git\n" || name.starts_with("git-"))
}
