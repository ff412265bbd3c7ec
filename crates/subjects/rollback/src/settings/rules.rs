//! Reads all files from which a persona's CLI takes its rules, root's too. It needs no copies.

use super::content::read_settings;
use super::document::SettingsFormat;
use super::guard_rails;
use super::hooks::{HookDirectories, HookScript, ScriptFile};
use super::watched::list_rule_files;
use crate::home::{cli_home, path_variable};
use std::path::{Path, PathBuf};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::settings_files::{CliDirectories, managed_rules};
use zeta_bft_harness::{Harness, script_interpreter};
use zeta_bft_host::files;

/// What a persona's rule files and guard hooks look like now.
#[derive(Debug, Default)]
pub struct RuleFiles {
    /// Changes with any of the files, or with the script of a guard hook. `None` if there is none.
    pub stamp: Option<u64>,
    /// Changes with any of root's files, or with their directory. `None` if there is none.
    pub managed_stamp: Option<u64>,
    /// Whether the persona's files have deny rules, and root's have none.
    pub only_persona_has_deny_rules: bool,
    /// Why a hook that should run before a tool cannot start.
    pub hook_start_error: Option<String>,
}

impl RuleFiles {
    /// Reads the persona's and root's rule files, and the scripts of the hooks in them that run before a tool.
    pub fn read(persona: &PersonaSettings) -> Self {
        let Some(cli) = persona.likely_cli() else { return Self::default() };
        let home = cli_home();
        let working_dir = persona.working_dir.clone().or_else(|| std::env::current_dir().ok()).unwrap_or_default();
        let cli_dirs = CliDirectories { home: &home, working_dir: &working_dir, read_path_variable: path_variable };

        let settings = cli_dirs.settings_files(cli).into_iter().filter(|file| !file.is_cli_state).map(|file| file.path);
        let own: Vec<_> = settings.chain(cli_dirs.rule_dirs(cli).iter().flat_map(list_rule_files)).collect();
        let mut managed = Vec::new();
        if let Some((files, dir)) = managed_rules(cli) {
            managed.extend(files.iter().map(PathBuf::from).chain(list_rule_files(&dir)));
            managed.push(dir.path);
        }
        let mut all = [&managed[..], &own].concat();

        let runs_cli_directly = Harness::from_command(&persona.command).is_some();
        let directories = HookDirectories { home, working_dir: runs_cli_directly.then_some(working_dir) };
        let tables = all.iter().filter_map(|path| SettingsFormat::from_path(path).parse(&read_settings(path)?));
        let guards: Vec<_> =
            tables.flat_map(|table| directories.scripts(&table)).filter(|script| script.runs_before_tool).collect();
        all.extend(guards.iter().map(|script| script.file.path().to_owned()));

        Self {
            stamp: stamp_if_any_exists(&all),
            managed_stamp: stamp_if_any_exists(&managed),
            only_persona_has_deny_rules: !managed.is_empty() && have_deny_rules(&own) && !have_deny_rules(&managed),
            hook_start_error: guards.iter().find_map(start_error),
        }
    }
}

fn stamp_if_any_exists(paths: &[PathBuf]) -> Option<u64> {
    let any_exists = paths.iter().any(|path| path.exists());
    any_exists.then(|| files::metadata_hash(paths.to_vec()))
}

fn have_deny_rules(paths: &[PathBuf]) -> bool {
    paths.iter().any(|path| read_settings(path).is_some_and(|content| guard_rails::has_deny_rule(path, &content)))
}

/// Why the hook's script cannot start. `None` if it can.
fn start_error(script: &HookScript) -> Option<String> {
    let path = script.file.path();
    let is_executed = matches!(script.file, ScriptFile::Executed(_));
    let error = if !path.exists() {
        "is missing".to_owned()
    } else if !script.file.can_start() {
        let problem = if is_executed { "is not executable" } else { "is unreadable" };
        problem.to_owned()
    } else if is_executed {
        format!("needs the missing interpreter {}", missing_interpreter(path)?)
    } else {
        return None;
    };
    Some(format!("the hook {} {error}", path.display()))
}

/// The interpreter in the script's `#!` line, if it does not exist. A name without a path is not looked up, because the
/// CLI's settings can change `PATH`.
fn missing_interpreter(script: &Path) -> Option<String> {
    let text = files::read_text(script, files::SMALL_FILE).ok()?;
    let interpreter = script_interpreter(&text)?;
    let is_missing = interpreter.starts_with('/') && !Path::new(interpreter).exists();
    is_missing.then(|| interpreter.to_owned())
}
