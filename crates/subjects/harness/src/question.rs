//! Builds the command that puts a [`Question`] to a model, and reads the answer.
//!
//! A vendor's CLI gets the evidence in its prompt, so it needs no tool. The command ignores the persona's `permissions`
//! and prompt, and keeps only the options that select the model and its endpoint.
//!
//! Of the persona's own arguments, only `--model` and these are kept: claude's `--settings`; codex's `--profile` and
//! its `-c` values for the model and provider; and qwen's `--auth-type` and `--openai-base-url`.

mod answer;
mod prompt;
mod safety;
#[cfg(test)]
mod tests;

pub use answer::{Choice, final_output, unfenced};
pub use prompt::Question;
pub use safety::{help_command, unlisted_flag};

use crate::Harness;
use serde_json::json;
use std::path::Path;

const GEMINI_POLICY: &str = "[[rule]]\ntoolName = \"*\"\ndecision = \"deny\"\npriority = 999\n";
const GROK_AGENT: &str = "---\nname: question\ndescription: Answers one question.\nagentsMd: false\n---\n";

#[derive(Debug)]
pub struct CliCommand {
    pub argv: Vec<String>,
    /// The name and content of a file that the command needs in its working directory.
    pub file: Option<(&'static str, String)>,
    /// The prompt, if it is not in `argv`.
    pub stdin: Option<String>,
}

/// Whether [`command`] keeps the model from running commands and from using file or network tools. kiro and agy keep
/// their read tools and MCP servers, and agy its shell.
pub fn runs_without_tools(cli: Harness) -> bool {
    match cli {
        Harness::Claude | Harness::Codex | Harness::Gemini | Harness::Qwen | Harness::Grok => true,
        Harness::Kiro | Harness::Agy => false,
    }
}

/// Whether the CLI can be started in one directory and work in another. [`command`] then tells it where to work.
pub fn changes_directory(cli: Harness) -> bool {
    cli == Harness::Codex
}

/// Builds the command that puts `question` to the model. `tick` is the persona's usual command line, `directory` is the
/// question's working directory, and `read_config` reads a file from Codex's home directory.
pub fn command(
    cli: Harness,
    tick: &[String],
    question: &Question,
    directory: &Path,
    read_config: impl Fn(&str) -> String,
) -> CliCommand {
    let adapter = cli.adapter();
    let schema = question.schema().to_string();
    let kept = model_options(cli, tick);
    let flags = safety::flags(cli);
    let file = match cli {
        Harness::Codex => Some(("schema.json", schema.clone())),
        Harness::Gemini => Some(("policy.toml", GEMINI_POLICY.to_owned())),
        Harness::Grok => Some(("agent.md", GROK_AGENT.to_owned())),
        Harness::Claude | Harness::Qwen | Harness::Kiro | Harness::Agy => None,
    };

    let program = [tick.first().map_or(adapter.program, String::as_str)];
    let mut argv: Vec<_> = [&program[..], adapter.headless, flags].concat().into_iter().map(str::to_owned).collect();
    match cli {
        Harness::Claude | Harness::Qwen | Harness::Grok | Harness::Agy => {
            argv.extend(["--json-schema".to_owned(), schema])
        }
        Harness::Codex => argv.extend([
            format!("--cd={}", directory.display()),
            format!("--output-schema={}", directory.join("schema.json").display()),
            without_codex_servers(&kept, read_config),
        ]),
        Harness::Gemini | Harness::Kiro => {}
    }

    argv.extend(kept.into_iter().flatten().map(str::to_owned));
    if !question.is_private() {
        adapter.push_prompt(&mut argv, &question.prompt());
        return CliCommand { argv, file, stdin: None };
    }

    // Every local user can read a command line. All CLIs but grok read standard input if they are given no prompt.
    if cli == Harness::Grok {
        argv.push("--prompt-file=/dev/stdin".to_owned());
    }
    CliCommand { argv, file, stdin: Some(question.prompt()) }
}

/// The options that select the model and its endpoint, as flag and value pairs. They are taken from `tick`, the command
/// line of a normal tick.
fn model_options(cli: Harness, tick: &[String]) -> Vec<[&str; 2]> {
    let words: Vec<_> = tick.iter().skip(1).map(String::as_str).take_while(|word| *word != "--").collect();
    let options =
        (0..words.len()).filter_map(|at| words[at].split_once('=').or_else(|| Some((words[at], *words.get(at + 1)?))));
    let kept = options.filter(|&(flag, value)| match (cli, flag) {
        (_, "--model" | "-m")
        | (Harness::Claude, "--settings")
        | (Harness::Codex, "--profile" | "-p")
        | (Harness::Qwen, "--auth-type" | "--openai-base-url") => true,
        (Harness::Codex, "--config" | "-c") => value.starts_with("model=") || value.starts_with("model_provider"),
        _ => false,
    });
    kept.map(|(flag, value)| [flag, value]).collect()
}

/// Builds an option that disables each configured MCP server by name, because Codex cannot turn MCP off as a whole.
fn without_codex_servers(options: &[[&str; 2]], read_config: impl Fn(&str) -> String) -> String {
    let profiles = options.iter().filter(|[flag, _]| matches!(*flag, "--profile" | "-p"));
    let mut entries = std::collections::BTreeSet::new();
    for file in profiles.map(|[_, name]| format!("{name}.config.toml")).chain(["config.toml".to_owned()]) {
        let config: toml::Table = read_config(&file).parse().unwrap_or_default();
        let servers = config.get("mcp_servers").and_then(toml::Value::as_table).into_iter().flatten();
        entries.extend(servers.map(|(name, _)| format!("{}={{enabled=false}}", json!(name))));
    }
    format!("--config=mcp_servers={{{}}}", Vec::from_iter(entries).join(","))
}
