//! The layout of `--help`: commands grouped by task, and examples.

use super::terminal::{Terminal, indent_width};
use clap::Command;
use clap::builder::Styles;
use std::fmt::Write as _;
use std::io::Write as _;
use std::process::ExitCode;

/// The visible commands, grouped by task. A command that is missing here is listed under [`UNGROUPED`].
const GROUPS: &[(&str, &[&str])] = &[
    ("Find out what is wrong", &["status", "explain", "quorum", "posts", "fleet", "doctor", "diagnose"]),
    ("Control repairs and pages", &["hold", "release", "ack", "approve", "runbooks", "readmit", "mode"]),
    ("Follow and steer the personas' work", &["ticks", "pause", "resume", "tick"]),
    ("Audit", &["history", "verify"]),
    ("Try it and set it up", &["up", "init", "adopt", "guard", "check-config", "apply", "test-page", "targets"]),
    ("Members and keys", &["member", "rotate-key", "keygen", "roster", "certify"]),
    ("Daemons, started by systemd or `up`", &["warden", "pager", "agent", "wrap", "post"]),
    ("Print documentation and files", &["man", "completions"]),
];
const UNGROUPED: &str = "Other commands";

/// The examples in `--help`, as `(command, [(arguments, purpose)])`. The command `""` stands for `zeta-bft` itself.
const EXAMPLES: &[(&str, &[(&str, &str)])] = &[
    (
        "",
        &[
            ("up", "try it, without root"),
            ("status", "is anything wrong?"),
            ("explain lior", "why, and what was tried"),
            ("hold lior --for 1h --reason upgrade", "pause repairs"),
            ("help hold", "more about one command"),
        ],
    ),
    ("status", &[("status", "the whole node"), ("status zeta-lior.service", "one subject, by its unit")]),
    ("explain", &[("explain lior", "the present state"), ("explain 3.17", "one episode, even after a reboot")]),
    ("quorum", &[("quorum --watch", "follow changes"), ("quorum k3s --json", "one subject, for a script")]),
    (
        "history",
        &[
            ("history lior --since 7d", "one week of one subject"),
            ("history --operator", "with holds and approvals"),
            ("history --outages", "what was down, and how long"),
        ],
    ),
    (
        "hold",
        &[
            ("hold k3s --for 2h --reason upgrade", "ends by itself"),
            ("hold --all --reason maintenance", "until released"),
        ],
    ),
    ("ticks", &[("ticks --since 12h", "what every persona did last night"), ("ticks otto last", "one tick in full")]),
    ("pause", &[("pause otto --for 2h", "its running tick finishes"), ("pause --all --now", "end running ticks too")]),
    ("release", &[("release lior --reason fixed", "one subject"), ("release --all", "end `hold --all`")]),
    (
        "ack",
        &[("ack", "all open pages, for 12 hours"), ("ack /var --for 3d", "one disk"), ("ack shop --undo", "end it")],
    ),
    ("runbooks", &[("runbooks", "which apply now?"), ("runbooks run clear-lock --dry-run", "show its commands")]),
    ("approve", &[("approve 3.17", "`status` shows the number")]),
    (
        "up",
        &[("up", "with stand-ins for the vendor CLIs"), ("up --config node.toml --verbose", "your own configuration")],
    ),
    ("targets", &[("targets > /etc/prometheus/zeta-bft/node-1.json", "local Prometheus")]),
    ("mode", &[("mode", "print the mode"), ("mode act", "turn repairs on")]),
    ("apply", &[("apply --dry-run", "show what would restart"), ("apply", "load the edited node.toml")]),
    (
        "member",
        &[("member add riven --vendor xai-grok", "a fourth vendor"), ("member remove riven", "its data is kept")],
    ),
    ("rotate-key", &[("rotate-key vera --operator-key operator.pem", "with an offline operator key")]),
    (
        "guard",
        &[
            ("guard nginx --http http://127.0.0.1/", "with an HTTP probe"),
            ("guard postgresql@15-main -- pg_isready", "with a command as its probe"),
            ("guard k3s", "with its built-in checks"),
        ],
    ),
    ("adopt", &[("adopt", "show the plan"), ("adopt lior --apply", "take over one persona")]),
];

/// The commands whose own help shows `--log-format`.
const LOGGING_COMMANDS: [&str; 5] = ["up", "warden", "agent", "wrap", "post"];

