//! How a CLI answers a question without acting.

use std::path::Path;

#[derive(Debug)]
pub struct QuestionMode {
    /// The flags that keep the model from acting.
    pub flags: &'static [&'static str],
    /// Those of `flags` that the CLI accepts, but leaves out of its help.
    pub hidden_flags: &'static [&'static str],
    /// Whether `flags` keep the model from running commands and from using file or network tools.
    pub is_without_tools: bool,
    /// Whether it can be started in one directory and work in another. `extras` then tells it where to work.
    pub changes_directory: bool,
    /// Whether a flag and value of a tick's command select the model's endpoint. `--model` is always kept.
    pub keeps_option: fn(&str, &str) -> bool,
    pub extras: fn(&Asking<'_>) -> Extras,
    /// The flag without which it does not read its prompt from standard input.
    pub stdin_flag: Option<&'static str>,
    pub isolation: Isolation,
}

/// What a CLI's further arguments may depend on.
pub struct Asking<'a> {
    /// The answer's JSON schema.
    pub schema: &'a str,
    /// The question's working directory.
    pub directory: &'a Path,
    /// The flags and values that are kept from a tick's command.
    pub kept: &'a [[&'a str; 2]],
    /// Reads a file from the CLI's own directory.
    pub read_config: &'a dyn Fn(&str) -> String,
}

#[derive(Debug, Default)]
pub struct Extras {
    pub arguments: Vec<String>,
    /// The name and content of a file that the command needs in its working directory.
    pub file: Option<(&'static str, String)>,
}

impl Extras {
    /// For a CLI that takes the schema itself as an argument.
    pub(crate) fn json_schema(asking: &Asking<'_>) -> Self {
        Self { arguments: vec!["--json-schema".to_owned(), asking.schema.to_owned()], file: None }
    }
}

/// How the user's hooks and memory are kept out of a question.
#[derive(Debug)]
pub enum Isolation {
    /// Nothing is done beyond the flags.
    Flags,
    /// The CLI gets a temporary home, because it always loads the memory and the hooks in its home.
    EmptyHome(EmptyHome),
    /// The CLI is not asked if it has hooks, because nothing turns those off for one run.
    NoHooks(Hooks),
}

/// What a temporary home gets from the real one. Paths are relative to the home.
#[derive(Debug)]
pub struct EmptyHome {
    /// The environment variable that replaces the home.
    pub variable: &'static str,
    /// The files that the CLI needs to log in.
    pub linked: &'static [&'static str],
    /// Its JSON settings.
    pub settings: &'static str,
    /// The settings that select the login and the model.
    pub kept: &'static [&'static str],
    /// The table of settings in which `enabled = false` turns all hooks off.
    pub hooks_table: &'static str,
}

/// Where a CLI finds hooks. Paths are relative to its own directory.
#[derive(Debug)]
pub struct Hooks {
    pub dir: &'static str,
    /// The settings that may have a table `hooks`.
    pub settings: &'static str,
    /// It also runs the hooks of other CLIs, unless these variables are false.
    pub foreign_switches: &'static [&'static str],
}
