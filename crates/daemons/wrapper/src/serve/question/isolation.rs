//! Keeps the user's hooks and memory out of a question, for the CLIs that have no flag for that.

use serde_json::{Value, json};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};
use zeta_bft_harness::adapter::{CliAdapter, EmptyHome, QuestionIsolation};
use zeta_bft_host::files;
use zeta_bft_rollback::SettingsFormat;
use zeta_bft_rollback::home::{cli_home, path_variable};

/// Makes `new_home` a home directory for a CLI, with only the user's login and choice of model.
pub(super) fn create_minimal_home(adapter: &CliAdapter, layout: &EmptyHome, new_home: &Path) -> io::Result<()> {
    let real_home = path_variable(layout.variable).unwrap_or_else(cli_home);
    fs::create_dir(new_home.join(adapter.files.user_dir.name))?;
    for name in layout.linked_files.iter().filter(|name| real_home.join(name).exists()) {
        symlink(real_home.join(name), new_home.join(name))?;
    }

    let mut settings = read_settings(&real_home.join(layout.settings));
    settings.retain(|key, _| layout.kept_settings.contains(&key.as_str()));
    settings.insert(layout.hooks_table.to_owned(), json!({ "enabled": false }));
    fs::write(new_home.join(layout.settings), Value::from(settings).to_string())
}

/// Whether the user has hooks that the CLI would run during a question, because it cannot be told to skip them.
pub(super) fn has_hooks(adapter: &CliAdapter) -> bool {
    let QuestionIsolation::NoHooks(hooks) = &adapter.question.isolation else { return false };
    let dir = adapter.files.user_dir.path(&cli_home(), path_variable);
    let has_files = dir.join(hooks.dir).read_dir().is_ok_and(|mut entries| entries.next().is_some());
    has_files || read_settings(&dir.join(hooks.settings)).contains_key("hooks")
}

fn read_settings(path: &Path) -> serde_json::Map<String, Value> {
    let content = files::read_regular(path, files::SMALL_FILE).unwrap_or_default();
    SettingsFormat::from_path(path).parse(&content).unwrap_or_default()
}
