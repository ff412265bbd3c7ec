//! The result of judging a tick.

use super::observed::SettingsRemedy;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_harness::{TickClassification, reading};
use zeta_bft_published::wrapper_notes::{LoginFault, TickObstacle};

/// How much a failure counts with the agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureWeight {
    /// The agents are not told, unless a later tick fails too.
    Unconfirmed,
    /// It counts as one failed tick.
    Usual,
    /// The agents need no further failed ticks to vote.
    Conclusive,
}

#[derive(Clone, Debug, PartialEq)]
pub struct TickVerdict {
    pub classification: TickClassification,
    pub error_line: Option<String>,
    pub weight: FailureWeight,
    /// Whether `rollback` should run before any other step.
    pub asks_for_rollback: bool,
    pub obstacle: Option<TickObstacle>,
    pub login_fault: Option<LoginFault>,
    /// How soon the next tick should run. `None` if the usual wait applies.
    pub next_tick_in: Option<Duration>,
    pub reports_damaged_settings: bool,
    /// Whether `error_line` names changed files.
    pub error_names_changed_files: bool,
    /// Whether the installation with which the tick began becomes the good copy.
    pub should_save_cli_copy: bool,
    /// Whether the settings with which the tick began become the good copy.
    pub should_save_settings_copy: bool,
    /// Whether the good copy is to be tried in place of the persona's own changes.
    pub suspects_settings: bool,
}

impl TickVerdict {
    pub const fn new(classification: TickClassification) -> Self {
        Self {
            classification,
            error_line: None,
            weight: FailureWeight::Usual,
            asks_for_rollback: false,
            obstacle: None,
            login_fault: None,
            next_tick_in: None,
            reports_damaged_settings: false,
            error_names_changed_files: false,
            should_save_cli_copy: false,
            should_save_settings_copy: false,
            suspects_settings: false,
        }
    }

    pub(super) fn asking_for_rollback(reason: Reason) -> Self {
        Self { asks_for_rollback: true, ..Self::new(reading::broken(reason)) }
    }

    /// The verdict on a tick that its settings made fail. It asks for a rollback if they can be restored, and otherwise
    /// blocks the persona until the operator acts.
    pub(super) fn for_settings_fault(remedy: SettingsRemedy) -> Self {
        match remedy {
            SettingsRemedy::Restorable => Self::asking_for_rollback(Reason::TickFailed),
            SettingsRemedy::NeedsOperator => Self::new(reading::environment(Reason::Setup)),
        }
    }

    /// The verdict on a tick whose settings are certainly damaged, so that the agents may vote at once.
    pub(super) fn for_damaged_settings(remedy: SettingsRemedy, error_line: Option<String>) -> Self {
        Self {
            error_line,
            weight: FailureWeight::Conclusive,
            reports_damaged_settings: true,
            ..Self::for_settings_fault(remedy)
        }
    }
}
