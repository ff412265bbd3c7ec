//! Measures the persona's recently written files, so that a page about a full disk can say whose files grew. It also
//! reports how full their file systems are.
//!
//! Listing the files is costly, so it happens only when a file system's free space has changed by a large share.

use crate::WrapperConfig;
use crate::disks::DiskMonitor;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_status::problems::disk::growth::{self, DiskGrowth, RECENT_WRITE_AGE};
use zeta_bft_status::problems::disk::space;

/// Short enough to have the result before a full disk pages.
const POLL_INTERVAL: Duration = Duration::from_secs(4);
/// The files are listed again once the free amount has changed by one part in this many.
const CHANGE_DIVISOR: u64 = 20;
/// After a listing, the next one waits this many times as long as it took.
const REST_FACTOR: u32 = 10;
/// How often the files are listed while a file system is nearly full, or a result is published.
const REFRESH_INTERVAL: Duration = Duration::from_mins(10);
const MAX_ENTRIES: u32 = 1_000_000;
const MAX_DEPTH: u32 = 64;
/// An empty file weighs this many bytes, because it takes an inode.
const FILE_WEIGHT_BYTES: u64 = 4096;

/// Publishes the free space and the growth of the persona's files until this future is dropped. It works on a detached
/// thread, so that a long listing or a hung mount does not delay the wrapper's exit.
pub(crate) async fn keep_publishing(config: &WrapperConfig, disks: Arc<DiskMonitor>) -> ! {
    let (_running, dropped) = mpsc::channel();
    if !disks.roots.is_empty() {
        let config = config.clone();
        let started = std::thread::Builder::new()
            .name("disk".into())
            .spawn(move || poll_until_dropped(&config, &disks, &dropped));
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the thread that measures the persona's files");
        }
    }
    std::future::pending().await
}

/// The state of the file systems, by device, when their files were last listed.
struct ListingBaseline {
    systems: BTreeMap<u64, FileSystemSpace>,
    at: Timestamp,
}

impl ListingBaseline {
    /// Whether one of `systems` is new, or its free space has changed by a large share.
    fn differs_from(&self, systems: &BTreeMap<u64, FileSystemSpace>) -> bool {
        systems.iter().any(|(device, now)| self.systems.get(device).is_none_or(|before| before.differs_much_from(now)))
    }
}

