//! Finds the scripts of hooks, and removes new hooks that cannot start.
//!
//! A hook that runs and refuses ends just like one that is broken, so only its files can tell them apart. No hook is
//! ever run here, and a command that is not fully understood counts as one that starts.
//!
//! The script of a hook is copied if it is in the home or the working directory, and the hook calls it without
//! pipes, `&&` or unknown variables.

use super::content::{checksum, read_settings};
use super::document::Table;
use super::{keys, syntax};
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};
use zeta_bft_harness::{preset, script_interpreter};
use zeta_bft_host::files;

/// Programs whose first argument is a script. Listed without version suffix.
const INTERPRETERS: &[&str] = &["bash", "dash", "perl", "python", "ruby", "sh", "zsh"];
/// Programs whose first argument is a script if it has an extension.
const RUNNERS: &[&str] = &["bun", "deno", "node", "tsx", "uv"];
/// The events whose hooks run before a tool, and can refuse it.
pub(super) const GUARD_EVENTS: [&str; 4] = ["PreToolUse", "preToolUse", "BeforeTool", "PermissionRequest"];

/// The directories against which a hook's command is resolved.
#[derive(Clone, Debug)]
pub(super) struct Directories {
    pub home: PathBuf,
    /// `None` if a script starts the CLI, and so may change the directory.
    pub working: Option<PathBuf>,
}

/// A file that a hook needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Script {
    Executed(PathBuf),
    Interpreted(PathBuf),
    /// A script that has a syntax error while it has this checksum.
    Invalid {
        path: PathBuf,
        checksum: String,
    },
}

impl Script {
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
    pub file: Script,
    /// The program that the hook's command gives the script to.
    pub interpreter: Option<String>,
    /// Whether the hook runs before a tool.
    pub is_guard: bool,
}

impl HookScript {
    /// Only shell scripts are checked. Other interpreters end with status 1, which blocks no tool.
    pub fn has_syntax_error(&self, content: &[u8]) -> bool {
        let text = String::from_utf8_lossy(content);
        let interpreter = self.interpreter.as_deref().or_else(|| script_interpreter(&text));
        interpreter.is_some_and(|shell| syntax::is_rejected_by(shell, content))
    }
}

/// How closely a hook is examined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Presence,
    /// Also its syntax. That proves nothing while tools work, because a shell may exit before it reads the error.
    Syntax,
}

/// Removes the new hooks that cannot start. Returns the scripts at fault, or `None` if no hook was removed.
pub(super) fn remove_broken(
    good: &Table,
    current: &mut Table,
    directories: &Directories,
    check: Check,
) -> Option<Vec<Script>> {
    let Some(Value::Object(events)) = current.get_mut("hooks") else { return None };
    let mut broken = Vec::new();

    events.retain(|event, entries| {
        let Value::Array(entries) = entries else { return true };
        let old = good.get("hooks").and_then(|events| events[event].as_array()).map_or(&[][..], Vec::as_slice);

        let before = broken.len();
        retain(entries, &mut |hook| {
            if contains(old, hook) {
                return true;
            }
            let script = directories.broken_script(hook, check);
            let is_broken = script.is_some() || (check == Check::Syntax && has_invalid_command(hook));
            broken.extend(is_broken.then_some(script));
            !is_broken
        });
        broken.len() == before || !entries.is_empty()
    });

    if !broken.is_empty() && events.is_empty() {
        current.remove("hooks");
    }
    (!broken.is_empty()).then(|| broken.into_iter().flatten().collect())
}

fn has_invalid_command(hook: &Value) -> bool {
    // The CLIs use either shell, and bash accepts more.
    let shell = if files::is_installed("bash") { "bash" } else { "sh" };
    let command = hook["command"].as_str().filter(|_| hook["args"].is_null());
    command.is_some_and(|command| syntax::is_rejected_by(shell, command.as_bytes()))
}

/// Adds those of an event's `old` hooks that `entries` lacks. A hook with another matcher or time limit is another hook.
pub(super) fn add_missing(old: &[Value], entries: &mut Vec<Value>) {
    let current: Vec<_> = entries.iter().flat_map(single_hooks).collect();

    for entry in old {
        let hooks = single_hooks(entry);
        let missing: Vec<_> = hooks.iter().filter(|hook| !current.contains(hook)).cloned().collect();
        if missing.len() == hooks.len() {
            entries.push(entry.clone());
        } else {
            entries.extend(missing);
        }
    }
}

