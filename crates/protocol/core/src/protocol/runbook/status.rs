//! The state of the runbooks as the warden publishes it.

use super::Runbook;
use super::ballot::BallotRequest;
use super::entry::{RunbookMark, RunbookTransaction};
use serde::{Deserialize, Serialize};

/// The published state of all runbooks. It never includes a model's answer, because every local user can read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunbookOverview {
    /// The digest of the warden's policy.
    pub policy: String,
    /// The status of each runbook, in the order of the node's runbook list.
    pub runbooks: Vec<RunbookStatus>,
    /// The warden's requests for the agents to vote on runbooks, one for each subject that has runbooks.
    pub calls: Vec<BallotRequest>,
    /// The runbooks that have started and not ended, oldest first.
    #[serde(default)]
    pub transactions: Vec<RunbookTransaction>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunbookStatus {
    pub runbook: Runbook,
    /// The result of the runbook's precondition check. `None` unless a quorum agrees on it.
    pub precondition: Option<bool>,
    /// The precondition holds, and the subject has a problem that no ladder step will fix.
    pub applies: bool,
    /// The runbook applies, and starts only on the operator's order.
    pub needs_operator: bool,
    /// Why the runbook could not start now if it were chosen.
    pub blocker: Option<String>,
    /// When the runbook will start automatically, if only time has to pass. In nanoseconds of `CLOCK_BOOTTIME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_at_ns: Option<u64>,
    pub mark: Option<RunbookMark>,
    /// Whether the runbook's change is still in effect and the operator can undo it.
    pub can_undo: bool,
}
