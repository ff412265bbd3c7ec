//! Learns which of its own files a CLI rewrites in each run, so that they do not make it a new release.
//!
//! A file counts once two runs in a row have written it, and until a run does not. So a self-update, or damage that
//! keeps the CLI from starting, still shows. The list is stored, because the `rollback` step must identify the release
//! too.

use crate::error::{AtPath as _, RollbackError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use zeta_bft_host::stored::StoredFile;

/// A run that writes more files has installed something.
const MAX_FILES: usize = 1000;

/// The files that a CLI rewrites in each run. A file that gets a new name each time is listed by its [`name_pattern`].
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RewrittenFiles(BTreeSet<PathBuf>);

impl RewrittenFiles {
    fn file(store: &Path) -> StoredFile<Self> {
        StoredFile::new(store.join("rewrites.json")).no_follow()
    }

    /// Reads the stored list. A missing or damaged file gives an empty list.
    pub fn read(store: &Path) -> Self {
        Self::file(store).read().unwrap_or_default()
    }

    pub fn contains(&self, path: &Path) -> bool {
        !self.0.is_empty() && (self.0.contains(path) || self.0.contains(&name_pattern(path)))
    }

    /// Updates the stored list after a run. A file that the run has `written` is listed if it was listed already, or if
    /// the previous run wrote that file too. All other files are dropped.
    pub(crate) fn update_stored(
        store: &Path,
        written_by_previous_run: &BTreeSet<PathBuf>,
        written: &BTreeSet<PathBuf>,
    ) -> Result<(), RollbackError> {
        let known = Self::read(store);
        let earlier = written_by_previous_run.iter().flat_map(|path| [path.clone(), name_pattern(path)]);
        let earlier: BTreeSet<_> = earlier.chain(known.0.iter().cloned()).collect();

        let repeated = |path: &PathBuf| earlier.get(path).or_else(|| earlier.get(&name_pattern(path))).cloned();
        let has_installed = written.len() > MAX_FILES;
        let learned = if has_installed { Self::default() } else { Self(written.iter().filter_map(repeated).collect()) };
        if learned == known {
            return Ok(());
        }

        let _lock = crate::tree::lock(store)?;
        Self::file(store).write(&learned).at(store)
    }
}

/// The path with `*` for each word that has a digit, such as a date or a process id.
fn name_pattern(path: &Path) -> PathBuf {
    let path = path.to_string_lossy();
    let mut pattern = String::new();
    for word in path.split_inclusive(|c: char| !c.is_alphanumeric()) {
        if word.contains(char::is_numeric) {
            pattern.extend(["*", word.trim_start_matches(char::is_alphanumeric)]);
        } else {
            pattern.push_str(word);
        }
    }
    pattern.into()
}
