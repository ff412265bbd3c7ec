//! Lists the node's local file systems, and measures those that this process can reach from its sandbox.

use crate::limit;
use crate::sources::disks::{self, Mount, OWN_MOUNTS_PREFIX};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_host::disks::{self as host, DiskSpace, FileSystemId};

/// A local mount that hangs blocks one thread. With this many blocked, enough of an agent's `TasksMax=` is still free.
const MAX_STUCK_THREADS: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalDisk {
    pub device: FileSystemId,
    /// Its shortest mount point.
    pub path: String,
    pub other_paths: Vec<String>,
    /// Those from which `du` reaches all of it.
    pub mount_points: Vec<PathBuf>,
    /// The same for file systems that share their free space, as the datasets of a ZFS pool do.
    pub pool: String,
    /// `None` if it is out of reach, or does not answer.
    pub space: Option<DiskSpace>,
    /// Whether none of the node's mounts of it takes writes.
    pub is_read_only: bool,
}

/// Lists the local file systems whose mount point `is_wanted`, with their free space.
///
/// `reported` has other processes' measurements of directories, which are used for the disks that are out of reach.
/// A file system that is read-only as a whole cannot fill, so it is left out unless it `was_writable`.
pub async fn measure_local_disks(
    is_wanted: impl Fn(&str) -> bool,
    was_writable: impl Fn(&LocalDisk) -> bool,
    reported: &BTreeMap<PathBuf, DiskSpace>,
) -> Result<Vec<LocalDisk>, String> {
    let sandbox_table = host::Mount::read_table("self").map_err(|error| format!("the mount table: {error}"))?;
    let init_table = host::Mount::read_table("1");
    let node_table = init_table.as_ref().unwrap_or(&sandbox_table);
    let node_mounts = disks::merge_mounts(node_table);
    let sandbox_mounts = disks::merge_mounts(&sandbox_table);

    let mut wanted = local_file_systems(&node_mounts, init_table.is_err(), was_writable);
    wanted.retain(|_, disk| is_wanted(&disk.path));

    let mut found = Vec::new();
    for (device, disk) in wanted {
        let paths = reachable_paths(&sandbox_mounts, device);
        let measure =
            move || Ok(paths.iter().find_map(|path| Some((DiskSpace::measure(path).ok()?, host::is_shut_down(path)))));
        let can_try = limit::stuck_thread_count() < MAX_STUCK_THREADS;
        let measured =
            if can_try { limit::read_on_thread(&device.to_string(), measure).await.ok().flatten() } else { None };
        let (measured_space, is_shut_down) = measured.unzip();

        let reported_space = || {
            let (_, space) =
                reported.iter().find(|(directory, _)| containing_device(&node_mounts, directory) == Some(device))?;
            Some(*space)
        };
        let is_read_only = disk.is_read_only || is_shut_down == Some(true);
        let mount_points = host::distinct_mount_points(node_table, device);
        found.push(LocalDisk { mount_points, space: measured_space.or_else(reported_space), is_read_only, ..disk });
    }
    Ok(found)
}

fn is_remote(mount: &Mount) -> bool {
    host::is_remote_type(&mount.first.fs_type)
}

/// The local file systems that are writable or once were, by device. `is_sandbox_view` says that `mounts` are those of
/// the sandbox, in which every mount looks read-only.
fn local_file_systems(
    mounts: &[Mount],
    is_sandbox_view: bool,
    was_writable: impl Fn(&LocalDisk) -> bool,
) -> BTreeMap<FileSystemId, LocalDisk> {
    // An overlay shows the space of another file system, which is listed itself unless the overlay is the root.
    let is_overlay_of_other = |mount: &Mount| mount.first.fs_type == "overlay" && mount.first.path != "/";
    let is_local = |mount: &&Mount| {
        !is_remote(mount) && !is_overlay_of_other(mount) && !mount.first.path.starts_with(OWN_MOUNTS_PREFIX)
    };

    let mut disks = BTreeMap::new();
    for mount in mounts.iter().filter(is_local) {
        let host::Mount { file_system: device, path, .. } = &mount.first;
        let pool = match mount.first.source.split('/').next() {
            Some(zfs_pool) if mount.first.fs_type == "zfs" => zfs_pool.to_owned(),
            _ => device.to_string(),
        };
        let new = LocalDisk { device: *device, path: path.clone(), pool, is_read_only: true, ..LocalDisk::default() };

        let disk = disks.entry(*device).or_insert(new);
        disk.other_paths.extend(mount.paths().filter(|path| **path != disk.path).cloned());
        // The disk counts as read-only only if each of its mounts is.
        disk.is_read_only &= if is_sandbox_view { !mount.first.is_writable } else { mount.first.is_read_only };
    }

    let is_writable =
        |device: FileSystemId| mounts.iter().any(|mount| mount.first.file_system == device && mount.first.is_writable);
    disks.retain(|device, disk| is_writable(*device) || was_writable(disk));
    disks
}

