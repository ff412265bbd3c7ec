//! Follows from tick to tick whether a persona's tools work. A model with broken tools still answers. No I/O.
//!
//! * Nothing counts until a tool has worked with the persona's current prompt.
//! * After [`FAILED_TICKS`] ticks in a row in which every call failed, the persona is not working.
//! * A model without a shell falls back to reading files, so a dead shell counts even if other tools work. A refused
//!   shell may be the operator's choice, and so counts only after the persona has edited its own settings.
//! * A tick without a call changes nothing. But a report needs no tools, so as many reports without one end the series.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use zeta_bft_harness::{ShellState, ToolUse};

pub(super) const FAILED_TICKS: u32 = 3;

/// What one tick did with its tools.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observed<'a> {
    pub tools: ToolUse,
    pub shell: ShellState,
    /// The failed call and its error, masked.
    pub failed_call: Option<&'a str>,
    /// Whether the CLI reported success.
    pub is_good: bool,
    pub is_report: bool,
    /// Identifies the CLI's program.
    pub program: Option<&'a str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Work,
    Fail,
    Unknown,
}

/// The stored part of a [`ToolWatch`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// A digest of the prompt and the permissions.
    task: String,
    has_worked: bool,
    shell_has_worked: bool,
    /// The CLI's program when tools last worked.
    program: Option<String>,
    failed_ticks: u32,
    /// Whether the last tick failed, for any reason.
    pub last_tick_failed: bool,
}

impl History {
    pub const fn is_worth_keeping(&self) -> bool {
        self.has_worked
    }
}

#[derive(Debug, Default)]
pub(super) struct ToolWatch {
    pub history: History,
    /// Describes the last failure. A restart forgets it, which frees a persona that no longer needs its tools.
    failure: Option<String>,
    has_edited_settings: bool,
    reports_since_failure: u32,
}

impl ToolWatch {
    pub fn new(history: History) -> Self {
        Self { history, ..Self::default() }
    }

    /// Forgets everything if the persona has been given another task.
    pub fn set_task(&mut self, task: String) {
        if self.history.task != task {
            *self = Self::new(History { task, ..History::default() });
        }
    }

    /// Records whether the settings differed from the last working ones before a tick, and after it.
    pub fn note_settings(&mut self, before: bool, after: bool) {
        self.has_edited_settings = after && (self.has_edited_settings || !before);
    }

    pub fn count(&mut self, tick: Observed<'_>) -> Verdict {
        let lacks_shell = self.history.shell_has_worked
            && match tick.shell {
                ShellState::Usable => false,
                ShellState::Refused => self.has_edited_settings,
                ShellState::Dead => true,
            };

        if tick.tools.all.any_worked() && !lacks_shell {
            self.history.has_worked = true;
            self.history.shell_has_worked |= tick.tools.shell.any_worked();
            self.accept_program(tick.program);
            self.clear();
            return Verdict::Work;
        }
        if !tick.is_good || !self.history.has_worked {
            return Verdict::Unknown;
        }

        if lacks_shell || tick.tools.all.all_failed() {
            self.history.failed_ticks = self.history.failed_ticks.saturating_add(1);
            self.failure = Some(describe(tick));
            self.reports_since_failure = 0;
            return Verdict::Fail;
        }

        self.reports_since_failure = self.reports_since_failure.saturating_add(tick.is_report.into());
        if self.reports_since_failure >= FAILED_TICKS {
            self.clear();
        }
        Verdict::Unknown
    }

    fn clear(&mut self) {
        self.history.failed_ticks = 0;
        self.failure = None;
    }

    /// Stops holding the last failure against ticks that call no tool. One more failed call brings it back.
    pub fn forget_failure(&mut self) {
        self.failure = None;
    }

    /// The error line of a persona whose tools have failed for long enough.
    pub fn lasting_failure(&self) -> Option<&str> {
        self.failure.as_deref().filter(|_| self.history.failed_ticks >= FAILED_TICKS)
    }

    pub fn failure(&self) -> Option<&str> {
        self.failure.as_deref()
    }

    pub fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether `program` is another than the one with which tools last worked.
    pub fn is_new_program(&self, program: Option<&str>) -> bool {
        self.history.program.as_deref() != program
    }

    /// Records that `program` is not why tools fail.
    pub fn accept_program(&mut self, program: Option<&str>) {
        self.history.program = program.map(str::to_owned);
    }
}

fn describe(tick: Observed<'_>) -> String {
    match tick.failed_call {
        Some(call) if tick.tools.all.all_failed() => format!("every tool call fails: {call}"),
        Some(call) if tick.tools.shell.all_failed() => format!("every shell command fails: {call}"),
        _ => "the CLI no longer offers the model its shell tool".to_owned(),
    }
}
