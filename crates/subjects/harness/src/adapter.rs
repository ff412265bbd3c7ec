//! Describes one vendor CLI: how to run it, how to read its errors, and where it keeps its files. Each file under
//! `clis/` defines one such adapter. No field has a default, so that a forgotten one does not compile.

mod files;
mod login;
mod question;

pub use files::{
    CliFiles, DirOverride, InstallationSpec, RuleDirSpec, SessionHandling, SessionIdPolicy, SessionLog, SessionStorage,
    UserDir,
};
pub use login::{LoginExpiry, LoginSetup, LoginSpec};
pub use question::{EmptyHome, HookLocations, QuestionContext, QuestionExtras, QuestionIsolation, QuestionMode};

use super::pattern::{Pattern, WordingRule};
use zeta_bft_core::protocol::evidence::Reason;

/// The default prompt for a tick. Claude Code uses `<<autonomous-loop>>` instead.
pub(super) const HEALTH_PROMPT: &str =
    "Check the health of this node and its k3s cluster. Report any problem and its likely cause in a few lines.";

/// Replaces [`HEALTH_PROMPT`] if the CLI would exit when the model tries a shell command.
pub(super) const PROMPT_WITHOUT_SHELL: &str = "Check the health of this node and its k3s cluster as far as the files in your \
    working directory show it. Report any problem and its likely cause in a few lines. Do not run shell commands: they \
    need an approval that cannot be given in this run.";

#[derive(Debug)]
pub struct CliAdapter {
    /// The value of the `harness` setting.
    pub name: &'static str,
    pub program: &'static str,
    pub vendor: &'static str,
    /// Arguments that select headless mode and the output format.
    pub headless_args: &'static [&'static str],
    /// The flag before the prompt. If the flag ends with `=`, flag and prompt form one argument.
    pub prompt_flag: &'static str,
    pub default_prompt: &'static str,
    /// Arguments for `permissions = "edit"`, if the CLI has such a mode.
    pub edit_args: Option<&'static [&'static str]>,
    /// Arguments for `permissions = "full"`.
    pub full_access_args: &'static [&'static str],
    /// Flags and flag values that let the model write files or run commands.
    pub permission_grants: &'static [&'static str],
    /// The CLI's structured output format, if any.
    pub(crate) format: Option<EventFormat>,
    pub(crate) error_layout: ErrorLayout,
    /// Whether the CLI can exit 0 with no output after an API error.
    pub hides_api_errors: bool,
    /// Whether the CLI exits with the HTTP status modulo 256 after an API error.
    pub exits_with_http_status: bool,
    /// Documented exit codes that indicate an ENVIRONMENT fault: one that a restart cannot fix.
    pub exit_codes: &'static [(i32, Reason)],
    /// Matches output that is an error even though the CLI exits 0. The pattern must be specific enough never to match
    /// a model's answer.
    pub(crate) error_output: Pattern,
    /// Patterns that map the CLI's error text to a cause, such as quota or login.
    pub(crate) wording_rules: &'static [WordingRule],
    /// Matches the CLI's internal errors, which it reports as if the API had refused the request.
    pub(crate) internal_errors: Option<Pattern>,
    /// The models that it runs by default, if they are not its own vendor's.
    pub foreign_default: Option<ForeignModel>,
    /// A requirement that cannot be checked from the configuration, such as the kind of login.
    pub note: Option<&'static str>,
    /// The names of its headless subcommand. Empty if it has none.
    pub subcommands: &'static [&'static str],
    /// The options of a hand-written command that a preset can reproduce.
    pub options: &'static [(OptionRole, &'static [&'static str])],
    /// If `extra_args` has one of these flags, the preset leaves out `headless_args`.
    pub overridable_flags: &'static [&'static str],
    pub extra_directory: ExtraDirectory,
    pub usage_reporting: UsageReporting,
    /// The flag that limits a run's cost, in US dollars.
    pub budget_flag: Option<&'static str>,
    /// The flag with which `stream-json` output reports hooks.
    pub hook_flag: Option<&'static str>,
    /// The arguments with which it loads its settings and stops, for lack of a prompt. `None` if it needs no such
    /// check.
    pub validation_args: Option<&'static [&'static str]>,
    /// Whether it exits when a tool call needs approval, instead of only failing that call.
    pub stops_at_denial: bool,
    /// Whether it runs its commands in the user's login shell. The others start a plain bash.
    pub uses_login_shell: bool,
    /// The variables by which it marks the commands that it runs. `NAME=VALUE` is a marker only with that value.
    pub child_markers: &'static [&'static str],
    pub files: CliFiles,
    pub sessions: SessionHandling,
    pub login: LoginSpec,
    pub question: QuestionMode,
    pub installation: InstallationSpec,
}

