//! The two clocks. Waits use the one that never jumps, and Unix time is for display and for the next warden.

use std::time::Duration;
use zeta_bft_core::protocol::types::{Timestamp, millis};
use zeta_bft_outages::ClockReading;

/// A point in time on both clocks, which may be before this boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Moment {
    /// Negative for a time before this boot.
    boot_ns: i128,
    pub(super) unix_ms: u64,
}

impl From<ClockReading> for Moment {
    fn from(now: ClockReading) -> Self {
        Self { boot_ns: now.boot.as_nanos().into(), unix_ms: now.unix_ms }
    }
}

impl Moment {
    /// The time from `earlier` until this moment. Zero if `earlier` is later.
    pub(super) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from((self.boot_ns - earlier.boot_ns).max(0)).unwrap_or(u64::MAX))
    }

    /// The time from `earlier`, a reading of the boot clock, until this moment. Zero if `earlier` is later.
    pub(super) fn since_boot_time(self, earlier: Timestamp) -> Duration {
        self.since(ClockReading { boot: earlier, unix_ms: 0 }.into())
    }

    /// The earlier moment that had this Unix time. A time in the future counts as this moment.
    pub(super) fn at_unix_ms(self, unix_ms: u64) -> Self {
        let age_ms = self.unix_ms.saturating_sub(unix_ms);
        Self { boot_ns: self.boot_ns - i128::from(age_ms) * 1_000_000, unix_ms: self.unix_ms - age_ms }
    }

    /// The earlier moment that had this reading of the boot clock.
    pub(super) fn at_boot_time(self, boot: Timestamp) -> Self {
        ClockReading { boot, unix_ms: self.unix_ms.saturating_sub(millis(self.since_boot_time(boot))) }.into()
    }

    /// The reading of the boot clock, which is zero for a time before this boot.
    pub(super) fn boot_time(self) -> Timestamp {
        Timestamp::from_nanos(u64::try_from(self.boot_ns).unwrap_or(0))
    }

    pub(super) const fn is_before(self, other: Self) -> bool {
        self.boot_ns < other.boot_ns
    }
}
