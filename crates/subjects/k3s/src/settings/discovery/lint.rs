//! Finds mistakes in the configuration files of a running k3s, which reads them only when it starts.

use super::flags::{K3sFlags, config_files, config_path};
use super::inputs::REGISTRIES_FILE;
use super::{DiscoveryError, FileSystemRoot, unit};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use zeta_bft_published::warnings::Warning;

/// A mistake in one of k3s's configuration files. It holds no value from the file, because every user can read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConfigMistake {
    Invalid { file: String, line: usize },
    UnknownKey { file: String, key: String, on_server: bool },
}

impl ConfigMistake {
    pub(crate) fn warning(&self) -> Warning {
        match self {
            Self::Invalid { file, line } => Warning {
                key: file.clone(),
                text: format!("{file} no longer parses (line {line}), so the next start of k3s is likely to fail")
                    .into(),
                next_step: "Correct the file before k3s restarts or the node reboots.".to_owned(),
                page: true,
                ..Warning::default()
            },
            Self::UnknownKey { file, key, on_server } => Warning {
                key: format!("{file}:{key}"),
                text: format!("k3s ignores the unknown key `{key}` in {file}").into(),
                next_step: "Correct the key and restart k3s, or remove the key.".to_owned(),
                // Only a server skips an unknown key. A worker exits, and the rule `configuration-refused` then pages.
                page: *on_server,
                ..Warning::default()
            },
        }
    }
}

/// Finds the configuration files of the k3s in `unit` that were edited since its start and no longer parse, and the
/// files that hold any of the `skipped_keys`, which k3s has logged as unknown. `None` if k3s is not running, or a file
/// cannot be read.
pub(crate) fn find_mistakes(root: &Path, unit: &str, skipped_keys: &BTreeSet<String>) -> Option<Vec<ConfigMistake>> {
    let root = FileSystemRoot(root);
    let run_link = root.join(format!("/run/systemd/units/invocation:{unit}")).symlink_metadata().ok()?;
    // Only an edited file can be invalid: k3s has accepted the others.
    let is_edited = |file: &str| {
        let metadata = root.join(file).metadata();
        metadata.is_ok_and(|metadata| {
            (metadata.ctime(), metadata.ctime_nsec()) >= (run_link.mtime(), run_link.mtime_nsec())
        })
    };

    let service = unit::ServiceDefinition::load(root, unit).ok()?;
    let unit::K3sCommand { is_server: on_server, arguments } = service.k3s_command().unwrap_or_default();
    let config = config_files(root, &config_path(&arguments, &service.environment).ok()?).ok()?;
    let flags = K3sFlags::load(root, &arguments, &service.environment).unwrap_or_default();
    let registries = flags.last_value("private-registry").unwrap_or(REGISTRIES_FILE);

    let mut mistakes = Vec::new();
    for file in config.iter().map(String::as_str).chain([registries]).filter(|file| is_edited(file)) {
        match root.read_yaml(file) {
            Ok(_) => {}
            Err(DiscoveryError::Yaml { line, .. }) => {
                mistakes.push(ConfigMistake::Invalid { file: file.to_owned(), line })
            }
            Err(_) => return None,
        }
    }

    if skipped_keys.is_empty() {
        return Some(mistakes);
    }
    for file in &config {
        let entries = root.read_yaml(file).unwrap_or_default();
        let present =
            skipped_keys.iter().filter(|key| entries.iter().any(|(name, _)| name.trim_end_matches('+') == *key));
        mistakes.extend(present.map(|key| ConfigMistake::UnknownKey {
            file: file.clone(),
            key: key.clone(),
            on_server,
        }));
    }
    Some(mistakes)
}
