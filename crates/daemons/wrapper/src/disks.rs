//! Follows the free space of the file systems that a persona writes to.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::disks::{DiskSpace, FileSystemId};
use zeta_bft_host::paths::{Paths, ServiceManager};
use zeta_bft_rollback::home::own_home;
use zeta_bft_status::problems::disk::FullDisk;

/// How long samples are kept.
pub(crate) const SAMPLE_WINDOW: Duration = Duration::from_mins(1);

/// A sample of one file system. Sizes are in bytes, and `free` leaves out what is reserved for root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DiskSample {
    pub at: Timestamp,
    pub device: FileSystemId,
    pub total: u64,
    pub free: u64,
}

impl DiskSample {
    /// Samples the file system that holds `path`.
    pub fn read(path: &Path) -> Option<Self> {
        let bytes = DiskSpace::measure(path).ok()?.bytes;
        Some(Self { at: clock::now(), device: FileSystemId::of(path).ok()?, total: bytes.size(), free: bytes.free })
    }

    /// How many bytes are `percent` of the file system's size.
    pub(crate) fn percent_of_total(self, percent: u8) -> u64 {
        (self.total / 100).saturating_mul(percent.into())
    }

    pub fn has_less_free_than(self, percent: u8) -> bool {
        self.free < self.percent_of_total(percent)
    }
}

/// The recent samples of the file systems that a persona writes to.
#[derive(Debug, Default)]
pub(crate) struct DiskMonitor {
    /// The persona's own directories.
    pub roots: Vec<PathBuf>,
    /// Oldest first.
    samples: Mutex<VecDeque<DiskSample>>,
    full_mount_points: Mutex<BTreeSet<String>>,
}

impl DiskMonitor {
    pub fn new(paths: &Paths, working_dir: Option<&Path>) -> Self {
        let mut roots: Vec<_> = working_dir.map(Path::to_owned).into_iter().collect();
        // Under `up`, the home and `/tmp` are the operator's.
        if ServiceManager::for_paths(paths) == ServiceManager::Systemd {
            roots.extend([own_home(), "/tmp".into(), "/var/tmp".into(), "/dev/shm".into()]);
        }
        Self { roots, ..Self::default() }
    }

    /// Samples the file systems of `roots`. It blocks on a hung mount.
    pub fn sample(&self) {
        for sample in self.roots.iter().filter_map(|root| DiskSample::read(root)) {
            self.record(sample);
        }

        let full = self.roots.iter().filter_map(|root| FullDisk::detect(root)).map(|disk| disk.problem_key()).collect();
        *self.full_mount_points.lock().unwrap_or_else(PoisonError::into_inner) = full;
    }

    /// The mount points of those `roots` that were out of space or inodes at the last sample.
    pub(crate) fn full_mounts(&self) -> BTreeSet<String> {
        self.full_mount_points.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn is_any_full(&self) -> bool {
        !self.full_mounts().is_empty()
    }

    /// Adds a sample, and drops those that are older than [`SAMPLE_WINDOW`].
    pub fn record(&self, sample: DiskSample) {
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.retain(|old| sample.at.saturating_since(old.at) <= SAMPLE_WINDOW);
        samples.push_back(sample);
    }

    /// The latest of the device's samples with the most free space. Growth is measured from this sample, so that space
    /// freed earlier in the window does not hide it.
    pub(crate) fn emptiest_sample(&self, device: FileSystemId) -> Option<DiskSample> {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.iter().filter(|sample| sample.device == device).max_by_key(|sample| sample.free).copied()
    }
}