/// The mount points of `device` whose lookup crosses no remote mount. A mount point that the sandbox covers with
/// another device is not among them.
fn reachable_paths(mounts: &[Mount], device: FileSystemId) -> Vec<PathBuf> {
    let remote = || mounts.iter().filter(|mount| is_remote(mount) && mount.first.path != "/").flat_map(Mount::paths);
    let paths =
        mounts.iter().filter(|mount| mount.first.file_system == device).flat_map(Mount::paths).map(PathBuf::from);
    paths.filter(|path| remote().all(|above| !path.starts_with(above))).collect()
}

/// The device of the deepest mount that contains `directory`.
fn containing_device(mounts: &[Mount], directory: &Path) -> Option<FileSystemId> {
    let all = mounts.iter().flat_map(|mount| mount.paths().map(move |path| (path, mount)));
    let (_, holder) = all.filter(|(path, _)| directory.starts_with(path)).max_by_key(|(path, _)| path.len())?;
    Some(holder.first.file_system)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Constructed.
    const NODE: &str = "\
        1 0 8:1 / / rw - ext4 /dev/a rw\n\
        2 1 8:2 / /home rw - ext4 /dev/b rw\n\
        3 1 8:1 /srv /bound ro - ext4 /dev/a rw\n\
        4 2 0:4 / /home/nas rw - nfs4 nas:/ rw\n\
        5 4 8:5 / /home/nas/cache rw - ext4 /dev/c rw\n\
        6 1 0:6 / /mnt/cloud rw - fuse.rclone cloud: rw\n\
        7 1 7:0 / /mnt/image ro - erofs /dev/loop0 ro\n\
        8 1 0:8 / /mnt/layers rw - overlay overlay rw\n\
        9 1 0:9 / /run/zeta-bft/wrap-otto rw - tmpfs zeta-bft rw\n\
        10 1 0:10 / /tank/db rw - zfs tank/db rw\n";

    #[test]
    fn each_local_file_system_that_can_fill_is_listed_once() {
        let mounts = disks::merge_mounts(&zeta_bft_host::disks::Mount::parse_table(NODE));
        let found = local_file_systems(&mounts, false, |_| false);

        let names: Vec<_> = found.values().map(|disk| (disk.path.as_str(), disk.pool.as_str())).collect();
        assert_eq!(names, [("/tank/db", "tank"), ("/", "8:1"), ("/home", "8:2"), ("/home/nas/cache", "8:5")]);
        assert_eq!(found[&FileSystemId::new(8, 1)].other_paths, ["/bound"]);
    }

    #[test]
    fn a_disk_is_read_only_if_no_mount_of_the_node_takes_writes() {
        for (case, mount, is_of_sandbox, expected) in [
            ("writable", "rw - ext4 /dev/a rw", false, false),
            ("remounted", "ro - ext4 /dev/a ro", false, true),
            ("only the mount is remounted", "ro - ext4 /dev/a rw", false, true),
            ("an error before Linux 6.12", "rw - ext4 /dev/a ro,errors=remount-ro", false, true),
            ("an error since Linux 6.15", "rw - ext4 /dev/a rw,errors=remount-ro,emergency_ro", false, true),
            ("one of two mounts", "ro - ext4 /dev/a rw\n2 1 8:1 / /again rw - ext4 /dev/a rw", false, false),
            ("the sandbox's view", "ro - ext4 /dev/a rw", true, false),
            ("remounted, in the sandbox's view", "ro - ext4 /dev/a ro", true, true),
        ] {
            let mounts =
                disks::merge_mounts(&zeta_bft_host::disks::Mount::parse_table(&format!("1 0 8:1 / /srv {mount}")));
            assert_eq!(
                local_file_systems(&mounts, is_of_sandbox, |_| true)[&FileSystemId::new(8, 1)].is_read_only,
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn a_covered_mount_and_one_below_a_network_mount_are_out_of_reach() {
        let sandbox = disks::merge_mounts(&zeta_bft_host::disks::Mount::parse_table(&format!(
            "{NODE}11 2 0:11 /systemd/inaccessible/dir /home ro - tmpfs tmpfs rw"
        )));
        assert_eq!([1, 2, 5].map(|minor| reachable_paths(&sandbox, FileSystemId::new(8, minor)).len()), [2, 0, 0]);
    }

    #[test]
    fn a_reported_directory_belongs_to_the_deepest_mount() {
        let mounts = disks::merge_mounts(&zeta_bft_host::disks::Mount::parse_table(NODE));
        let devices =
            ["/home/otto", "/home/nas/lior", "/homes"].map(|path| containing_device(&mounts, Path::new(path)));
        assert_eq!(
            devices,
            [Some(FileSystemId::new(8, 2)), Some(FileSystemId::new(0, 4)), Some(FileSystemId::new(8, 1))]
        );
    }
}
