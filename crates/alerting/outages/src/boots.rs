//! The node's reboots, as the record of outages keeps them. All times are Unix
//! milliseconds.

use serde::{Deserialize, Serialize};

/// A boot of the node, other than the one in which the record began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Boot {
    /// The kernel's boot ID.
    pub id: String,
    /// When the kernel started.
    pub at_ms: u64,
    /// The last time that the warden stored before this boot. `None` if the record was lost.
    pub last_seen_ms: Option<u64>,
    /// Whether the node went down while the warden ran, as after a power cut or a kernel panic.
    pub is_unclean: bool,
    /// Whether the warden stopped at `last_seen_ms`. Otherwise it may have run on, and the gap is an upper bound.
    pub is_gap_exact: bool,
    /// How long after `at_ms` the warden first started. A disk check or a prompt for a passphrase can take hours.
    #[serde(default)]
    pub noticed_after_ms: u64,
}

impl Boot {
    /// The time from the end of the record to this boot. `None` if the record was lost, or the clock went back.
    pub fn gap_ms(&self) -> Option<u64> {
        self.at_ms.checked_sub(self.last_seen_ms?)
    }
}
