//! Free space, free inodes and read-only mounts.
//!
//! The mounts are those of process 1, because everything is read-only inside the collector's sandbox.

use super::files::format_size;
use crate::document::SourceLines;
use crate::limit;
use futures_util::future::join_all;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;
use zeta_bft_host::disks::{self as host, DiskSpace};

/// The most mounts that are measured. Each takes a thread of its own.
const MAX_MOUNTS: usize = 32;
const MAX_PATHS: usize = 5;
/// File systems that hold no data, or are always full. Measuring `autofs` would mount it.
const SKIPPED_TYPES: [&str; 6] = ["autofs", "nsfs", "squashfs", "ramfs", "rpc_pipefs", "iso9660"];
const SKIPPED_PATHS: [&str; 8] = [
    "/proc/",
    "/sys/",
    "/dev/",
    "/run/credentials/",
    "/run/user/",
    "/run/host/",
    "/run/k3s/containerd/",
    "/nix/store/",
];
/// zeta-bft's own small mounts, which are listed only if something is wrong with them.
pub(crate) const OWN_MOUNTS_PREFIX: &str = "/run/zeta-bft/";
/// The rank of a mount that cannot be measured, and the least rank of a read-only one. Others rank by percent used.
const UNREADABLE_RANK: u64 = 101;
const READ_ONLY_RANK: u64 = 95;

/// A mounted file system, with all the mount points at which it has the same restrictions.
#[derive(Debug)]
pub(crate) struct Mount {
    /// The mount with the shortest path.
    pub(crate) first: host::Mount,
    other_paths: Vec<String>,
}

impl Mount {
    pub(crate) fn paths(&self) -> impl Iterator<Item = &String> {
        [&self.first.path].into_iter().chain(&self.other_paths)
    }
}

/// One line for each mount, with the fullest, the read-only and the unreadable ones first.
pub(crate) async fn read() -> SourceLines {
    let table = || host::Mount::read_node_table().map_err(|error| format!("the mount table: {error}"));
    let mounts = merge_mounts(&limit::read_on_thread("mounts", table).await?);

    let measured = join_all(mounts.iter().take(MAX_MOUNTS).map(measure)).await;
    // Leave out zeta-bft's own mounts, unless they need attention.
    let notable = mounts
        .iter()
        .zip(measured)
        .filter(|(mount, (rank, _))| *rank >= READ_ONLY_RANK || !mount.first.path.starts_with(OWN_MOUNTS_PREFIX));
    let mut measured: Vec<_> = notable.map(|(_, measured)| measured).collect();
    measured.sort_by_key(|(rank, _)| Reverse(*rank));
    let rest = mounts.iter().skip(MAX_MOUNTS).map(|mount| format!("{} was not measured", mount.first.path));
    Ok(measured.into_iter().map(|(_, line)| line).chain(rest).collect())
}

/// The mounts that can hold the node's data. Those of one file system with the same restrictions are merged.
pub(crate) fn merge_mounts(table: &[host::Mount]) -> Vec<Mount> {
    let mut mounts: Vec<_> = table.iter().rev().filter(|mount| can_hold_node_data(mount)).cloned().collect();
    mounts.sort_by_key(|mount| mount.path.len());

    // Of several mounts at one path, keep the last in the table, which covers the others.
    let mut paths = BTreeSet::new();
    mounts.retain(|mount| paths.insert(mount.path.clone()));

    let mut merged: Vec<Mount> = Vec::new();
    for mount in mounts {
        let key = |mount: &host::Mount| (mount.file_system, mount.is_read_only, mount.is_noexec);
        match merged.iter_mut().find(|known| key(&known.first) == key(&mount)) {
            Some(known) => known.other_paths.push(mount.path),
            None => merged.push(Mount { first: mount, other_paths: Vec::new() }),
        }
    }
    merged
}

/// Whether a mount can hold the node's data. Mounts of containers and of the kernel's own file systems cannot.
fn can_hold_node_data(mount: &host::Mount) -> bool {
    let directory = format!("{}/", mount.path);
    let belongs_to_container = match mount.fs_type.as_str() {
        "tmpfs" => directory.contains("/kubelet/pods/"),
        "overlay" => directory.ends_with("/rootfs/") || directory.ends_with("/merged/"),
        _ => false,
    };
    let is_skipped = SKIPPED_PATHS.iter().any(|start| directory.starts_with(start)) && mount.path != "/dev/shm";
    !belongs_to_container && !is_skipped && !SKIPPED_TYPES.contains(&mount.fs_type.as_str())
}

/// Measures a mount. Returns its rank, which is higher the more it needs attention, and its line for the document.
async fn measure(mount: &Mount) -> (u64, String) {
    let path = mount.first.path.clone();
    let usage = limit::read_on_thread(&mount.first.path, move || {
        let usage = DiskSpace::measure(Path::new(&format!("/proc/1/root{path}")))
            .or_else(|_| DiskSpace::measure(Path::new(&path)));
        usage.map_err(|error| error.to_string())
    });

    let read_only = if mount.first.is_read_only { ", read-only" } else { "" };
    let noexec = if mount.first.is_noexec { ", noexec" } else { "" };
    let paths: Vec<_> = mount.paths().take(MAX_PATHS).cloned().collect();
    let name = format!("{} ({}{read_only}{noexec})", paths.join(", "), mount.first.fs_type);
    let usage = match usage.await {
        Ok(usage) => usage,
        Err(why) => return (UNREADABLE_RANK, format!("{name} cannot be measured: {why}")),
    };

    let space = usage.bytes.percent_used();
    let inodes = usage.inodes.percent_used();
    let free = format_size(usage.bytes.free);
    let rank = space.max(inodes).max(if mount.first.is_read_only { READ_ONLY_RANK } else { 0 });
    (rank, format!("{name}: {space}% of space used, {free} free, {inodes}% of inodes used"))
}
