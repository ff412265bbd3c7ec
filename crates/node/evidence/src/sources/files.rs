//! Reads and describes files for the other sources.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::dates::rfc3339_s;
pub(crate) use zeta_bft_host::files::read_trimmed;
use zeta_bft_host::users::PasswdEntry;
use zeta_bft_settings::duration::human_duration;

/// The entries of a directory, sorted. Empty if it cannot be read.
pub(super) fn list(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

pub(super) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// When the file's content, owner or mode last changed, in Unix seconds. Unlike the modification time, it is also set
/// by package managers and in the Nix store.
pub(super) fn changed_at(path: &Path) -> Option<u64> {
    u64::try_from(path.metadata().ok()?.ctime()).ok()
}

/// A file's metadata, without any of its content.
pub(super) fn describe(path: &Path) -> String {
    let target = path.read_link().map(|target| format!(" -> {}", target.display())).unwrap_or_default();
    let facts = match path.metadata() {
        Ok(file) => {
            let kind = if file.is_dir() { "directory".to_owned() } else { format_size(file.len()) };
            let changed = time_with_age(u64::try_from(file.ctime()).unwrap_or(0));
            let owner = match PasswdEntry::for_uid(file.uid()) {
                Some(user) => user.name.display().to_string(),
                None => file.uid().to_string(),
            };
            format!("{kind}, mode {:o}, owner {owner}, changed {changed}", file.mode() & 0o7777)
        }
        Err(error) => error.to_string(),
    };
    format!("{}{target} ({facts})", path.display())
}

fn time_with_age(unix_seconds: u64) -> String {
    match clock::since_unix_epoch().as_secs().checked_sub(unix_seconds) {
        Some(age) => format!("{}, {} ago", rfc3339_s(unix_seconds), human_duration(Duration::from_secs(age))),
        None => format!("{}, in the future", rfc3339_s(unix_seconds)),
    }
}

/// A size in the largest unit that leaves two digits.
pub(super) fn format_size(bytes: u64) -> String {
    let unit = [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> shift >= 10);
    let (shift, name) = unit.unwrap_or((0, "bytes"));
    format!("{} {name}", bytes >> shift)
}
