//! What the wrapper observed of one tick.

use std::time::Duration;
use zeta_bft_core::protocol::evidence::{FaultClass, Reason};
use zeta_bft_harness::{ProcessEnd, TickClassification, ToolUse};
use zeta_bft_published::wrapper_notes::{LoginFault, TickObstacle};

#[derive(Clone, Debug, Default)]
pub struct TickObservation<'a> {
    /// `None` if the settings kept the model from being started.
    pub run: Option<CliRun<'a>>,
    pub task: PersonaTask,
    pub settings: CliSettingsState,
    /// Whether an installation of the CLI may still be in progress, or its files changed during a tick that failed.
    pub is_installing: bool,
    /// Whether npm is known to be installing the CLI.
    pub has_installer: bool,
    /// Whether the scan of the CLI's files did not finish in time, so that it is unknown if the CLI has changed.
    pub is_scan_late: bool,
    /// Whether the persona has a runbook or a step that can fix more than a restart or a rollback does.
    pub has_custom_repair: bool,
    /// Unix milliseconds.
    pub now_ms: u64,
}

/// What the persona is asked to do.
#[derive(Clone, Debug, Default)]
pub struct PersonaTask {
    /// A digest of the prompt and the permissions.
    pub digest: String,
    /// Whether it only reports on the brief, and so needs no tools.
    pub is_report: bool,
    /// Whether the wrapper turns the CLI's tools off, so that a call which cannot run shows no fault.
    pub has_tools_off: bool,
}

/// One run of the CLI. Its texts are masked.
#[derive(Clone, Copy, Debug)]
pub struct CliRun<'a> {
    /// The result by the CLI's output alone.
    pub classification: TickClassification,
    pub process_end: ProcessEnd,
    pub duration: Duration,
    pub error_line: Option<&'a str>,
    pub obstacle: Option<TickObstacle>,
    pub login_fault: Option<LoginFault>,
    /// Whether the operator's pattern names the cause.
    pub has_known_cause: bool,
    /// Whether the program is a vendor's CLI, which has no login while the operator logs in again.
    pub is_vendor_cli: bool,
    /// Whether this stands for several runs, each of which ended its wrapper.
    pub keeps_ending_wrapper: bool,
    /// Whether it exited with an uncaught exception before its first event, and named no outside cause.
    pub has_crashed_at_start: bool,
    /// Whether it was stopped because it gave no first event.
    pub is_silent: bool,
    /// Whether it stayed silent after the disk was full, and the disk has free space again.
    pub has_disk_space_again: bool,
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
pub struct CliSettingsState {
    /// Damage that is certain, and that counts against the tick.
    pub damage: Option<SettingsRemedy>,
    /// Describes the damage.
    pub damage_description: Option<String>,
    pub has_broken_hook: bool,
    /// Whether no release could work with the damage. A bad release may also reject settings that are sound.
    pub excuses_update: bool,
    /// Whether the damage keeps a restriction of the good copy out of force.
    pub weakens_restrictions: bool,
    /// Whether `weakens_restrictions` holds in act mode. The model is then not started.
    pub blocks_model_start: bool,
    /// What it would take to try the good copy in place of the persona's own changes. `None` if that cannot help.
    pub own_change_remedy: Option<SettingsRemedy>,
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
pub enum SettingsRemedy {
    /// The tick is BROKEN, and asks for a rollback.
    Restorable,
    /// The tick is blocked until the operator acts.
    NeedsOperator,
}

/// What a run says about whether the CLI and its settings work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RunEvidence {
    Good,
    /// A failure that the CLI or its settings could have caused. Holds the reason to use if it is reported as BROKEN.
    Suspect(Reason),
    /// A failure that neither explains: quota, login, an outage or a problem of the node.
    Unrelated,
}

/// What the search for damaged settings needs to know of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingsEvidence {
    Good,
    /// The CLI ran to its end, but did no work. A hook or a deny rule can cause that.
    NoWork,
    /// The CLI failed in a way that settings can cause. Holds its error output.
    Failed(String),
    /// The tick was interrupted, or failed for a reason such as a quota.
    Unrelated,
}

impl CliRun<'_> {
    /// Whether the run worked, failed in a way that the CLI or its settings could have caused, or failed for an outside
    /// reason such as a quota, an obstacle on the node or a lack of memory.
    pub(super) const fn evidence(&self) -> RunEvidence {
        if self.obstacle.is_some() {
            return RunEvidence::Unrelated;
        }
        if self.classification.fault.is_none() {
            return RunEvidence::Good;
        }
        if self.has_known_cause {
            return RunEvidence::Unrelated;
        }

        match (self.classification.fault, self.classification.reason, self.process_end) {
            (_, _, ProcessEnd::OutOfMemory { .. }) => RunEvidence::Unrelated,
            (Some(FaultClass::Broken), reason, _) => RunEvidence::Suspect(reason),
            (_, Reason::Setup, _) => RunEvidence::Suspect(Reason::TickFailed),
            (_, Reason::VendorSilent | Reason::TickTimeout, ProcessEnd::TimedOut) => {
                RunEvidence::Suspect(Reason::TickTimeout)
            }
            (_, Reason::VendorSilent, ProcessEnd::Exited(0)) => RunEvidence::Suspect(Reason::TickHollow),
            _ => RunEvidence::Unrelated,
        }
    }

    /// Summarises the run for the search for damaged settings: whether it worked, did no work, or failed with an error
    /// output that may name a setting. `stderr` has the CLI's last lines.
    pub fn settings_evidence(&self, reached_model: bool, stderr: &str) -> SettingsEvidence {
        let line = self.error_line.unwrap_or_default();

        match (self.evidence(), self.process_end) {
            (RunEvidence::Good, _) if self.tools.all.none_ran() || self.tools.shell.none_ran() => {
                SettingsEvidence::NoWork
            }
            (RunEvidence::Good, _) => SettingsEvidence::Good,
            (RunEvidence::Suspect(_), ProcessEnd::Exited(0)) if reached_model => SettingsEvidence::NoWork,
            // The stderr of a CLI that got further may have harmless warnings about its settings.
            (RunEvidence::Suspect(_), ProcessEnd::Exited(_)) if !reached_model => {
                SettingsEvidence::Failed(format!("{line}\n{stderr}"))
            }
            (RunEvidence::Suspect(_), _) => SettingsEvidence::Failed(line.to_owned()),
            // A login error can come from the settings too: a CLI that ignores a damaged file misses the API key in it.
            (RunEvidence::Unrelated, _) if self.classification.reason == Reason::Auth => {
                SettingsEvidence::Failed(String::new())
            }
            (RunEvidence::Unrelated, _) => SettingsEvidence::Unrelated,
        }
    }
}
