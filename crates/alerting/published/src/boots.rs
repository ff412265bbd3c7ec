//! The node's reboots, which the warden keeps in the [record of outages](crate::outages). All times are Unix
//! milliseconds.

use serde::{Deserialize, Serialize};
use std::time::Duration;
use zeta_bft_settings::duration::human_duration;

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

    /// Such as `the node booted without a clean shutdown, after a gap of at most 47 min`.
    pub fn text(&self) -> String {
        let how = if self.is_unclean { " without a clean shutdown," } else { "" };
        let gap = match self.gap_ms() {
            None => "unknown length".to_owned(),
            Some(gap_ms) if self.is_gap_exact => human_duration(Duration::from_millis(gap_ms)),
            // `human_duration` rounds down, to seconds or minutes.
            Some(gap_ms @ ..120_000) => {
                format!("at most {}", human_duration(Duration::from_secs(gap_ms.div_ceil(1000))))
            }
            Some(gap_ms) => format!("at most {}", human_duration(Duration::from_mins(gap_ms.div_ceil(60_000)))),
        };
        format!("the node booted{how} after a gap of {gap}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_exact_an_upper_bound_or_unknown() {
        let boot = |last_seen_ms, is_unclean, is_gap_exact| {
            Boot { at_ms: 1_000_000, last_seen_ms, is_unclean, is_gap_exact, ..Boot::default() }.text()
        };

        assert_eq!(boot(Some(970_000), false, true), "the node booted after a gap of 30 s");
        assert_eq!(boot(Some(970_500), false, false), "the node booted after a gap of at most 30 s");
        assert_eq!(
            boot(Some(810_000), true, false),
            "the node booted without a clean shutdown, after a gap of at most 4 min"
        );
        for last_seen_ms in [None, Some(1_000_001)] {
            assert_eq!(boot(last_seen_ms, false, true), "the node booted after a gap of unknown length");
        }
    }
}
