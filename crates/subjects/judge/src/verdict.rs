//! The result of judging a tick.

use super::observed::Blame;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_harness::{Reading, reading};
use zeta_bft_published::wrapper_notes::{LoginFault, Obstacle};

/// How much a failure counts with the agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// They are not told, unless a later tick fails too.
    Unconfirmed,
    Usual,
    /// They need no further failed ticks to vote.
    Conclusive,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Verdict {
    pub reading: Reading,
    pub error_line: Option<String>,
    pub standing: Standing,
    /// Whether `rollback` should run before any other step.
    pub asks_for_rollback: bool,
    pub obstacle: Option<Obstacle>,
    pub login_fault: Option<LoginFault>,
    /// How soon the next tick should run. `None` if the usual wait applies.
    pub next_tick_in: Option<Duration>,
    pub is_about_damage: bool,
    /// Whether `error_line` names changed files.
    pub names_changes: bool,
    /// Whether the installation with which the tick began becomes the good copy.
    pub saves_cli: bool,
    /// The same for its settings.
    pub saves_settings: bool,
    /// Whether the good copy is to be tried in place of the persona's own changes.
    pub suspects_settings: bool,
}

impl Verdict {
    pub const fn of(reading: Reading) -> Self {
        Self {
            reading,
            error_line: None,
            standing: Standing::Usual,
            asks_for_rollback: false,
            obstacle: None,
            login_fault: None,
            next_tick_in: None,
            is_about_damage: false,
            names_changes: false,
            saves_cli: false,
            saves_settings: false,
            suspects_settings: false,
        }
    }

    pub(super) fn asking_for_rollback(reason: Reason) -> Self {
        Self { asks_for_rollback: true, ..Self::of(reading::broken(reason)) }
    }

    pub(super) fn of_settings(blame: Blame) -> Self {
        match blame {
            Blame::Restorable => Self::asking_for_rollback(Reason::TickFailed),
            Blame::NeedsOperator => Self::of(reading::environment(Reason::Setup)),
        }
    }

    pub(super) fn of_damage(blame: Blame, error_line: Option<String>) -> Self {
        Self { error_line, standing: Standing::Conclusive, is_about_damage: true, ..Self::of_settings(blame) }
    }
}
