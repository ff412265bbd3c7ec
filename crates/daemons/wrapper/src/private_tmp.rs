//! Handles a wrapper that has started while the node's `/tmp` or `/var/tmp` was full or read-only.
//!
//! systemd then mounts an empty, read-only directory in place of the private one, until the unit starts again. The
//! wrapper cannot see the real directory, so it asks the warden whether that has free space.

use procfs_core::process::MountInfo;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use zeta_bft_causes::Cause;
use zeta_bft_harness::node_brief;
use zeta_bft_host::paths::Paths;
use zeta_bft_status::problems::{Problem, Severity};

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

/// The mount point of the node's `directory`, unless that is read-only. If `directory` is missing here, this is the
/// file system that was full.
pub(crate) fn writable_mount_on_node(directory: &str) -> Option<String> {
    let mount = node_mount(directory).filter(|mount| !is_read_only(mount))?;
    Some(mount.mount_point.display().to_string())
}

/// Asks the warden whether the node's `directory` has free space. False if the warden cannot tell yet.
async fn has_free_space(paths: &Paths, directory: &str) -> bool {
    let Some(overview) = node_brief::fetch_overview(paths, POLL_INTERVAL).await else { return false };

    let is_starting = |problem: &Problem| problem.cause == Cause::Starting && problem.subject.is_none();
    let is_full = |problem: &Problem| {
        let holds_directory = problem.key.as_ref().is_some_and(|mount| Path::new(directory).starts_with(mount));
        problem.cause == Cause::Disk && problem.severity == Severity::Error && holds_directory
    };
    !overview.problems.iter().any(|problem| is_starting(problem) || is_full(problem))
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
        if !has_free_space(paths, directory).await || is_ticking() {
            continue;
        }

        if node_mount(directory).is_none_or(|mount| !is_read_only(&mount)) {
            return directory;
        }
    }
}

fn node_mount(directory: &str) -> Option<MountInfo> {
    deepest_mount(&std::fs::read_to_string(NODE_MOUNTS).ok()?, directory)
}

/// The deepest mount that holds `directory`, according to a `mountinfo` table.
fn deepest_mount(mount_table: &str, directory: &str) -> Option<MountInfo> {
    let mounts = mount_table.lines().filter_map(|line| MountInfo::from_line(line).ok());
    let enclosing = mounts.filter(|mount| Path::new(directory).starts_with(&mount.mount_point));
    enclosing.max_by_key(|mount| mount.mount_point.as_os_str().len())
}

fn is_read_only(mount: &MountInfo) -> bool {
    mount.mount_options.contains_key("ro")
        || ["ro", "emergency_ro"].iter().any(|option| mount.super_options.contains_key(*option))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deepest_mount_says_whether_a_directory_is_read_only() {
        let constructed = "1 0 8:1 / / rw - ext4 /dev/a ro\n2 1 0:2 / /tmp rw - tmpfs tmpfs rw\n";
        assert_eq!(
            [TMP, VAR_TMP].map(|directory| is_read_only(&deepest_mount(constructed, directory).unwrap())),
            [false, true]
        );
    }
}