/// Which usage figures a CLI's structured result has, and what each covers. `None` for a figure that it never has.
#[derive(Clone, Copy, Debug)]
pub struct UsageReporting {
    pub tokens: Option<UsageScope>,
    pub cost: Option<UsageScope>,
}

/// Whether a usage figure of a resumed session covers only this run, or the whole session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsageScope {
    Run,
    Session,
}

/// A family of models from a vendor other than the CLI's own.
#[derive(Clone, Copy, Debug)]
pub struct ForeignModel {
    pub vendor: &'static str,
    pub name: &'static str,
}

/// What an option on a CLI's command line does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OptionRole {
    /// Its value is the prompt.
    Prompt,
    /// Its value is the model, as that of `--model` always is.
    Model,
    /// It is passed on with its value.
    Kept,
    /// Its value is the output format, which a preset sets itself.
    Format,
    /// Its value selects the permissions.
    Mode,
    /// It has no value, and a preset passes it anyway.
    Headless,
    /// It has no value, and lets the model edit files.
    Edit,
    /// It has no value, and lets the model use every tool.
    Full,
}

/// When a CLI needs a flag to let the model use another directory like its working directory.
#[derive(Clone, Copy, Debug)]
pub enum ExtraDirectory {
    Never,
    Always(&'static str),
    /// It reads any directory, and needs the flag only to write there with `permissions = "edit"`.
    ToEdit(&'static str),
}

impl CliAdapter {
    /// Appends `prompt` to `argv`, with the flag that this CLI needs before it.
    pub(crate) fn push_prompt(&self, argv: &mut Vec<String>, prompt: &str) {
        let words = [self.prompt_flag, prompt];
        if self.prompt_flag.ends_with('=') {
            argv.push(words.concat());
        } else {
            argv.extend(words.map(str::to_owned));
        }
    }

    /// Takes the prompt off the end of a preset's command line, which then reads it from standard input.
    ///
    /// For agy and kiro, that is known only from google-antigravity/antigravity-cli#582 and kirodotdev/Kiro#10069.
    pub fn take_prompt(&self, argv: &mut Vec<String>) -> Option<String> {
        let last = argv.pop()?;
        let prompt = if self.prompt_flag.ends_with('=') {
            last.strip_prefix(self.prompt_flag).unwrap_or(&last).to_owned()
        } else {
            argv.pop();
            last
        };
        argv.extend(self.question.stdin_flag.map(str::to_owned));
        Some(prompt)
    }

    /// Whether this command line makes the CLI print its structured output.
    pub fn selects_json(&self, command: &[String]) -> bool {
        let words = option_words(command);
        let cli_has_flag = |flag| self.headless_args.contains(&flag);
        if cli_has_flag("--json") && words.contains(&"--json") {
            return true;
        }

        let last_format_option = words.windows(2).rfind(|pair| pair[0] == "--output-format");
        cli_has_flag("--output-format") && last_format_option.is_some_and(|pair| pair[1].ends_with("json"))
    }
}

/// The arguments before `--`, with each `--flag=value` split in two.
pub(super) fn option_words(argv: &[String]) -> Vec<&str> {
    let options = argv.iter().skip(1).take_while(|argument| *argument != "--");
    options.flat_map(|option| option.splitn(2, '=')).collect()
}

/// The flags that a CLI's `help` lists. One that a description only mentions does not count.
pub(super) fn listed_flags(help: &str) -> Vec<&str> {
    let names_in = |line| str::split(line, [' ', ',', '=', '[']).filter(|word| !word.is_empty());
    help.lines().flat_map(|line| names_in(line).take_while(|word| word.starts_with('-'))).collect()
}

/// The schema of the JSON events that a CLI prints on stdout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventFormat {
    Claude,
    Codex,
    Gemini,
    Grok,
    Agy,
}

/// Where a CLI prints the errors that it reports as plain text. If the CLI itself crashes, that output always goes to
/// stderr.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorLayout {
    /// Errors go to stderr, and stdout holds only the answer.
    Stderr,
    /// A failed run prints its error on stdout instead of an answer.
    ReplacesAnswer,
    /// The error can be appended to the answer, even in a result that reports success.
    EndsAnswer,
    /// Stderr holds the whole conversation. Errors start with `ERROR: `.
    Transcript,
}
