//! Judges a CLI update by whether its tools work. A release with broken tools still answers, and reports success.

use serde::{Deserialize, Serialize};
use zeta_bft_harness::ToolUse;

/// Which tools have worked at least once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Worked {
    any: bool,
    shell: bool,
}

impl Worked {
    pub(super) fn add(&mut self, tick: ToolUse) {
        self.any |= tick.all.any_worked();
        self.shell |= tick.shell.any_worked();
    }

    /// The tools that the tick called, and of which no call worked.
    pub(super) const fn failed_in(tick: ToolUse) -> Self {
        Self { any: tick.all.all_failed(), shell: tick.shell.all_failed() }
    }

    /// The tools that have worked here, but not in `other`.
    pub(super) const fn without(self, other: Self) -> Self {
        Self { any: self.any && !other.any, shell: self.shell && !other.shell }
    }

    pub(super) const fn is_empty(self) -> bool {
        !self.any && !self.shell
    }

    /// Whether the tick called these tools, and no such call worked. The shell is judged on its own, because a model
    /// without it falls back to reading files.
    pub(super) const fn fail_in(self, tick: ToolUse) -> bool {
        (self.any && tick.all.all_failed()) || (self.shell && tick.shell.all_failed())
    }
}