/// Adds the grouped command list and the examples to `cli`'s help, and shows `--log-format` for the
/// [`LOGGING_COMMANDS`].
pub(super) fn with_layout(mut cli: Command) -> Command {
    let header = *Styles::default().get_header();
    let template = format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}{header}Options:{header:#}\n{{options}}{{after-help}}",
        command_list(&cli)
    );

    let log_format = cli.get_arguments().find(|arg| arg.get_long() == Some("log-format")).cloned();
    cli = cli.mut_subcommands(|mut command| {
        if LOGGING_COMMANDS.contains(&command.get_name())
            && let Some(arg) = log_format.clone()
        {
            command = command.arg(arg.hide(false));
        }
        let name = command.get_name().to_owned();
        with_examples(command, &name)
    });
    with_examples(cli.help_template(template), "")
}

/// The list of visible commands for `--help`, under the titles of their [`GROUPS`], each with its description.
fn command_list(cli: &Command) -> String {
    let styles = Styles::default();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let visible: Vec<_> = cli.get_subcommands().filter(|command| !command.is_hide_set()).collect();
    let width = visible.iter().map(|command| command.get_name().len()).max().unwrap_or(0);
    let is_grouped = |name: &&str| GROUPS.iter().any(|(_, names)| names.contains(name));
    let ungrouped: Vec<_> = visible.iter().map(|command| command.get_name()).filter(|name| !is_grouped(name)).collect();

    let mut text = String::new();
    for (title, names) in GROUPS.iter().copied().chain([(UNGROUPED, &ungrouped[..])]) {
        let commands = names.iter().filter_map(|name| visible.iter().find(|command| command.get_name() == *name));
        let line = |command: &&Command| {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            format!("  {literal}{:width$}{literal:#}  {about}\n", command.get_name())
        };
        let lines: String = commands.map(line).collect();
        if !lines.is_empty() {
            let _ = writeln!(text, "{header}{title}:{header:#}\n{lines}");
        }
    }
    text
}

/// Appends the [`EXAMPLES`] for the command `name`, if it has any, to its help.
fn with_examples(command: Command, name: &str) -> Command {
    let Some((_, examples)) = EXAMPLES.iter().find(|(owner, _)| *owner == name) else { return command };
    let header = *Styles::default().get_header();
    let width = examples.iter().map(|(args, _)| args.len()).max().unwrap_or(0);
    let lines: String = examples.iter().map(|(args, why)| format!("\n  zeta-bft {args:width$}  # {why}")).collect();
    command.after_help(format!("{header}Examples:{header:#}{lines}"))
}

/// Prints the help, the version or a usage error. On a terminal, long lines are wrapped.
pub(super) fn print(outcome: &clap::Error) -> ExitCode {
    let terminal = if outcome.use_stderr() { Terminal::stderr() } else { Terminal::stdout() };
    let text = outcome.render();
    let text = if terminal.has_colour() { text.ansi().to_string() } else { text.to_string() };
    let text = terminal.wrap_lines_with(&text, |line| {
        // Indent the wrapped lines of a description to the column at which that description starts.
        let line = console::strip_ansi_codes(line);
        let start = indent_width(&line);
        match line[start..].find("  ") {
            Some(gap) => start + gap + indent_width(&line[start + gap..]),
            None => start,
        }
    });

    // Ignore a closed pipe.
    let _ = if outcome.use_stderr() {
        std::io::stderr().write_all(text.as_bytes())
    } else {
        std::io::stdout().write_all(text.as_bytes())
    };
    ExitCode::from(u8::try_from(outcome.exit_code()).unwrap_or(2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Cli;
    use clap::CommandFactory as _;

    #[test]
    fn every_command_has_a_help_group_and_an_ungrouped_one_would_be_listed() {
        let list = command_list(&Cli::command());
        assert!(!list.contains(UNGROUPED), "add the command to GROUPS:\n{list}");
        let list = command_list(&Cli::command().subcommand(Command::new("novel").about("Does a new thing")));
        assert!(list.split_once(UNGROUPED).unwrap().1.contains("Does a new thing"), "{list}");
    }

    #[test]
    fn every_example_is_a_valid_command_line() {
        for (args, _) in EXAMPLES.iter().flat_map(|(_, examples)| *examples) {
            let words = args.split(' ').take_while(|word| ![">", "|"].contains(word));
            let parsed = with_layout(Cli::command()).try_get_matches_from(["zeta-bft"].into_iter().chain(words));
            assert!(parsed.as_ref().err().is_none_or(|outcome| !outcome.use_stderr()), "{args}: {parsed:?}");
        }
    }
}
