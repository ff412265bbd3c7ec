//! What a wrapper records of a tick that it ended because the tick was filling a file system.

use crate::sentence::Figure;
use serde::{Deserialize, Serialize};
use std::fmt;
use zeta_bft_untrusted as untrusted;

/// A tick that was ended for filling a file system. The paths are as the persona sees them, and are untrusted text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunawayTick {
    /// The open file that grew most.
    pub file: String,
    /// What that file took on disk when the tick was ended.
    pub bytes: u64,
    pub mount_point: String,
    /// The persona ticks again once this share of the file system is free.
    pub resumes_at_percent: u8,
}

impl fmt::Display for RunawayTick {
    /// The size comes first, because a long line is cut.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = Figure::Bytes(self.bytes);
        write!(f, "tick was ended because it was filling the disk: {size} in {}", untrusted::safe_quote(&self.file))
    }
}
