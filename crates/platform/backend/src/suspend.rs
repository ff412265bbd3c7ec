//! Detects a system suspend by comparing two clocks: `CLOCK_BOOTTIME` keeps advancing while the system is suspended,
//! and `CLOCK_MONOTONIC` does not.

use std::time::Duration;
use zeta_bft_host::clock;

/// Suspends up to this long are ignored, because reporting a suspend pauses hang detection for every subject.
const MIN_SUSPEND: Duration = Duration::from_millis(100);

/// Detects suspends by tracking the offset between `CLOCK_BOOTTIME` and `CLOCK_MONOTONIC`.
#[derive(Debug)]
pub struct SuspendWatch {
    offset: Duration,
}

impl SuspendWatch {
    /// Records the current difference between `CLOCK_BOOTTIME` and `CLOCK_MONOTONIC`. A later suspend increases it.
    pub fn begin() -> Self {
        Self { offset: clock_offset() }
    }

    /// Whether the node was suspended since the last call.
    pub fn resumed(&mut self) -> bool {
        self.update_offset(clock_offset())
    }

    /// Returns whether the offset has grown enough to mean a suspend, and if so stores it.
    fn update_offset(&mut self, offset: Duration) -> bool {
        let slept = offset.saturating_sub(self.offset) > MIN_SUSPEND;
        if slept {
            self.offset = offset;
        }
        slept
    }
}

/// How far `CLOCK_BOOTTIME` is ahead of `CLOCK_MONOTONIC`, which is the time spent suspended. `CLOCK_BOOTTIME` is read
/// first, so that a pause between the readings cannot look like a suspend.
fn clock_offset() -> Duration {
    let boottime = clock::now();
    boottime.saturating_since(clock::monotonic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suspend_is_reported_once_and_clock_jitter_is_ignored() {
        let mut watch = SuspendWatch { offset: Duration::from_secs(5) };
        assert!(!watch.update_offset(Duration::from_millis(5050)));
        assert!(watch.update_offset(Duration::from_secs(6)));
        assert!(!watch.update_offset(Duration::from_secs(6)));
        assert!(!watch.update_offset(Duration::from_secs(5)));
    }
}
