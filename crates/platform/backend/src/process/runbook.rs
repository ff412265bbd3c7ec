//! The warden's request to `zeta-bft up` to run a runbook's step or undo.
//!
//! Like the request for a ladder step, it contains the commands to run. `up` can trust them, because `up` and its
//! warden run as one user with one configuration.

use super::protocol::SerialisedPermit;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The settings that `up` needs to carry out one runbook.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunbookCommands {
    pub check: Vec<String>,
    pub run: Vec<String>,
    pub undo: Vec<String>,
    pub limit: Duration,
    pub restart: bool,
    /// Whether the subject's exit with status 0 is a crash instead of an intended stop.
    pub exit_zero_is_fault: bool,
}

/// Asks `up` to run or undo a runbook. Only the warden may send it. The reply is a `Result<String, RunbookFailure>`
/// with the command's output.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunbookRequest {
    pub runbook: RunbookCommands,
    pub undo: bool,
    pub order: SerialisedPermit,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunbookFailure {
    /// The command did not start.
    Untouched(String),
    /// The runbook failed, and its command may already have changed something.
    Failed(String),
    /// `up` is stopping and has killed the command, which may have done its work by then.
    Interrupted,
}
