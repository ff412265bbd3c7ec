//! Decides whether the node warns about its disks and about units that are not subjects, and reads `ignored_units`.

use super::{ConfigError, full_unit_name};
use crate::Inputs;
use wildmatch::WildMatch;
use zeta_bft_host::paths::{Paths, ServiceManager};

/// The settings of the warnings about disks and about units that are not subjects.
#[derive(Clone, Debug, Default)]
pub struct NodeWarningSettings {
    /// Whether these warnings are on. They are off under `up`, which is not responsible for the machine.
    pub is_on: bool,
    ignored_patterns: Vec<String>,
}

impl NodeWarningSettings {
    /// Reads `ignored_units`, and decides whether the warnings are on. The pattern `*` turns them off.
    pub(crate) fn from_inputs(inputs: &Inputs, paths: &Paths) -> Result<Self, ConfigError> {
        let mut ignored = Vec::new();
        if let Some(written) = inputs.get(|file| &file.ignored_units) {
            for text in written.value {
                let complaint = format!(
                    "invalid pattern {text:?}: write the name of a service, mount or socket unit, in which `*` stands for any \
                     text, such as \"certbot.service\", \"backup-*\" or \"mnt-data.mount\""
                );
                ignored.push(complete_pattern(text).ok_or_else(|| written.location.error(complaint))?);
            }
        }

        let ignores_all = ignored.iter().any(|pattern| pattern == "*");
        Ok(Self {
            is_on: !ignores_all && ServiceManager::for_paths(paths) == ServiceManager::Systemd,
            ignored_patterns: ignored,
        })
    }

    pub fn ignores_unit(&self, unit: &str) -> bool {
        self.ignored_patterns.iter().any(|pattern| WildMatch::new(pattern).matches(unit))
    }
}

/// The name that `systemd-escape --path --suffix=mount` gives a mount point.
pub fn mount_unit_name(path: &str) -> String {
    let escape = |(index, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if index > 0 => ".".to_owned(),
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b':' | b'_' => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };

    let relative = match path.strip_prefix('/') {
        Some(rest) if !rest.is_empty() => rest,
        _ => path,
    };
    format!("{}.mount", relative.bytes().enumerate().map(escape).collect::<String>())
}

/// Completes a pattern, as `systemctl` does a name. `None` if it can match no service, mount or socket.
fn complete_pattern(text: &str) -> Option<String> {
    let is_valid = text.chars().all(|c| c.is_ascii_alphanumeric() || ":-_.\\@*".contains(c));
    let pattern = if text.ends_with('*') { text.to_owned() } else { full_unit_name(text) };

    let can_match = ["*", ".service", ".mount", ".socket"].iter().any(|end| pattern.ends_with(end));
    (is_valid && can_match).then_some(pattern)
}
