//! Parses a `command` that calls a vendor's CLI into the settings of a `harness` preset. This separates the prompt from
//! the CLI, so that the prompt can run on another vendor's CLI, and this CLI can run other personas' prompts.
//!
//! An unknown option is an error. Dropping it could lift a restriction on the CLI, and copying it could pass one
//! persona's instructions to another.

use zeta_bft_harness::adapter::OptionRole;
use zeta_bft_harness::{Harness, Permissions, preset};

/// A wrapper's CLI settings. They also apply when that wrapper runs another persona's tick.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliPreset {
    pub harness: Harness,
    pub program: Option<String>,
    pub model: Option<String>,
    pub extra_args: Vec<String>,
    /// True if these settings were derived from the persona's `command` key instead of being configured directly. The
    /// wrapper's own persona then still runs that command as written.
    pub is_from_command: bool,
}

/// A call of a vendor's CLI, split into the CLI's settings and the prompt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedCliCommand {
    pub preset: CliPreset,
    pub permissions: Permissions,
    pub prompt: String,
}

/// Why a persona's `command` cannot be expressed as a preset, zeta-bft's built-in command line for a known CLI. Each
/// message continues the sentence "its command ...".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnrecognisedCommand {
    #[error("is not a direct call of a known CLI")]
    NotACli,
    #[error("has the option `{0}`, which no preset has")]
    Option(String),
    #[error("does not pass exactly one prompt")]
    NoPrompt,
}

impl ParsedCliCommand {
    /// Parses a direct call of a known CLI. It must pass exactly one prompt, and only options that a preset has.
    pub fn parse(argv: &[String]) -> Result<Self, UnrecognisedCommand> {
        let harness = Harness::from_command(argv).ok_or(UnrecognisedCommand::NotACli)?;
        let mut words = argv[1..].iter().map(String::as_str);
        let adapter = harness.adapter();
        let needs_subcommand = !adapter.subcommands.is_empty();
        if needs_subcommand && !words.next().is_some_and(|word| adapter.subcommands.contains(&word)) {
            return Err(UnrecognisedCommand::NoPrompt);
        }

        let mut model = None;
        let mut permissions = Permissions::Default;
        let mut extra_args = vec![];
        let mut prompts = vec![];

        while let Some(word) = words.next() {
            if !word.starts_with('-') {
                prompts.push(word);
                continue;
            }

            let (name, attached) = match word.split_once('=') {
                Some((name, value)) => (name, Some(value)),
                None => (word, None),
            };
            let unknown = || UnrecognisedCommand::Option(name.to_owned());
            let mut value = || attached.or_else(|| words.next()).ok_or_else(unknown);
            let flag = match adapter.options.iter().find(|(_, names)| names.contains(&name)) {
                Some((flag, _)) => Some(*flag),
                None if name == "--model" => Some(OptionRole::Model),
                None => None,
            };

            match flag {
                None if name == "--" => prompts.extend(words.by_ref()),
                None => return Err(unknown()),
                Some(OptionRole::Prompt) => prompts.push(value()?),
                Some(OptionRole::Model) => model = Some(value()?.to_owned()),
                Some(OptionRole::Kept) => extra_args.extend([name, value()?].map(str::to_owned)),
                Some(OptionRole::Format) => _ = value()?,
                Some(OptionRole::Mode) => permissions = permissions_for_mode(value()?).ok_or_else(unknown)?,
                Some(OptionRole::Headless | OptionRole::Edit | OptionRole::Full) if attached.is_some() => {
                    return Err(unknown());
                }
                Some(OptionRole::Headless) => {}
                Some(OptionRole::Edit) => permissions = Permissions::Edit,
                Some(OptionRole::Full) => permissions = Permissions::Full,
            }
        }

        let preset = CliPreset { harness, program: Some(argv[0].clone()), model, extra_args, is_from_command: true };
        match prompts[..] {
            [prompt] if !prompt.trim().is_empty() => Ok(Self { preset, permissions, prompt: prompt.to_owned() }),
            _ => Err(UnrecognisedCommand::NoPrompt),
        }
    }
}

/// Converts the value of a CLI option such as `--permission-mode` or `--sandbox`. Returns `None` for a value that no
/// preset passes.
fn permissions_for_mode(value: &str) -> Option<Permissions> {
    // A preset's arguments have the form `--option value` or `--option=value`.
    let passes_value = |arguments: &[&str]| arguments.iter().flat_map(|word| word.split('=')).nth(1) == Some(value);
    let is_edit = preset::adapters().filter_map(|adapter| adapter.edit_args).any(passes_value);
    let is_full = preset::adapters().any(|adapter| passes_value(adapter.full_access_args));

    if is_edit {
        Some(Permissions::Edit)
    } else if is_full {
        Some(Permissions::Full)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_harness::PresetOptions;

    fn parse(line: &str) -> Result<ParsedCliCommand, UnrecognisedCommand> {
        ParsedCliCommand::parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_command_line_of_every_preset_is_recognised() {
        for &harness in Harness::ALL {
            for permissions in [Permissions::Default, Permissions::Edit, Permissions::Full] {
                let model = Some("large");
                let prompt = Some("-do a=b");
                let Ok(argv) = harness.argv(&PresetOptions { model, prompt, permissions, ..PresetOptions::default() })
                else {
                    continue;
                };
                let found = ParsedCliCommand::parse(&argv).unwrap_or_else(|error| panic!("{argv:?} {error}"));
                assert_eq!((found.preset.harness, found.permissions), (harness, permissions));
                assert_eq!((found.preset.model.as_deref(), Some(found.prompt.as_str())), (model, prompt));
            }
        }
    }

    #[test]
    fn common_cli_command_lines_are_recognised() {
        for (line, permissions) in [
            ("/home/zeta/.bun/bin/claude --print go", Permissions::Default),
            ("claude -p go --dangerously-skip-permissions --max-turns 9", Permissions::Full),
            ("gemini -y -p go", Permissions::Full),
            ("codex exec --full-auto go", Permissions::Edit),
        ] {
            let found = parse(line).unwrap();
            assert_eq!((found.prompt.as_str(), found.permissions), ("go", permissions), "{line}");
        }
        assert_eq!(parse("claude -p --max-turns=9 go").unwrap().preset.extra_args, ["--max-turns", "9"]);
    }

    #[test]
    fn a_command_line_that_no_preset_can_reproduce_is_rejected() {
        let option = |name: &str| UnrecognisedCommand::Option(name.to_owned());
        for (line, error) in [
            ("sh tick.sh", UnrecognisedCommand::NotACli),
            ("claude -p", UnrecognisedCommand::NoPrompt),
            ("codex exec resume go", UnrecognisedCommand::NoPrompt),
            ("codex", UnrecognisedCommand::NoPrompt),
            ("claude -p go --disallowedTools=Bash", option("--disallowedTools")),
            ("claude -p go --permission-mode plan", option("--permission-mode")),
            ("gemini --yolo=false -p go", option("--yolo")),
            ("gemini -p", option("-p")),
        ] {
            assert_eq!(parse(line), Err(error), "{line}");
        }
    }
}
