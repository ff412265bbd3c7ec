//! Lists the files that a persona's ticks depend on.

use super::content::read_settings;
use super::document::SettingsFormat;
use super::hooks::{HookDirectories, HookScript};
use super::state::{SettingsState, StoredVersion};
use crate::home::path_variable;
use crate::target::NodePersonas;
use crate::tree;
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::{Path, PathBuf};
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::Harness;
use zeta_bft_harness::settings::PersonaFootprint;
use zeta_bft_harness::settings_files::{CliDirectories, RuleDir, SHELL_FILES, SettingsFile};

/// The most files that are read from one directory of rules.
const MAX_RULE_FILES: usize = 256;

/// Where a persona's settings, rules and related files are.
#[derive(Debug)]
pub(super) struct PersonaFiles {
    pub settings: Vec<SettingsFile>,
    pub rule_dirs: Vec<RuleDir>,
    /// Shell start-up files, instruction files and logins. A change of one is named, but never restored.
    pub other_files: BTreeSet<PathBuf>,
    pub working_dir: PathBuf,
    pub hook_directories: HookDirectories,
    /// Whether another persona has the same working directory.
    pub shares_working_dir: bool,
}

/// A file of which a copy is kept.
#[derive(Clone, Debug)]
pub(super) struct WatchedFile {
    pub file: SettingsFile,
    pub role: FileRole,
}

#[derive(Clone, Debug)]
pub(super) enum FileRole {
    Settings,
    Script(HookScript),
    /// The script of a hook that only the good copy has.
    UnusedScript,
}

impl PersonaFiles {
    /// Locates the persona's files, and marks those that another persona shares. Returns `None` if this process has no
    /// home directory.
    pub fn for_persona(node: NodePersonas<'_>, persona: &PersonaId) -> Option<Self> {
        let home = env::home_dir()?;
        let footprint = &node.personas[persona];
        let default_dir = env::current_dir().unwrap_or_else(|_| home.clone());
        let working_dir = footprint.working_dir.as_deref().unwrap_or(&default_dir);
        let directories = CliDirectories { home: &home, working_dir, read_path_variable: path_variable };

        let mut settings = settings_files_for(footprint, directories);
        settings.retain(|file| {
            // claude's state file has a login, which its restore keeps.
            let is_login = !file.is_cli_state && file.path.ancestors().any(tree::is_credential);
            let is_valid = !is_login && !file.path.is_dir();
            if !is_valid {
                tracing::warn!(path = ?file.path, "ignoring a settings file that is a login or a directory");
            }
            is_valid
        });

        let mut rule_dirs = rule_dirs_for(footprint, directories);
        let mut shares_working_dir = false;
        for (_, peer) in node.personas.iter().filter(|(id, _)| *id != persona) {
            shares_working_dir |= peer.working_dir.is_some() && peer.working_dir == footprint.working_dir;

            // Another user's home holds none of these files, so its real path does not matter.
            let has_same_user = peer.uid == footprint.uid;
            let elsewhere =
                CliDirectories { home: Path::new("/"), working_dir: Path::new("/"), read_path_variable: |_| None };
            let base =
                if has_same_user { CliDirectories { working_dir: &default_dir, ..directories } } else { elsewhere };
            let working_dir = peer.working_dir.as_deref().unwrap_or(base.working_dir);
            let theirs = settings_files_for(peer, CliDirectories { working_dir, ..base });
            for file in settings.iter_mut().filter(|file| theirs.iter().any(|their| their.path == file.path)) {
                file.is_shared = true;
            }
            let theirs = rule_dirs_for(peer, CliDirectories { working_dir, ..base });
            for dir in rule_dirs.iter_mut().filter(|dir| theirs.iter().any(|their| their.path == dir.path)) {
                dir.is_shared = true;
            }
        }

        let shell_files = SHELL_FILES.iter().map(|name| home.join(name)).chain(path_variable("BASH_ENV"));
        let cli_files = footprint
            .likely_cli
            .into_iter()
            .flat_map(|cli| [directories.instruction_files(cli), directories.login_paths(cli)])
            .flatten();
        let others = shell_files.chain(cli_files).collect();

        let runs_cli_directly = Harness::from_command(std::slice::from_ref(&footprint.program)).is_some();
        let working = runs_cli_directly.then(|| working_dir.to_owned());
        let working_dir = working_dir.to_owned();
        Some(Self {
            settings,
            rule_dirs,
            other_files: others,
            working_dir,
            hook_directories: HookDirectories { home, working_dir: working },
            shares_working_dir,
        })
    }

