//! Notices that the sandbox still has a disk on k3s's data directory which the host has unmounted.
//!
//! systemd hides k3s's secrets with mounts below that directory, and an unmount does not reach a mount that has others
//! below it. Only a new start of the collector gives it the host's mounts again.

use procfs_core::process::MountInfo;
use std::path::{Path, PathBuf};

pub(super) struct StaleMountWatch {
    data_dir: PathBuf,
    /// Whether the sandbox has ever had the same disk as the host. If not, a restart would not help either.
    has_matched_host: bool,
}

impl StaleMountWatch {
    pub(super) const fn new(data_dir: PathBuf) -> Self {
        Self { data_dir, has_matched_host: false }
    }

    /// Whether the collector and the host no longer have the same disk on the data directory.
    pub(super) fn has_become_stale(&mut self) -> bool {
        let table = |process| std::fs::read(format!("/proc/{process}/mountinfo")).unwrap_or_default();
        self.has_diverged_from_host(&String::from_utf8_lossy(&table("self")), &String::from_utf8_lossy(&table("1")))
    }

    /// Compares the collector's mount table with the host's. Returns true if they once had the same disk on the data
    /// directory, and no longer do.
    fn has_diverged_from_host(&mut self, collector_mounts: &str, host_mounts: &str) -> bool {
        let path = self.data_dir.canonicalize().unwrap_or_else(|_| self.data_dir.clone());
        let Some(collector_device) = device_holding(collector_mounts, &path) else { return false };
        let Some(host_device) = device_holding(host_mounts, &path) else { return false };

        self.has_matched_host |= collector_device == host_device;
        self.has_matched_host && collector_device != host_device
    }
}

/// The device of the innermost mount that holds `path`.
fn device_holding(mountinfo: &str, path: &Path) -> Option<String> {
    let mounts = mountinfo.lines().filter_map(|line| MountInfo::from_line(line).ok());
    let holding = mounts.filter(|mount| path.starts_with(&mount.mount_point));
    Some(holding.max_by_key(|mount| mount.mount_point.as_os_str().len())?.majmin)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines are constructed.
    #[test]
    fn only_a_disk_that_the_host_once_had_there_is_stale() {
        let root = "21 1 8:1 / / rw - ext4 /dev/sda1 rw\n";
        let with_disk = format!("{root}22 21 8:16 / /nowhere/k3s rw - ext4 /dev/sdb rw\n");
        let with_bind = format!("{root}23 21 8:1 /nowhere/k3s /nowhere/k3s ro - ext4 /dev/sda1 rw\n");
        let mut stale = StaleMountWatch::new("/nowhere/k3s".into());

        assert!(!stale.has_diverged_from_host(&with_disk, root), "it has differed from the start");
        assert!(!stale.has_diverged_from_host(&with_disk, &with_disk));
        assert!(!stale.has_diverged_from_host(&with_bind, root), "the sandbox's own mount is of the same disk");
        assert!(!stale.has_diverged_from_host(&with_disk, ""), "the host's mounts are unknown");
        assert!(stale.has_diverged_from_host(&with_disk, root));
    }
}
