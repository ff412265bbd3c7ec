//! Turns a shell loop into one tick.
//!
//! The loop must be endless and run one CLI command and `sleep`. The wrapper takes over the sleeping, the time limit,
//! logging and error handling, so those lines are dropped. A CLI command with constant arguments becomes the persona's
//! `command` setting. If the command needs the shell (`export`, `source`, `$(...)`) or may hold a secret, the lines up
//! to the CLI become a private script. Anything else is refused.

use super::AdoptionRefusal;
use super::idioms::{
    CONTROL_FLOW_COMMANDS, LAUNCHERS, LOGGING_COMMANDS, SETUP_COMMANDS, TEST_COMMANDS, describe_command, find_loop,
    is_logging, last_path_component, parse_duration, program_name, split_off_setup_commands,
};
use super::script::ShellScript;
use super::secrets::may_hold_secret;
use super::service::ServiceEnvironment;
use super::shell::{self, ShellStatement, ShellWord, SimpleCommand};
use super::variables::ShellVariables;
use std::time::Duration;
use zeta_bft_harness::Harness;

/// The command or script that the wrapper runs on each tick.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub(super) enum TickProgram {
    Command(Vec<String>),
    /// A generated script. `text` may hold secrets.
    Script {
        shell: Vec<String>,
        text: String,
    },
}

/// The tick extracted from a shell loop: one iteration of the loop.
#[cfg_attr(test, derive(Debug))]
pub(super) struct AdoptedTick {
    pub(super) program: TickProgram,
    /// The CLI's command line, safe to print.
    pub(super) printable_command: String,
    pub(super) harness: Option<Harness>,
    /// The working directory, from a `cd` to a constant path.
    pub(super) directory: Option<String>,
    pub(super) interval: Option<Duration>,
    /// The tick's time limit, if the script runs the CLI under `timeout(1)`.
    pub(super) time_limit: Option<Duration>,
    /// Changes in behaviour to tell the operator about; safe to print.
    pub(super) notes: Vec<String>,
}

impl AdoptedTick {
    /// Builds a tick from a command that the operator supplied.
    pub(super) fn from_command(command: &[String], interval: Option<Duration>) -> Result<Self, AdoptionRefusal> {
        if may_hold_secret(command) {
            let advice = "put it in a script that only the unit's user can read, and pass that script";
            return Err(AdoptionRefusal(format!(
                "the command may hold a secret, and the configuration is public; {advice}"
            )));
        }
        let run = TickProgram::Command(command.to_vec());
        let shown = quote_words(command);
        let harness = Harness::from_command(command);
        Ok(Self {
            program: run,
            printable_command: shown,
            harness,
            directory: None,
            interval,
            time_limit: None,
            notes: Vec::new(),
        })
    }

    /// Builds a tick from one iteration of the shell loop in `script`. If given, `interval` replaces the duration of
    /// the loop's `sleep`.
    pub(super) fn from_loop(
        script: &ShellScript,
        environment: &ServiceEnvironment,
        interval: Option<Duration>,
    ) -> Result<Self, AdoptionRefusal> {
        let mut analyser = LoopAnalyser {
            variables: ShellVariables::new(environment, &script.args),
            script_lines: Vec::new(),
            needs_shell: script.is_login_shell
                || script.is_private
                || script.shell.iter().any(|word| word == "allexport"),
            directory: None,
            given_interval: interval,
            total_sleep: None,
            if_depth: 0,
            notes: Vec::new(),
        };
        if script.is_login_shell {
            analyser.variables.forget_all();
        }

        let statements =
            shell::parse(&script.text).map(|all| all.into_iter().flat_map(split_off_setup_commands).collect());
        let tick = statements.and_then(|statements| analyser.extract_tick(statements, script));
        tick.map_err(|AdoptionRefusal(problem)| AdoptionRefusal(format!("{}: {problem}", script.location())))
    }
}

fn quote_words(words: &[String]) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    quoter.join(words.iter().map(String::as_str)).expect("only a NUL is refused, and that is allowed")
}

/// Where in the script a statement stands.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StatementPosition {
    BeforeLoop,
    InLoop,
}

