//! Recognises the commands and constructs that shell loops are made of.

use super::AdoptionRefusal;
use super::shell::{ShellStatement, ShellWord, SimpleCommand};
use std::time::Duration;

/// Commands that only produce or pass on log output.
pub(super) const LOGGING_COMMANDS: [&str; 9] =
    ["echo", "printf", "date", "logger", "tee", "systemd-cat", "ts", "true", ":"];
pub(super) const TEST_COMMANDS: [&str; 3] = ["test", "[", "[["];
/// Commands that prepare the environment and can be repeated before every tick.
pub(super) const SETUP_COMMANDS: [&str; 12] =
    ["", "cd", "export", "readonly", "declare", "source", ".", "eval", "unset", "umask", "ulimit", "mkdir"];
/// Keywords and built-ins whose effect on the flow of a script cannot be carried over into a tick.
pub(super) const CONTROL_FLOW_COMMANDS: [&str; 11] =
    ["for", "case", "function", "select", "{", "}", "break", "continue", "return", "wait", "read"];
/// Programs, such as `env`, that run another command given in their arguments.
pub(super) const LAUNCHERS: [&str; 12] =
    ["env", "timeout", "nice", "ionice", "stdbuf", "flock", "time", "command", "bun", "bunx", "npx", "mise"];

/// The program's file name as written; empty for a command of assignments only.
pub(super) fn program_name(command: &SimpleCommand) -> &str {
    command.argv().first().map_or("", last_path_component)
}

/// The last path component of `word`, without quotes.
pub(super) fn last_path_component(word: &ShellWord) -> &str {
    word.source.trim_matches(['"', '\'']).rsplit('/').next().unwrap_or_default()
}

/// Names a command for an error message. Anything but a short, plain name becomes "this command", because the script's
/// text may be secret.
pub(super) fn describe_command(command: &SimpleCommand) -> String {
    let name = program_name(command);
    let is_plain =
        (1..=20).contains(&name.len()) && name.chars().all(|c| c.is_ascii_lowercase() || "-_.[{}".contains(c));
    if is_plain { format!("`{name}`") } else { "this command".to_owned() }
}

/// Splits `cd DIR && REST` into the two statements `cd DIR || exit` and `REST`. Does the same for each leading
/// `source`, `.`, `export` and `set`.
pub(super) fn split_off_setup_commands(mut statement: ShellStatement) -> Vec<ShellStatement> {
    let mut split = Vec::new();
    while statement.commands.get(1).is_some_and(|next| next.preceding_operator == "&&")
        && matches!(program_name(&statement.commands[0]), "cd" | "source" | "." | "export" | "set")
        && matches!(statement.commands[0].keywords[..], [] | ["do"])
    {
        let words = vec![ShellWord { source: "exit".into(), parts: Vec::new() }];
        let commands = vec![
            statement.commands.remove(0),
            SimpleCommand { preceding_operator: "||", words, ..SimpleCommand::default() },
        ];
        split.push(ShellStatement { line: statement.line, commands });
        statement.commands[0].preceding_operator = "";
    }
    split.push(statement);
    split
}

/// Parses a duration in the format of `sleep` and `timeout`.
pub(super) fn parse_duration(text: &str) -> Option<Duration> {
    let units = [("s", 1.0), ("m", 60.0), ("h", 3600.0), ("d", 86400.0), ("", 1.0)];
    let seconds =
        units.iter().find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor))?;
    Duration::try_from_secs_f64(seconds).ok()
}

/// Whether `command` only produces or passes on log output.
pub(super) fn is_logging(command: &SimpleCommand) -> bool {
    // `echo ... > FILE` and `printf -v` produce data, so they do not count as logging.
    let writes_file = command.redirects.iter().any(|redirect| {
        matches!(&*redirect.operator, ">" | "1>" | ">|") && !redirect.target.source.starts_with("/dev/")
    });
    let sets_variable = command.argv().get(1).is_some_and(|word| word.source == "-v");
    LOGGING_COMMANDS.contains(&program_name(command)) && !writes_file && !sets_variable
}

/// The indexes of the statements that start and end the script's only loop (`while` or `until`, and `done`). Fails
/// unless there is exactly one loop, with a single statement as its condition.
pub(super) fn find_loop(statements: &[ShellStatement]) -> Result<(usize, usize), AdoptionRefusal> {
    let indexes_of = |wanted: &[&str]| -> Vec<usize> {
        let has_keyword = |command: &SimpleCommand| command.keywords.iter().any(|keyword| wanted.contains(keyword));
        (0..statements.len()).filter(|at| statements[*at].commands.iter().any(has_keyword)).collect()
    };
    match (&indexes_of(&["while", "until"])[..], &indexes_of(&["do"])[..], &indexes_of(&["done"])[..]) {
        ([], ..) => Err(AdoptionRefusal("it has no `while true` loop".into())),
        (&[start], &[body], &[end])
            if body == start + 1 && end > body && statements[body].commands[0].keywords.first() == Some(&"do") =>
        {
            Ok((start, end))
        }
        _ => Err(AdoptionRefusal("it has more than one loop, or a loop with a complex condition".into())),
    }
}
