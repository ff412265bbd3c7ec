//! Lists the files that have changed since the last working tick began.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_untrusted as untrusted;

/// The most files that are named. The text is part of an error line.
const MAX_NAMED: usize = 3;
/// A file's size is shown from this many bytes, because such instructions may fill the model's context.
const LARGE: u64 = 100_000;

/// The stamps of those files that exist.
pub(super) type Stamps = BTreeMap<PathBuf, Stamp>;

/// Reveals a change of a file without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    bytes: u64,
    modified: (i64, i64),
}

pub(super) fn stamps(paths: &BTreeSet<PathBuf>) -> Stamps {
    let stamp = |path: &PathBuf| {
        let file = path.metadata().ok()?;
        Some((path.clone(), Stamp { bytes: file.len(), modified: (file.mtime(), file.mtime_nsec()) }))
    };
    paths.iter().filter_map(stamp).collect()
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Settings files and hook scripts.
    pub settings: Vec<PathBuf>,
    /// Shell start-up files and instruction files, with their sizes.
    others: Vec<(PathBuf, u64)>,
}

impl Changes {
    /// `good` has the stamps of `others` from the last working tick, if there has been one.
    pub fn new(settings: Vec<PathBuf>, others: &BTreeSet<PathBuf>, good: Option<&Stamps>) -> Self {
        let now = stamps(others);
        let changed = others.iter().filter(|path| good.is_some_and(|good| good.get(*path) != now.get(*path)));
        let others = changed.map(|path| (path.clone(), now.get(path).map_or(0, |stamp| stamp.bytes))).collect();
        Self { settings, others }
    }

    pub fn describe(&self) -> Option<String> {
        let settings = self.settings.iter().map(|path| name(path, 0));
        let mut names: Vec<_> = settings.chain(self.others.iter().map(|(path, bytes)| name(path, *bytes))).collect();
        if names.len() > MAX_NAMED {
            let more = names.split_off(MAX_NAMED).len();
            names.push(format!("and {more} more"));
        }

        (!names.is_empty()).then(|| format!("changed since the last working tick: {}", names.join(", ")))
    }
}

fn name(path: &Path, bytes: u64) -> String {
    let path = untrusted::quoted(&path.to_string_lossy());
    if bytes < LARGE { path } else { format!("{path} ({:.1} MB)", bytes as f64 / 1e6) }
}
