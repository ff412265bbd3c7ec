//! What the judge remembers from tick to tick.
//!
//! The parts are stored apart, because a `rollback` step writes those about the CLI and its settings too.

use serde::{Deserialize, Serialize};
use zeta_bft_published::wrapper_notes::CallsNote;

/// An update is on trial until it has had this many good ticks, with no suspect failure between them.
pub const GOOD_TICKS: u32 = 3;
/// A persona is not working after this many ticks in a row whose calls could not run.
pub(super) const FAILED_TICKS: u32 = 3;
/// A repair has not helped if this many ticks fail before one works.
const FAILS_TOO: u32 = 2;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    pub persona: PersonaHistory,
    /// `None` if the CLI is not copied, if its scan is late, or for a guest's tick. In a new history, also if the tick
    /// says nothing about the CLI.
    pub cli: Option<CliHistory>,
    /// The latest restore of the settings, if the tick began after it.
    pub restore: Option<Attempt>,
}

impl History {
    pub(super) fn has_unproven_repair(&self) -> bool {
        let rollback = self.cli.as_ref().and_then(|cli| cli.rollback);
        rollback.into_iter().chain(self.restore).any(Attempt::is_unproven)
    }
}

/// How ticks have fared since a rollback or a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The failed ticks in a row that it should have prevented.
    pub failures: u32,
    /// Whether a tick has worked.
    pub helped: bool,
}

impl Attempt {
    pub const fn keeps_failing(self) -> bool {
        self.failures >= FAILS_TOO
    }

    pub const fn has_failed(self) -> bool {
        self.keeps_failing() && !self.helped
    }

    /// A conclusive failure needs no second one.
    pub(super) fn count_failure(&mut self, is_conclusive: bool) {
        self.failures = self.failures.saturating_add(1).max(if is_conclusive { FAILS_TOO } else { 0 });
    }

    pub(super) const fn is_unproven(self) -> bool {
        !self.keeps_failing() && !self.helped
    }
}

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
    /// The same for the last tick that counted against an update.
    pub update_failure: Option<String>,
    /// The rollback that installed this version.
    pub rollback: Option<Attempt>,
}

impl CliHistory {
    pub const fn is_on_trial(&self) -> bool {
        self.is_update && self.good_ticks < GOOD_TICKS
    }

    pub(super) fn count_good_tick(&mut self) {
        self.good_ticks = self.good_ticks.saturating_add(1);
        self.is_failing = false;
        self.earlier_failure = None;
        self.update_failure = None;
        self.rollback = self.rollback.map(|_| Attempt { failures: 0, helped: true });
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
    pub(super) without_success: Option<WithoutSuccess>,

    /// Describes the last calls that could not run. A restart thus frees a persona that no longer needs its tools.
    #[serde(skip)]
    pub(super) failure: Option<String>,
    #[serde(skip)]
    pub(super) ticks_without_call: u32,
    #[serde(skip)]
    pub(super) brought_forward: u32,
    /// The CLI's program in the last tick that worked.
    #[serde(skip)]
    pub(super) good_program: Option<String>,
    #[serde(skip)]
    pub(super) has_reported_damage: bool,
    /// Whether no tick has been good, and the last one failed before it could miss a login, as without a CLI.
    #[serde(skip)]
    pub(super) is_being_set_up: bool,
    /// When the first of the unconfirmed failures in a row ended, in Unix milliseconds.
    #[serde(skip)]
    pub(super) unconfirmed_since_ms: Option<u64>,
}

/// A series of good ticks in which calls were made, and none succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct WithoutSuccess {
    pub since_ms: u64,
    /// Counted up to [`FAILED_TICKS`].
    pub ticks: u32,
    pub warning: Option<CallsNote>,
    /// What the warning says or would say.
    #[serde(skip)]
    pub latest: Option<CallsNote>,
}

impl PersonaHistory {
    /// Takes over which tools had worked according to release 0.3.0, which stored that only beside the CLI's copy.
    pub fn inherit(&mut self, any: bool, shell: bool) {
        if self.task.is_empty() {
            self.has_worked |= any;
            self.shell_has_worked |= shell;
        }
    }

    pub const fn shell_has_worked(&self) -> bool {
        self.shell_has_worked
    }

    /// Whether only further ticks can show if calls keep failing.
    pub const fn awaits_calls(&self) -> bool {
        self.failure.is_some() && self.ticks_without_call == 0
    }

    pub fn is_new_program(&self, program: Option<&str>) -> bool {
        self.good_program.as_deref().is_some_and(|good| Some(good) != program)
    }

    /// The warning about calls that do not succeed. A persona whose calls cannot run is paged for that instead.
    pub fn warning(&self) -> Option<CallsNote> {
        self.without_success.as_ref()?.warning.clone().filter(|_| !self.calls_keep_failing())
    }

    /// Describes the calls of a persona that has made no progress for `ticks`, if none has succeeded lately.
    pub fn cause_of_stall(&self, ticks: u32) -> Option<CallsNote> {
        self.without_success.as_ref().filter(|series| series.ticks >= ticks.min(FAILED_TICKS))?.latest.clone()
    }

    pub(super) const fn calls_keep_failing(&self) -> bool {
        self.failure.is_some() && self.failed_ticks >= FAILED_TICKS
    }

    pub(super) fn calls_have_run_with(&self, program: Option<&str>, cli: Option<&CliHistory>) -> bool {
        let update = cli.filter(|cli| cli.is_update);
        let is_same_release = self.release.as_ref().zip(update).is_none_or(|(release, cli)| *release == cli.installed);
        self.program.as_deref() == program && is_same_release
    }
}
