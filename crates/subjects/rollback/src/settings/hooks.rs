//! Finds the scripts of hooks, and removes new hooks that cannot start.
//!
//! A hook that runs and refuses ends just like one that is broken, so only its files can tell them apart. No hook is
//! ever run here, and a command that is not fully understood counts as one that starts.
//!
//! The script of a hook is copied if it is in the home or the working directory, and the hook calls it without
//! pipes, `&&` or unknown variables.

use super::content::{checksum, read_settings};
use super::document::SettingsTable;
use super::{keys, syntax};
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};
use zeta_bft_harness::{preset, script_interpreter};

/// Programs whose first argument is a script. Listed without version suffix.
const INTERPRETERS: &[&str] = &["bash", "dash", "perl", "python", "ruby", "sh", "zsh"];
/// Programs whose first argument is a script if it has an extension.
const RUNNERS: &[&str] = &["bun", "deno", "node", "tsx", "uv"];
/// The events whose hooks run before a tool, and can refuse it.
pub(super) const GUARD_EVENTS: [&str; 4] = ["PreToolUse", "preToolUse", "BeforeTool", "PermissionRequest"];

/// The directories against which a hook's command is resolved.
#[derive(Clone, Debug)]
pub(super) struct HookDirectories {
    pub home: PathBuf,
    /// `None` if a script starts the CLI, and so may change the directory.
    pub working_dir: Option<PathBuf>,
}

/// A file that a hook needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ScriptFile {
    Executed(PathBuf),
    Interpreted(PathBuf),
    /// A script that has a syntax error while it has this checksum.
    Invalid {
        path: PathBuf,
        checksum: String,
    },
}

