//! Turns a shell loop into one tick.
//!
//! The loop must be endless and run one CLI command and `sleep`. The wrapper takes over the sleeping, the time limit,
//! logging and error handling, so those lines are dropped. A CLI command with constant arguments becomes the persona's
//! `command` setting. If the command needs the shell (`export`, `source`, `$(...)`) or may hold a secret, the lines up
//! to the CLI become a private script. Anything else is refused.

use super::Refusal;
use super::idioms::{
    CONTROL, LAUNCHERS, LOGGING, SETUP, TESTS, describe, duration, file_name, find_loop, is_logging, name, split_setup,
};
use super::script::Script;
use super::secrets::may_hold_secret;
use super::service::Environment;
use super::shell::{self, Command, Statement, Word};
use super::variables::Variables;
use std::time::Duration;
use zeta_bft_harness::Harness;

/// The command or script that the wrapper runs on each tick.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub(super) enum Run {
    Command(Vec<String>),
    /// A generated script. `text` may hold secrets.
    Script {
        shell: Vec<String>,
        text: String,
    },
}

/// The tick extracted from a shell loop: one iteration of the loop.
#[cfg_attr(test, derive(Debug))]
pub(super) struct Tick {
    pub(super) run: Run,
    /// The CLI's command line, safe to print.
    pub(super) shown: String,
    pub(super) harness: Option<Harness>,
    /// The working directory, from a `cd` to a constant path.
    pub(super) directory: Option<String>,
    pub(super) interval: Option<Duration>,
    /// The tick's time limit, if the script runs the CLI under `timeout(1)`.
    pub(super) limit: Option<Duration>,
    /// Changes in behaviour to tell the operator about; safe to print.
    pub(super) notes: Vec<String>,
}

impl Tick {
    /// Builds a tick from a command that the operator supplied.
    pub(super) fn given(command: &[String], interval: Option<Duration>) -> Result<Self, Refusal> {
        if may_hold_secret(command) {
            let advice = "put it in a script that only the unit's user can read, and pass that script";
            return Err(Refusal(format!("the command may hold a secret, and the configuration is public; {advice}")));
        }
        let run = Run::Command(command.to_vec());
        let shown = quoted(command);
        let harness = Harness::of_command(command);
        Ok(Self { run, shown, harness, directory: None, interval, limit: None, notes: Vec::new() })
    }

    /// Builds a tick from one iteration of the shell loop in `script`. If given, `interval` replaces the duration of
    /// the loop's `sleep`.
    pub(super) fn of(script: &Script, environment: &Environment, interval: Option<Duration>) -> Result<Self, Refusal> {
        let mut reader = Reader {
            variables: Variables::new(environment, &script.args),
            lines: Vec::new(),
            needs_shell: script.login || script.private || script.shell.iter().any(|word| word == "allexport"),
            directory: None,
            given_interval: interval,
            slept: None,
            depth: 0,
            notes: Vec::new(),
        };
        if script.login {
            reader.variables.forget();
        }
        let statements = shell::parse(&script.text).map(|all| all.into_iter().flat_map(split_setup).collect());
        let tick = statements.and_then(|statements| reader.read(statements, script));
        tick.map_err(|Refusal(problem)| Refusal(format!("{}: {problem}", script.name())))
    }
}

fn quoted(words: &[String]) -> String {
    words.iter().map(|word| shell::quote(word)).collect::<Vec<_>>().join(" ")
}

struct Reader<'a> {
    variables: Variables<'a>,
    /// The lines of the tick script so far.
    lines: Vec<String>,
    needs_shell: bool,
    directory: Option<String>,
    given_interval: Option<Duration>,
    slept: Option<Duration>,
    /// The current nesting depth of shell `if` statements.
    depth: usize,
    notes: Vec<String>,
}

