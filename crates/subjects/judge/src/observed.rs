//! What the wrapper observed of one tick.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::{Ended, Reading, ToolUse};
use zeta_bft_published::wrapper_notes::{LoginFault, Obstacle};

#[derive(Clone, Debug, Default)]
pub struct Observed<'a> {
    /// `None` if the settings kept the model from being started.
    pub run: Option<Run<'a>>,
    pub task: Task,
    pub settings: SettingsFacts,
    /// Whether an installation of the CLI may still be in progress, or its files changed during a tick that failed.
    pub is_installing: bool,
    /// Whether npm is known to be at work on it.
    pub has_installer: bool,
    /// Whether it is not known if the CLI has changed.
    pub is_scan_late: bool,
    /// Whether the persona has a runbook or a step that can fix more than a restart or a rollback does.
    pub has_custom_repair: bool,
    /// Unix milliseconds.
    pub now_ms: u64,
}

/// What the persona is asked to do.
#[derive(Clone, Debug, Default)]
pub struct Task {
    /// A digest of the prompt and the permissions.
    pub digest: String,
    /// Whether it only reports on the brief, and so needs no tools.
    pub is_report: bool,
}

/// One run of the CLI. Its texts are masked.
#[derive(Clone, Copy, Debug)]
pub struct Run<'a> {
    /// The result by the CLI's output alone.
    pub reading: Reading,
    pub ended: Ended,
    pub duration: Duration,
    pub error_line: Option<&'a str>,
    pub obstacle: Option<Obstacle>,
    pub login_fault: Option<LoginFault>,
    /// Whether the operator's pattern names the cause.
    pub has_known_cause: bool,
    /// Whether the program is a vendor's CLI, which has no login while the operator logs in again.
    pub is_vendor_cli: bool,
    /// Whether this stands for several runs, each of which ended its wrapper.
    pub ends_wrapper: bool,
    /// Whether it exited with an uncaught exception before its first event, and named no outside cause.
    pub has_crashed_at_start: bool,
    /// Whether it was stopped because it gave no first event.
    pub is_silent: bool,
    /// Whether it stayed silent after a full disk, which has room again.
    pub has_room_again: bool,
    /// Whether the CLI cut the run short at the budget that the wrapper gave it.
    pub ends_at_cost_limit: bool,
    pub tools: ToolUse,
    /// A failed call and its error.
    pub failed_call: Option<&'a str>,
    /// How the wrapper's own test of the shell failed.
    pub shell_error: Option<&'a str>,
    /// Identifies the CLI's program.
    pub program: Option<&'a str>,
}

/// The state of the CLI's settings. All of it is empty if no copies are kept.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SettingsFacts {
    /// Damage that is certain, and that counts against the tick.
    pub damage: Option<Blame>,
    /// Describes the damage.
    pub note: Option<String>,
    pub has_broken_hook: bool,
    /// Whether no release could work with the damage. A bad release may also reject settings that are sound.
    pub excuses_update: bool,
    /// Whether the damage keeps a restriction of the good copy out of force.
    pub is_exposed: bool,
    /// Whether it does so in act mode.
    pub is_halted: bool,
    /// What it would take to try the good copy in place of the persona's own changes. `None` if that cannot help.
    pub suspect: Option<Blame>,
    /// Whether settings or hook scripts differ from the good copy.
    pub has_changed: bool,
    /// Whether the persona's own tick made such a change.
    pub has_own_change: bool,
    pub turns_shell_off: bool,
    /// Whether the CLI was asked if it loads the changed settings, and gave no answer.
    pub lacks_validation: bool,
    /// Names the files and keys that have changed since the last working tick.
    pub changes: Option<String>,
}

/// Who can repair the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// The tick is BROKEN, and asks for a rollback.
    Restorable,
    /// The tick is blocked until the operator acts.
    NeedsOperator,
}

/// What a run says about whether the CLI and its settings work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    Good,
    /// A failure that either could have caused. Holds the reason to use if the tick is reported as BROKEN.
    Suspect(Reason),
    /// A failure that neither explains: quota, login, an outage or a problem of the node.
    Unrelated,
}

/// What the search for damaged settings needs to know of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TickResult {
    Good,
    /// The CLI ran to its end, but did no work. A hook or a deny rule can cause that.
    NoWork,
    /// The CLI failed in a way that settings can cause. Holds its error output.
    Failed(String),
    /// The tick was interrupted, or failed for a reason such as a quota.
    Unrelated,
}

impl Run<'_> {
    pub(super) const fn evidence(&self) -> Evidence {
        match (self.reading.fault, self.reading.reason, self.ended) {
            _ if self.obstacle.is_some() => Evidence::Unrelated,
            (None, ..) => Evidence::Good,
            _ if self.has_known_cause => Evidence::Unrelated,
            (_, _, Ended::OutOfMemory { .. }) => Evidence::Unrelated,
            (Some(FaultClass::Broken), reason, _) => Evidence::Suspect(reason),
            (_, Reason::Setup, _) => Evidence::Suspect(Reason::TickFailed),
            (_, Reason::VendorSilent | Reason::TickTimeout, Ended::TimedOut) => Evidence::Suspect(Reason::TickTimeout),
            (_, Reason::VendorSilent, Ended::Exited(0)) => Evidence::Suspect(Reason::TickHollow),
            _ => Evidence::Unrelated,
        }
    }

    /// `has_started` says whether the CLI got as far as the model, and `stderr` has its last lines.
    pub fn result_for_settings(&self, has_started: bool, stderr: &str) -> TickResult {
        let line = self.error_line.unwrap_or_default();

        match (self.evidence(), self.ended) {
            (Evidence::Good, _) if self.tools.all.none_ran() || self.tools.shell.none_ran() => TickResult::NoWork,
            (Evidence::Good, _) => TickResult::Good,
            (Evidence::Suspect(_), Ended::Exited(0)) if has_started => TickResult::NoWork,
            // The stderr of a CLI that got further may have harmless warnings about its settings.
            (Evidence::Suspect(_), Ended::Exited(_)) if !has_started => TickResult::Failed(format!("{line}\n{stderr}")),
            (Evidence::Suspect(_), _) => TickResult::Failed(line.to_owned()),
            // A CLI that ignores a damaged file also misses the key in it.
            _ if self.reading.reason == Reason::Auth => TickResult::Failed(String::new()),
            _ => TickResult::Unrelated,
        }
    }
}
