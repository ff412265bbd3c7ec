//! Lists the node's local file systems, and measures those that this process can reach from its sandbox.

use crate::limit;
use crate::sources::disks::{self, Mount, OWN};
use crate::sources::files;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use zeta_bft_status::problems::disk::space::Space;

/// These are never touched, because a server or a daemon that is gone makes them hang. So is any `fuse.NAME`.
const REMOTE_TYPES: [&str; 15] = [
    "9p", "afs", "beegfs", "ceph", "cifs", "fuse", "gfs2", "gpfs", "lustre", "nfs", "nfs4", "ocfs2", "smb3", "vboxsf",
    "virtiofs",
];
/// Any other mount that hangs keeps one thread. This many leave enough of an agent's `TasksMax=`.
const MAX_STUCK: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalDisk {
    /// `MAJOR:MINOR`.
    pub device: String,
    /// Its shortest mount point.
    pub path: String,
    pub other_paths: Vec<String>,
    /// The same for file systems that share their free space, as the datasets of a ZFS pool do.
    pub pool: String,
    /// `None` if it is out of reach, or does not answer.
    pub space: Option<Space>,
    /// Whether none of the node's mounts of it takes writes.
    pub is_read_only: bool,
}

/// `reported` has other processes' measurements of directories. They count for the disks that are out of reach.
/// A file system that is read-only as a whole cannot fill, so it is left out unless it `was_writable`.
pub async fn measure(
    is_wanted: impl Fn(&str) -> bool,
    was_writable: impl Fn(&LocalDisk) -> bool,
    reported: &BTreeMap<PathBuf, Space>,
) -> Result<Vec<LocalDisk>, String> {
    let of_sandbox = files::read("/proc/self/mountinfo")?;
    let of_init = files::read("/proc/1/mountinfo");
    let of_node = disks::mounts(of_init.as_ref().unwrap_or(&of_sandbox));
    let of_sandbox = disks::mounts(&of_sandbox);

    let mut wanted = local(&of_node, of_init.is_err(), was_writable);
    wanted.retain(|_, disk| is_wanted(&disk.path));

    let mut found = Vec::new();
    for (device, disk) in wanted {
        let paths = reachable_paths(&of_sandbox, device);
        let measure = move || Ok(paths.iter().find_map(|path| Some((Space::of(path).ok()?, is_shut_down(path)))));
        let can_try = limit::stuck_threads() < MAX_STUCK;
        let own = if can_try { limit::blocking(device, measure).await.ok().flatten() } else { None };
        let (own, is_shut_down) = own.unzip();

        let of_others = || reported.iter().find(|(directory, _)| device_of(&of_node, directory) == Some(device));
        let is_read_only = disk.is_read_only || is_shut_down == Some(true);
        found.push(LocalDisk { space: own.or_else(|| Some(*of_others()?.1)), is_read_only, ..disk });
    }
    Ok(found)
}

/// In Linux 6.12, `errors=remount-ro` shuts an ext4 down, and its mount options still say `rw`. It then refuses even to
/// read an attribute.
fn is_shut_down(path: &Path) -> bool {
    rustix::fs::getxattr(path, "security.zeta-bft", &mut [0_u8; 0][..]) == Err(rustix::io::Errno::IO)
}

fn is_remote(mount: &Mount) -> bool {
    REMOTE_TYPES.contains(&mount.kind.as_str()) || mount.kind.starts_with("fuse.")
}

/// The local file systems that can fill or could, by device. If the table `is_of_sandbox`, every mount looks read-only.
fn local(
    mounts: &[Mount],
    is_of_sandbox: bool,
    was_writable: impl Fn(&LocalDisk) -> bool,
) -> BTreeMap<&str, LocalDisk> {
    // An overlay shows the space of another file system, which is listed itself unless the overlay is the root.
    let is_copy = |mount: &Mount| mount.kind == "overlay" && mount.path != "/";
    let is_local = |it: &&Mount| !is_remote(it) && !is_copy(it) && !it.path.starts_with(OWN);

    let mut disks = BTreeMap::new();
    for mount in mounts.iter().filter(is_local) {
        let Mount { device, path, .. } = mount;
        let pool = mount.source.split('/').next().filter(|_| mount.kind == "zfs").unwrap_or(device).to_owned();
        let new =
            LocalDisk { device: device.clone(), path: path.clone(), pool, is_read_only: true, ..LocalDisk::default() };

        let disk = disks.entry(device.as_str()).or_insert(new);
        disk.other_paths.extend(mount.paths().filter(|path| **path != disk.path).cloned());
        disk.is_read_only &= if is_of_sandbox { !mount.is_writable } else { mount.is_read_only };
    }

    disks.retain(|device, disk| mounts.iter().any(|it| it.device == *device && it.is_writable) || was_writable(disk));
    disks
}

/// The mount points of `device` whose lookup crosses no remote mount. A sandbox covers some with another device.
fn reachable_paths(mounts: &[Mount], device: &str) -> Vec<PathBuf> {
    let remote = || mounts.iter().filter(|it| is_remote(it) && it.path != "/").flat_map(Mount::paths);
    let paths = mounts.iter().filter(|mount| mount.device == device).flat_map(Mount::paths).map(PathBuf::from);
    paths.filter(|path| remote().all(|above| !path.starts_with(above))).collect()
}

fn device_of<'a>(mounts: &'a [Mount], directory: &Path) -> Option<&'a str> {
    let all = mounts.iter().flat_map(|mount| mount.paths().map(move |path| (path, mount)));
    let (_, holder) = all.filter(|(path, _)| directory.starts_with(path)).max_by_key(|(path, _)| path.len())?;
    Some(&holder.device)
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
        let mounts = disks::mounts(NODE);
        let found = local(&mounts, false, |_| false);

        let names: Vec<_> = found.values().map(|disk| (disk.path.as_str(), disk.pool.as_str())).collect();
        assert_eq!(names, [("/tank/db", "tank"), ("/", "8:1"), ("/home", "8:2"), ("/home/nas/cache", "8:5")]);
        assert_eq!(found["8:1"].other_paths, ["/bound"]);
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
            let mounts = disks::mounts(&format!("1 0 8:1 / /srv {mount}"));
            assert_eq!(local(&mounts, is_of_sandbox, |_| true)["8:1"].is_read_only, expected, "{case}");
        }
    }

    #[test]
    fn a_covered_mount_and_one_below_a_network_mount_are_out_of_reach() {
        let sandbox = disks::mounts(&format!("{NODE}11 2 0:11 /systemd/inaccessible/dir /home ro - tmpfs tmpfs rw"));
        assert_eq!(["8:1", "8:2", "8:5"].map(|device| reachable_paths(&sandbox, device).len()), [2, 0, 0]);
    }

    #[test]
    fn a_reported_directory_belongs_to_the_deepest_mount() {
        let mounts = disks::mounts(NODE);
        let devices = ["/home/otto", "/home/nas/lior", "/homes"].map(|path| device_of(&mounts, Path::new(path)));
        assert_eq!(devices, [Some("8:2"), Some("0:4"), Some("8:1")]);
    }
}
