//! Counts a tick's tool calls and their failures, and keeps the last failure.
//!
//! A negative answer is no failure: a test that fails, a search without a match, or a file that does not exist.

use super::shell_command;
use std::collections::VecDeque;

/// The most calls whose result is awaited at once.
const MAX_PENDING: usize = 64;
const SHELLS: &[&str] = &["Bash", "command_execution", "run_command", "run_shell_command", "run_terminal_command"];
/// Tools that only organise the conversation.
const PLANNING_TOOLS: &[&str] = &["TodoWrite", "TaskCreate", "TaskUpdate", "ToolSearch", "todo_write", "write_todos"];
/// Tools after which a CLI may end the turn without asking the model again.
const CLOSING_TOOLS: &[&str] = &["ScheduleWakeup", "StructuredOutput", "loop_wakeup", "structured_output"];
/// How the CLIs' file tools say that there is no such file.
const NO_FILE: &[&str] = &["file does not exist", "path does not exist", "file not found", "enoent: "];
/// A shell's exit statuses for a command that it cannot execute or find.
const CANNOT_RUN: [i64; 2] = [126, 127];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ToolKind {
    Shell,
    /// The call's result cannot show whether the model is able to run commands or read files.
    Inconclusive,
    Other,
}

impl ToolKind {
    pub(super) fn of(name: &str) -> Self {
        if SHELLS.contains(&name) {
            Self::Shell
        } else if PLANNING_TOOLS.contains(&name) || CLOSING_TOOLS.contains(&name) {
            Self::Inconclusive
        } else {
            Self::Other
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Call<'a> {
    pub id: &'a str,
    pub tool: &'a str,
    pub kind: ToolKind,
    /// The command, path or URL. Empty if the call has none.
    pub argument: &'a str,
}

impl Call<'_> {
    pub(super) fn may_end_turn(self) -> bool {
        CLOSING_TOOLS.contains(&self.tool)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ToolEnd {
    Succeeded,
    /// A command exited with this status, which is not 0.
    Exited(i64),
    Failed,
    Denied,
}

/// A number of tool calls. A denied call counts as failed, and a call whose result was not seen does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    pub total: u32,
    pub failed: u32,
}

impl Calls {
    pub const fn any_worked(self) -> bool {
        self.total > self.failed
    }

    pub const fn all_failed(self) -> bool {
        self.total > 0 && !self.any_worked()
    }
}

/// A tick's tool calls, without those that cannot show whether tools work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ToolUse {
    pub all: Calls,
    pub shell: Calls,
}

/// What a tick shows about the model's shell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShellState {
    /// A command succeeded or printed an error of its own, or none was tried.
    Usable,
    /// The CLI does not offer it, or no command ran and a rule or a hook refused at least one. That may be intended.
    Refused,
    /// Every command was not found, or failed without any output of its own.
    Dead,
}

/// A failed tool call. Its texts are untrusted, and are not masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedCall {
    pub tool: String,
    /// The command, path or URL. Empty if the call has none.
    pub argument: String,
    pub exit_status: Option<i64>,
    pub output: String,
}

#[derive(Debug)]
struct Pending {
    id: String,
    tool: String,
    kind: ToolKind,
    argument: String,
}

impl Pending {
    /// Whether the call failed only in that its answer is "no".
    fn is_negative_answer(&self, end: ToolEnd, output: &str) -> bool {
        match (self.kind, end) {
            (ToolKind::Shell, ToolEnd::Exited(status)) => {
                let command = &self.argument;
                let may_have_run = shell_command::has_run(command, output) || shell_command::may_fail_silently(command);
                !CANNOT_RUN.contains(&status) && may_have_run && shell_command::only_checks(command)
            }
            (ToolKind::Other, ToolEnd::Failed) => {
                let output = output.to_ascii_lowercase();
                NO_FILE.iter().any(|words| output.contains(words)) && !output.contains("hook")
            }
            _ => false,
        }
    }
}

/// Matches each result to its call. Calls that run in parallel can end in any order.
#[derive(Debug, Default)]
pub(super) struct ToolCounter {
    pub counts: ToolUse,
    pub failure: Option<FailedCall>,
    pub lacks_shell: bool,
    refused_commands: u32,
    dead_commands: u32,
    pending: VecDeque<Pending>,
}

impl ToolCounter {
    pub(super) fn call(&mut self, Call { id, tool, kind, argument }: Call<'_>) {
        if self.pending.len() == MAX_PENDING {
            self.pending.pop_front();
        }
        let argument = if kind == ToolKind::Shell { shell_command::without_shell(argument) } else { argument.into() };
        self.pending.push_back(Pending { id: id.to_owned(), tool: tool.to_owned(), kind, argument });

        self.count(kind, |calls| calls.total = calls.total.saturating_add(1));
    }

    /// Records a call's result, and returns the kind of its tool. `None` if the call was not seen.
    pub(super) fn end(&mut self, id: &str, end: ToolEnd, output: &str) -> Option<ToolKind> {
        let Some(at) = self.pending.iter().rposition(|pending| pending.id == id) else {
            // The call was too large to keep.
            self.counts.all.total = self.counts.all.total.saturating_add((end == ToolEnd::Succeeded).into());
            return None;
        };
        let call = self.pending.remove(at)?;
        let kind = call.kind;

        if call.is_negative_answer(end, output) {
            // A shell that exits in its start-up file gives the same "no".
            if kind == ToolKind::Shell && !shell_command::has_run(&call.argument, output) {
                self.count(kind, |calls| calls.total = calls.total.saturating_sub(1));
            }
        } else if end != ToolEnd::Succeeded && kind != ToolKind::Inconclusive {
            self.fail(call, end, output);
        }
        Some(kind)
    }

    fn fail(&mut self, call: Pending, end: ToolEnd, output: &str) {
        self.count(call.kind, |calls| calls.failed = calls.failed.saturating_add(1));
        let exit_status = if let ToolEnd::Exited(status) = end { Some(status) } else { None };

        if call.kind == ToolKind::Shell {
            let has_run = shell_command::has_run(&call.argument, output);
            let is_dead = exit_status.is_some_and(|status| CANNOT_RUN.contains(&status) || !has_run);
            self.dead_commands = self.dead_commands.saturating_add(is_dead.into());
            self.refused_commands = self.refused_commands.saturating_add(exit_status.is_none().into());
        } else if self.counts.shell.failed > 0 {
            return;
        }
        self.failure =
            Some(FailedCall { tool: call.tool, argument: call.argument, exit_status, output: output.into() });
    }

    pub(super) fn shell_state(&self) -> ShellState {
        let commands = self.counts.shell.total;
        let none_ran = commands > 0 && self.dead_commands.saturating_add(self.refused_commands) >= commands;

        if (none_ran && self.refused_commands > 0) || (commands == 0 && self.lacks_shell) {
            ShellState::Refused
        } else if none_ran {
            ShellState::Dead
        } else {
            ShellState::Usable
        }
    }

    fn count(&mut self, kind: ToolKind, change: impl Fn(&mut Calls)) {
        if kind != ToolKind::Inconclusive {
            change(&mut self.counts.all);
        }
        if kind == ToolKind::Shell {
            change(&mut self.counts.shell);
        }
    }
}
