//! Polls for a condition, with pauses so that the polling does not starve the processes under test of CPU.

use std::time::Duration;
use zeta_bft_host::clock;

const MAX_PAUSE: Duration = Duration::from_millis(300);

/// Polls until a condition is true. Returns false on timeout.
///
/// A check that starts a process is expensive, so during a long wait the pause grows to ten times the duration of a
/// check. So that short waits end promptly, the pause is limited to a quarter of the time waited so far. The result is
/// at most `MAX_PAUSE`, unless `min_pause` is longer.
pub fn until(limit: Duration, min_pause: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let start = clock::now();
    loop {
        let before = clock::now();
        if holds() {
            return true;
        }
        let now = clock::now();
        let cost = now.saturating_since(before);
        let waited = now.saturating_since(start);
        if waited >= limit {
            return false;
        }
        std::thread::sleep((cost * 10).min(waited / 4).min(MAX_PAUSE).max(min_pause).min(limit - waited));
    }
}
