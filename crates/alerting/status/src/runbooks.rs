//! Describes the runbooks' state and receipts for the operator.

pub mod progress;
pub mod record;

use zeta_bft_policy::steps::StepId;

/// Whether a receipt's step number belongs to a runbook instead of a ladder.
pub fn is_runbook_step(rung: u32) -> bool {
    StepId::decode(rung as usize).runbook_step().is_some()
}
