//! How a CLI answers a question without acting.

use std::path::Path;

#[derive(Debug)]
pub struct QuestionMode {
    /// The flags that turn the model's tools off. A tick that only reports gets them too. `{dir}` stands for the
    /// directory with the file of `tool_extras`.
    pub tool_flags: &'static [&'static str],
    pub tool_extras: fn(&QuestionContext<'_>) -> QuestionExtras,
    /// The further flags of a question, such as those that keep the user's hooks and memory out of it.
    pub flags: &'static [&'static str],
    /// Those of `flags` that the CLI accepts, but leaves out of its help.
    pub hidden_flags: &'static [&'static str],
    /// Whether `tool_flags` keep the model from running commands and from using file or network tools.
    pub is_without_tools: bool,
    /// Whether it can be started in one directory and work in another. `extras` then tells it where to work.
    pub changes_directory: bool,
    /// Whether a flag and value of a tick's command select the model's endpoint. `--model` is always kept.
    pub keeps_option: fn(&str, &str) -> bool,
    pub extras: fn(&QuestionContext<'_>) -> QuestionExtras,
    /// The flag without which it does not read its prompt from standard input.
    pub stdin_flag: Option<&'static str>,
    pub isolation: QuestionIsolation,
}

/// The facts about one question from which an adapter builds its [`QuestionExtras`].
pub struct QuestionContext<'a> {
    /// The answer's JSON schema.
    pub schema: &'a str,
    /// The question's working directory.
    pub directory: &'a Path,
    /// The flags and values that are kept from a tick's command.
    pub kept_options: &'a [[&'a str; 2]],
    /// Reads a file from the CLI's own directory.
    pub read_config: &'a dyn Fn(&str) -> String,
}

/// The arguments and the file that one question needs, in addition to the CLI's fixed flags.
#[derive(Debug, Default)]
pub struct QuestionExtras {
    pub arguments: Vec<String>,
    /// The name and content of a file that the command needs in its working directory.
    pub file: Option<(&'static str, String)>,
}

impl QuestionExtras {
    /// Passes the answer's schema on the command line, for a CLI that takes it as the value of `--json-schema`.
    pub(crate) fn with_schema_argument(question: &QuestionContext<'_>) -> Self {
        Self { arguments: vec!["--json-schema".to_owned(), question.schema.to_owned()], file: None }
    }
}

/// How the user's hooks and memory are kept out of a question.
#[derive(Debug)]
pub enum QuestionIsolation {
    /// Nothing is done beyond the flags.
    Flags,
    /// The CLI gets a temporary home, because it always loads the memory and the hooks in its home.
    EmptyHome(EmptyHome),
    /// The CLI is not asked if it has hooks, because nothing turns those off for one run.
    NoHooks(HookLocations),
}

/// What a temporary home gets from the real one. Paths are relative to the home.
#[derive(Debug)]
pub struct EmptyHome {
    /// The environment variable that replaces the home.
    pub variable: &'static str,
    /// The files that the CLI needs to log in.
    pub linked_files: &'static [&'static str],
    /// Its JSON settings.
    pub settings: &'static str,
    /// The settings that select the login and the model.
    pub kept_settings: &'static [&'static str],
    /// The table of settings in which `enabled = false` turns all hooks off.
    pub hooks_table: &'static str,
}

/// Where a CLI finds hooks. Paths are relative to its own directory.
#[derive(Debug)]
pub struct HookLocations {
    pub dir: &'static str,
    /// The settings that may have a table `hooks`.
    pub settings: &'static str,
    /// It also runs the hooks of other CLIs, unless these variables are false.
    pub foreign_switches: &'static [&'static str],
}
