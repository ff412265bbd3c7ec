//! Counts the runs of an updated CLI that the wrapper did not survive, as when the CLI signals its parent.
//!
//! Such a run has no result, so it would never count against the update. The count is raised before each run of a CLI
//! on trial, and removed when a tick ends. It is stored beside the saved copy of the CLI.

use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use zeta_bft_host::files;
use zeta_bft_host::stored::StoredFile;

const FILE: &str = "unfinished.json";

#[derive(Default, Serialize, Deserialize)]
struct UnfinishedRuns {
    /// The id of the installation that ran.
    installed: String,
    runs: u32,
}

/// The number of unfinished runs in a row of this installation. A missing or damaged file counts as none.
pub(super) fn count(store: &Path, installed: &str) -> u32 {
    let saved: UnfinishedRuns = StoredFile::new(store.join(FILE)).read().unwrap_or_default();
    if saved.installed == installed { saved.runs } else { 0 }
}

/// Counts one more unfinished run of this installation.
pub(super) fn increment(store: &Path, installed: String) -> io::Result<()> {
    let runs = count(store, &installed).saturating_add(1);
    StoredFile::new(store.join(FILE)).write(&UnfinishedRuns { installed, runs })
}

pub(super) fn clear(store: &Path) -> io::Result<()> {
    files::remove(&store.join(FILE))
}