/// Samples the file systems and publishes what is due, in a loop. Returns when the sender of `dropped` is gone.
fn poll_until_dropped(config: &WrapperConfig, disks: &DiskMonitor, dropped: &Receiver<!>) {
    let mut baseline: Option<ListingBaseline> = None;
    let mut is_growth_published = false;
    let mut next_report_at = clock::now();
    loop {
        disks.sample();
        let systems = read_file_systems(&disks.roots);
        let began = clock::now();

        if began >= next_report_at {
            next_report_at = began + space::REPORT_INTERVAL;
            let roots = systems.values().flat_map(|system| system.roots.first());
            // A failure needs no log line, because `doctor` lists a disk that has no report.
            let _ = space::publish(&config.paths, &config.persona, roots);
        }

        let is_low = systems.values().any(FileSystemSpace::is_low);
        let should_list_files = match &baseline {
            None => is_low,
            Some(baseline) => {
                let needs_refresh =
                    (is_low || is_growth_published) && began.saturating_since(baseline.at) >= REFRESH_INTERVAL;
                baseline.differs_from(&systems) || needs_refresh
            }
        };

        if should_list_files {
            is_growth_published = publish_largest_growth(config, &systems);
        }
        if should_list_files || baseline.is_none() {
            baseline = Some(ListingBaseline { systems, at: began });
        }

        let wait = POLL_INTERVAL.max(clock::now().saturating_since(began) * REST_FACTOR);
        if dropped.recv_timeout(wait) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

/// Publishes the largest growth of the persona's files on any of `systems`. Returns whether there was any.
fn publish_largest_growth(config: &WrapperConfig, systems: &BTreeMap<u64, FileSystemSpace>) -> bool {
    let largest = systems.iter().filter_map(|(device, system)| system.measure_growth(*device)).max();
    let is_found = largest.is_some();
    if let Err(error) = growth::publish(&config.paths, &config.persona, largest) {
        tracing::warn!(persona = %config.persona, %error, "cannot publish the growth of the persona's files");
    }
    is_found
}

#[derive(Clone, Debug)]
struct FileSystemSpace {
    /// The persona's directories on it. None is inside another.
    roots: Vec<PathBuf>,
    bytes: Capacity,
    inodes: Capacity,
}

/// The bytes or the inodes of a file system. `total` is zero if the file system has no such limit.
#[derive(Clone, Copy, Debug)]
struct Capacity {
    total: u64,
    free: u64,
}

impl Capacity {
    /// Whether `used` is at least a hundredth of the total, and a tenth of what is left.
    const fn is_large_share(self, used: u64) -> bool {
        self.total > 0 && used >= self.total / 100 && used >= self.free / 10
    }

    /// Whether the free amount has changed by a large share. The change must also exceed a thousandth of the total, so
    /// that a full disk is not listed whenever a log file grows.
    fn differs_much_from(self, current: Self) -> bool {
        self.free.abs_diff(current.free) > (self.free / CHANGE_DIVISOR).max(self.total / 1000)
    }
}

/// The file systems of `roots`, by device.
fn read_file_systems(roots: &[PathBuf]) -> BTreeMap<u64, FileSystemSpace> {
    let mut roots: Vec<_> = roots.iter().filter_map(|root| root.canonicalize().ok()).collect();
    roots.sort();

    let mut systems = BTreeMap::new();
    for root in roots {
        let Ok(dir) = root.metadata() else { continue };
        let Ok(space) = zeta_bft_host::disks::DiskSpace::measure(&root) else { continue };
        let [bytes, inodes] =
            [space.bytes, space.inodes].map(|amount| Capacity { total: amount.size(), free: amount.free });

        let system = systems.entry(dir.dev()).or_insert(FileSystemSpace { roots: Vec::new(), bytes, inodes });
        if !system.roots.iter().any(|outer| root.starts_with(outer)) {
            system.roots.push(root);
        }
    }
    systems
}

impl FileSystemSpace {
    /// Whether less than a tenth of the bytes or of the inodes is free.
    fn is_low(&self) -> bool {
        [self.bytes, self.inodes].iter().any(|capacity| capacity.free < capacity.total / 10)
    }

    fn differs_much_from(&self, now: &Self) -> bool {
        self.bytes.differs_much_from(now.bytes) || self.inodes.differs_much_from(now.inodes)
    }

    /// Sums this user's recently written files. Returns `None` if they are too small and too few to matter.
    fn measure_growth(&self, device: u64) -> Option<DiskGrowth> {
        let since = clock::since_unix_epoch().saturating_sub(RECENT_WRITE_AGE).as_secs().cast_signed();
        let mut walk = RecentFilesWalk {
            device,
            uid: rustix::process::geteuid().as_raw(),
            since_unix_secs: since,
            entries_left: MAX_ENTRIES,
        };
        let trees: Vec<_> = self.roots.iter().filter_map(|root| walk.measure(root, MAX_DEPTH)).collect();

        let bytes = trees.iter().map(|tree| tree.bytes).sum();
        let files = trees.iter().map(|tree| tree.files).sum();
        let mostly_in = trees.iter().max_by_key(|tree| tree.weight())?.mostly_in.to_string_lossy().into_owned();

        let is_large = self.bytes.is_large_share(bytes) || self.inodes.is_large_share(files);
        is_large.then_some(DiskGrowth { bytes, files, mostly_in })
    }
}

struct RecentFilesWalk {
    device: u64,
    uid: u32,
    /// Files that were last written before this Unix time do not count.
    since_unix_secs: i64,
    entries_left: u32,
}

/// The total of the recently written files at or below a path.
struct TreeUsage {
    bytes: u64,
    files: u64,
    mostly_in: PathBuf,
}

impl TreeUsage {
    /// The size by which trees are compared: their bytes, plus a fixed amount for each file.
    const fn weight(&self) -> u64 {
        self.bytes + self.files * FILE_WEIGHT_BYTES
    }
}

impl RecentFilesWalk {
    /// Sums the user's recent files at or below `path`. It follows no link, and stays on one file system. `mostly_in`
    /// becomes the deepest path that holds more than half of its parent's total. `None` if there is no such file.
    fn measure(&mut self, path: &Path, depth_left: u32) -> Option<TreeUsage> {
        self.entries_left = self.entries_left.checked_sub(1)?;
        let file = path.symlink_metadata().ok().filter(|file| file.dev() == self.device)?;
        if !file.is_dir() {
            if !self.is_own_and_recent(&file) {
                return None;
            }
            return Some(TreeUsage { bytes: file.blocks() * 512, files: 1, mostly_in: path.into() });
        }

        let depth_left = depth_left.checked_sub(1)?;
        let mut tree = TreeUsage { bytes: 0, files: 0, mostly_in: path.into() };
        let mut heaviest = None::<TreeUsage>;
        for entry in path.read_dir().ok()?.flatten().take(self.entries_left as usize) {
            let Some(child) = self.measure(&entry.path(), depth_left) else { continue };
            tree.bytes += child.bytes;
            tree.files += child.files;
            if heaviest.as_ref().is_none_or(|heaviest| child.weight() >= heaviest.weight()) {
                heaviest = Some(child);
            }
        }

        let heaviest = heaviest?;
        if heaviest.weight() > tree.weight() / 2 {
            tree.mostly_in = heaviest.mostly_in;
        }
        Some(tree)
    }

    /// Whether the file is this user's and was written recently. This goes by the change time, because a copy or an
    /// archive can keep an old modification time.
    fn is_own_and_recent(&self, file: &Metadata) -> bool {
        file.uid() == self.uid && file.ctime() >= self.since_unix_secs
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_directory_with_most_of_the_new_data_is_named_only_if_the_data_matters() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir_all(root.join("work/logs")).unwrap();
        for name in ["notes", "work/logs/1", "work/logs/2", "work/logs/3"] {
            fs::write(root.join(name), vec![1; 1 << 20]).unwrap();
        }
        std::os::unix::fs::symlink(&root, root.join("loop")).unwrap();

        let (device, system) = read_file_systems(&[root.join("work"), root.clone()]).pop_first().unwrap();
        let growth = |total: u64, free: u64| {
            let bytes = Capacity { total: total << 20, free: free << 20 };
            FileSystemSpace { bytes, inodes: Capacity { total: 0, free: 0 }, ..system.clone() }.measure_growth(device)
        };

        let found = growth(100, 0).unwrap();
        assert_eq!((found.files, found.bytes >> 20), (5, 4));
        assert_eq!(Path::new(&found.mostly_in), root.join("work/logs"));
        assert_eq!([growth(100, 90), growth(1000, 0)], [None, None]);
    }
}
