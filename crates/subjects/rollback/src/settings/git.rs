//! Asks git about a settings file.

use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};

/// The exit status of `git ls-files --error-unmatch` for a file that git does not track.
const UNTRACKED: i32 = 1;

/// Whether git tracks the file. A file in a checkout counts as tracked unless git says that it is not.
pub(super) fn is_tracked(path: &Path) -> bool {
    match run_git(&["ls-files", "--error-unmatch"], path) {
        Some(Ok(output)) => output.status.code() != Some(UNTRACKED),
        Some(Err(_)) => true,
        None => false,
    }
}

/// Whether the file equals its version in HEAD, or is missing from both. This is false for a symbolic link, because git
/// knows nothing about its target.
pub(super) fn matches_head(path: &Path) -> bool {
    if path.is_symlink() {
        return false;
    }

    let status = ["--no-optional-locks", "status", "--porcelain", "--ignored", "--untracked-files=all"];
    let Some(Ok(output)) = run_git(&status, path) else { return false };
    output.status.success() && output.stdout.is_empty()
}

/// Asks git about a file. `None` if it is not in a checkout.
fn run_git(arguments: &[&str], path: &Path) -> Option<io::Result<Output>> {
    // The file may be missing, and any directory above it may be a symbolic link.
    let resolve = |known: &Path| Some(known.canonicalize().ok()?.join(path.strip_prefix(known).ok()?));
    let real = path.ancestors().skip(1).find_map(resolve)?;

    let is_checkout = |dir: &&Path| dir.join(".git").is_file() || dir.join(".git/index").exists();
    let checkout = real.ancestors().find(is_checkout)?;

    let mut git = Command::new("git");
    git.args(["--literal-pathspecs", "-c", "core.fsmonitor=false"]).args(arguments).arg("--").arg(&real);
    Some(git.current_dir(checkout).stdin(Stdio::null()).output())
}
