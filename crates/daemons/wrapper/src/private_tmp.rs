//! Handles a wrapper that has started while the node's `/tmp` or `/var/tmp` was full or read-only.
//!
//! systemd then mounts an empty, read-only directory in place of the private one, until the unit starts again. The
//! wrapper cannot see the real directory, so it asks the warden whether that has free space.

use procfs_core::process::MountInfo;
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_harness::node_brief;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::problems::Severity;

/// systemd's `RUN_SYSTEMD_EMPTY`.
const EMPTY_STAND_IN: &str = "/run/systemd/empty";
/// No CLI works without this directory.
pub(crate) const TMP: &str = "/tmp";
const VAR_TMP: &str = "/var/tmp";
const NODE_MOUNTS: &str = "/proc/1/mountinfo";
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Whether systemd has mounted its empty stand-in at `directory`. A directory that the operator's own sandbox makes
/// read-only does not count as missing.
pub(crate) fn is_missing(directory: &str) -> bool {
    let identity = |path: &str| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    identity(EMPTY_STAND_IN).is_some_and(|stand_in| identity(directory) == Some(stand_in))
}

/// Asks the warden for the mount points of the full file systems that may hold the node's `directory`. Returns `None`
/// if the warden cannot tell yet.
pub(crate) async fn ask_for_full_mounts(paths: &Paths, directory: &str) -> Option<BTreeSet<String>> {
    let problems = node_brief::fetch_overview(paths, POLL_INTERVAL).await?.problems;
    if problems.iter().any(|problem| problem.cause == Cause::Starting && problem.subject.is_none()) {
        return None;
    }

    let full =
        problems.into_iter().filter(|problem| problem.cause == Cause::Disk && problem.severity == Severity::Error);
    Some(full.filter_map(|problem| problem.key).filter(|mount| Path::new(directory).starts_with(mount)).collect())
}

/// Waits until a restart would bring a missing directory back and no tick is running, and returns that directory. It
/// never returns if no directory is missing.
pub(crate) async fn wait_for_free_space(paths: &Paths, is_ticking: impl Fn() -> bool) -> &'static str {
    let Some(directory) = [TMP, VAR_TMP].into_iter().find(|directory| is_missing(directory)) else {
        return std::future::pending().await;
    };
    tracing::warn!("systemd could not create a private {directory}; this wrapper restarts once there is room");

    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let has_free_space = ask_for_full_mounts(paths, directory).await.is_some_and(|full| full.is_empty());
        if !has_free_space || is_ticking() {
            continue;
        }

        let mount_table = std::fs::read_to_string(NODE_MOUNTS).unwrap_or_default();
        if !is_read_only(&mount_table, directory) {
            return directory;
        }
    }
}

/// Whether the deepest mount that holds `directory` is read-only, according to a `mountinfo` table.
fn is_read_only(mount_table: &str, directory: &str) -> bool {
    let mounts = mount_table.lines().filter_map(|line| MountInfo::from_line(line).ok());
    let enclosing = mounts.filter(|mount| Path::new(directory).starts_with(&mount.mount_point));
    let Some(mount) = enclosing.max_by_key(|mount| mount.mount_point.as_os_str().len()) else { return false };

    mount.mount_options.contains_key("ro")
        || ["ro", "emergency_ro"].iter().any(|option| mount.super_options.contains_key(*option))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deepest_mount_says_whether_a_directory_is_read_only() {
        let constructed = "1 0 8:1 / / rw - ext4 /dev/a ro\n2 1 0:2 / /tmp rw - tmpfs tmpfs rw\n";
        assert_eq!([TMP, VAR_TMP].map(|directory| is_read_only(constructed, directory)), [false, true]);
    }
}
