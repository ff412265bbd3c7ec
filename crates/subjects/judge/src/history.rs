//! What the judge remembers from tick to tick.
//!
//! The parts are stored separately, because a `rollback` step writes those about the CLI and its settings too.

use serde::{Deserialize, Serialize};
use zeta_bft_published::wrapper_notes::FailedCallsNote;

/// An update is on trial until it has had this many good ticks, with no suspect failure between them.
pub const GOOD_TICKS: u32 = 3;
/// A persona is not working after this many ticks in a row whose calls could not run.
pub(super) const FAILED_TICKS: u32 = 3;
/// A repair has not helped if this many ticks fail before one works.
const FAILURES_AFTER_REPAIR: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct JudgeHistory {
    pub persona: PersonaHistory,
    /// The history of the CLI's installation. `None` if no copy of the CLI is kept, if its scan is late, or for a
    /// guest's tick. In the history that [`judge_tick`](crate::judge_tick) returns, it is also `None` if the tick says
    /// nothing about the CLI.
    pub cli: Option<CliHistory>,
    /// The latest restore of the settings, if the tick began after it.
    pub restore: Option<RepairAttempt>,
}

impl JudgeHistory {
    /// Whether a rollback or a restore has neither helped nor failed yet.
    pub(super) fn has_unproven_repair(&self) -> bool {
        let rollback = self.cli.as_ref().and_then(|cli| cli.rollback);
        rollback.into_iter().chain(self.restore).any(RepairAttempt::is_unproven)
    }
}

/// How ticks have fared since a rollback or a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairAttempt {
    /// The failed ticks in a row that the repair should have prevented.
    pub failures: u32,
    /// Whether a tick has worked.
    pub helped: bool,
}

impl RepairAttempt {
    /// Whether enough ticks in a row have failed since the repair to show that it does not help now.
    pub const fn keeps_failing(self) -> bool {
        self.failures >= FAILURES_AFTER_REPAIR
    }

    /// Whether ticks keep failing since the repair, and none has worked.
    pub const fn has_failed(self) -> bool {
        self.keeps_failing() && !self.helped
    }

    /// Counts a failed tick. A conclusive failure alone is enough to show that the repair has not helped.
    pub(super) fn count_failure(&mut self, is_conclusive: bool) {
        self.failures = self.failures.saturating_add(1);
        if is_conclusive {
            self.failures = self.failures.max(FAILURES_AFTER_REPAIR);
        }
    }

    pub(super) const fn is_unproven(self) -> bool {
        !self.keeps_failing() && !self.helped
    }
}

/// How ticks have fared with the installed version of a CLI.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct CliHistory {
    /// Identifies the installation.
    pub installed: String,
    /// Whether there is a saved copy, and the installation differs from it.
    pub is_update: bool,
    /// Whether this update was rolled back, and the old version failed too.
    pub is_cleared: bool,
    pub good_ticks: u32,
    /// Whether the latest tick counted against the update.
    pub is_failing: bool,
    /// A digest of how the last tick before the update failed. The error line itself may hold a secret.
    pub earlier_failure: Option<String>,
    /// A digest of how the last tick that counted against an update failed.
    pub update_failure: Option<String>,
    /// The rollback that installed this version.
    pub rollback: Option<RepairAttempt>,
}

impl CliHistory {
    /// Whether the installation is an update that has not yet had [`GOOD_TICKS`] good ticks.
    pub const fn is_on_trial(&self) -> bool {
        self.is_update && self.good_ticks < GOOD_TICKS
    }

    /// Counts a tick that worked: clears the recorded failures, and marks a rollback as having helped.
    pub(super) fn count_good_tick(&mut self) {
        self.good_ticks = self.good_ticks.saturating_add(1);
        self.is_failing = false;
        self.earlier_failure = None;
        self.update_failure = None;
        if let Some(rollback) = &mut self.rollback {
            *rollback = RepairAttempt { failures: 0, helped: true };
        }
    }
}

