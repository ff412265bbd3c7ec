//! Counts a tick's tool calls and their failures, whatever the errors say.

use std::collections::VecDeque;

/// The most calls whose result is awaited at once.
const MAX_PENDING: usize = 64;
const SHELLS: &[&str] = &["Bash", "command_execution", "run_command", "run_shell_command", "run_terminal_command"];
/// Tools that only organise the conversation.
const PLANNING_TOOLS: &[&str] = &["TodoWrite", "TaskCreate", "TaskUpdate", "ToolSearch", "todo_write", "write_todos"];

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
        } else if PLANNING_TOOLS.contains(&name) {
            Self::Inconclusive
        } else {
            Self::Other
        }
    }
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

/// A tick's tool calls, without those of planning tools.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ToolUse {
    pub all: Calls,
    pub shell: Calls,
}

/// Matches each result to its call. Calls that run in parallel can end in any order.
#[derive(Debug, Default)]
pub(super) struct ToolCounter {
    pub counts: ToolUse,
    pending: VecDeque<(String, ToolKind)>,
}

impl ToolCounter {
    pub(super) fn call(&mut self, id: &str, kind: ToolKind) {
        if self.pending.len() == MAX_PENDING {
            self.pending.pop_front();
        }
        self.pending.push_back((id.to_owned(), kind));

        self.count(kind, |calls| calls.total = calls.total.saturating_add(1));
    }

    /// Records a call's result, and returns the kind of its tool. `None` if the call was not seen.
    pub(super) fn end(&mut self, id: &str, has_failed: bool) -> Option<ToolKind> {
        let at = self.pending.iter().rposition(|(pending, _)| pending == id)?;
        let (_, kind) = self.pending.remove(at)?;

        self.count(kind, |calls| calls.failed = calls.failed.saturating_add(has_failed.into()));
        Some(kind)
    }

    fn count(&mut self, kind: ToolKind, add: impl Fn(&mut Calls)) {
        if kind != ToolKind::Inconclusive {
            add(&mut self.counts.all);
        }
        if kind == ToolKind::Shell {
            add(&mut self.counts.shell);
        }
    }
}
