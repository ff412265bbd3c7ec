//! Warns about a clock that is not synchronised. k3s works without that, but planned restarts and servers' turns do
//! not.

use super::warning;
use crate::probes::sample::Sample;
use crate::settings::rules::RuleTable;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_published::warnings::Warning;
use zeta_bft_settings::platform::current_platform;

pub(crate) const WARNING_KEY: &str = "clock";
/// An operator who ignores this rule gets no warning.
pub const RULE: &str = "clock-unsynchronised-but-well";
/// How long after boot the warning waits. The agents' first query may come before NTP's first answer, so this is long
/// enough for their second query.
const BOOT_GRACE: Duration = Duration::from_mins(7);

/// Warns if the clock is not synchronised. Returns `None` if its state is unknown, or it is too soon after boot to
/// tell.
pub(crate) fn warnings(sample: &Sample, table: &RuleTable) -> Option<Vec<Warning>> {
    if table.row(RULE).is_none() || sample.clock_synchronised? {
        return Some(Vec::new());
    }

    if sample.at < Timestamp::ZERO + BOOT_GRACE {
        return None;
    }

    let text = "the clock is not synchronised, so k3s is not restarted to renew its certificates, and servers cannot \
                take turns to restart";
    let next_step = format!("To synchronise it, {}, or install chrony.", current_platform().sync_clock_advice());
    Some(vec![warning::paging(WARNING_KEY, text, next_step)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_stays_unsynchronised_after_boot_warns() {
        for (case, clock_synchronised, minutes, ignored, expected) in [
            ("synchronised", Some(true), 1, vec![], Some(0)),
            ("unknown", None, 60, vec![], None),
            ("just booted", Some(false), 5, vec![], None),
            ("unsynchronised", Some(false), 7, vec![], Some(1)),
            ("ignored", Some(false), 60, vec![RULE.to_owned()], Some(0)),
        ] {
            let at = Timestamp::ZERO + Duration::from_mins(minutes);
            let sample = Sample { at, clock_synchronised, ..Sample::default() };

            let found = warnings(&sample, &RuleTable::new(Vec::new(), &ignored));
            assert_eq!(found.map(|all| all.len()), expected, "{case}");
        }
    }
}
