//! Turns a CLI's tools off, for a question and for a tick that only reports on its brief.

use crate::Harness;
use crate::adapter::{QuestionContext, QuestionExtras, option_words};
use crate::brief::REPORT_PROMPT;
use crate::sessions::flag_name;
use std::path::Path;

/// Whether `argv`, a preset's command line, has the report prompt and grants nothing.
pub fn is_default_report(cli: Harness, argv: &[String]) -> bool {
    let prompt = argv.last().map(|last| last.strip_prefix(cli.adapter().prompt_flag).unwrap_or(last));
    prompt == Some(REPORT_PROMPT) && cli.is_read_only(argv)
}

/// The arguments that turn the tools of `cli` off, and the file that they need in the context's directory.
pub(crate) fn for_question(cli: Harness, context: &QuestionContext<'_>) -> QuestionExtras {
    let mode = &cli.adapter().question;
    let directory = context.directory.to_string_lossy();
    let flags = mode.tool_flags.iter().map(|flag| flag.replace("{dir}", &directory));

    let extras = (mode.tool_extras)(context);
    QuestionExtras { arguments: flags.chain(extras.arguments).collect(), file: extras.file }
}

/// The arguments that turn the tools off in a tick with the command line `argv`, and the file that they need in
/// `directory`. A flag that `argv` already has keeps the operator's value. `read_config` reads a file from the CLI's own
/// directory.
pub fn for_tick(
    cli: Harness,
    argv: &[String],
    directory: &Path,
    read_config: impl Fn(&str) -> String,
) -> QuestionExtras {
    let kept_options = &model_options(cli, argv);
    let context = QuestionContext { schema: "", directory, kept_options, read_config: &read_config };
    let mut extras = for_question(cli, &context);

    let written = option_words(argv);
    extras.arguments.retain(|flag| !written.contains(&flag_name(flag)));
    extras
}

/// The options that select the model and its endpoint, as flag and value pairs. They are taken from the command line of
/// a normal tick.
pub(crate) fn model_options(cli: Harness, tick_argv: &[String]) -> Vec<[&str; 2]> {
    let words: Vec<_> = tick_argv.iter().skip(1).map(String::as_str).take_while(|word| *word != "--").collect();
    let keeps_option = cli.adapter().question.keeps_option;

    let mut kept = Vec::new();
    for (index, &word) in words.iter().enumerate() {
        let (flag, value) = match (word.split_once('='), words.get(index + 1)) {
            (Some(option), _) => option,
            (None, Some(&next_word)) => (word, next_word),
            (None, None) => continue,
        };
        if matches!(flag, "--model" | "-m") || keeps_option(flag, value) {
            kept.push([flag, value]);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Permissions, PresetOptions};

    #[test]
    fn only_the_report_prompt_without_permissions_is_a_default_report() {
        let report = PresetOptions { prompt: Some(REPORT_PROMPT), ..PresetOptions::default() };
        let longer_prompt = format!("Read notes.txt. {REPORT_PROMPT}");

        for &cli in Harness::ALL {
            let grant = &cli.adapter().full_access_args.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
            for (options, expected) in [
                (report, true),
                (PresetOptions { permissions: Permissions::Edit, ..report }, false),
                (PresetOptions { extra_args: grant, ..report }, false),
                (PresetOptions { prompt: Some(&longer_prompt), ..report }, false),
                (PresetOptions::default(), false),
            ] {
                assert_eq!(is_default_report(cli, &cli.argv(&options).unwrap()), expected, "{cli:?} {options:?}");
            }
        }
    }

    #[test]
    fn a_flag_of_the_operator_keeps_its_value() {
        let flags = |cli, argv: &[&str]| {
            let argv: Vec<_> = argv.iter().map(|word| (*word).to_owned()).collect();
            for_tick(cli, &argv, Path::new("/run"), |_| "[mcp_servers.wiki]".to_owned()).arguments.join(" ")
        };

        assert_eq!(flags(Harness::Claude, &["claude", "--tools", "Read"]), "--strict-mcp-config");
        let codex = flags(Harness::Codex, &["codex", "exec", "--config", "model=large"]);
        assert!(codex.contains("shell_tool=false") && codex.contains(r#""wiki"={enabled=false}"#), "{codex}");
    }
}
