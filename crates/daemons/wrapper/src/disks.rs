//! Follows the free space of the file systems that a persona writes to.

use std::collections::{BTreeSet, VecDeque};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::paths::{Manager, Paths};
use zeta_bft_rollback::home::own_home;
use zeta_bft_status::problems::disk::FullDisk;

/// How long samples are kept.
pub(crate) const WINDOW: Duration = Duration::from_mins(1);

/// A sample of one file system. Sizes are in bytes, and `free` leaves out what is reserved for root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    pub at: Timestamp,
    pub device: u64,
    pub total: u64,
    pub free: u64,
}

impl Space {
    /// Samples the file system that holds `path`.
    pub fn of(path: &Path) -> Option<Self> {
        let device = path.metadata().ok()?.dev();
        let stats = rustix::fs::statvfs(path).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        Some(Self { at: clock::now(), device, total: bytes(stats.f_blocks), free: bytes(stats.f_bavail) })
    }

    pub fn percent(self, percent: u8) -> u64 {
        (self.total / 100).saturating_mul(percent.into())
    }

    pub fn is_below(self, percent: u8) -> bool {
        self.free < self.percent(percent)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Disks {
    /// The persona's own directories.
    pub roots: Vec<PathBuf>,
    /// Oldest first.
    samples: Mutex<VecDeque<Space>>,
    full: Mutex<BTreeSet<String>>,
}

impl Disks {
    pub fn new(paths: &Paths, working_dir: Option<&Path>) -> Self {
        let mut roots: Vec<_> = working_dir.map(Path::to_owned).into_iter().collect();
        // Under `up`, the home and `/tmp` are the operator's.
        if Manager::of(paths) == Manager::Systemd {
            roots.extend([own_home(), "/tmp".into(), "/var/tmp".into(), "/dev/shm".into()]);
        }
        Self { roots, ..Self::default() }
    }

    /// Samples the file systems of `roots`. It blocks on a hung mount.
    pub fn sample(&self) {
        self.roots.iter().filter_map(|root| Space::of(root)).for_each(|space| self.record(space));

        let full = self.roots.iter().filter_map(|root| FullDisk::at(root)).map(|disk| disk.key()).collect();
        *self.full.lock().unwrap_or_else(PoisonError::into_inner) = full;
    }

    /// The mount points of those `roots` that were out of space or inodes at the last sample.
    pub fn full(&self) -> BTreeSet<String> {
        self.full.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn is_any_full(&self) -> bool {
        !self.full().is_empty()
    }

    pub fn record(&self, space: Space) {
        let mut samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.retain(|old| space.at.saturating_since(old.at) <= WINDOW);
        samples.push_back(space);
    }

    /// The device's last sample with the most free space, from which its growth is measured. Space that was freed earlier
    /// in the window thus hides no growth.
    pub fn emptiest(&self, device: u64) -> Option<Space> {
        let samples = self.samples.lock().unwrap_or_else(PoisonError::into_inner);
        samples.iter().filter(|space| space.device == device).max_by_key(|space| space.free).copied()
    }
}
