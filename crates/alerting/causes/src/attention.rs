//! Whether a person must act on a problem. Pages, `status` and `explain` show this as "Action".

use zeta_bft_core::protocol::evidence::closed_set;

closed_set!(
    #[derive(serde::Serialize, serde::Deserialize)]
    Attention {
        NotNeeded = "none",
        /// A repair is under way.
        NotYet = "not_yet",
        /// The operator caused the problem.
        IfUnintended = "if_unintended",
        /// The problem may pass by itself, or with a retry.
        IfItLasts = "if_it_lasts",
        Needed = "needed",
    }
);

impl Attention {
    pub const fn text(self) -> &'static str {
        match self {
            Self::NotNeeded => "none needed",
            Self::NotYet => "none yet; zeta-bft is repairing it",
            Self::IfUnintended => "none, if this is intended",
            Self::IfItLasts => "a person must act if this lasts",
            Self::Needed => "a person must act",
        }
    }
}
