//! The classification of one tick.

use zeta_bft_core::protocol::evidence::{FaultClass, Reason};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TickClassification {
    /// `None` for a good tick. Otherwise BROKEN (a repair may help) or ENVIRONMENT (the cause is external).
    pub fault: Option<FaultClass>,
    pub reason: Reason,
    /// For an ENVIRONMENT fault such as a spent quota: when work can resume, in Unix seconds, if the CLI's output says
    /// so.
    pub resume_at: Option<u64>,
}

pub const GOOD: TickClassification = TickClassification { fault: None, reason: Reason::TickOk, resume_at: None };

/// The CLI stopped the model's turn, as gemini's loop detector does. That can also happen to a healthy persona.
pub const STOPPED_TURN: TickClassification = environment(Reason::TickHollow);

/// The CLI is being installed, which is no failure of its persona.
pub const AWAITS_INSTALLER: TickClassification = environment(Reason::TickNotStarted);

/// A failed tick that a repair may fix.
pub const fn broken(reason: Reason) -> TickClassification {
    TickClassification { fault: Some(FaultClass::Broken), reason, resume_at: None }
}

/// A failed tick with an external cause, such as a quota, that a restart cannot fix.
pub const fn environment(reason: Reason) -> TickClassification {
    TickClassification { fault: Some(FaultClass::Environment), reason, resume_at: None }
}
