//! Notices a tick that is filling a file system. All of this must hold:
//!
//! 1. The file system is below its floor.
//! 2. The files that the tick holds open for writing made most of its growth in the last minute. Their growth counts only
//!    as far as the tick's processes wrote that much, because another process may write to the same file.
//! 3. At that rate, the tick alone would use up what is left within ten minutes. On a disk that is low but quiet, any
//!    tick's own log makes most of the growth.

#[cfg(test)]
mod tests;

use super::writes::{FileId, OpenFile, Writes};
use crate::WrapperConfig;
use crate::disks::{Disks, Space, WINDOW};
use std::cell::LazyCell;
use std::collections::{BTreeMap, VecDeque};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_published::runaway::Runaway;

const POLL: Duration = Duration::from_secs(1);
/// The least growth that ends a tick. It leaves room for a CLI's own logs.
const MIN_GROWTH: u64 = 8 << 20;
/// The growth must also be such that this many times as much would use up the rest.
const TIMES_LEFT: u64 = 10;
/// See statfs(2).
const TMPFS_MAGIC: rustix::fs::FsWord = 0x0102_1994;

/// Shares of a file system that are free, in percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Levels {
    /// Below this, a tick may be ended.
    floor: u8,
    /// At this level, other programs fail.
    harm: u8,
}

impl Levels {
    /// The bytes that a tick must be about to use up.
    fn left(self, space: Space) -> u64 {
        // The whole way from the floor counts. Just above the kubelet's threshold, any write would otherwise end a tick.
        if self.harm > 0 && !space.is_below(self.harm) { space.percent(self.floor - self.harm) } else { space.free }
    }
}

const PLAIN: Levels = Levels { floor: 2, harm: 0 };
/// For the file systems of k3s and its kubelet, which evicts pods at 5 %.
const WITH_K3S: Levels = Levels { floor: 6, harm: 5 };

pub(crate) struct RunawayWatch {
    disks: Arc<Disks>,
    paths: Paths,
    kubelet_directories: fn(&Paths) -> Vec<PathBuf>,
    /// Set if the tick was ended.
    pub found: OnceLock<Runaway>,
}

impl RunawayWatch {
    pub fn new(wrapper: &WrapperConfig, disks: Arc<Disks>) -> Self {
        Self {
            disks,
            paths: wrapper.paths.clone(),
            kubelet_directories: wrapper.kubelet_directories,
            found: OnceLock::new(),
        }
    }

    /// Completes if the running tick must be ended. It works on a detached thread, so that a hung mount blocks nothing else.
    pub(super) async fn expire(&self) {
        let (_running, dropped) = mpsc::channel::<()>();
        let (report, reported) = tokio::sync::oneshot::channel();
        let disks = Arc::clone(&self.disks);
        let paths = self.paths.clone();
        let kubelet_directories = self.kubelet_directories;

        let started = std::thread::Builder::new().name("writes".into()).spawn(move || {
            let directories = LazyCell::new(|| kubelet_directories(&paths));
            let mut samples = Samples::new(clock::now());
            while dropped.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                disks.sample();
                samples.push(Writes::read());
                if let Some(runaway) = find(&samples, &disks, |device| levels_for(device, &directories)) {
                    return drop(report.send(runaway));
                }
            }
        });
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the thread that measures the tick's writes");
        }

        let Ok(runaway) = reported.await else { return std::future::pending().await };
        self.found.get_or_init(|| runaway);
    }
}

/// Checks each file system on which the tick has a file open. `levels` is costly, and called only for one that is low.
fn find(samples: &Samples, disks: &Disks, levels: impl Fn(u64) -> Levels) -> Option<Runaway> {
    let links: BTreeMap<_, _> = samples.latest.files.iter().map(|(id, file)| (id.device, &file.link)).collect();

    links.into_iter().find_map(|(device, link)| {
        // The descriptor may have been reused since the sample.
        let now = Space::of(link).filter(|space| space.device == device)?;
        disks.record(now);
        if !now.is_below(WITH_K3S.floor) {
            return None;
        }
        let levels = levels(device);

        let is_tmpfs = rustix::fs::statfs(link).is_ok_and(|stats| stats.f_type == TMPFS_MAGIC);
        let file = samples.culprit(&Disk { before: disks.emptiest(device)?, now, is_tmpfs }, levels)?;
        describe(file, device, levels)
    })
}

