//! When the subject's files and the system's packages last changed.

use super::files;
use crate::compile_regex;
use crate::log::{ParsedLog, input};
use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_untrusted::mask::KnownSecrets;

const MAX_FILES: usize = 5;
const MAX_KEYS: usize = 3;
const MAX_PATHS_IN_ERRORS: usize = 4;
const MAX_PACKAGES: usize = 4;
const ERRORS_SEARCHED: usize = 20;
/// Private directories, and those that look different inside the collector's sandbox.
const SKIPPED_DIRECTORIES: [&str; 7] =
    ["/home", "/root", "/proc", "/dev", "/var/lib/zeta", "/var/lib/zeta-bft", "/etc/zeta-bft"];

/// The paths that the newest errors name.
pub(crate) fn paths_in_errors(log: &ParsedLog, secrets: &KnownSecrets) -> Vec<PathBuf> {
    let path = compile_regex(r#"[\s"'=(](/(?:etc|var|run|opt|srv|usr|mnt|data|tmp)(?:/\.?[\w@+-]+(?:\.[\w@+-]+)*)+)"#);
    let mut paths = Vec::new();
    for error in log.errors_during_fault().take(ERRORS_SEARCHED) {
        for found in path.captures_iter(&secrets.mask(error)) {
            let named = PathBuf::from(&found[1]);
            if !paths.contains(&named) && !SKIPPED_DIRECTORIES.iter().any(|skipped| named.starts_with(skipped)) {
                paths.push(named);
            }
        }
    }
    paths.truncate(MAX_PATHS_IN_ERRORS);
    paths
}

/// A persona's program as the default `PATH` finds it, its home, and the CLI's directory there, such as `~/.codex`.
pub(crate) fn persona_files(program: &str, uid: u32) -> Vec<PathBuf> {
    let Some(login) = PasswdEntry::for_uid(uid) else { return Vec::new() };
    let search_path = login.search_path();
    let found = std::env::split_paths(&search_path).map(|directory| directory.join(program)).find(|path| path.exists());

    let state = login.home.join(format!(".{}", files::file_name(Path::new(program))));
    found.into_iter().chain([state, login.home]).collect()
}

/// Lists what may have changed lately, one line each: the newest of the subject's files (`inputs`), the paths that its
/// errors have `named`, k3s's newest keys, the NixOS generation and the last changes of Debian packages.
pub(crate) fn describe_changes(
    root: &Path,
    mut inputs: Vec<PathBuf>,
    named: &[PathBuf],
    k3s_data: Option<&Path>,
) -> Vec<String> {
    inputs.retain(|path| path.symlink_metadata().is_ok() && !named.contains(path));
    inputs.sort_by_cached_key(|path| (Reverse(files::changed_at(path)), path.clone()));
    inputs.dedup();

    let mut lines: Vec<_> = inputs.iter().take(MAX_FILES).map(|path| files::describe(path)).collect();
    for path in named {
        let parent = match path.parent() {
            Some(parent) if !path.exists() => format!(" in {}", files::describe(parent)),
            _ => String::new(),
        };
        lines.push(format!("named in an error: {}{}", files::describe(path), parent));
    }

    if let Some(k3s_data) = k3s_data {
        lines.extend(describe_newest_keys(k3s_data));
    }

    let system = root.join("nix/var/nix/profiles/system");
    if system.exists() {
        lines.push(format!("NixOS generation: {}", files::describe(&system)));
    }

    let dpkg = input::read_tail(&root.join("var/log/dpkg.log")).unwrap_or_default();
    let is_change = |line: &&str| matches!(line.split(' ').nth(2), Some("install" | "upgrade" | "remove"));
    let dpkg = String::from_utf8_lossy(&dpkg);
    lines.extend(dpkg.lines().rev().filter(is_change).take(MAX_PACKAGES).map(|line| format!("dpkg: {line}")));
    lines
}

/// Describes the k3s keys and certificates that changed last. They are listed because Go's TLS errors name no file.
fn describe_newest_keys(k3s_data: &Path) -> Vec<String> {
    let mut keys = ["server/tls", "server/tls/etcd", "agent"].map(|name| files::list(k3s_data.join(name))).concat();
    keys.retain(|path| zeta_bft_host::files::is_key_or_certificate(path));
    keys.sort_by_cached_key(|path| Reverse(files::changed_at(path)));
    keys.iter().take(MAX_KEYS).map(|path| files::describe(path)).collect()
}
