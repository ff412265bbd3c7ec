//! A service's effective configuration. Every key is named, but only allow-listed keys show their values.

use std::path::{Path, PathBuf};
use zeta_bft_k3s::settings::discovery::effective::{self, ServiceSetting};
use zeta_bft_k3s::settings::discovery::secrets::may_show_value;
use zeta_bft_untrusted::mask::KnownSecrets;

const HIDDEN: &str = "[not shown]";

#[derive(Default)]
pub(crate) struct UnitConfiguration {
    pub(crate) lines: Vec<String>,
    /// The program and the files that configure it.
    pub(crate) files: Vec<PathBuf>,
    pub(crate) secrets: KnownSecrets,
    /// The files with further secrets, which are not read yet.
    pub(crate) token_files: Vec<PathBuf>,
    pub(crate) settings: Vec<ServiceSetting>,
}

impl UnitConfiguration {
    /// Reads the configuration of `unit`, describes it in lines that hide all but the allowed values, and learns its
    /// secrets for masking. `k3s_data` is the data directory if the unit runs k3s.
    pub(crate) fn read(root: &Path, unit: &str, k3s_data: Option<&Path>) -> Self {
        let found = effective::read_effective_settings(root, unit, k3s_data);
        let secrets = found.secrets();
        let token_files = k3s_data.map(|data| found.token_files(root, data)).unwrap_or_default();

        let mut lines: Vec<_> = found.errors.iter().map(|error| format!("incomplete: {error}")).collect();
        lines.extend(found.program.map(|program| format!("program: {program}")));
        lines.extend(found.settings.iter().map(describe_setting));
        lines.extend(found.environment.iter().map(|variable| format!("environment {}", describe_setting(variable))));
        Self { lines, files: found.files, secrets, token_files, settings: found.settings }
    }

    pub(crate) fn setting_value(&self, name: &str) -> Option<&str> {
        self.settings.iter().find(|setting| setting.name == name)?.values.last().map(String::as_str)
    }
}

fn describe_setting(setting: &ServiceSetting) -> String {
    // A typo such as `token:abc: x` or `-pPASSWORD` makes a secret part of a key.
    if !is_valid_key(&setting.name) {
        return format!("a key that is not a valid name: {HIDDEN}");
    }

    let values: Vec<_> = setting.values.iter().map(|value| displayed_value(&setting.name, value)).collect();
    format!("{}: {}", setting.name, values.join(", "))
}

/// The value as the document shows it: hidden, unless its key or its `flag=` is on the allow-list.
fn displayed_value(key: &str, value: &str) -> String {
    // A wrongly indented line of YAML becomes part of the previous value, after a space.
    let is_one_word = !value.contains(char::is_whitespace);
    if value.is_empty() {
        return "(no value)".to_owned();
    }
    if may_show_value(key) && is_one_word {
        return value.to_owned();
    }

    // A key such as `kubelet-arg` holds `flag=value`.
    match value.trim_start_matches('-').split_once('=') {
        Some((flag, value)) if key.ends_with("-arg") && is_valid_key(flag) => {
            format!("{flag}={}", if may_show_value(flag) && is_one_word { value } else { HIDDEN })
        }
        _ => HIDDEN.to_owned(),
    }
}

fn is_valid_key(key: &str) -> bool {
    const MAX_NAME: usize = 48;
    (1..=MAX_NAME).contains(&key.len()) && key.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}
