//! The secrets in a service's configuration. Every reader of its log masks them.

use super::effective::{EffectiveSettings, read_effective_settings};
use std::path::{Path, PathBuf};
use zeta_bft_host::files;
use zeta_bft_untrusted::mask::KnownSecrets;

const ALLOWED_KEYS: &str = include_str!("allowed-keys.txt");
/// Files in k3s's data directory whose content is a secret.
const TOKEN_FILES: [&str; 2] = ["server/token", "server/agent-token"];
const NODE_PASSWORD: &str = "etc/rancher/node/password";

/// Reads all secrets of `unit`. `k3s_data` is the data directory if the unit runs k3s.
pub fn read_secrets(root: &Path, unit: &str, k3s_data: Option<&Path>) -> KnownSecrets {
    let found = read_effective_settings(root, unit, k3s_data);
    let mut secrets = found.secrets();
    for token in read_tokens(&k3s_data.map(|data| found.token_files(root, data)).unwrap_or_default()) {
        secrets.learn("token", &token);
    }
    secrets
}

/// The content of each file that can be read.
pub fn read_tokens(paths: &[PathBuf]) -> Vec<String> {
    let texts = paths.iter().filter_map(|path| files::read_text(path, files::SMALL_FILE).ok());
    texts.map(|text| text.trim().to_owned()).collect()
}

/// Whether the value of this key is known to be no secret.
pub fn may_show_value(key: &str) -> bool {
    let lines = ALLOWED_KEYS.lines().filter(|line| !line.starts_with('#'));
    lines.flat_map(str::split_whitespace).any(|allowed| allowed == key)
}

impl EffectiveSettings {
    /// The secrets among the flags, keys and environment variables.
    pub fn secrets(&self) -> KnownSecrets {
        let mut secrets = KnownSecrets::default();
        for setting in self.settings.iter().chain(&self.environment).chain(&self.raw_pairs) {
            for value in &setting.values {
                secrets.learn(&setting.name, value);
            }
        }

        let hidden = self.environment.iter().filter(|variable| !may_show_value(&variable.name));
        for value in hidden.flat_map(|variable| &variable.values) {
            secrets.learn_if_random(value);
        }
        secrets
    }

    /// The files that hold k3s's tokens.
    pub fn token_files(&self, root: &Path, k3s_data: &Path) -> Vec<PathBuf> {
        let named = self.settings.iter().filter(|setting| ["token-file", "agent-token-file"].contains(&&*setting.name));
        let named = named.filter_map(|setting| setting.values.last()).map(PathBuf::from);
        named.chain(TOKEN_FILES.map(|file| k3s_data.join(file))).chain([root.join(NODE_PASSWORD)]).collect()
    }
}
