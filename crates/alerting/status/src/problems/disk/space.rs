//! A wrapper's report of the free space for its persona's directories, which no agent can reach.
//!
//! The persona can write that report. It can therefore cause or hide a warning about such a disk, but supplies no text.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::{PersonaId, Timestamp};
use zeta_bft_host::clock;
use zeta_bft_host::disks::DiskSpace;
use zeta_bft_host::paths::Paths;
use zeta_bft_host::polled::{Dated, PolledFile};

/// How often a wrapper renews its report.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(15);
const MAX_BYTES: u64 = 32 * 1024;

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
