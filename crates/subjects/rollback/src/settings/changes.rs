//! Names the files, and the keys in them, that have changed since the last working tick began.

use super::content::{checksum, read_settings};
use super::document::{SettingsFormat, SettingsTable};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use zeta_bft_untrusted as untrusted;

/// The most files, and keys of each, that are named. The text is part of an error line.
const MAX_NAMED: usize = 3;
const MAX_KEY_CHARS: usize = 50;
/// A file's size is shown from this many bytes, because such instructions may fill the model's context.
const LARGE_BYTES: u64 = 100_000;

/// The stamps of those files that exist.
pub(super) type ChangeStamps = BTreeMap<PathBuf, ChangeStamp>;
/// A short digest of each setting's value, by the setting's dotted name.
type KeyDigests = BTreeMap<String, String>;

/// Reveals a change of a file of which no copy is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ChangeStamp {
    bytes: u64,
    modified: (i64, i64),
    #[serde(default)]
    mode: Option<u32>,
    /// Empty unless the file is JSON, TOML or a `.env`, such as one with a login or variables.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    keys: KeyDigests,
}

pub(super) fn read_stamps(paths: &BTreeSet<PathBuf>) -> ChangeStamps {
    paths.iter().filter_map(|path| Some((path.clone(), read_stamp(path)?))).collect()
}

/// Stamps a file, or the mode of a directory. Returns `None` if `path` does not exist.
fn read_stamp(path: &Path) -> Option<ChangeStamp> {
    let file = path.metadata().ok()?;
    let mode = Some(file.mode() & 0o777);
    if file.is_dir() {
        return Some(ChangeStamp { mode, ..ChangeStamp::default() });
    }

    let has_keys = path.ends_with(".env") || SettingsFormat::from_path(path) != SettingsFormat::Other;
    let keys = if has_keys && let Some(content) = read_settings(path) {
        file_key_digests(path, &content)
    } else {
        KeyDigests::new()
    };
    Some(ChangeStamp { bytes: file.len(), modified: (file.mtime(), file.mtime_nsec()), mode, keys })
}

/// A changed file, and what changed in it.
pub(super) struct FileChange {
    path: PathBuf,
    details: Vec<String>,
}

impl FileChange {
    /// The change of a settings file from `good` to `current`. It names no keys if `current` does not parse.
    pub(crate) fn from_contents(path: &Path, good: &[u8], current: &[u8]) -> Self {
        let parses = SettingsFormat::from_path(path).parse(current).is_some();
        let details = if parses {
            changed_keys(&file_key_digests(path, good), &file_key_digests(path, current))
        } else {
            Vec::new()
        };
        Self { path: path.to_owned(), details }
    }

    /// Reduces the change to those changed keys for which `should_keep` holds. `None` if there are none.
    pub(crate) fn filter_keys(mut self, should_keep: impl Fn(&str) -> bool) -> Option<Self> {
        self.details.retain(|key| should_keep(key));
        if self.details.is_empty() { None } else { Some(self) }
    }

    /// The changes from `good` to `now`. Those of a mode come first, because they can hide the files in a directory.
    pub(crate) fn list_between(good: &ChangeStamps, now: &ChangeStamps) -> Vec<Self> {
        let paths: BTreeSet<_> = good.keys().chain(now.keys()).collect();
        let mut changes = Vec::new();

        for path in paths {
            let old = good.get(path).cloned().unwrap_or_default();
            let new = now.get(path).cloned().unwrap_or_default();
            let change = |details| Self { path: path.clone(), details };

            if let Some(old_mode) = old.mode
                && let Some(mode) = new.mode
                && mode != old_mode
            {
                changes.insert(0, change(vec![format!("mode {mode:o}")]));
            } else if (old.bytes, old.modified) != (new.bytes, new.modified) {
                let mut details = changed_keys(&old.keys, &new.keys);
                if new.bytes >= LARGE_BYTES {
                    details.insert(0, format!("{:.1} MB", new.bytes as f64 / 1e6));
                }
                changes.push(change(details));
            }
        }
        changes
    }

    /// The file's path, with `~` for the home, and the first few details of its change.
    fn describe(&self, home: &Path) -> String {
        let path = match self.path.strip_prefix(home) {
            Ok(rest) => Path::new("~").join(rest),
            Err(_) => self.path.clone(),
        };
        let path = untrusted::safe_quote(&path.to_string_lossy());
        if self.details.is_empty() { path } else { format!("{path} ({})", join_first_few(self.details.clone())) }
    }
}

/// Names the first few changes for an error line. Returns `None` if there are none.
pub(super) fn describe_changes(changes: &[FileChange], home: &Path) -> Option<String> {
    if changes.is_empty() {
        return None;
    }

    let names = changes.iter().map(|change| change.describe(home)).collect();
    Some(format!("changed since the last working tick: {}", join_first_few(names)))
}

pub(super) fn join_first_few(mut names: Vec<String>) -> String {
    if names.len() > MAX_NAMED {
        let more = names.split_off(MAX_NAMED).len();
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

/// The names of the keys that were added, removed or changed, with the least nested first.
fn changed_keys(old: &KeyDigests, new: &KeyDigests) -> Vec<String> {
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let mut changed: Vec<_> = names.into_iter().filter(|name| old.get(*name) != new.get(*name)).cloned().collect();
    changed.sort_by_key(|name| name.matches('.').count());
    changed
}

/// A short digest of each setting in a JSON or TOML file, or of each variable in a `.env` file.
fn file_key_digests(path: &Path, content: &[u8]) -> KeyDigests {
    if !path.ends_with(".env") {
        return table_key_digests(&SettingsFormat::from_path(path).parse(content).unwrap_or_default());
    }

    let text = String::from_utf8_lossy(content);
    let variables = text.lines().filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
    // Skip comments, and the last line of a value in base64, which only looks like a variable because it ends with `=`.
    let variables = variables.filter(|(name, value)| !name.starts_with('#') && value.contains(char::is_alphanumeric));
    table_key_digests(&variables.map(|(name, value)| (name.trim().to_owned(), value.into())).collect())
}

/// A short digest of each value in `table` and its nested tables, by the value's dotted name.
fn table_key_digests(table: &SettingsTable) -> KeyDigests {
    let mut keys = KeyDigests::new();
    for (name, value) in table {
        // Keep only plain characters, because the name is untrusted and is shown without quotes.
        let is_plain = |character: &char| character.is_ascii_alphanumeric() || "_-./".contains(*character);
        let name: String = name.chars().filter(is_plain).take(MAX_KEY_CHARS).collect();

        if let Value::Object(inner) = value {
            keys.extend(table_key_digests(inner).into_iter().map(|(key, digest)| (format!("{name}.{key}"), digest)));
        } else {
            keys.insert(name, checksum(value.to_string().as_bytes())[..8].to_owned());
        }
    }
    keys
}
