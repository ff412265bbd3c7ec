//! The supported CLIs and their command lines.

use super::adapter::{CliAdapter, ExtraDirectory, PROMPT_WITHOUT_SHELL, option_words};
use super::pattern::FaultPattern;
use super::{clis, wordings};
use std::time::Duration;
use zeta_bft_core::protocol::evidence::closed_set;

/// The default for the longest wait between two ticks while an environment fault, such as a quota, blocks the persona.
pub const BLOCKED_RETRY_MAX: Duration = Duration::from_secs(15 * 60);

/// A vendor CLI that has an adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harness {
    /// Claude Code.
    Claude,
    /// Gemini CLI.
    Gemini,
    /// Codex CLI.
    Codex,
    /// Qwen Code.
    Qwen,
    /// Grok Build.
    Grok,
    /// Kiro CLI.
    Kiro,
    /// Antigravity CLI.
    Agy,
}

closed_set!(
    /// The actions that the model may take without approval, in order from the fewest to the most.
    #[derive(Default, serde::Deserialize)]
    #[serde(rename_all = "lowercase")]
    Permissions {
        /// No permission flag is passed. The CLI's own settings apply.
        #[default]
        Default = "default",
        /// Edit files in the working directory.
        Edit = "edit",
        /// Use every tool, including the shell.
        Full = "full",
    }
);

/// The operator's choices for a preset. `None` selects the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct PresetOptions<'a> {
    /// Path of the CLI.
    pub program: Option<&'a str>,
    pub model: Option<&'a str>,
    pub prompt: Option<&'a str>,
    pub permissions: Permissions,
    /// Extra command-line arguments, inserted before the prompt.
    pub extra_args: &'a [String],
}

/// The CLI has no flag for the requested permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("harness {} does not support permissions = \"edit\"; use \"default\" or \"full\"", .0.name())]
pub struct UnsupportedPermissions(Harness);

impl Harness {
    /// Every harness. If a vendor has several CLIs, the usual one comes first.
    pub const ALL: &[Self] = &[Self::Claude, Self::Gemini, Self::Codex, Self::Qwen, Self::Grok, Self::Kiro, Self::Agy];

    pub fn adapter(self) -> &'static CliAdapter {
        match self {
            Self::Claude => &clis::claude::ADAPTER,
            Self::Gemini => &clis::gemini::ADAPTER,
            Self::Codex => &clis::codex::ADAPTER,
            Self::Qwen => &clis::qwen::ADAPTER,
            Self::Grok => &clis::grok::ADAPTER,
            Self::Kiro => &clis::kiro::ADAPTER,
            Self::Agy => &clis::agy::ADAPTER,
        }
    }

    /// The CLI that `name`, a value of the `harness` setting, selects.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|harness| harness.name() == name)
    }

    /// Recognises a command by the file name of its program.
    pub fn from_command(command: &[String]) -> Option<Self> {
        let name = command.first()?.rsplit('/').next()?;
        Self::ALL.iter().copied().find(|harness| harness.program() == name)
    }

    /// The value of the `harness` setting.
    pub fn name(self) -> &'static str {
        self.adapter().name
    }

    pub fn program(self) -> &'static str {
        self.adapter().program
    }

    /// The vendor that the CLI normally talks to.
    pub fn vendor(self) -> &'static str {
        self.adapter().vendor
    }

    /// Builds the command line of one tick: the program, its headless and permission flags, the model, any extra
    /// arguments, and the prompt.
    ///
    /// # Errors
    /// [`UnsupportedPermissions`] if the CLI cannot grant the requested permissions.
    pub fn argv(self, invocation: &PresetOptions<'_>) -> Result<Vec<String>, UnsupportedPermissions> {
        let adapter = self.adapter();
        let mut argv = vec![invocation.program.unwrap_or(adapter.program)];

        let mut extra_flags = invocation.extra_args.iter().filter_map(|argument| argument.split('=').next());
        if !extra_flags.any(|flag| self.is_overridable_flag(flag)) {
            argv.extend(adapter.headless_args);
        }
        match invocation.permissions {
            Permissions::Default => {}
            Permissions::Edit => argv.extend(adapter.edit_args.ok_or(UnsupportedPermissions(self))?),
            Permissions::Full => argv.extend(adapter.full_access_args),
        }
        if let Some(model) = invocation.model {
            argv.extend(["--model", model]);
        }
        argv.extend(invocation.extra_args.iter().map(String::as_str));

        let mut argv: Vec<_> = argv.into_iter().map(str::to_owned).collect();
        adapter.push_prompt(&mut argv, invocation.prompt.unwrap_or(default_prompt_for(self, invocation)));
        Ok(argv)
    }

    /// Whether the user may pass `flag` in `extra_args` to override the value that the preset sets.
    pub(crate) fn is_overridable_flag(self, flag: &str) -> bool {
        self.adapter().overridable_flags.contains(&flag)
    }

    /// The command that checks whether the CLI starts.
    pub fn probe(self, program: Option<&str>) -> Vec<String> {
        vec![program.unwrap_or(self.program()).to_owned(), "--version".to_owned()]
    }

    /// True if `argv` has no flag that lets the model write files or run commands. The CLI's own settings files may
    /// still allow that; they are not checked.
    pub fn is_read_only(self, argv: &[String]) -> bool {
        !self.has_grant(argv, |_| true)
    }

    /// Whether `argv` has one of the CLI's permission flags or values for which `is_relevant` holds.
    fn has_grant(self, argv: &[String], is_relevant: impl Fn(&str) -> bool) -> bool {
        let words: Vec<_> = option_words(argv)
            .into_iter()
            .flat_map(|option| option.split('='))
            .map(|word| word.trim_matches('"'))
            .collect();

        // A grant such as `--flag=value` must match two words in a row.
        let is_in_argv = |grant: &str| {
            let grant_words: Vec<_> = grant.split('=').collect();
            words.windows(grant_words.len()).any(|window| window == grant_words)
        };
        self.adapter().permission_grants.iter().any(|grant| is_relevant(grant) && is_in_argv(grant))
    }
}

