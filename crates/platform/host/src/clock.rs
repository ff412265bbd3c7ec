//! Clock access. No other module reads a clock; clippy enforces this.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zeta_bft_policy::types::{BootId, Timestamp};

/// The current time on `CLOCK_BOOTTIME`: time since boot, including suspends.
pub fn now() -> Timestamp {
    read_clock(rustix::time::ClockId::Boottime)
}

/// Time since boot excluding suspends (`CLOCK_MONOTONIC`). Comparing it with [`now`] reveals a suspend.
pub fn monotonic() -> Timestamp {
    read_clock(rustix::time::ClockId::Monotonic)
}

fn read_clock(clock: rustix::time::ClockId) -> Timestamp {
    let time = rustix::time::clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    Timestamp::from_nanos(seconds * 1_000_000_000 + nanos)
}

/// The wall-clock time since the Unix epoch. It can jump, so use [`now`] to measure elapsed time.
#[allow(clippy::disallowed_methods)]
pub fn since_unix_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the current time plus `delay`, on Tokio's clock. Use it for I/O timeouts, never for protocol rules.
#[cfg(feature = "node")]
#[allow(clippy::disallowed_methods)]
pub fn deadline(delay: Duration) -> tokio::time::Instant {
    tokio::time::Instant::now() + delay
}

/// Whether a [`deadline`] has passed.
#[cfg(feature = "node")]
pub fn is_past(moment: tokio::time::Instant) -> bool {
    deadline(Duration::ZERO) >= moment
}

/// Unix time in milliseconds; see [`since_unix_epoch`].
pub fn unix_ms() -> u64 {
    u64::try_from(since_unix_epoch().as_millis()).unwrap_or(u64::MAX)
}

/// Reads the kernel's boot ID from `/proc`.
pub fn boot_id() -> std::io::Result<BootId> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let hex: String = text.trim().chars().filter(|c| *c != '-').collect();
    let not_a_uuid = || std::io::Error::other(format!("/proc/sys/kernel/random/boot_id is not a UUID: {text:?}"));

    let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).map_err(|_| not_a_uuid())?;
    BootId::from_slice(&bytes).ok_or_else(not_a_uuid)
}
