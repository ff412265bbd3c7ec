//! Finds the interpreter that a CLI's `#!` line names, if it is the persona's own.

use super::program::{self, ResolvedPath};
use crate::target::RollbackTarget;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use zeta_bft_harness::script_interpreter;
use zeta_bft_host::files;

/// The kernel reads no more of a `#!` line (execve(2)).
const LINE_MAX: u64 = 256;
/// Programs that a version manager's shims link to. They start the user's other tools too.
const VERSION_MANAGERS: [&str; 2] = ["mise", "volta-shim"];

/// The interpreter's file, and then the links to it. Empty unless it is in the persona's home, and no other persona of
/// the same user runs on it.
pub(super) fn own_paths(target: &RollbackTarget, executable: &Path) -> Vec<PathBuf> {
    let Some(home) = target.home.as_ref().and_then(|home| home.canonicalize().ok()) else { return Vec::new() };
    let Some(interpreter) = find_interpreter(target, executable) else { return Vec::new() };

    let is_in_home = |path: &PathBuf| path.starts_with(&home);
    let is_home_root_dir = home.parent().is_none();
    if is_home_root_dir || !is_in_home(&interpreter.real) {
        return Vec::new();
    }

    let peers = target.peer_clis.iter().filter(|(persona, _)| !target.personas_of_other_users.contains(persona));
    let peers = peers.filter_map(|(_, cli)| program::find(&cli.program, &target.search_path).ok());
    let is_shared =
        peers.filter_map(|cli| find_interpreter(target, &cli.real)).any(|theirs| theirs.real == interpreter.real);
    if is_shared || VERSION_MANAGERS.iter().any(|name| interpreter.real.ends_with(name)) {
        return Vec::new();
    }

    [interpreter.real].into_iter().chain(interpreter.links.into_iter().rev().filter(is_in_home)).collect()
}

/// Resolves the program that the `#!` line of `script` names.
fn find_interpreter(target: &RollbackTarget, script: &Path) -> Option<ResolvedPath> {
    let mut start = Vec::new();
    files::open_no_follow(script).ok()?.take(LINE_MAX).read_to_end(&mut start).ok()?;

    let start = String::from_utf8_lossy(&start);
    let interpreter = script_interpreter(&start)?;
    program::find(Path::new(interpreter), &target.search_path).ok()
}
