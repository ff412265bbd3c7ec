//! How full a file system is, and a wrapper's report of that for its persona's directories, which no agent can reach.
//!
//! The persona can write that report. It can therefore cause or hide a warning about such a disk, but supplies no text.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::{Dated, PolledFile};

/// How often a wrapper renews its report.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(15);
const MAX_BYTES: u64 = 32 * 1024;

/// The free and total bytes or inodes of a file system.
///
/// Both leave out what is reserved for root, as the percentage of `df` does. `total` is zero if there is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FreeAndTotal {
    pub free: u64,
    pub total: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    pub bytes: FreeAndTotal,
    pub inodes: FreeAndTotal,
}

impl DiskSpace {
    /// Measures the file system that holds `path`. It blocks on a hung mount.
    pub fn measure(path: &Path) -> io::Result<Self> {
        let stats = rustix::fs::statvfs(path)?;
        // What is unused but not available is reserved for root, and does not count towards the total.
        let amount = |all: u64, unused: u64, available: u64, unit_size: u64| FreeAndTotal {
            free: available.saturating_mul(unit_size),
            total: all.saturating_sub(unused).saturating_add(available).saturating_mul(unit_size),
        };

        Ok(Self {
            bytes: amount(stats.f_blocks, stats.f_bfree, stats.f_bavail, stats.f_frsize),
            inodes: amount(stats.f_files, stats.f_ffree, stats.f_favail, 1),
        })
    }
}

#[derive(Serialize, Deserialize)]
struct SpaceReport {
    /// In nanoseconds on `CLOCK_BOOTTIME`.
    taken_at: u64,
    directories: BTreeMap<PathBuf, DiskSpace>,
}

impl Dated for SpaceReport {
    /// This is far longer than [`REPORT_INTERVAL`], because a wrapper pauses after it has listed its persona's files.
    const MAX_AGE: Duration = Duration::from_mins(5);

    fn date(&self) -> Timestamp {
        Timestamp::from_nanos(self.taken_at)
    }
}

fn report_file(paths: &Paths, persona: &PersonaId) -> PolledFile<SpaceReport> {
    PolledFile::new(paths.wrapper_socket(persona).with_file_name("disk-space.json"), MAX_BYTES)
}

/// Measures `directories`, whose paths must have no links, and replaces the wrapper's report.
pub fn publish<'a>(
    paths: &Paths,
    persona: &PersonaId,
    directories: impl Iterator<Item = &'a PathBuf>,
) -> io::Result<()> {
    let directories = directories.filter_map(|path| Some((path.clone(), DiskSpace::measure(path).ok()?))).collect();
    report_file(paths, persona).write(&SpaceReport { taken_at: clock::now().as_nanos(), directories })
}

/// Reads the space that a persona's wrapper has reported, by directory. Empty if the wrapper has no current report.
pub fn read_report(paths: &Paths, persona: &PersonaId) -> BTreeMap<PathBuf, DiskSpace> {
    report_file(paths, persona).read_fresh().map(|report| report.directories).unwrap_or_default()
}
