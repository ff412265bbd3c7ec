//! Decides who may restore a damaged file.

use super::diagnosis::Diagnosis;
use super::state::{Caution, Remedy, Tracked};
use rustix::fs::{Access, access};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use zeta_bft_harness::settings_files::SettingsFile;

/// The exit status of `git ls-files --error-unmatch` for a file that git does not track.
const UNTRACKED: i32 = 1;

pub(super) fn of(file: &SettingsFile, tracked: &Tracked, diagnosis: &Diagnosis) -> (Remedy, Option<Caution>) {
    let drops_rule = !file.is_state && diagnosis.may_drop_denial;
    if drops_rule || diagnosis.repaired.is_none() || !is_replaceable(&file.path) {
        return (Remedy::Edit, None);
    }

    let may_be_deliberate = !file.is_state && tracked.was_edited_outside;
    if diagnosis.may_loosen {
        (Remedy::Approval, Some(Caution::MayLoosen))
    } else if file.is_shared || is_tracked_by_git(&file.path) {
        (Remedy::Approval, Some(Caution::Shared))
    } else if may_be_deliberate || tracked.was_put_back || file.path.is_symlink() {
        (Remedy::Approval, None)
    } else {
        (Remedy::Votes, None)
    }
}

/// Whether this user owns the file, if it exists, and can write to its directory.
fn is_replaceable(path: &Path) -> bool {
    let is_writable = |dir: &Path| access(dir, Access::WRITE_OK).is_ok();
    let Ok(real) = path.canonicalize() else {
        return !path.is_symlink() && path.ancestors().find(|dir| dir.exists()).is_some_and(is_writable);
    };

    let is_own = real.metadata().is_ok_and(|meta| meta.uid() == rustix::process::geteuid().as_raw());
    is_own && real.parent().is_some_and(is_writable)
}

/// A file in a checkout counts as tracked unless git says that it is not.
fn is_tracked_by_git(path: &Path) -> bool {
    git(&["ls-files", "--error-unmatch"], path)
        .is_some_and(|ran| !ran.is_ok_and(|it| it.status.code() == Some(UNTRACKED)))
}

/// Whether a missing file is part of the commit that was checked out before the current one, and not of that.
pub(super) fn is_only_in_other_commit(path: &Path) -> bool {
    let is_known = || git(&["ls-tree", "HEAD@{1}"], path)?.ok().filter(|it| !it.stdout.is_empty());
    !is_tracked_by_git(path) && is_known().is_some()
}

/// Asks git about a file. `None` if it is not in a checkout.
fn git(arguments: &[&str], path: &Path) -> Option<io::Result<Output>> {
    // The file may be missing, and any directory above it may be a symbolic link.
    let resolve = |known: &Path| Some(known.canonicalize().ok()?.join(path.strip_prefix(known).ok()?));
    let real = path.ancestors().skip(1).find_map(resolve)?;

    let is_checkout = |dir: &&Path| dir.join(".git").is_file() || dir.join(".git/index").exists();
    let checkout = real.ancestors().find(is_checkout)?;

    let mut git = Command::new("git");
    git.args(["--literal-pathspecs", "-c", "core.fsmonitor=false"]).args(arguments).arg("--").arg(&real);
    Some(git.current_dir(checkout).stdin(Stdio::null()).output())
}
