//! Where each CLI keeps its settings.
//!
//! Files that hold only a login are not listed, and neither are a project's checked-in settings, which are the
//! persona's work. The paths of kiro and agy come from public documentation and reports.

use super::Harness;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingsFile {
    pub path: PathBuf,
    /// Whether only the CLI writes the file, so that no change of it is the operator's.
    pub is_state: bool,
}

impl SettingsFile {
    /// A file that people edit.
    pub fn edited(path: PathBuf) -> Self {
        Self { path, is_state: false }
    }
}

/// The settings files of a CLI. `variable` looks up the CLI's environment.
pub fn of(
    harness: Harness,
    home: &Path,
    working_dir: &Path,
    variable: impl Fn(&str) -> Option<PathBuf>,
) -> Vec<SettingsFile> {
    let dir = |name, default: &str| variable(name).map_or_else(|| home.join(default), |dir| working_dir.join(dir));
    let edited = |dir: PathBuf, names: &[&str]| names.iter().map(|name| SettingsFile::edited(dir.join(name))).collect();

    match harness {
        Harness::Claude => vec![
            SettingsFile { path: dir("CLAUDE_CONFIG_DIR", "").join(".claude.json"), is_state: true },
            SettingsFile::edited(dir("CLAUDE_CONFIG_DIR", ".claude").join("settings.json")),
            SettingsFile::edited(working_dir.join(".claude/settings.local.json")),
        ],
        Harness::Codex => edited(dir("CODEX_HOME", ".codex"), &["config.toml", "hooks.json"]),
        Harness::Gemini => edited(dir("GEMINI_CLI_HOME", ""), &[".gemini/settings.json"]),
        Harness::Qwen => edited(dir("QWEN_HOME", ".qwen"), &["settings.json"]),
        Harness::Grok => edited(dir("GROK_HOME", ".grok"), &["config.toml"]),
        Harness::Kiro => edited(home.join(".kiro/settings"), &["cli.json", "mcp.json"]),
        Harness::Agy => edited(home.join(".gemini"), &["antigravity-cli/settings.json", "config/mcp_config.json"]),
    }
}
