//! Keeps the user's hooks and memory out of a question, for the CLIs that have no flag for that.

use serde_json::{Value, json};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::{env, fs, io};
use zeta_bft_host::files;
use zeta_bft_rollback::Format;
use zeta_bft_rollback::home::cli_home;

/// The files in the home directory that Gemini CLI needs to log in.
const GEMINI_LOGIN: [&str; 5] = [
    ".env",
    ".gemini/.env",
    ".gemini/oauth_creds.json",
    ".gemini/google_accounts.json",
    ".gemini/gemini-credentials.json",
];
const GEMINI_SETTINGS: &str = ".gemini/settings.json";
/// The settings that select the login and the model. Others run commands or record the prompt: hooks, tools, telemetry.
const GEMINI_KEPT: [&str; 8] =
    ["admin", "advanced", "billing", "general", "model", "modelConfigs", "privacy", "security"];
/// grok also runs the hooks of these other CLIs, unless the variable is false.
pub(super) const GROK_FOREIGN_HOOKS: [&str; 3] =
    ["GROK_CLAUDE_HOOKS_ENABLED", "GROK_CODEX_HOOKS_ENABLED", "GROK_CURSOR_HOOKS_ENABLED"];

/// Makes `empty` a home directory for Gemini CLI, with only the user's login and choice of model.
pub(super) fn furnish_gemini_home(empty: &Path) -> io::Result<()> {
    let real = env::var_os("GEMINI_CLI_HOME").map_or_else(cli_home, PathBuf::from);
    fs::create_dir(empty.join(".gemini"))?;
    for name in GEMINI_LOGIN.into_iter().filter(|name| real.join(name).exists()) {
        symlink(real.join(name), empty.join(name))?;
    }

    let mut settings = read_settings(&real.join(GEMINI_SETTINGS));
    settings.retain(|key, _| GEMINI_KEPT.contains(&key.as_str()));
    settings.insert("hooksConfig".to_owned(), json!({ "enabled": false }));
    fs::write(empty.join(GEMINI_SETTINGS), Value::from(settings).to_string())
}

/// Whether grok would pass a question to hooks in its own directory. Nothing turns those off for one run.
pub(super) fn grok_has_hooks() -> bool {
    let dir = env::var_os("GROK_HOME").map_or_else(|| cli_home().join(".grok"), PathBuf::from);
    let has_files = dir.join("hooks").read_dir().is_ok_and(|mut entries| entries.next().is_some());
    has_files || read_settings(&dir.join("config.toml")).contains_key("hooks")
}

fn read_settings(path: &Path) -> serde_json::Map<String, Value> {
    let content = files::read_regular(path, files::SMALL_FILE).unwrap_or_default();
    Format::of(path).parse(&content).unwrap_or_default()
}