impl ScriptFile {
    /// Whether the hook could run this script now: it is executable, or readable by its interpreter, or no longer has
    /// the content with the syntax error.
    pub fn can_start(&self) -> bool {
        match self {
            Self::Executed(path) => access(path, Access::EXEC_OK).is_ok(),
            Self::Interpreted(path) => access(path, Access::READ_OK).is_ok(),
            Self::Invalid { path, checksum: invalid } => {
                read_settings(path).is_none_or(|content| checksum(&content) != *invalid)
            }
        }
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::Executed(path) | Self::Interpreted(path) | Self::Invalid { path, .. } => path,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct HookScript {
    pub file: ScriptFile,
    /// The program that the hook's command gives the script to.
    pub interpreter: Option<String>,
    /// Whether the hook runs before a tool.
    pub runs_before_tool: bool,
}

impl HookScript {
    /// Whether the script's shell rejects `content`. Only shell scripts are checked, because other interpreters end a
    /// syntax error with status 1, which blocks no tool.
    pub(crate) fn has_syntax_error(&self, content: &[u8]) -> bool {
        let text = String::from_utf8_lossy(content);
        let interpreter = self.interpreter.as_deref().or_else(|| script_interpreter(&text));
        interpreter.is_some_and(|shell| syntax::is_rejected_by(shell, content))
    }
}

/// How closely a hook is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HookCheck {
    /// Its script must exist and be usable.
    Presence,
    /// Its syntax must be valid too. An error proves nothing while tools work, because a shell may exit before it
    /// reaches the error.
    Syntax,
}

/// Removes from `current` the hooks that `good` lacks and that cannot start. Returns the scripts at fault, or `None` if
/// no hook was removed.
pub(super) fn remove_broken(
    good: &SettingsTable,
    current: &mut SettingsTable,
    directories: &HookDirectories,
    check: HookCheck,
) -> Option<Vec<ScriptFile>> {
    let Some(Value::Object(events)) = current.get_mut("hooks") else { return None };
    let mut removed_hooks = 0_usize;
    let mut broken_scripts = Vec::new();

    events.retain(|event, entries| {
        let Value::Array(entries) = entries else { return true };
        let old = good.get("hooks").and_then(|events| events[event].as_array());

        let removed_before = removed_hooks;
        retain_hooks(entries, &mut |hook| {
            if old.is_some_and(|old| contains_hook(old, hook)) {
                return true;
            }
            let script = directories.broken_script(hook, check);
            let is_broken = script.is_some() || (check == HookCheck::Syntax && has_invalid_command(hook));
            if is_broken {
                removed_hooks += 1;
                broken_scripts.extend(script);
            }
            !is_broken
        });

        // Drop the event only if removing hooks has emptied it.
        removed_hooks == removed_before || !entries.is_empty()
    });

    if removed_hooks == 0 {
        return None;
    }
    if events.is_empty() {
        current.remove("hooks");
    }
    Some(broken_scripts)
}

/// Whether the hook's command has a shell syntax error. A command with `args` is not run by a shell.
fn has_invalid_command(hook: &Value) -> bool {
    // The CLIs use either shell, and bash accepts more.
    let shell = if which::which("bash").is_ok() { "bash" } else { "sh" };
    let Some(command) = hook["command"].as_str() else { return false };
    hook["args"].is_null() && syntax::is_rejected_by(shell, command.as_bytes())
}

/// Adds those of an event's `old` hooks that `entries` lacks. Hooks that differ in matcher or time limit are distinct.
pub(super) fn add_missing(old: &[Value], entries: &mut Vec<Value>) {
    let current: Vec<_> = entries.iter().flat_map(split_group).collect();

    for entry in old {
        let hooks = split_group(entry);
        let missing: Vec<_> = hooks.iter().filter(|hook| !current.contains(hook)).cloned().collect();
        if missing.len() == hooks.len() {
            entries.push(entry.clone());
        } else {
            entries.extend(missing);
        }
    }
}

/// Splits an entry with several hooks into entries with one hook each, and the same matcher. Any other entry is
/// returned as it is.
fn split_group(entry: &Value) -> Vec<Value> {
    let Some(group) = entry["hooks"].as_array().filter(|group| !group.is_empty()) else { return vec![entry.clone()] };
    let entry_with_only = |hook: &Value| {
        let mut single = entry.clone();
        single["hooks"] = vec![hook.clone()].into();
        single
    };
    group.iter().map(entry_with_only).collect()
}

/// Whether `current` has hooks, and `repaired` has a new setting that turns hooks off.
pub(super) fn would_turn_hooks_off(current: &SettingsTable, repaired: &SettingsTable) -> bool {
    fn has_new_switch(parent: &str, current: Option<&SettingsTable>, repaired: &SettingsTable) -> bool {
        repaired.iter().any(|(key, value)| {
            let old = current.and_then(|table| table.get(key));
            match value {
                Value::Object(table) => has_new_switch(key, old.and_then(Value::as_object), table),
                _ => old.is_none() && keys::turns_hooks_off(parent, key, value),
            }
        })
    }
    current.contains_key("hooks") && has_new_switch("", Some(current), repaired)
}

/// Filters an event's hooks. Each entry is a hook, or a group of hooks with one matcher.
fn retain_hooks(entries: &mut Vec<Value>, should_keep: &mut impl FnMut(&Value) -> bool) {
    entries.retain_mut(|entry| match entry.get_mut("hooks") {
        Some(Value::Array(group)) if !group.is_empty() => {
            group.retain(&mut *should_keep);
            !group.is_empty()
        }
        _ => should_keep(entry),
    });
}

fn contains_hook(entries: &[Value], hook: &Value) -> bool {
    entries.iter().any(|entry| match entry["hooks"].as_array() {
        Some(group) => contains_hook(group, hook),
        None => runs_same_command(entry, hook),
    })
}

/// Whether two hooks run the same thing.
pub(super) fn runs_same_command(one: &Value, other: &Value) -> bool {
    ["command", "args", "prompt", "url"].iter().all(|key| one[key] == other[key])
}

impl HookDirectories {
    /// The scripts of all hooks in a settings file.
    pub fn scripts(&self, settings: &SettingsTable) -> Vec<HookScript> {
        let mut scripts = Vec::new();
        for (event, entries) in settings.get("hooks").and_then(Value::as_object).into_iter().flatten() {
            let is_guard = GUARD_EVENTS.contains(&event.as_str());
            let entries = entries.as_array().into_iter().flatten();
            let hooks = entries.flat_map(|entry| match entry["hooks"].as_array() {
                Some(group) => group.as_slice(),
                None => std::slice::from_ref(entry),
            });
            scripts.extend(
                hooks
                    .filter_map(|hook| self.find_script(hook))
                    .map(|script| HookScript { runs_before_tool: is_guard, ..script }),
            );
        }
        scripts
    }

