//! Reads all files from which a persona's CLI takes its rules, root's too. It needs no copies.

use super::content::read_settings;
use super::document::Format;
use super::guard_rails;
use super::hooks::{Directories, HookScript, Script};
use super::watched::files_in;
use crate::home::{cli_home, path_variable};
use std::path::{Path, PathBuf};
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_harness::settings_files::{Places, managed_rules};
use zeta_bft_harness::{Harness, script_interpreter};
use zeta_bft_host::files;

#[derive(Debug, Default)]
pub struct Rules {
    /// Changes with any of the files, or with the script of a guard hook. `None` if there is none.
    pub stamp: Option<u64>,
    /// The same for root's files and their directory.
    pub managed_stamp: Option<u64>,
    /// Whether the persona's files have deny rules, and root's have none.
    pub are_only_own: bool,
    /// Why a hook that should run before a tool cannot start.
    pub dead_hook: Option<String>,
}

impl Rules {
    pub fn read(persona: &PersonaSettings) -> Self {
        let Some(cli) = persona.likely_cli() else { return Self::default() };
        let home = cli_home();
        let working_dir = persona.working_dir.clone().or_else(|| std::env::current_dir().ok()).unwrap_or_default();
        let places = Places { home: &home, working_dir: &working_dir, variable: path_variable };

        let settings = places.settings(cli).into_iter().filter(|file| !file.is_state).map(|file| file.path);
        let own: Vec<_> = settings.chain(places.rule_dirs(cli).iter().flat_map(files_in)).collect();
        let mut managed = Vec::new();
        if let Some((files, dir)) = managed_rules(cli) {
            managed.extend(files.iter().map(PathBuf::from).chain(files_in(&dir)));
            managed.push(dir.path);
        }
        let mut all = [&managed[..], &own].concat();

        let directories = Directories { home, working: Harness::of_command(&persona.command).map(|_| working_dir) };
        let tables = all.iter().filter_map(|path| Format::of(path).parse(&read_settings(path)?));
        let guards: Vec<_> =
            tables.flat_map(|table| directories.scripts(&table)).filter(|script| script.is_guard).collect();
        all.extend(guards.iter().map(|script| script.file.path().to_owned()));

        Self {
            stamp: stamp(&all),
            managed_stamp: stamp(&managed),
            are_only_own: !managed.is_empty() && have_deny_rules(&own) && !have_deny_rules(&managed),
            dead_hook: guards.iter().find_map(start_error),
        }
    }
}

fn stamp(paths: &[PathBuf]) -> Option<u64> {
    paths.iter().any(|path| path.exists()).then(|| files::stamp(paths.to_vec()))
}

fn have_deny_rules(paths: &[PathBuf]) -> bool {
    paths.iter().any(|path| read_settings(path).is_some_and(|content| guard_rails::has_deny_rule(path, &content)))
}

fn start_error(script: &HookScript) -> Option<String> {
    let path = script.file.path();
    let error = match &script.file {
        _ if !path.exists() => "is missing".to_owned(),
        Script::Executed(_) if !script.file.can_start() => "is not executable".to_owned(),
        Script::Executed(_) => format!("needs the missing interpreter {}", missing_interpreter(path)?),
        _ => (!script.file.can_start()).then(|| "is unreadable".to_owned())?,
    };
    Some(format!("the hook {} {error}", path.display()))
}

/// A name without a path is not looked up, because the CLI's settings can change `PATH`.
fn missing_interpreter(script: &Path) -> Option<String> {
    let text = files::read_text(script, files::SMALL_FILE).ok()?;
    script_interpreter(&text).filter(|it| it.starts_with('/') && !Path::new(it).exists()).map(str::to_owned)
}