/// A directory that the persona cannot reach counts for the nearest one above it.
fn levels_for(device: u64, kubelet_directories: &[PathBuf]) -> Levels {
    let device_of = |directory: &PathBuf| Some(directory.ancestors().find_map(|path| path.metadata().ok())?.dev());
    if kubelet_directories.iter().any(|directory| device_of(directory) == Some(device)) { WITH_K3S } else { PLAIN }
}

/// `None` if the file system is mounted only inside the tick's own sandbox, where it harms no other program.
fn describe(file: &OpenFile, device: u64, levels: Levels) -> Option<Runaway> {
    let path = file.link.read_link().ok()?;
    let is_on_device = |dir: &&Path| dir.metadata().is_ok_and(|dir| dir.dev() == device);
    let mount_point = path.ancestors().filter(is_on_device).last()?;

    Some(Runaway {
        file: path.to_string_lossy().into_owned(),
        bytes: file.bytes,
        mount_point: mount_point.to_string_lossy().into_owned(),
        resumes_at_percent: 2 * levels.floor,
    })
}

/// A file system at the start of its growth, and now.
struct Disk {
    before: Space,
    now: Space,
    is_tmpfs: bool,
}

/// A tick's samples of the last minute, and one more.
struct Samples {
    /// Oldest first.
    earlier: VecDeque<Writes>,
    latest: Writes,
}

impl Samples {
    fn new(began: Timestamp) -> Self {
        Self { earlier: VecDeque::new(), latest: Writes::none(began) }
    }

    fn push(&mut self, sample: Writes) {
        self.earlier.push_back(std::mem::replace(&mut self.latest, sample));
        while self.earlier.get(1).is_some_and(|next| self.latest.at.saturating_since(next.at) > WINDOW) {
            self.earlier.pop_front();
        }
    }

    /// The tick's file that has grown most, if the tick is filling `disk`.
    fn culprit(&self, disk: &Disk, levels: Levels) -> Option<&OpenFile> {
        let Disk { before, now, is_tmpfs } = *disk;
        let first = self.earlier.iter().rposition(|sample| sample.at <= before.at).unwrap_or(0);
        let counter = |sample: &Writes| if is_tmpfs { sample.written } else { sample.stored };
        let written = counter(&self.latest).saturating_sub(counter(self.earlier.get(first)?));

        let files = self.latest.files.iter().filter(|(id, _)| id.device == now.device);
        let grown: Vec<_> = files.map(|(id, file)| (self.growth(*id, file, first), file)).collect();
        let growth = before.free.saturating_sub(now.free);
        let own = grown.iter().map(|(bytes, _)| bytes).sum::<u64>().min(written).min(growth);

        let left = levels.left(now);
        let is_filling = now.is_below(levels.floor) && own > growth / 2 && own >= MIN_GROWTH.max(left / TIMES_LEFT);
        grown.into_iter().filter(|_| is_filling).max_by_key(|(bytes, _)| *bytes).map(|(_, file)| file)
    }

    /// How much a file has grown since the sample `first`. What an older file held when it was first seen does not count.
    fn growth(&self, id: FileId, file: &OpenFile, first: usize) -> u64 {
        // File times come from a coarse clock, and a tick's first file may be older than its first sample.
        let span = self.latest.at.saturating_since(self.earlier[first].at) + POLL;
        if file.age.is_some_and(|age| age <= span) {
            return file.bytes;
        }

        let sizes = self.earlier.range(first..).filter_map(|sample| sample.files.get(&id)).map(|file| file.bytes);
        sizes.min().map_or(0, |least| file.bytes.saturating_sub(least))
    }
}
