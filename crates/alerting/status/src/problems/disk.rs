//! Reports full file systems, whether or not the node runs k3s.

pub mod growth;
pub(super) mod runaway;
pub mod space;
pub mod users;

use super::{Problem, ProblemKind, Severity, SurveyedNode};
use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_host::permissions::shell_quote_path;

/// Directories that are writable on every node. `/` is not listed, because a read-only image has no free space either,
/// and in the warden's sandbox every mount looks read-only. The sandbox also hides the personas' homes.
const SYSTEM_DIRECTORIES: [&str; 5] = ["/var/lib", "/var/log", "/var/tmp", "/tmp", "/run"];

const MIB: u64 = 1024 * 1024;
const MIN_FREE_BYTES: u64 = 16 * MIB;
const MIN_FREE_INODES: u64 = 256;
/// A small file system is full only if less than this share of it is free, too.
const MIN_FREE_PERCENT: u64 = 2;

/// A file system on which writes by users other than root fail, or are about to.
#[derive(Debug)]
pub struct FullDisk {
    mount_point: PathBuf,
    shortage: Shortage,
}

/// What a full file system has run out of.
#[derive(Debug)]
enum Shortage {
    Bytes { available: u64, reserved_for_root: u64 },
    Inodes { available: u64 },
}

/// The full file systems that get a critical page. One may appear several times.
pub fn find_full_disks(paths: &Paths) -> impl Iterator<Item = FullDisk> {
    paged_directories(paths).into_iter().filter_map(FullDisk::detect)
}

/// The directories whose file systems get a critical page when they are full.
fn paged_directories(paths: &Paths) -> Vec<&Path> {
    let mut directories = vec![paths.state()];
    if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
        directories.extend(SYSTEM_DIRECTORIES.map(Path::new));
    }
    directories
}

/// One error for each full file system, and a notice for each persona whose files are filling one.
pub(super) fn problems(node: &SurveyedNode) -> Vec<Problem> {
    let by_mount_point: BTreeMap<_, _> =
        find_full_disks(&node.paths).map(|disk| (disk.mount_point.clone(), disk.to_problem())).collect();
    by_mount_point.into_values().chain(growth::problems(node)).collect()
}

impl FullDisk {
    /// The file system that holds `directory`, if it is full. `None` also if it cannot be examined.
    pub fn detect(directory: &Path) -> Option<Self> {
        let stats = rustix::fs::statvfs(directory).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        let available = bytes(stats.f_bavail);

        let shortage = if is_exhausted(available, bytes(stats.f_blocks), MIN_FREE_BYTES) {
            Shortage::Bytes { available, reserved_for_root: bytes(stats.f_bfree).saturating_sub(available) }
        } else if is_exhausted(stats.f_favail, stats.f_files, MIN_FREE_INODES) {
            Shortage::Inodes { available: stats.f_favail }
        } else {
            return None;
        };
        Some(Self { mount_point: mount_point(directory)?, shortage })
    }

    pub fn next_step(&self) -> String {
        match self.shortage {
            Shortage::Bytes { .. } => free_space_step(&self.mount_point),
            Shortage::Inodes { .. } => free_inodes_step(&self.mount_point),
        }
    }

    /// The mount point, as the key of its problem and its page.
    pub fn problem_key(&self) -> String {
        self.mount_point.display().to_string()
    }

    fn to_problem(&self) -> Problem {
        Problem {
            key: Some(self.problem_key()),
            ..Problem::new(ProblemKind::Disk, Severity::Error, self.to_string(), self.next_step())
        }
    }
}

impl fmt::Display for FullDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the disk at {} is full ", self.mount_point.display())?;
        match self.shortage {
            Shortage::Bytes { available, reserved_for_root } if reserved_for_root >= MIB => {
                write!(
                    f,
                    "({} MiB free, apart from {} MiB reserved for root)",
                    available / MIB,
                    reserved_for_root / MIB
                )
            }
            Shortage::Bytes { available, .. } => write!(f, "({} MiB free)", available / MIB),
            Shortage::Inodes { available } => write!(f, "({available} inodes free)"),
        }
    }
}

pub fn free_space_step(mount_point: &Path) -> String {
    format!(
        "Find the largest directories with `du -xh -d 3 {} | sort -h`, then free space or enlarge the file system.",
        shell_quote_path(mount_point)
    )
}

pub fn free_inodes_step(mount_point: &Path) -> String {
    format!(
        "Find the directories with the most files with `du -x --inodes -d 3 {} | sort -n`, then move unneeded files to \
         another file system.",
        shell_quote_path(mount_point)
    )
}

/// Whether `available` is below both `minimum` and [`MIN_FREE_PERCENT`] of `total`. A `total` of zero means that the
/// file system has no such limit.
fn is_exhausted(available: u64, total: u64, minimum: u64) -> bool {
    available < minimum && available * 100 < total.saturating_mul(MIN_FREE_PERCENT)
}

/// The highest ancestor of `directory` on the same device. The mount table would name the sandbox's own bind mounts.
fn mount_point(directory: &Path) -> Option<PathBuf> {
    let directory = directory.canonicalize().ok()?;
    let device = directory.metadata().ok()?.dev();
    let is_on_device = |ancestor: &&Path| ancestor.metadata().is_ok_and(|metadata| metadata.dev() == device);
    directory.ancestors().take_while(is_on_device).last().map(Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_only_if_both_the_free_amount_and_the_free_share_are_small() {
        let is_full = |available, total| is_exhausted(available * MIB, total * MIB, MIN_FREE_BYTES);
        assert!(is_full(15, 100_000));
        assert!(is_full(0, 4));
        assert!(!is_full(100, 100_000));
        assert!(!is_full(1, 4));
        assert!(!is_full(0, 0), "no limit");
    }
}
