//! Asks git about a settings file.

use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// The exit status of `git ls-files --error-unmatch` for a file that git does not track.
const UNTRACKED: i32 = 1;

/// A file in a checkout counts as tracked unless git says that it is not.
pub(super) fn is_tracked(path: &Path) -> bool {
    git(&["ls-files", "--error-unmatch"], path)
        .is_some_and(|ran| !ran.is_ok_and(|it| it.status.code() == Some(UNTRACKED)))
}

/// Whether the file is as HEAD has it, or is missing from both. git knows nothing about the target of a link.
pub(super) fn is_as_head(path: &Path) -> bool {
    let status = ["--no-optional-locks", "status", "--porcelain", "--ignored", "--untracked-files=all"];
    !path.is_symlink() && matches!(git(&status, path), Some(Ok(ran)) if ran.status.success() && ran.stdout.is_empty())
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