    /// Lists the files of which a copy is kept: settings, rules, and the scripts of the hooks in the current settings
    /// or in their good copies in `store`.
    pub(crate) fn list_watched(&self, store: &Path, state: &SettingsState) -> Vec<WatchedFile> {
        let mut scripts = BTreeMap::<PathBuf, WatchedFile>::new();

        for settings in self.settings.iter().filter(|file| !file.is_cli_state) {
            let good = self.scripts_in(settings, StoredVersion::Good.read(store, &settings.path).ok());
            let current = self.scripts_in(settings, read_settings(&settings.path));
            let good = good.into_iter().map(|script| (script, false));
            let current = current.into_iter().map(|script| (script, true));

            for (script, is_used) in good.chain(current) {
                let path = script.file.path().to_owned();
                let is_shared = settings.is_shared || (self.shares_working_dir && self.is_in_working_dir(&path));
                let unused =
                    WatchedFile { file: SettingsFile::user_edited(path.clone()), role: FileRole::UnusedScript };

                let watched = scripts.entry(path).or_insert(unused);
                watched.file.is_shared |= is_shared;
                let is_known_guard = matches!(&watched.role, FileRole::Script(known) if known.runs_before_tool);
                if is_used && !is_known_guard {
                    watched.role = FileRole::Script(script);
                }
            }
        }

        let settings = self.settings.iter().cloned().chain(self.rule_files(store, state));
        settings.map(|file| WatchedFile { file, role: FileRole::Settings }).chain(scripts.into_values()).collect()
    }

    /// The files in the rule directories. A deleted one is listed while a stored version has any content.
    fn rule_files(&self, store: &Path, state: &SettingsState) -> Vec<SettingsFile> {
        let versions = [StoredVersion::Good, StoredVersion::Latest, StoredVersion::Stricter];
        let has_copy =
            |path: &Path| versions.iter().flat_map(|version| version.read(store, path)).any(|copy| !copy.is_empty());
        let mut files = Vec::new();

        for dir in &self.rule_dirs {
            let mut paths = list_rule_files(dir);
            paths.extend(state.files.keys().filter(|path| dir.includes_file(path) && has_copy(path)).cloned());
            paths.retain(|path| self.settings.iter().all(|file| file.path != *path));
            files.extend(paths.into_iter().map(|path| SettingsFile {
                path,
                is_cli_state: false,
                is_shared: dir.is_shared,
            }));
        }
        files
    }

    pub(crate) fn is_rule_file(&self, path: &Path) -> bool {
        self.rule_dirs.iter().any(|dir| dir.includes_file(path))
    }

    /// Whether the good copy of `file` has a hook that runs before a tool, and whose script has changed in a way that a
    /// restore would not undo.
    pub(crate) fn has_changed_guard(&self, file: &SettingsFile, store: &Path) -> bool {
        let current = self.scripts_in(file, read_settings(&file.path));
        let good_scripts = self.scripts_in(file, StoredVersion::Good.read(store, &file.path).ok());

        let has_changed = |script: &HookScript| {
            let path = script.file.path();
            let Ok(good) = StoredVersion::Good.read(store, path) else { return false };
            let Some(content) = read_settings(path) else { return true };
            if !path.exists() || (content != good && script.has_syntax_error(&content)) {
                // A script that is still in use is restored too.
                return current.iter().all(|used| used.file.path() != path);
            }
            content != good
        };
        good_scripts.iter().filter(|script| script.runs_before_tool).any(has_changed)
    }

    /// The hook scripts that one version of a settings file names. Programs of the system are left out.
    fn scripts_in(&self, file: &SettingsFile, content: Option<Vec<u8>>) -> Vec<HookScript> {
        let table =
            content.and_then(|content| SettingsFormat::from_path(&file.path).parse(&content)).unwrap_or_default();
        let mut scripts = self.hook_directories.scripts(&table);

        scripts.retain(|script| {
            let path = script.file.path();
            let is_nearby = path.starts_with(&self.hook_directories.home) || self.is_in_working_dir(path);
            is_nearby && !tree::is_credential(path) && self.settings.iter().all(|file| file.path != path)
        });
        scripts
    }

    fn is_in_working_dir(&self, path: &Path) -> bool {
        self.hook_directories.working_dir.as_ref().is_some_and(|dir| path.starts_with(dir))
    }
}

/// The settings files of the persona's CLI, and those that its `settings_files` key adds.
fn settings_files_for(persona: &PersonaFootprint, directories: CliDirectories<'_>) -> Vec<SettingsFile> {
    let mut files = persona.likely_cli.map(|cli| directories.settings_files(cli)).unwrap_or_default();
    for path in &persona.settings_files {
        if files.iter().all(|file| file.path != *path) {
            files.push(SettingsFile::user_edited(path.clone()));
        }
    }
    files
}

fn rule_dirs_for(persona: &PersonaFootprint, directories: CliDirectories<'_>) -> Vec<RuleDir> {
    persona.likely_cli.map(|cli| directories.rule_dirs(cli)).unwrap_or_default()
}

pub(super) fn list_rule_files(dir: &RuleDir) -> BTreeSet<PathBuf> {
    let entries = dir.path.read_dir().into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| dir.includes_file(path)).take(MAX_RULE_FILES).collect()
}