/// Walks through the statements of a script, and collects what one tick needs.
struct LoopAnalyser<'a> {
    variables: ShellVariables<'a>,
    /// The lines of the tick script so far.
    script_lines: Vec<String>,
    /// Whether the tick must be a script, because a plain command would behave differently.
    needs_shell: bool,
    directory: Option<String>,
    /// The value of `--interval`.
    given_interval: Option<Duration>,
    /// The sum of the loop's `sleep` commands so far.
    total_sleep: Option<Duration>,
    /// The current nesting depth of shell `if` statements.
    if_depth: usize,
    notes: Vec<String>,
}

impl LoopAnalyser<'_> {
    /// Finds the loop and its CLI command in `statements`, checks the statements around them, and builds the tick.
    fn extract_tick(
        mut self,
        mut statements: Vec<ShellStatement>,
        script: &ShellScript,
    ) -> Result<AdoptedTick, AdoptionRefusal> {
        let (start, end) = find_loop(&statements)?;
        // Remove the `do`, so that the body's first statement looks like any other.
        statements[start + 1].commands[0].keywords.remove(0);
        for statement in &statements[..start] {
            self.handle_before_cli(statement, StatementPosition::BeforeLoop)?;
        }
        self.check_endless(&statements[start])?;
        self.drop_output_handling(&statements[end], 0)?;

        let mut body = statements[start + 1..end].iter();
        let (cli_statement, cli_index) = loop {
            let missing = || AdoptionRefusal("the loop runs no CLI command".into());
            let statement = body.next().ok_or_else(missing)?;
            match self.find_cli(statement, body.as_slice()) {
                Some(index) if self.if_depth == 0 => break (statement, index),
                Some(_) => return Err(AdoptionRefusal::at_line(statement.line, "the CLI runs only under a condition")),
                None => self.handle_before_cli(statement, StatementPosition::InLoop)?,
            }
        };
        self.track_if_depth(cli_statement);
        self.drop_output_handling(cli_statement, cli_index)?;

        for statement in body {
            self.handle_after_cli(statement)?;
        }
        self.into_tick(cli_statement, cli_index, script)
    }

    /// Refuses a loop unless its `header` makes it run for ever. For `while sleep N`, also records the sleep.
    fn check_endless(&mut self, header: &ShellStatement) -> Result<(), AdoptionRefusal> {
        let refusal =
            || AdoptionRefusal::at_line(header.line, "the loop has a condition; only `while true` is supported");
        if self.if_depth > 0 || header.commands.len() > 1 {
            return Err(refusal());
        }

        let condition = &header.commands[0];
        let header_text = shell::to_source(&header.commands);
        match (&condition.keywords[..], program_name(condition), header_text.as_str()) {
            (["while"], "sleep", _) => self.record_sleep(header),
            (["while"], "true" | ":", _) | (["until"], "false", _) | (.., "while [ 1 ]" | "while [ true ]") => Ok(()),
            _ => Err(refusal()),
        }
    }

    /// The known CLI that `command` runs, either directly or through a launcher such as `env`.
    fn detect_harness(&self, command: &SimpleCommand) -> Option<Harness> {
        let words_to_check = if LAUNCHERS.contains(&program_name(command)) { usize::MAX } else { 1 };
        command.argv().iter().take(words_to_check).find_map(|word| Harness::from_command(&[self.resolve_program(word)]))
    }

    /// The program that `word` names. Its variables are expanded if their values are known.
    fn resolve_program(&self, word: &ShellWord) -> String {
        if let Some(program) = self.variables.expand_word(word).and_then(|words| words.into_iter().next()) {
            return program;
        }
        match self.variables.expand_parts(&word.parts) {
            Some(value) => value.text,
            None => last_path_component(word).to_owned(),
        }
    }

    /// The duration that `word` gives to `sleep` or `timeout`, if it is constant.
    fn resolve_duration(&self, word: &ShellWord) -> Option<Duration> {
        parse_duration(&self.variables.expand_parts(&word.parts)?.text)
    }

    /// The index of the command in `statement` that runs the CLI, if any. An unknown program counts as the CLI if the
    /// `later` statements contain only helper commands, such as logging, tests or `sleep`.
    fn find_cli(&self, statement: &ShellStatement, later: &[ShellStatement]) -> Option<usize> {
        if let Some(index) = statement.commands.iter().position(|command| self.detect_harness(command).is_some()) {
            return Some(index);
        }

        let may_be_cli = |command: &SimpleCommand| {
            let helpers = [
                &LOGGING_COMMANDS[..],
                &TEST_COMMANDS,
                &SETUP_COMMANDS,
                &CONTROL_FLOW_COMMANDS,
                &["sleep", "set", "shift", "exit", "cat"],
            ];
            !helpers.iter().any(|names| names.contains(&program_name(command)))
        };
        if later.iter().flat_map(|statement| &statement.commands).any(may_be_cli) {
            return None;
        }
        statement.commands.iter().position(may_be_cli)
    }

    /// Updates the count of open shell `if` blocks for each `if` and `fi` in `statement`.
    fn track_if_depth(&mut self, statement: &ShellStatement) {
        for keyword in statement.commands.iter().flat_map(|command| &command.keywords) {
            match *keyword {
                "if" => self.if_depth += 1,
                "fi" => self.if_depth = self.if_depth.saturating_sub(1),
                _ => {}
            }
        }
    }

    /// Handles a statement that comes before the CLI command: adds it to the tick script, drops it (logging, `sleep`,
    /// `trap`), or refuses it.
    fn handle_before_cli(
        &mut self,
        statement: &ShellStatement,
        position: StatementPosition,
    ) -> Result<(), AdoptionRefusal> {
        let in_loop = position == StatementPosition::InLoop;
        let first = &statement.commands[0];
        let line = statement.line;
        let conditional = self.if_depth > 0 || (!first.keywords.is_empty() && first.keywords != ["!"]);
        self.track_if_depth(statement);

        if !conditional && statement.commands.iter().all(is_logging) {
            return Ok(());
        }
        let alone = !conditional && statement.commands.len() == 1;
        match program_name(first) {
            "" if first.words.is_empty() && alone => return Ok(()),
            "sleep" if alone => return if in_loop { self.record_sleep(statement) } else { Ok(()) },
            "trap" if alone => {
                self.notes.push(format!("the `trap` on line {line} is dropped: the wrapper handles signals"));
                return Ok(());
            }
            "exec" if alone && first.words.len() == 1 => return self.drop_output_handling(statement, 0),
            _ => {}
        }

        for command in &statement.commands {
            let program = program_name(command);
            let what = describe_command(command);
            let repeatable = [&SETUP_COMMANDS[..], &TEST_COMMANDS, &LOGGING_COMMANDS, &["set", "shift", "exit"]]
                .iter()
                .any(|all| all.contains(&program));
            let ends_loop = program == "exit" && in_loop && !SETUP_COMMANDS.contains(&program_name(first));
            let has_counter = in_loop && command.words.iter().any(|word| word.source.contains("$(("));

            let problem = if CONTROL_FLOW_COMMANDS.contains(&program) || ends_loop || program == "exec" {
                format!("{what} is not supported")
            } else if has_counter {
                "a counter cannot be carried from one tick to the next".to_owned()
            } else if self.detect_harness(command).is_some() && !in_loop {
                "the CLI also runs before the loop".to_owned()
            } else if !repeatable && !in_loop {
                format!("{what} runs once before the loop; move it to ExecStartPre=")
            } else {
                continue;
            };
            return Err(AdoptionRefusal::at_line(line, &problem));
        }

        self.script_lines.push(shell::to_source(&statement.commands));

        // Only a single command can be tracked, with at most `|| exit` after it. Anything else needs the shell.
        let is_single = statement.commands[1..]
            .iter()
            .all(|command| command.preceding_operator == "||" && program_name(command) == "exit");
        if conditional || !is_single || !self.record_effect(first) {
            self.needs_shell = true;
            if conditional || statement.commands.iter().any(|command| self.may_change_variables(command, is_single)) {
                self.variables.forget_all();
            }
        }
        Ok(())
    }

    /// Whether `command` may change variables in a way that is not tracked. `is_recorded` says that its assignments
    /// went through `record_effect`.
    fn may_change_variables(&self, command: &SimpleCommand, is_recorded: bool) -> bool {
        match program_name(command) {
            "source" | "." | "eval" | "unset" | "declare" | "printf" => true,
            "" | "export" | "readonly" | "shift" => !is_recorded,
            _ => false,
        }
    }

    /// Records a shell command's effect on the variables or the working directory. Returns true if the command has no
    /// other effect that matters, so the generated tick command can leave it out.
    fn record_effect(&mut self, command: &SimpleCommand) -> bool {
        let args = command.argv().get(1..).unwrap_or_default();
        let values: Option<Vec<_>> = args.iter().map(|word| self.variables.expand_word(word)).collect();
        let values = values.map(|values| values.concat());

        match (program_name(command), values.as_deref()) {
            (program @ ("" | "readonly" | "export"), _) => {
                let mut all_local = program != "export";
                for (variable, value) in command.words.iter().filter_map(ShellWord::assignment) {
                    all_local &= self.variables.assign(variable, &value);
                }
                all_local
            }
            ("cd", Some([directory])) if directory.starts_with('/') => {
                self.directory = Some(directory.clone());
                true
            }
            ("cd", _) => {
                self.directory = None;
                false
            }
            ("shift", Some([])) => {
                self.variables.shift_args(1);
                true
            }
            ("shift", Some([count, ..])) => {
                let Ok(count) = count.parse::<usize>() else { return false };
                self.variables.shift_args(count);
                true
            }
            ("set", Some(options)) => options.iter().all(|option| match option.strip_prefix(['-', '+']) {
                Some(letters) => !letters.is_empty() && letters.chars().all(|letter| "euxoE".contains(letter)),
                None => matches!(&**option, "pipefail" | "errexit" | "nounset"),
            }),
            _ => false,
        }
    }

    /// Adds a `sleep` to the tick interval. Refuses a length that is not constant, unless `--interval` was given.
    fn record_sleep(&mut self, statement: &ShellStatement) -> Result<(), AdoptionRefusal> {
        let mut lengths = statement.commands[0].argv().iter().skip(1);
        let so_far = self.total_sleep.unwrap_or_default();
        self.total_sleep = lengths.try_fold(so_far, |sum, word| sum.checked_add(self.resolve_duration(word)?));
        if self.total_sleep.is_none() && self.given_interval.is_none() {
            return Err(AdoptionRefusal::at_line(
                statement.line,
                "the length of `sleep` is not constant; pass `--interval`",
            ));
        }
        Ok(())
    }

    /// Checks that the commands after `index` in `statement` can be dropped, because they are only logging or
    /// `|| exit`. Adds a note for the operator if an output redirection or a pipe is lost.
    fn drop_output_handling(&mut self, statement: &ShellStatement, index: usize) -> Result<(), AdoptionRefusal> {
        let after = &statement.commands[index + 1..];
        let is_handler = |command: &&SimpleCommand| {
            is_logging(command) || (command.preceding_operator == "||" && program_name(command) == "exit")
        };
        if let Some(other) = after.iter().find(|command| !is_handler(command)) {
            return Err(AdoptionRefusal::at_line(
                statement.line,
                &format!("{} depends on the CLI's output or result", describe_command(other)),
            ));
        }

        let writes_file =
            statement.commands[index].redirects.iter().any(|redirect| !redirect.operator.ends_with(['&', '<']));
        if writes_file || after.iter().any(|command| command.preceding_operator == "|") {
            let line = statement.line;
            self.notes.push(format!("output goes to the journal; the redirection or pipe on line {line} is dropped"));
        }
        Ok(())
    }

    /// Handles a statement that comes after the CLI command: records a `sleep`, drops logging and tests, and refuses
    /// anything else.
    fn handle_after_cli(&mut self, statement: &ShellStatement) -> Result<(), AdoptionRefusal> {
        let conditional = self.if_depth > 0 || !statement.commands[0].keywords.is_empty();
        self.track_if_depth(statement);
        if program_name(&statement.commands[0]) == "sleep"
            && !conditional
            && statement.commands[1..].iter().all(is_logging)
        {
            return self.record_sleep(statement);
        }

        let only_reports = |command: &&SimpleCommand| {
            let saves_status =
                program_name(command).is_empty() && command.words.iter().all(|word| word.source.ends_with("=$?"));
            is_logging(command) || TEST_COMMANDS.contains(&program_name(command)) || saves_status
        };
        match statement.commands.iter().find(|command| !only_reports(command)) {
            Some(other) => Err(AdoptionRefusal::at_line(
                statement.line,
                &format!("{} runs after the CLI", describe_command(other)),
            )),
            None => Ok(()),
        }
    }

    /// The time limit of `timeout DURATION COMMAND`, if `command` has that form and the limit is constant and not zero.
    fn timeout_limit(&self, command: &SimpleCommand) -> Option<Duration> {
        let [program, limit, _, ..] = &command.words[..] else { return None };
        if last_path_component(program) != "timeout" {
            return None;
        }
        self.resolve_duration(limit).filter(|limit| !limit.is_zero())
    }

    /// Builds the tick around the CLI command, which is at `cli_index` in `statement`. The tick is a plain command if
    /// its words are constant, hold no secret and need no shell. Otherwise it is a generated script.
    fn into_tick(
        self,
        statement: &ShellStatement,
        cli_index: usize,
        script: &ShellScript,
    ) -> Result<AdoptedTick, AdoptionRefusal> {
        let mut commands = statement.commands[..=cli_index].to_vec();
        if commands
            .iter()
            .any(|command| command.preceding_operator == "||" || TEST_COMMANDS.contains(&program_name(command)))
        {
            return Err(AdoptionRefusal::at_line(statement.line, "the CLI runs only under a condition"));
        }
        let interval = self.given_interval.or(self.total_sleep);
        let interval = interval.ok_or_else(|| AdoptionRefusal("the loop has no `sleep`; pass `--interval`".into()))?;

        commands.iter_mut().for_each(|command| command.keywords.clear());
        let cli = &mut commands[cli_index];
        // Keep only input redirections, and strip `timeout DURATION`: the wrapper handles output and the time limit.
        cli.redirects.retain(|redirect| redirect.operator.ends_with('<') && redirect.target.source != "/dev/null");
        let limit = self.timeout_limit(cli);
        if limit.is_some() {
            cli.words.drain(..2);
        }

        let expanded: Vec<_> = cli.argv().iter().map(|word| self.variables.expand_word(word)).collect();
        let words = cli.argv().iter().zip(&expanded);
        let words: Vec<_> =
            words.flat_map(|(word, values)| values.clone().unwrap_or(vec![word.source.clone()])).collect();
        let secret = script.is_private || may_hold_secret(&words);
        let constant = expanded.iter().all(Option::is_some) && !words.is_empty();
        let harness = self.detect_harness(cli);
        let shown = if secret {
            format!("{} (arguments hidden: they may be secret)", harness.map_or("a command", Harness::program))
        } else if constant {
            quote_words(&words)
        } else {
            cli.argv().iter().map(|word| word.source.as_str()).collect::<Vec<_>>().join(" ")
        };

        let stands_alone = cli_index == 0 && cli.redirects.is_empty() && cli.argv().len() == cli.words.len();
        let is_builtin = matches!(program_name(cli), "time" | "command" | "exec");
        let run = if constant && stands_alone && !secret && !self.needs_shell && !is_builtin {
            TickProgram::Command(words)
        } else {
            let mut lines = self.script_lines;
            if !script.args.is_empty() {
                lines.insert(0, format!("set -- {}", quote_words(&script.args)));
            }
            lines.push(shell::to_source(&commands));
            let text = lines.join("\n") + "\n";
            if ["$0", "${0", "BASH_SOURCE"].iter().any(|own_path| text.contains(own_path)) {
                return Err(AdoptionRefusal("it uses its own path (`$0`), which would change".into()));
            }
            TickProgram::Script { shell: script.shell.clone(), text }
        };
        Ok(AdoptedTick {
            program: run,
            printable_command: shown,
            harness,
            directory: self.directory,
            interval: Some(interval),
            time_limit: limit,
            notes: self.notes,
        })
    }
}

#[cfg(test)]
mod tests;
