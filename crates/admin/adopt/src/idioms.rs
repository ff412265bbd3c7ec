//! Recognises the commands and constructs that shell loops are made of.

use super::Refusal;
use super::shell::{Command, Statement, Word};
use std::time::Duration;

/// Commands that only produce or pass on log output.
pub(super) const LOGGING: [&str; 9] = ["echo", "printf", "date", "logger", "tee", "systemd-cat", "ts", "true", ":"];
pub(super) const TESTS: [&str; 3] = ["test", "[", "[["];
/// Commands that prepare the environment and can be repeated before every tick.
pub(super) const SETUP: [&str; 12] =
    ["", "cd", "export", "readonly", "declare", "source", ".", "eval", "unset", "umask", "ulimit", "mkdir"];
pub(super) const CONTROL: [&str; 11] =
    ["for", "case", "function", "select", "{", "}", "break", "continue", "return", "wait", "read"];
/// Programs, such as `env`, that run another command given in their arguments.
pub(super) const LAUNCHERS: [&str; 12] =
    ["env", "timeout", "nice", "ionice", "stdbuf", "flock", "time", "command", "bun", "bunx", "npx", "mise"];

/// The program's file name as written; empty for a command of assignments only.
pub(super) fn name(command: &Command) -> &str {
    command.argv().first().map_or("", file_name)
}

pub(super) fn file_name(word: &Word) -> &str {
    word.source.trim_matches(['"', '\'']).rsplit('/').next().unwrap_or_default()
}

/// Names a command for an error message. Anything but a short, plain name becomes "this command", because the script's
/// text may be secret.
pub(super) fn describe(command: &Command) -> String {
    let name = name(command);
    let is_plain =
        (1..=20).contains(&name.len()) && name.chars().all(|c| c.is_ascii_lowercase() || "-_.[{}".contains(c));
    if is_plain { format!("`{name}`") } else { "this command".to_owned() }
}

/// Splits `cd DIR && REST` into `cd DIR || exit` and `REST`.
pub(super) fn split_setup(mut statement: Statement) -> Vec<Statement> {
    let mut split = Vec::new();
    while statement.commands.get(1).is_some_and(|next| next.link == "&&")
        && matches!(name(&statement.commands[0]), "cd" | "source" | "." | "export" | "set")
        && matches!(statement.commands[0].keywords[..], [] | ["do"])
    {
        let words = vec![Word { source: "exit".into(), parts: Vec::new() }];
        let commands = vec![statement.commands.remove(0), Command { link: "||", words, ..Command::default() }];
        split.push(Statement { line: statement.line, commands });
        statement.commands[0].link = "";
    }
    split.push(statement);
    split
}

/// Parses a duration in the format of `sleep` and `timeout`.
pub(super) fn duration(text: &str) -> Option<Duration> {
    let units = [("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86400.0), ("", 1.0)];
    let seconds =
        units.iter().find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor))?;
    Duration::try_from_secs_f64(seconds).ok()
}

pub(super) fn is_logging(command: &Command) -> bool {
    // `echo ... > FILE` and `printf -v` produce data, so they do not count as logging.
    let writes_file = command.redirects.iter().any(|redirect| {
        matches!(&*redirect.operator, ">" | "1>" | ">|") && !redirect.target.source.starts_with("/dev/")
    });
    LOGGING.contains(&name(command)) && !writes_file && command.argv().get(1).is_none_or(|word| word.source != "-v")
}

/// The indexes of the statements that start and end the script's only loop (`while` or `until`, and `done`). Fails
/// unless there is exactly one loop, with a single statement as its condition.
pub(super) fn find_loop(statements: &[Statement]) -> Result<(usize, usize), Refusal> {
    let with = |wanted: &[&str]| -> Vec<usize> {
        let has = |command: &Command| command.keywords.iter().any(|keyword| wanted.contains(keyword));
        (0..statements.len()).filter(|at| statements[*at].commands.iter().any(has)).collect()
    };
    match (&with(&["while", "until"])[..], &with(&["do"])[..], &with(&["done"])[..]) {
        ([], ..) => Err(Refusal("it has no `while true` loop".into())),
        (&[start], &[open], &[end])
            if open == start + 1 && end > open && statements[open].commands[0].keywords.first() == Some(&"do") =>
        {
            Ok((start, end))
        }
        _ => Err(Refusal("it has more than one loop, or a loop with a complex condition".into())),
    }
}