/// The history of one persona on this wrapper. A restart forgets the fields that are not stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PersonaHistory {
    /// The task that the fields about calls belong to. Empty before the first tick.
    pub(super) task: String,
    /// Whether a call has run.
    pub(super) has_worked: bool,
    pub(super) shell_has_worked: bool,
    /// The CLI's program when calls last ran.
    pub(super) program: Option<String>,
    /// Its installation at that time, if that is known.
    pub(super) release: Option<String>,
    /// The ticks in a row whose calls could not run, up to [`FAILED_TICKS`].
    pub(super) failed_ticks: u32,
    /// Whether the last tick failed, for any reason.
    pub(super) last_tick_failed: bool,
    /// Whether any tick has been good.
    pub(super) has_answered: bool,
    pub(super) without_success: Option<UnsuccessfulTicks>,

    /// Describes the last calls that could not run. It is not stored, so that a restart unblocks a persona that no
    /// longer needs its tools.
    #[serde(skip)]
    pub(super) failure: Option<String>,
    #[serde(skip)]
    pub(super) ticks_without_call: u32,
    /// How many ticks have been run early since the persona last worked.
    #[serde(skip)]
    pub(super) brought_forward: u32,
    /// The CLI's program in the last tick that worked.
    #[serde(skip)]
    pub(super) good_program: Option<String>,
    #[serde(skip)]
    pub(super) has_reported_damage: bool,
    /// Whether no tick has been good yet, and the last one failed for a reason other than a login, such as a missing
    /// CLI.
    #[serde(skip)]
    pub(super) is_being_set_up: bool,
    /// When the first of the unconfirmed failures in a row ended, in Unix milliseconds.
    #[serde(skip)]
    pub(super) unconfirmed_since_ms: Option<u64>,
}

/// A series of good ticks in which calls were made, and none succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct UnsuccessfulTicks {
    pub since_ms: u64,
    /// Counted up to [`FAILED_TICKS`].
    pub ticks: u32,
    pub warning: Option<FailedCallsNote>,
    /// What the warning says or would say.
    #[serde(skip)]
    pub latest: Option<FailedCallsNote>,
}

impl PersonaHistory {
    /// Imports whether any tool and the shell had worked, which release 0.3.0 stored only with the CLI's saved copy.
    /// Does nothing once this history has recorded a tick.
    pub fn import_legacy_tool_state(&mut self, any_tool_has_worked: bool, shell_has_worked: bool) {
        if self.task.is_empty() {
            self.has_worked |= any_tool_has_worked;
            self.shell_has_worked |= shell_has_worked;
        }
    }

    pub const fn shell_has_worked(&self) -> bool {
        self.shell_has_worked
    }

    /// Whether the latest calls could not run, so that further ticks are needed to show if calls keep failing.
    pub const fn awaits_more_calls(&self) -> bool {
        self.failure.is_some() && self.ticks_without_call == 0
    }

    /// Whether `program` differs from the CLI's program in the last tick that worked. False before any such tick.
    pub fn is_new_program(&self, program: Option<&str>) -> bool {
        self.good_program.as_deref().is_some_and(|good| Some(good) != program)
    }

    /// The warning about calls that do not succeed. A persona whose calls cannot run is paged for that instead.
    pub fn failed_calls_warning(&self) -> Option<FailedCallsNote> {
        if self.calls_keep_failing() {
            return None;
        }
        self.without_success.as_ref()?.warning.clone()
    }

    /// For a persona that has made no progress for `stalled_ticks`, describes its failed calls. `None` unless no call
    /// has succeeded in that many ticks, or in [`FAILED_TICKS`] if that is fewer.
    pub fn failed_calls_behind_stall(&self, stalled_ticks: u32) -> Option<FailedCallsNote> {
        let series = self.without_success.as_ref()?;
        if series.ticks < stalled_ticks.min(FAILED_TICKS) {
            return None;
        }
        series.latest.clone()
    }

    /// Whether the calls of [`FAILED_TICKS`] ticks in a row could not run, at least one of them since this process
    /// started.
    pub(super) const fn calls_keep_failing(&self) -> bool {
        self.failure.is_some() && self.failed_ticks >= FAILED_TICKS
    }

    /// Whether calls last ran with this `program` and, if `cli` is an update, with this very installation.
    pub(super) fn calls_have_run_with(&self, program: Option<&str>, cli: Option<&CliHistory>) -> bool {
        let is_same_release = match (&self.release, cli) {
            (Some(release), Some(cli)) if cli.is_update => *release == cli.installed,
            _ => true,
        };
        self.program.as_deref() == program && is_same_release
    }
}
