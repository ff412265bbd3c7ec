//! Finds and removes new hooks whose script cannot start.
//!
//! A hook that runs and refuses ends just like one whose script is missing, so only the file system can tell them
//! apart. No hook is ever run here, and a command that is not fully understood counts as one that starts.

use super::document::Table;
use rustix::fs::{Access, access};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// Programs whose first argument is a script. Listed without version suffix.
const INTERPRETERS: &[&str] = &["bash", "dash", "perl", "python", "ruby", "sh", "zsh"];
/// Programs whose first argument is a script if it has an extension.
const RUNNERS: &[&str] = &["bun", "deno", "node", "tsx", "uv"];
const PROJECT_VARIABLES: [&str; 3] = ["CLAUDE_PROJECT_DIR", "GEMINI_PROJECT_DIR", "QWEN_PROJECT_DIR"];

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
}

impl Script {
    pub fn can_start(&self) -> bool {
        match self {
            Self::Executed(path) => access(path, Access::EXEC_OK).is_ok(),
            Self::Interpreted(path) => access(path, Access::READ_OK).is_ok(),
        }
    }
}

/// Removes the new hooks that cannot start, and brings back any that they replaced. Returns their scripts.
pub(super) fn remove_broken(good: &Table, current: &mut Table, directories: &Directories) -> Vec<Script> {
    let Some(Value::Object(events)) = current.get_mut("hooks") else { return Vec::new() };
    let mut missing = Vec::new();

    events.retain(|event, entries| {
        let Value::Array(entries) = entries else { return true };
        let old = good.get("hooks").and_then(|events| events[event].as_array()).map_or(&[][..], Vec::as_slice);

        let before = missing.len();
        retain(entries, &mut |hook| {
            let script = directories.missing_script(hook).filter(|_| !contains(old, hook));
            missing.extend(script.clone());
            script.is_none()
        });
        if missing.len() == before {
            return true;
        }

        let mut replaced = old.to_vec();
        retain(&mut replaced, &mut |hook| !contains(entries, hook));
        entries.extend(replaced);
        !entries.is_empty()
    });

    if !missing.is_empty() && events.is_empty() && !good.contains_key("hooks") {
        current.remove("hooks");
    }
    missing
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
        None => ["command", "args", "prompt", "url"].iter().all(|key| entry[key] == hook[key]),
    })
}

impl Directories {
    fn missing_script(&self, hook: &Value) -> Option<Script> {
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
        if program.contains('/') {
            let script = Script::Executed(self.resolve(program)?);
            if !script.can_start() {
                return Some(script);
            }
        }

        let name = program.rsplit('/').next()?.trim_end_matches(|it: char| it.is_ascii_digit() || it == '.');
        let is_runner = RUNNERS.contains(&name);
        let argument = words.find(|word| *word != "-u" && !(is_runner && *word == "run"))?;
        let is_script = INTERPRETERS.contains(&name) || (is_runner && Path::new(argument).extension().is_some());
        // A shell also looks for a script in PATH.
        let may_be_in_path = name.ends_with("sh") && !argument.contains('/');
        if !is_script || may_be_in_path || argument.starts_with('-') || argument.contains(':') {
            return None;
        }

        Some(Script::Interpreted(self.resolve(argument)?)).filter(|script| !script.can_start())
    }

    /// Replaces the known variables. `None` if any other shell syntax is left.
    fn expand(&self, command: &str) -> Option<String> {
        let project = self.working.iter().flat_map(|dir| PROJECT_VARIABLES.map(|name| (name, dir)));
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
