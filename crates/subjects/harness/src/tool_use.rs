//! Counts a tick's tool calls by whether they worked, ran and failed, or could not run. Keeps the last failures.
//!
//! A call counts as unable to run only if the CLI's output shows that. Any other failure may be the tool's correct
//! result.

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
    pub(super) fn from_tool_name(name: &str) -> Self {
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
pub(super) struct ToolCall<'a> {
    pub id: &'a str,
    pub tool: &'a str,
    pub kind: ToolKind,
    /// The command, path or URL. Empty if the call has none.
    pub argument: &'a str,
    /// All arguments.
    pub input: &'a serde_json::Value,
}

impl ToolCall<'_> {
    /// The argument, without a shell that the CLI has put around it.
    pub(super) fn plain_argument(self) -> String {
        if self.kind == ToolKind::Shell { strip_shell_wrapper(self.argument) } else { self.argument.to_owned() }
    }

    /// Whether the tool only organises the conversation, as a to-do list does.
    pub(super) fn is_planning_only(self) -> bool {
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

/// Why a call failed. The variants are ordered from the weakest to the strongest sign that the tools are broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ToolFailureKind {
    /// The tool ran, and reported a failure.
    RanAndFailed,
    /// The CLI's permissions or a hook refused it. That may be intended.
    Denied,
    /// The shell, the sandbox or the program did not start.
    NotStarted,
}

/// Counts of tool calls by their result. A call whose result was not seen counts as working.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallCounts {
    pub total: u32,
    /// This includes the calls that were denied or did not start.
    pub failed: u32,
    pub denied: u32,
    pub not_started: u32,
}

impl CallCounts {
    pub const fn any_worked(self) -> bool {
        self.total > self.failed
    }

    pub const fn all_failed(self) -> bool {
        self.total > 0 && !self.any_worked()
    }

    /// Whether any call got to run, even if it then failed.
    pub const fn any_ran(self) -> bool {
        self.total > self.denied.saturating_add(self.not_started)
    }

    /// Whether there were calls, and each was denied or did not start.
    pub const fn none_ran(self) -> bool {
        self.total > 0 && !self.any_ran()
    }

    pub(super) const fn add_failure(&mut self, failure: ToolFailureKind) {
        self.failed = self.failed.saturating_add(1);
        match failure {
            ToolFailureKind::RanAndFailed => {}
            ToolFailureKind::Denied => self.denied = self.denied.saturating_add(1),
            ToolFailureKind::NotStarted => self.not_started = self.not_started.saturating_add(1),
        }
    }
}

/// A tick's tool calls, without those that cannot show whether tools work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ToolUse {
    pub all: CallCounts,
    pub shell: CallCounts,
    /// Whether the CLI does not offer the model a shell.
    pub lacks_shell: bool,
    /// Whether a command succeeded and printed something. A shell that exits in a start-up file seldom does both.
    pub shell_has_printed_output: bool,
}

/// A failed tool call. Its texts are untrusted, and are not masked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedCall {
    pub tool: String,
    /// The command, path or URL. Empty if the call has none.
    pub argument: String,
    pub exit_status: Option<i64>,
    pub output: String,
    pub kind: ToolFailureKind,
}

#[derive(Debug)]
pub(super) struct PendingCall {
    id: String,
    tool: String,
    pub kind: ToolKind,
    argument: String,
}

/// Matches each result to its call. Calls that run in parallel can end in any order.
#[derive(Debug, Default)]
pub(super) struct ToolCounter {
    pub counts: ToolUse,
    /// The failure that best explains a problem, and whether it is a shell command's. A shell command ranks above any
    /// other call, then the graver [`ToolFailureKind`] wins, and then the later call.
    pub most_telling_failure: Option<(bool, FailedCall)>,
    /// The calls that failed and did not succeed later, oldest first.
    pub lasting_failures: Vec<FailedCall>,
    pending: VecDeque<PendingCall>,
}

