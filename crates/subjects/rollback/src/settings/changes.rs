//! Names the files, and the keys in them, that have changed since the last working tick began.

use super::content::{checksum, read_settings};
use super::document::{Format, Table};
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
const LARGE: u64 = 100_000;

/// The stamps of those files that exist.
pub(super) type Stamps = BTreeMap<PathBuf, Stamp>;
/// A short digest of each setting's value, by the setting's dotted name.
type Keys = BTreeMap<String, String>;

/// Reveals a change of a file of which no copy is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    bytes: u64,
    modified: (i64, i64),
    #[serde(default)]
    mode: Option<u32>,
    /// Only a file with a login or variables is read for these.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    keys: Keys,
}

pub(super) fn stamps(paths: &BTreeSet<PathBuf>) -> Stamps {
    let stamp = |path: &PathBuf| {
        let file = path.metadata().ok()?;
        let mode = Some(file.mode() & 0o777);
        if file.is_dir() {
            return Some(Stamp { mode, ..Stamp::default() });
        }

        let has_keys = path.ends_with(".env") || Format::of(path) != Format::Other;
        let content = has_keys.then(|| read_settings(path)).flatten();
        let keys = content.map(|content| keys_in(path, &content)).unwrap_or_default();
        Some(Stamp { bytes: file.len(), modified: (file.mtime(), file.mtime_nsec()), mode, keys })
    };
    paths.iter().filter_map(|path| Some((path.clone(), stamp(path)?))).collect()
}

/// A changed file, and what changed in it.
pub(super) struct Change {
    path: PathBuf,
    details: Vec<String>,
}

impl Change {
    pub fn of_settings(path: &Path, good: &[u8], current: &[u8]) -> Self {
        let is_whole = Format::of(path).parse(current).is_some();
        let keys = is_whole.then(|| changed_keys(&keys_in(path, good), &keys_in(path, current)));
        Self { path: path.to_owned(), details: keys.unwrap_or_default() }
    }

    /// Keeps the keys that pass `test`. `None` if there are none.
    pub fn only(mut self, test: impl Fn(&str) -> bool) -> Option<Self> {
        self.details.retain(|key| test(key));
        (!self.details.is_empty()).then_some(self)
    }

    /// The changes from `good` to `now`. Those of a mode come first, because they can hide the files in a directory.
    pub fn between(good: &Stamps, now: &Stamps) -> Vec<Self> {
        let paths: BTreeSet<_> = good.keys().chain(now.keys()).collect();
        let mut changes = Vec::new();

        for path in paths {
            let old = good.get(path).cloned().unwrap_or_default();
            let new = now.get(path).cloned().unwrap_or_default();
            let change = |details| Self { path: path.clone(), details };

            if let Some((_, mode)) = old.mode.zip(new.mode).filter(|(old, new)| old != new) {
                changes.insert(0, change(vec![format!("mode {mode:o}")]));
            } else if (old.bytes, old.modified) != (new.bytes, new.modified) {
                let size = (new.bytes >= LARGE).then(|| format!("{:.1} MB", new.bytes as f64 / 1e6));
                changes.push(change(size.into_iter().chain(changed_keys(&old.keys, &new.keys)).collect()));
            }
        }
        changes
    }

    fn describe(&self, home: &Path) -> String {
        let path = self.path.strip_prefix(home).map_or_else(|_| self.path.clone(), |rest| Path::new("~").join(rest));
        let path = untrusted::quoted(&path.to_string_lossy());
        if self.details.is_empty() { path } else { format!("{path} ({})", first_few(self.details.clone())) }
    }
}

pub(super) fn describe(changes: &[Change], home: &Path) -> Option<String> {
    let names = changes.iter().map(|change| change.describe(home)).collect();
    (!changes.is_empty()).then(|| format!("changed since the last working tick: {}", first_few(names)))
}

pub(super) fn first_few(mut names: Vec<String>) -> String {
    if names.len() > MAX_NAMED {
        let more = names.split_off(MAX_NAMED).len();
        names.push(format!("and {more} more"));
    }
    names.join(", ")
}

fn changed_keys(old: &Keys, new: &Keys) -> Vec<String> {
    let names: BTreeSet<_> = old.keys().chain(new.keys()).collect();
    let mut changed: Vec<_> = names.into_iter().filter(|name| old.get(*name) != new.get(*name)).cloned().collect();
    changed.sort_by_key(|name| name.matches('.').count());
    changed
}

fn keys_in(path: &Path, content: &[u8]) -> Keys {
    if !path.ends_with(".env") {
        return keys_of(&Format::of(path).parse(content).unwrap_or_default());
    }

    let text = String::from_utf8_lossy(content);
    let variables = text.lines().filter_map(|line| line.trim().trim_start_matches("export ").split_once('='));
    // The last line of a value in base64 ends with `=` too.
    let variables = variables.filter(|(name, value)| !name.starts_with('#') && value.contains(char::is_alphanumeric));
    keys_of(&variables.map(|(name, value)| (name.trim().to_owned(), value.into())).collect())
}

fn keys_of(table: &Table) -> Keys {
    let mut keys = Keys::new();
    for (name, value) in table {
        // The name is outside text, and is shown without quotes.
        let is_plain = |character: &char| character.is_ascii_alphanumeric() || "_-./".contains(*character);
        let name: String = name.chars().filter(is_plain).take(MAX_KEY_CHARS).collect();

        if let Value::Object(inner) = value {
            keys.extend(keys_of(inner).into_iter().map(|(key, digest)| (format!("{name}.{key}"), digest)));
        } else {
            keys.insert(name, checksum(value.to_string().as_bytes())[..8].to_owned());
        }
    }
    keys
}
