//! Keeps a test of daily counts within one day. The daemons reset those counts at midnight UTC, by the real clock.

use std::time::Duration;
use zeta_bft_host::clock;

const DAY: Duration = Duration::from_hours(24);
/// Longer than any such test takes on a busy machine.
const NEEDED: Duration = Duration::from_mins(3);

/// Returns at once, or waits for the next day if midnight is near. Call it before anything is counted.
pub fn avoid_midnight() {
    while clock::since_unix_epoch().as_secs() % DAY.as_secs() >= (DAY - NEEDED).as_secs() {
        std::thread::sleep(Duration::from_secs(1));
    }
}
