//! Checks that a CLI still has the flags that keep a model from acting while it answers a question.

use crate::Harness;
use crate::adapter::listed_flags;

/// The command that lists the flags of the CLI's headless mode.
pub fn help_command(cli: Harness, program: &str) -> Vec<String> {
    let subcommand = cli.adapter().headless_args.iter().copied().take_while(|word| !word.starts_with('-'));
    [program].into_iter().chain(subcommand).chain(["--help"]).map(str::to_owned).collect()
}

/// A safety flag that is missing from the CLI's `help`. A release that has retired a flag may accept and ignore it.
///
/// Returns `None` if `help` is not a list of options. Such a CLI is still given every flag, and fails if it rejects
/// one.
pub fn missing_safety_flag(cli: Harness, help: &str) -> Option<&'static str> {
    let listed = listed_flags(help);
    if !listed.contains(&"--help") {
        return None;
    }

    let mode = &cli.adapter().question;
    let names = mode.flags.iter().chain(mode.tool_flags).filter_map(|flag| flag.split('=').next());
    let mut expected = names.filter(|name| name.starts_with("--") && !mode.hidden_flags.contains(name));
    expected.find(|name| !listed.contains(name))
}
