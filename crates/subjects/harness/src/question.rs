//! Builds the command that puts a [`CliQuestion`] to a model, and reads the answer.
//!
//! A vendor's CLI gets the evidence in its prompt, so it needs no tool. The command ignores the persona's `permissions`
//! and prompt, and keeps only the options that select the model and its endpoint.

mod answer;
mod prompt;
mod safety;
#[cfg(test)]
mod tests;

pub use answer::{RunbookChoice, extract_answer, strip_code_fence};
pub use prompt::CliQuestion;
pub use safety::{help_command, missing_safety_flag};

use crate::adapter::QuestionContext;
use crate::{Harness, tools_off};
use std::path::Path;

#[derive(Debug)]
pub struct CliCommand {
    pub argv: Vec<String>,
    /// The name and content of a file that the command needs in its working directory.
    pub file: Option<(&'static str, String)>,
    /// The prompt, if it is not in `argv`.
    pub stdin: Option<String>,
}

/// Whether [`build_command`] keeps the model from running commands and from using file or network tools.
pub fn runs_without_tools(cli: Harness) -> bool {
    cli.adapter().question.is_without_tools
}

/// Builds the command that puts `question` to the model. `tick_argv` is the persona's usual command line, `directory`
/// is the question's working directory, and `read_config` reads a file from the CLI's own directory.
pub fn build_command(
    cli: Harness,
    tick_argv: &[String],
    question: &CliQuestion,
    directory: &Path,
    read_config: impl Fn(&str) -> String,
) -> CliCommand {
    let adapter = cli.adapter();
    let schema = question.answer_schema().to_string();
    let kept = tools_off::model_options(cli, tick_argv);
    let mode = &adapter.question;
    let context = QuestionContext { schema: &schema, directory, kept_options: &kept, read_config: &read_config };
    let extras = (mode.extras)(&context);
    let tools_off = tools_off::for_question(cli, &context);
    let file = extras.file.or(tools_off.file);

    let program = [tick_argv.first().map_or(adapter.program, String::as_str)];
    let mut argv: Vec<_> =
        [&program[..], adapter.headless_args, mode.flags].concat().into_iter().map(str::to_owned).collect();
    argv.extend(extras.arguments);
    argv.extend(tools_off.arguments);
    argv.extend(kept.into_iter().flatten().map(str::to_owned));
    if !question.is_private() {
        adapter.push_prompt(&mut argv, &question.prompt());
        return CliCommand { argv, file, stdin: None };
    }

    // Pass a private prompt on standard input, because every local user can read a command line.
    argv.extend(mode.stdin_flag.map(str::to_owned));
    CliCommand { argv, file, stdin: Some(question.prompt()) }
}