    /// The hook's script, if it fails `check`.
    fn broken_script(&self, hook: &Value, check: HookCheck) -> Option<ScriptFile> {
        let script = self.find_script(hook)?;
        if !script.file.can_start() {
            return Some(script.file);
        }
        if check == HookCheck::Presence {
            return None;
        }

        let path = script.file.path().to_owned();
        let content = read_settings(&path).filter(|content| script.has_syntax_error(content))?;
        Some(ScriptFile::Invalid { path, checksum: checksum(&content) })
    }

    /// Finds the script that the hook's command runs. Returns `None` if the command is not fully understood.
    fn find_script(&self, hook: &Value) -> Option<HookScript> {
        let command = hook["command"].as_str()?;
        let words = match hook["args"].as_array() {
            Some(arguments) => {
                let words = [command].into_iter().chain(arguments.iter().filter_map(Value::as_str));
                words.map(|word| self.expand_variables(word)).collect::<Option<_>>()?
            }
            None => shlex::split(&self.expand_variables(command)?)?,
        };

        // Skip `env` and variable assignments. The script is then the program itself, or an interpreter's first
        // argument.
        let mut words = words.iter().skip_while(|word| word.contains('=') || Path::new(word).ends_with("env"));
        let program = words.next()?;
        let name = program.rsplit('/').next()?.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        let is_runner = RUNNERS.contains(&name);
        if program.contains('/') {
            let file = ScriptFile::Executed(self.resolve_path(program)?);
            let takes_script = is_runner || INTERPRETERS.contains(&name);
            if !file.can_start() || !takes_script {
                return Some(HookScript { file, interpreter: None, runs_before_tool: false });
            }
        }

        let argument = words.find(|word| *word != "-u" && !(is_runner && *word == "run"))?;
        let is_script = INTERPRETERS.contains(&name) || (is_runner && Path::new(argument).extension().is_some());
        // A shell also looks for a script in PATH.
        let may_be_in_path = name.ends_with("sh") && !argument.contains('/');
        if !is_script || may_be_in_path || argument.starts_with('-') || argument.contains(':') {
            return None;
        }

        Some(HookScript {
            file: ScriptFile::Interpreted(self.resolve_path(argument)?),
            interpreter: Some(program.clone()),
            runs_before_tool: false,
        })
    }

    /// Replaces the known variables. `None` if any other shell syntax is left.
    fn expand_variables(&self, command: &str) -> Option<String> {
        let variables = || preset::adapters().filter_map(|adapter| adapter.files.project_variable);
        let project = self.working_dir.iter().flat_map(|dir| variables().map(move |name| (name, dir)));
        let mut command = command.trim().to_owned();

        for (name, dir) in project.chain([("HOME", &self.home)]) {
            let dir = dir.to_str()?;
            command = command.replace(&format!("${{{name}}}"), dir);
            for end in ['/', '"'] {
                command = command.replace(&format!("${name}{end}"), &format!("{dir}{end}"));
            }
        }

        let has_shell_syntax = command.contains(|character| "$`|&;<>(){}[]*?!\n".contains(character));
        if has_shell_syntax { None } else { Some(command) }
    }

    /// Makes a path in a hook's command absolute. `None` for `~user`, or if the working directory is needed but
    /// unknown.
    fn resolve_path(&self, word: &str) -> Option<PathBuf> {
        match word.strip_prefix('~') {
            Some(rest) => Some(self.home.join(rest.strip_prefix('/')?)),
            None if word.starts_with('/') => Some(word.into()),
            None => Some(self.working_dir.as_ref()?.join(word)),
        }
    }
}
