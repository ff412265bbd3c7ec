//! Counts a tick's tool calls by whether they worked, ran and failed, or could not run. Keeps the last failures.
//!
//! A call could not run only if the CLI's output shows that. Any other failure may be the call's honest answer.

use std::collections::VecDeque;

/// The most calls whose result is awaited at once.
pub(super) const MAX_PENDING: usize = 64;
/// The most failed calls that are kept of one tick.
const MAX_LASTING: usize = 16;
const SHELL_TOOLS: &[&str] = &["Bash", "command_execution", "run_command", "run_shell_command", "run_terminal_command"];
const SHELLS: &[&str] = &["sh", "bash", "dash", "zsh"];
/// Tools that only organise the conversation.
const PLANNING_TOOLS: &[&str] =
    &["TodoWrite", "TaskCreate", "TaskUpdate", "ToolSearch", "todo_write", "update_topic", "write_todos"];
/// Tools after which a CLI may end the turn without asking the model again.
const CLOSING_TOOLS: &[&str] = &["ScheduleWakeup", "StructuredOutput", "loop_wakeup", "structured_output"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ToolKind {
    Shell,
    /// The call's result cannot show whether the model is able to run commands or read files.
    Inconclusive,
    Other,
}

impl ToolKind {
    pub(super) fn of(name: &str) -> Self {
        if SHELL_TOOLS.contains(&name) {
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
    /// The argument, without a shell that the CLI has put around it.
    pub(super) fn plain_argument(self) -> String {
        if self.kind == ToolKind::Shell { without_shell(self.argument) } else { self.argument.to_owned() }
    }

    pub(super) fn only_plans(self) -> bool {
        PLANNING_TOOLS.contains(&self.tool) || self.may_end_turn()
    }

    pub(super) fn may_end_turn(self) -> bool {
        CLOSING_TOOLS.contains(&self.tool)
    }
}

/// How the CLI says that a call ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ToolEnd {
    Succeeded,
    /// A command exited with this status, which is not 0.
    Exited(i64),
    Failed,
    Denied,
}

/// Why a call failed. The variants run from the least to the most telling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Failure {
    Ran,
    /// The CLI's permissions or a hook refused it. That may be intended.
    Denied,
    /// The shell, the sandbox or the program did not start.
    NotStarted,
}

/// A number of tool calls. One whose result was not seen counts as working.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    pub total: u32,
    /// This includes the calls that were denied or did not start.
    pub failed: u32,
    pub denied: u32,
    pub not_started: u32,
}

impl Calls {
    pub const fn any_worked(self) -> bool {
        self.total > self.failed
    }

    pub const fn all_failed(self) -> bool {
        self.total > 0 && !self.any_worked()
    }

    pub const fn any_ran(self) -> bool {
        self.total > self.denied.saturating_add(self.not_started)
    }

    pub const fn none_ran(self) -> bool {
        self.total > 0 && !self.any_ran()
    }

    pub(super) const fn add_failure(&mut self, failure: Failure) {
        self.failed = self.failed.saturating_add(1);
        match failure {
            Failure::Ran => {}
            Failure::Denied => self.denied = self.denied.saturating_add(1),
            Failure::NotStarted => self.not_started = self.not_started.saturating_add(1),
        }
    }
}

/// A tick's tool calls, without those that cannot show whether tools work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ToolUse {
    pub all: Calls,
    pub shell: Calls,
    /// Whether the CLI does not offer the model a shell.
    pub lacks_shell: bool,
    /// Whether a command succeeded and printed something. A shell that exits in a start-up file seldom does both.
    pub shell_has_answered: bool,
}

/// A failed tool call. Its texts are untrusted, and are not masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedCall {
    pub tool: String,
    /// The command, path or URL. Empty if the call has none.
    pub argument: String,
    pub exit_status: Option<i64>,
    pub output: String,
    pub failure: Failure,
}

#[derive(Debug)]
pub(super) struct Pending {
    id: String,
    tool: String,
    pub kind: ToolKind,
    argument: String,
}

/// Matches each result to its call. Calls that run in parallel can end in any order.
#[derive(Debug, Default)]
pub(super) struct ToolCounter {
    pub counts: ToolUse,
    /// The last of the most telling failures. A shell command comes before any other call.
    pub failure: Option<(bool, FailedCall)>,
    /// The calls that failed and did not succeed later, oldest first.
    pub lasting: Vec<FailedCall>,
    pending: VecDeque<Pending>,
}

impl ToolCounter {
    pub(super) fn call(&mut self, call: Call<'_>) {
        let Call { id, tool, kind, .. } = call;
        if self.pending.len() == MAX_PENDING {
            self.pending.pop_front();
        }
        let argument = call.plain_argument();
        self.pending.push_back(Pending { id: id.to_owned(), tool: tool.to_owned(), kind, argument });

        self.count(kind, |calls| calls.total = calls.total.saturating_add(1));
    }

    /// Takes the call that a result belongs to. `None` if the call was too large to keep.
    pub(super) fn take(&mut self, id: &str) -> Option<Pending> {
        let at = self.pending.iter().rposition(|pending| pending.id == id)?;
        self.pending.remove(at)
    }

    pub(super) fn succeed(&mut self, call: Option<&Pending>, output: &str) {
        let Some(call) = call else {
            self.counts.all.total = self.counts.all.total.saturating_add(1);
            return;
        };
        self.counts.shell_has_answered |= call.kind == ToolKind::Shell && !output.trim().is_empty();
        self.forget_failure(call);
    }

    /// Keeps a failure, without counting it.
    pub(super) fn remember_failure(&mut self, call: Pending, end: ToolEnd, failure: Failure, output: &str) {
        self.forget_failure(&call);
        if self.lasting.len() == MAX_LASTING {
            self.lasting.remove(0);
        }

        let exit_status = if let ToolEnd::Exited(status) = end { Some(status) } else { None };
        let Pending { tool, argument, .. } = call;
        self.lasting.push(FailedCall { tool, argument, exit_status, output: output.into(), failure });
    }

    fn forget_failure(&mut self, call: &Pending) {
        self.lasting.retain(|failed| failed.tool != call.tool || failed.argument != call.argument);
    }

    pub(super) fn fail(&mut self, call: Pending, end: ToolEnd, failure: Failure, output: &str) {
        if call.kind == ToolKind::Inconclusive {
            return;
        }
        self.count(call.kind, |calls| calls.add_failure(failure));

        let is_shell = call.kind == ToolKind::Shell;
        self.remember_failure(call, end, failure, output);
        if self.failure.as_ref().is_none_or(|(was_shell, kept)| (is_shell, failure) >= (*was_shell, kept.failure)) {
            self.failure = self.lasting.last().map(|call| (is_shell, call.clone()));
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

/// The command inside `bash -lc '...'`, which is how Codex reports it. Any other command is returned as it is.
fn without_shell(command: &str) -> String {
    let is_shell = |path: &str| SHELLS.contains(&path.rsplit('/').next().unwrap_or(path));
    match shlex::split(command).as_deref() {
        Some([shell, flag, inner]) if is_shell(shell) && matches!(&**flag, "-c" | "-lc") => inner.clone(),
        _ => command.to_owned(),
    }
}
