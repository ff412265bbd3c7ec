//! The released methods of `zeta_bft::protocol::policy::Action`, which is [`EncodedAction`]. Production never uses
//! them. They are `const`, so they cannot convert to the current type.

use crate::action::ActionKind;
use crate::encoding::EncodedAction;
use crate::evidence::{FaultClass, Remedy};
use std::time::Duration;

impl EncodedAction {
    pub const fn kind(&self) -> ActionKind {
        match self {
            Self::Restart => ActionKind::Restart,
            Self::ResetFailed => ActionKind::ResetFailed,
            Self::Run { .. } => ActionKind::Run,
            Self::Stop => ActionKind::Stop,
            Self::MoveAside { .. } => ActionKind::MoveAside,
            Self::CopyAside { .. } => ActionKind::CopyAside,
            Self::Page => ActionKind::Page,
        }
    }

    pub const fn longest(&self) -> Duration {
        match self {
            Self::Run { limit, .. } => *limit,
            Self::MoveAside { .. } => Duration::from_secs(120),
            Self::CopyAside { .. } => Duration::from_secs(600),
            Self::Restart | Self::ResetFailed | Self::Stop | Self::Page => Duration::ZERO,
        }
    }

    pub const fn serves(&self, remedy: Remedy) -> bool {
        match self {
            Self::Restart | Self::ResetFailed | Self::Run { .. } | Self::Stop => matches!(remedy, Remedy::Restart),
            Self::MoveAside { .. } => matches!(remedy, Remedy::MoveAside),
            Self::CopyAside { .. } => matches!(remedy, Remedy::CopyAside),
            Self::Page => true,
        }
    }

    pub const fn starts_anew(&self, class: FaultClass) -> bool {
        self.kind().starts_anew(class)
    }
}