/// Splits a group into groups of one hook.
fn single_hooks(entry: &Value) -> Vec<Value> {
    let Some(group) = entry["hooks"].as_array().filter(|group| !group.is_empty()) else { return vec![entry.clone()] };
    let alone = |hook: &Value| {
        let mut single = entry.clone();
        single["hooks"] = vec![hook.clone()].into();
        single
    };
    group.iter().map(alone).collect()
}

/// Whether `current` has hooks, and `repaired` has a new setting that turns hooks off.
pub(super) fn are_turned_off(current: &Table, repaired: &Table) -> bool {
    fn has_new_switch(parent: &str, current: Option<&Table>, repaired: &Table) -> bool {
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
fn retain(entries: &mut Vec<Value>, keep: &mut impl FnMut(&Value) -> bool) {
    entries.retain_mut(|entry| match entry.get_mut("hooks") {
        Some(Value::Array(group)) if !group.is_empty() => {
            group.retain(&mut *keep);
            !group.is_empty()
        }
        _ => keep(entry),
    });
}

fn contains(entries: &[Value], hook: &Value) -> bool {
    entries.iter().any(|entry| match entry["hooks"].as_array() {
        Some(group) => contains(group, hook),
        None => is_same(entry, hook),
    })
}

/// Whether two hooks run the same thing.
pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    ["command", "args", "prompt", "url"].iter().all(|key| one[key] == other[key])
}

impl Directories {
    /// The scripts of all hooks in a settings file.
    pub fn scripts(&self, settings: &Table) -> Vec<HookScript> {
        let mut scripts = Vec::new();
        for (event, entries) in settings.get("hooks").and_then(Value::as_object).into_iter().flatten() {
            let is_guard = GUARD_EVENTS.contains(&event.as_str());
            let entries = entries.as_array().into_iter().flatten();
            let hooks = entries.flat_map(|it| it["hooks"].as_array().map_or(std::slice::from_ref(it), Vec::as_slice));
            scripts.extend(hooks.filter_map(|hook| self.script(hook)).map(|script| HookScript { is_guard, ..script }));
        }
        scripts
    }

    fn broken_script(&self, hook: &Value, check: Check) -> Option<Script> {
        let script = self.script(hook)?;
        if !script.file.can_start() {
            return Some(script.file);
        }
        if check == Check::Presence {
            return None;
        }

        let path = script.file.path().to_owned();
        let content = read_settings(&path).filter(|content| script.has_syntax_error(content))?;
        Some(Script::Invalid { path, checksum: checksum(&content) })
    }

    fn script(&self, hook: &Value) -> Option<HookScript> {
        let command = hook["command"].as_str()?;
        let words = match hook["args"].as_array() {
            Some(arguments) => {
                let words = [command].into_iter().chain(arguments.iter().filter_map(Value::as_str));
                words.map(|word| self.expand(word)).collect::<Option<_>>()?
            }
            None => shlex::split(&self.expand(command)?)?,
        };

        let mut words = words.iter().skip_while(|word| word.contains('=') || Path::new(word).ends_with("env"));
        let program = words.next()?;
        let name = program.rsplit('/').next()?.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.');
        let is_runner = RUNNERS.contains(&name);
        if program.contains('/') {
            let file = Script::Executed(self.resolve(program)?);
            if !file.can_start() || !(is_runner || INTERPRETERS.contains(&name)) {
                return Some(HookScript { file, interpreter: None, is_guard: false });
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
            file: Script::Interpreted(self.resolve(argument)?),
            interpreter: Some(program.clone()),
            is_guard: false,
        })
    }

    /// Replaces the known variables. `None` if any other shell syntax is left.
    fn expand(&self, command: &str) -> Option<String> {
        let variables = || preset::adapters().filter_map(|adapter| adapter.files.project_variable);
        let project = self.working.iter().flat_map(|dir| variables().map(move |name| (name, dir)));
        let mut command = command.trim().to_owned();

        for (name, dir) in project.chain([("HOME", &self.home)]) {
            let dir = dir.to_str()?;
            command = command.replace(&format!("${{{name}}}"), dir);
            for end in ['/', '"'] {
                command = command.replace(&format!("${name}{end}"), &format!("{dir}{end}"));
            }
        }
        (!command.contains(|character| "$`|&;<>(){}[]*?!\n".contains(character))).then_some(command)
    }

    fn resolve(&self, word: &str) -> Option<PathBuf> {
        match word.strip_prefix('~') {
            Some(rest) => Some(self.home.join(rest.strip_prefix('/')?)),
            None if word.starts_with('/') => Some(word.into()),
            None => Some(self.working.as_ref()?.join(word)),
        }
    }
}