impl ToolCounter {
    /// Counts a call, and keeps it until its result arrives. If too many await a result, the oldest is dropped.
    pub(super) fn record_call(&mut self, call: ToolCall<'_>) {
        let ToolCall { id, tool, kind, .. } = call;
        if self.pending.len() == MAX_PENDING {
            self.pending.pop_front();
        }
        let argument = call.plain_argument();
        self.pending.push_back(PendingCall { id: id.to_owned(), tool: tool.to_owned(), kind, argument });

        self.update_counts(kind, |calls| calls.total = calls.total.saturating_add(1));
    }

    /// Takes the call that a result belongs to. `None` if the call was too large to keep.
    pub(super) fn take_pending(&mut self, id: &str) -> Option<PendingCall> {
        let at = self.pending.iter().rposition(|pending| pending.id == id)?;
        self.pending.remove(at)
    }

    /// Records a successful result. `call` is `None` if the call was too large to keep, and so has not been counted
    /// yet.
    pub(super) fn record_success(&mut self, call: Option<&PendingCall>, output: &str) {
        let Some(call) = call else {
            self.counts.all.total = self.counts.all.total.saturating_add(1);
            return;
        };
        self.counts.shell_has_printed_output |= call.kind == ToolKind::Shell && !output.trim().is_empty();
        self.remove_lasting_failure(call);
    }

    /// Adds a call to the list of lasting failures, without changing the counts.
    pub(super) fn add_lasting_failure(
        &mut self,
        call: PendingCall,
        end: ToolEnd,
        failure: ToolFailureKind,
        output: &str,
    ) {
        self.remove_lasting_failure(&call);
        if self.lasting_failures.len() == MAX_LASTING {
            self.lasting_failures.remove(0);
        }

        let exit_status = if let ToolEnd::Exited(status) = end { Some(status) } else { None };
        let PendingCall { tool, argument, .. } = call;
        self.lasting_failures.push(FailedCall { tool, argument, exit_status, output: output.into(), kind: failure });
    }

    fn remove_lasting_failure(&mut self, call: &PendingCall) {
        self.lasting_failures.retain(|failed| failed.tool != call.tool || failed.argument != call.argument);
    }

    /// Counts a failed call, and keeps it as the most telling failure unless an earlier one ranks higher. A call that
    /// cannot show whether tools work is ignored.
    pub(super) fn record_failure(&mut self, call: PendingCall, end: ToolEnd, failure: ToolFailureKind, output: &str) {
        if call.kind == ToolKind::Inconclusive {
            return;
        }
        self.update_counts(call.kind, |calls| calls.add_failure(failure));

        let is_shell = call.kind == ToolKind::Shell;
        self.add_lasting_failure(call, end, failure, output);

        let rank = (is_shell, failure);
        if self.most_telling_failure.as_ref().is_none_or(|(was_shell, kept)| rank >= (*was_shell, kept.kind)) {
            self.most_telling_failure = self.lasting_failures.last().map(|call| (is_shell, call.clone()));
        }
    }

    /// Applies `change` to each set of counts to which a call of this `kind` belongs.
    fn update_counts(&mut self, kind: ToolKind, change: impl Fn(&mut CallCounts)) {
        if kind != ToolKind::Inconclusive {
            change(&mut self.counts.all);
        }
        if kind == ToolKind::Shell {
            change(&mut self.counts.shell);
        }
    }
}

/// The command inside `bash -lc '...'`, which is how Codex reports it. Any other command is returned as it is.
fn strip_shell_wrapper(command: &str) -> String {
    let is_shell = |path: &str| SHELLS.contains(&path.rsplit('/').next().unwrap_or(path));
    match shlex::split(command).as_deref() {
        Some([shell, flag, inner]) if is_shell(shell) && matches!(&**flag, "-c" | "-lc") => inner.clone(),
        _ => command.to_owned(),
    }
}
