//! The reasons for which the warden declines or aborts a repair.

use super::counter::VendorCount;
use super::ledger::BudgetSpent;
use crate::protocol::cpu::SilenceExcuse;
use crate::protocol::evidence::{Reason, closed_set};
use crate::protocol::runbook::PREVENTIVE_PER_DAY;
use crate::protocol::types::Rung;
use crate::protocol::why::StateReason;

/// Why the kernel refuses a proposal. A refused proposal changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalDenial {
    #[error("the journal is unusable")]
    Journal,
    #[error("the node is in the other mode")]
    OtherMode,
    #[error("another repair is running, or the system is shutting down")]
    Busy,
    #[error("the operator has held or stopped the subject")]
    Operator,
    #[error("no such fault is certified or reported")]
    NoFault,
    #[error("{} of the {} required vendors have voted", .0.voted, .0.required)]
    NotEnoughVendors(VendorCount),
    #[error("the round has not been published")]
    Unpublished,
    #[error("a voter has no session")]
    NoSession,
    #[error("rung {} cannot run in this way", .0.0)]
    NoSuchStep(Rung),
    #[error("there is no such runbook")]
    NoSuchRunbook,
    #[error("the operator has not approved the step")]
    NotApproved,
    #[error("the operator has given no order")]
    NoOrder,
    #[error("there is nothing to undo")]
    NothingToUndo,
    #[error(transparent)]
    Budget(#[from] BudgetSpent),
    #[error("it has already run {PREVENTIVE_PER_DAY} times today")]
    PreventiveLimit,
    #[error("the datastore has been copied already")]
    AlreadyCopied,
    #[error("the cool-down after the last repair has not ended")]
    CoolDown,
}

closed_set!(
    /// Why a repair did not run. Each is a label of `zeta_bft_repairs_refused_total`.
    Refusal {
        Budget = "budget",
        BudgetDay = "budget_day",
        BudgetNode = "budget_node",
        BudgetVendor = "budget_vendor",
        Ladder = "ladder",
        ChallengeAnswered = "challenge_answered",
        Starved = "starved",
        ConnectionRefused = "connection_refused",
        Blocked = "blocked",
        Traced = "traced",
        CpuTimeUnknown = "cpu_time_unknown",
        NotActing = "not_acting",
        UnitUnseen = "unit_unseen",
        Journal = "journal",
        SystemStopping = "system_stopping",
        Hold = "hold",
        OtherIncarnation = "other_incarnation",
        JobPending = "job_pending",
        StateChanged = "state_changed",
        TooLate = "too_late",
        Untouched = "untouched",
        NotAsked = "not_asked",
        Stopped = "stopped",
        Disabled = "disabled",
        Masked = "masked",
        NotFound = "not_found",
        Dependency = "dependency",
        FrozenUnit = "frozen_unit",
        Other = "other",
    }
);

impl Refusal {
    /// The refusal for a unit that the final check found under the operator's control, for this reason.
    pub(super) const fn from_operator_reason(reason: Reason) -> Self {
        match reason {
            Reason::Stopped => Self::Stopped,
            Reason::Disabled => Self::Disabled,
            Reason::Masked => Self::Masked,
            Reason::NotFound => Self::NotFound,
            Reason::Dependency => Self::Dependency,
            Reason::FrozenUnit => Self::FrozenUnit,
            _ => Self::Other,
        }
    }
}

impl From<BudgetSpent> for Refusal {
    fn from(spent: BudgetSpent) -> Self {
        match spent {
            BudgetSpent::Subject { .. } => Self::Budget,
            BudgetSpent::Day { .. } => Self::BudgetDay,
            BudgetSpent::Node { .. } => Self::BudgetNode,
            BudgetSpent::Vendor { .. } => Self::BudgetVendor,
        }
    }
}

impl From<BudgetSpent> for StateReason {
    fn from(spent: BudgetSpent) -> Self {
        match spent {
            BudgetSpent::Subject { .. } => Self::Budget,
            BudgetSpent::Day { .. } => Self::BudgetDay,
            BudgetSpent::Node { .. } => Self::BudgetNode,
            BudgetSpent::Vendor { .. } => Self::BudgetVendor,
        }
    }
}

impl From<SilenceExcuse> for Refusal {
    fn from(excuse: SilenceExcuse) -> Self {
        match excuse {
            SilenceExcuse::Starved => Self::Starved,
            SilenceExcuse::Blocked => Self::Blocked,
            SilenceExcuse::Traced => Self::Traced,
        }
    }
}