/// The CLI that normally talks to `vendor`.
pub fn harness_for_vendor(vendor: &str) -> Option<Harness> {
    Harness::ALL.iter().copied().find(|harness| harness.vendor() == vendor)
}

/// The adapter of every CLI.
pub fn adapters() -> impl Iterator<Item = &'static CliAdapter> {
    Harness::ALL.iter().map(|cli| cli.adapter())
}

/// The name and value of the environment variable that turns a CLI's self-update off. `None` if the CLI does not update
/// itself in headless runs.
pub fn self_update_off_variable(cli: Harness) -> Option<(&'static str, &'static str)> {
    cli.adapter().installation.update_switch
}

/// Whether `command` has the CLI print events while it runs. `--output-format json` prints only the result.
pub fn streams_events(cli: Harness, command: &[String]) -> bool {
    let words = super::adapter::option_words(command);
    cli.adapter().selects_json(command) && !words.windows(2).any(|pair| pair == ["--output-format", "json"])
}

pub fn default_prompt(cli: Harness) -> &'static str {
    cli.adapter().default_prompt
}

/// The default prompt for `invocation`. Some CLIs exit when a shell command is denied. If such a CLI is given no
/// shell access, the prompt tells the model not to run commands.
pub fn default_prompt_for(cli: Harness, invocation: &PresetOptions<'_>) -> &'static str {
    // `grants_shell` skips the first word as the program's name.
    let extra_argv = [&[String::new()], invocation.extra_args].concat();
    let has_shell = invocation.permissions == Permissions::Full || grants_shell(cli, &extra_argv);
    if cli.adapter().stops_at_denial && !has_shell { PROMPT_WITHOUT_SHELL } else { default_prompt(cli) }
}

/// The argument that lets the model use `dir` like its working directory, if the CLI needs one.
pub fn extra_directory_argument(cli: Harness, dir: &std::path::Path, permissions: Permissions) -> Option<String> {
    let flag = match cli.adapter().extra_directory {
        ExtraDirectory::Always(flag) => flag,
        ExtraDirectory::ToEdit(flag) if permissions == Permissions::Edit => flag,
        ExtraDirectory::ToEdit(_) | ExtraDirectory::Never => return None,
    };
    Some(format!("{flag}={}", dir.display()))
}

/// Whether `argv` has a flag that permits the CLI to do more than edit files.
pub fn grants_shell(cli: Harness, argv: &[String]) -> bool {
    let edit_arguments = cli.adapter().edit_args.unwrap_or_default();
    cli.has_grant(argv, |grant| !edit_arguments.contains(&grant))
}

/// The default patterns for recognising faults in the output of a custom tick command. They are the patterns of
/// `vendor`'s own CLI, followed by the generic ones.
pub fn default_patterns(vendor: &str) -> Vec<FaultPattern> {
    let vendor_rules = harness_for_vendor(vendor).into_iter().flat_map(|harness| harness.adapter().wording_rules);
    let generic_patterns = wordings::GENERIC.iter().map(|rule| FaultPattern { loose: true, ..rule.to_fault_pattern() });
    vendor_rules.map(|rule| rule.to_fault_pattern()).chain(generic_patterns).collect()
}