impl Reader<'_> {
    fn read(mut self, mut statements: Vec<Statement>, script: &Script) -> Result<Tick, Refusal> {
        let (start, end) = find_loop(&statements)?;
        statements[start + 1].commands[0].keywords.remove(0);
        for statement in &statements[..start] {
            self.prepare(statement, false)?;
        }
        let condition = &statements[start].commands[0];
        match (&condition.keywords[..], name(condition), &*shell::source(&statements[start].commands)) {
            _ if self.depth > 0 || statements[start].commands.len() > 1 => None,
            (["while"], "sleep", _) => Some(self.sleep(&statements[start])?),
            (["while"], "true" | ":", _) | (["until"], "false", _) | (.., "while [ 1 ]" | "while [ true ]") => Some(()),
            _ => None,
        }
        .ok_or_else(|| {
            Refusal::at(statements[start].line, "the loop has a condition; only `while true` is supported")
        })?;
        self.drop_output(&statements[end], 0)?;

        let mut body = statements[start + 1..end].iter();
        let (main, at) = loop {
            let missing = || Refusal("the loop runs no CLI command".into());
            let statement = body.next().ok_or_else(missing)?;
            match self.find_cli(statement, body.as_slice()) {
                Some(at) if self.depth == 0 => break (statement, at),
                Some(_) => return Err(Refusal::at(statement.line, "the CLI runs only under a condition")),
                None => self.prepare(statement, true)?,
            }
        };
        self.track_depth(main);
        self.drop_output(main, at)?;
        for statement in body {
            self.after_cli(statement)?;
        }
        self.finish(main, at, script)
    }

    fn harness(&self, command: &Command) -> Option<Harness> {
        let words = command.argv().iter().take(if LAUNCHERS.contains(&name(command)) { usize::MAX } else { 1 });
        words.into_iter().find_map(|word| {
            let expanded = self.variables.expand(word).and_then(|words| words.into_iter().next());
            let value = expanded.or_else(|| Some(self.variables.join(&word.parts)?.text));
            Harness::of_command(&[value.unwrap_or_else(|| file_name(word).to_owned())])
        })
    }

    /// The index of the command in `statement` that runs the CLI, if any. An unknown program counts as the CLI if the
    /// `later` statements contain only helper commands, such as logging, tests or `sleep`.
    fn find_cli(&self, statement: &Statement, later: &[Statement]) -> Option<usize> {
        let is_real = |command: &Command| {
            let minor = [&LOGGING[..], &TESTS, &SETUP, &CONTROL, &["sleep", "set", "shift", "exit", "cat"]];
            !minor.iter().any(|names| names.contains(&name(command)))
        };
        let known = statement.commands.iter().position(|command| self.harness(command).is_some());
        let is_last = !later.iter().flat_map(|statement| &statement.commands).any(is_real);
        known.or_else(|| statement.commands.iter().position(is_real).filter(|_| is_last))
    }

    fn track_depth(&mut self, statement: &Statement) {
        for keyword in statement.commands.iter().flat_map(|command| &command.keywords) {
            self.depth = (self.depth + usize::from(*keyword == "if")).saturating_sub(usize::from(*keyword == "fi"));
        }
    }

    /// Handles a statement that comes before the CLI command: adds it to the tick script, drops it (logging, `sleep`,
    /// `trap`), or refuses it.
    fn prepare(&mut self, statement: &Statement, in_loop: bool) -> Result<(), Refusal> {
        let first = &statement.commands[0];
        let line = statement.line;
        let conditional = self.depth > 0 || !first.keywords.is_empty() && first.keywords != ["!"];
        self.track_depth(statement);

        let alone = !conditional && statement.commands.len() == 1;
        match name(first) {
            "" if first.words.is_empty() && alone => return Ok(()),
            _ if !conditional && statement.commands.iter().all(is_logging) => return Ok(()),
            "sleep" if alone => return if in_loop { self.sleep(statement) } else { Ok(()) },
            "trap" if alone => {
                self.notes.push(format!("the `trap` on line {line} is dropped: the wrapper handles signals"));
                return Ok(());
            }
            "exec" if alone && first.words.len() == 1 => return self.drop_output(statement, 0),
            _ => {}
        }

        for command in &statement.commands {
            let name = name(command);
            let what = describe(command);
            let repeatable =
                [&SETUP[..], &TESTS, &LOGGING, &["set", "shift", "exit"]].iter().any(|all| all.contains(&name));
            let stops = name == "exit" && in_loop && !SETUP.contains(&self::name(first));
            let counts = in_loop && command.words.iter().any(|word| word.source.contains("$(("));

            let problem = match name {
                _ if CONTROL.contains(&name) || stops || name == "exec" => format!("{what} is not supported"),
                _ if counts => "a counter cannot be carried from one tick to the next".to_owned(),
                _ if self.harness(command).is_some() && !in_loop => "the CLI also runs before the loop".to_owned(),
                _ if !repeatable && !in_loop => format!("{what} runs once before the loop; move it to ExecStartPre="),
                _ => continue,
            };
            return Err(Refusal::at(line, &problem));
        }

        self.lines.push(shell::source(&statement.commands));
        let or_exit = statement.commands[1..].iter().all(|command| command.link == "||" && name(command) == "exit");
        if conditional || !or_exit || !self.follow(first) {
            self.needs_shell = true;
            if conditional || statement.commands.iter().any(|command| self.may_change_variables(command, or_exit)) {
                self.variables.forget();
            }
        }
        Ok(())
    }

    fn may_change_variables(&self, command: &Command, followed: bool) -> bool {
        match name(command) {
            "source" | "." | "eval" | "unset" | "declare" | "printf" => true,
            "" | "export" | "readonly" | "shift" => !followed,
            _ => false,
        }
    }

    /// Records a shell command's effect on the variables or the working directory. Returns true if the command has no
    /// other effect that matters, so the generated tick command can leave it out.
    fn follow(&mut self, command: &Command) -> bool {
        let args = command.argv().get(1..).unwrap_or_default();
        let values: Option<Vec<_>> = args.iter().map(|word| self.variables.expand(word)).collect();
        let values = values.map(|values| values.concat());

        match (name(command), values.as_deref()) {
            (name @ ("" | "readonly" | "export"), _) => {
                let assignments = command.words.iter().filter_map(Word::assignment);
                assignments.fold(name != "export", |local, (name, value)| self.variables.assign(name, &value) && local)
            }
            ("cd", Some([directory])) if directory.starts_with('/') => {
                self.directory = Some(directory.clone());
                true
            }
            ("cd", _) => {
                self.directory = None;
                false
            }
            ("shift", Some(count)) => {
                let count = count.first().map_or(Some(1), |count| count.parse().ok());
                count.inspect(|count| self.variables.shift(*count)).is_some()
            }
            ("set", Some(options)) => options.iter().all(|option| match option.strip_prefix(['-', '+']) {
                Some(letters) => !letters.is_empty() && letters.chars().all(|letter| "euxoE".contains(letter)),
                None => matches!(&**option, "pipefail" | "errexit" | "nounset"),
            }),
            _ => false,
        }
    }

    fn sleep(&mut self, statement: &Statement) -> Result<(), Refusal> {
        let lengths = statement.commands[0].argv().iter().skip(1);
        let mut lengths = lengths.map(|word| duration(&self.variables.join(&word.parts)?.text));
        self.slept = lengths.try_fold(self.slept.unwrap_or_default(), |sum, length| sum.checked_add(length?));
        if self.slept.is_none() && self.given_interval.is_none() {
            return Err(Refusal::at(statement.line, "the length of `sleep` is not constant; pass `--interval`"));
        }
        Ok(())
    }

    /// The adopted tick runs the CLI command at index `at`, without the rest of its statement. This checks that the
    /// rest is only logging or `|| exit`. It adds a note for the operator if an output redirection or a pipe is lost.
    fn drop_output(&mut self, statement: &Statement, at: usize) -> Result<(), Refusal> {
        let after = &statement.commands[at + 1..];
        let is_handler = |command: &&Command| is_logging(command) || (command.link == "||" && name(command) == "exit");
        if let Some(other) = after.iter().find(|command| !is_handler(command)) {
            return Err(Refusal::at(
                statement.line,
                &format!("{} depends on the CLI's output or result", describe(other)),
            ));
        }
        let mut outputs = statement.commands[at].redirects.iter().filter(|to| !to.operator.ends_with(['&', '<']));
        if outputs.next().is_some() || after.iter().any(|command| command.link == "|") {
            let line = statement.line;
            self.notes.push(format!("output goes to the journal; the redirection or pipe on line {line} is dropped"));
        }
        Ok(())
    }

    fn after_cli(&mut self, statement: &Statement) -> Result<(), Refusal> {
        let conditional = self.depth > 0 || !statement.commands[0].keywords.is_empty();
        self.track_depth(statement);
        if name(&statement.commands[0]) == "sleep" && !conditional && statement.commands[1..].iter().all(is_logging) {
            return self.sleep(statement);
        }
        let only_reports = |command: &&Command| {
            let saves_status =
                name(command).is_empty() && command.words.iter().all(|word| word.source.ends_with("=$?"));
            is_logging(command) || TESTS.contains(&name(command)) || saves_status
        };
        match statement.commands.iter().find(|command| !only_reports(command)) {
            Some(other) => Err(Refusal::at(statement.line, &format!("{} runs after the CLI", describe(other)))),
            None => Ok(()),
        }
    }

    fn finish(self, main: &Statement, at: usize, script: &Script) -> Result<Tick, Refusal> {
        let mut commands = main.commands[..=at].to_vec();
        if commands.iter().any(|command| command.link == "||" || TESTS.contains(&name(command))) {
            return Err(Refusal::at(main.line, "the CLI runs only under a condition"));
        }
        let interval = self.given_interval.or(self.slept);
        let interval = interval.ok_or_else(|| Refusal("the loop has no `sleep`; pass `--interval`".into()))?;
        commands.iter_mut().for_each(|command| command.keywords.clear());
        let cli = &mut commands[at];
        cli.redirects.retain(|from| from.operator.ends_with('<') && from.target.source != "/dev/null");
        let limit = cli.words.get(1).filter(|_| file_name(&cli.words[0]) == "timeout" && cli.words.len() > 2);
        let limit = limit.and_then(|word| duration(&self.variables.join(&word.parts)?.text)).filter(|d| !d.is_zero());
        if limit.is_some() {
            cli.words.drain(..2);
        }

        let expanded: Vec<_> = cli.argv().iter().map(|word| self.variables.expand(word)).collect();
        let words = cli.argv().iter().zip(&expanded);
        let words: Vec<_> = words.flat_map(|(word, to)| to.clone().unwrap_or(vec![word.source.clone()])).collect();
        let secret = script.private || may_hold_secret(&words);
        let constant = expanded.iter().all(Option::is_some) && !words.is_empty();
        let harness = self.harness(cli);
        let shown = match harness {
            _ if !secret && constant => quoted(&words),
            _ if !secret => cli.argv().iter().map(|word| word.source.as_str()).collect::<Vec<_>>().join(" "),
            _ => format!("{} (arguments hidden: they may be secret)", harness.map_or("a command", Harness::program)),
        };
        let bare = at == 0 && cli.redirects.is_empty() && cli.argv().len() == cli.words.len();
        let run =
            if constant && bare && !secret && !self.needs_shell && !matches!(name(cli), "time" | "command" | "exec") {
                Run::Command(words)
            } else {
                let args = (!script.args.is_empty()).then(|| format!("set -- {}", quoted(&script.args)));
                let lines: Vec<_> = args.into_iter().chain(self.lines).chain([shell::source(&commands)]).collect();
                let text = lines.join("\n") + "\n";
                if ["$0", "${0", "BASH_SOURCE"].iter().any(|own| text.contains(own)) {
                    return Err(Refusal("it uses its own path (`$0`), which would change".into()));
                }
                Run::Script { shell: script.shell.clone(), text }
            };
        Ok(Tick { run, shown, harness, directory: self.directory, interval: Some(interval), limit, notes: self.notes })
    }
}

#[cfg(test)]
mod tests;
