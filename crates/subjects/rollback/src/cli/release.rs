//! Derives the ID and version number of an installed CLI release.

use super::packages;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::Digest;

/// The id of an installation with missing or unreadable files.
pub(super) const UNREADABLE_ID: &str = "unreadable";
const STARTS_KEPT: usize = 3;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct CliRelease {
    /// A digest of the installation's paths and metadata. The saved copy, and an installation that equals it, have a
    /// digest of their contents instead.
    pub id: String,
    pub version: Option<String>,
    /// False if running the CLI to ask for its version failed.
    pub starts: bool,
    /// For each of its last ticks, newest first, whether the first event came promptly.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prompt_starts: Vec<bool>,
}

impl CliRelease {
    pub const fn new(id: String, version: Option<String>) -> Self {
        Self { id, version, starts: true, prompt_starts: Vec::new() }
    }

    /// Records whether the latest tick printed its first event promptly. Only the last few ticks are kept.
    pub(crate) fn record_start(&mut self, started_promptly: bool) {
        self.prompt_starts.insert(0, started_promptly);
        self.prompt_starts.truncate(STARTS_KEPT);
    }

    /// Whether any ticks are recorded, and all of them printed their first event promptly.
    pub(crate) fn starts_promptly(&self) -> bool {
        !self.prompt_starts.is_empty() && !self.prompt_starts.contains(&false)
    }
}

/// Computes [`CliRelease::id`]. `parts` lists each top-level path of the installation with its fingerprint or checksum.
pub(super) fn release_id(parts: &[(PathBuf, String)]) -> String {
    let bytes = parts.iter().flat_map(|(root, checksum)| [root.as_os_str().as_encoded_bytes(), checksum.as_bytes()]);
    Digest::sha256(&bytes.collect::<Vec<_>>().join(&0)).to_string()
}

/// The version in the `package.json` of `root`, or else in the name of the executable.
pub(super) fn read_version(root: &Path, executable: &Path) -> Option<String> {
    if let Ok(Some(package)) = packages::read_package_json(root)
        && let Some(version) = package["version"].as_str().and_then(find_version)
    {
        return Some(version);
    }
    find_version(executable.file_name()?.to_str()?)
}

/// The first word of `text` that looks like a version number, such as `2.1.330` in `2.1.330 (Claude Code)`.
pub fn find_version(text: &str) -> Option<String> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || ".+-".contains(c)));
    let mut numbers = words.map(|word| word.trim_start_matches(|c: char| !c.is_ascii_digit()).trim_end_matches('.'));
    let is_version = |word: &&str| {
        let rest = word.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix('.');
        word.len() <= 40 && rest.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    numbers.find(is_version).map(str::to_owned)
}
