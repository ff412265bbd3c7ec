//! Gives the persona's user access to its own directories again, as after a `chmod 000`.
//!
//! Only the owner's bits are added, and no link is followed. A failure is left for the next file operation to report.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

const SEARCH: u32 = 0o100;
const ALL: u32 = 0o700;

/// Opens the directories that lead to `root`, so that it can be replaced. Returns whether a mode has changed.
pub(crate) fn open_parents(root: &Path) -> bool {
    let parents: Vec<_> = root.ancestors().skip(1).collect();
    let mut has_changed = false;
    for dir in parents.into_iter().rev() {
        has_changed |= open(dir, if Some(dir) == root.parent() { ALL } else { SEARCH });
    }
    has_changed
}

/// Opens `root` and every directory below it. Returns whether a mode has changed.
pub(crate) fn open_tree(root: &Path) -> bool {
    let mut pending = Vec::from_iter((!root.is_symlink()).then(|| root.to_owned()));
    let mut has_changed = false;
    while let Some(dir) = pending.pop() {
        has_changed |= open(&dir, ALL);
        let entries = dir.read_dir().into_iter().flatten().flatten();
        pending.extend(entries.filter(|it| it.file_type().is_ok_and(|kind| kind.is_dir())).map(|it| it.path()));
    }
    has_changed
}

/// Gives the owner all rights to a directory that lacks one of the `needed`. Returns whether it did.
fn open(dir: &Path, needed: u32) -> bool {
    let Ok(meta) = dir.symlink_metadata() else { return false };
    let is_own = meta.is_dir() && meta.uid() == rustix::process::geteuid().as_raw();
    is_own
        && meta.mode() & needed != needed
        && fs::set_permissions(dir, fs::Permissions::from_mode(meta.mode() | ALL)).is_ok()
}
