//! Clock access. No other module reads a clock; clippy enforces this.

use std::time::{Duration, SystemTime, UNIX_EPOCH};
use zeta_bft_policy::types::{BootId, Timestamp};

/// The current time on `CLOCK_BOOTTIME`: time since boot, including suspends.
pub fn now() -> Timestamp {
    read(rustix::time::ClockId::Boottime)
}

/// Time since boot excluding suspends (`CLOCK_MONOTONIC`). Comparing it with [`now`] reveals a suspend.
pub fn monotonic() -> Timestamp {
    read(rustix::time::ClockId::Monotonic)
}

fn read(clock: rustix::time::ClockId) -> Timestamp {
    let t = rustix::time::clock_gettime(clock);
    let nanos = u64::try_from(t.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(t.tv_nsec).unwrap_or(0);
    Timestamp::from_nanos(nanos)
}

/// The wall-clock time since the Unix epoch. It can jump, so use [`now`] to measure elapsed time.
#[allow(clippy::disallowed_methods)]
pub fn unix() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the current time plus `after`, on Tokio's clock. Use it for I/O timeouts, never for protocol rules.
#[cfg(feature = "node")]
#[allow(clippy::disallowed_methods)]
pub fn deadline(after: Duration) -> tokio::time::Instant {
    tokio::time::Instant::now() + after
}

/// Whether a [`deadline`] has passed.
#[cfg(feature = "node")]
pub fn is_past(moment: tokio::time::Instant) -> bool {
    deadline(Duration::ZERO) >= moment
}

/// Unix time in milliseconds; see [`unix`].
pub fn unix_ms() -> u64 {
    u64::try_from(unix().as_millis()).unwrap_or(u64::MAX)
}

/// Reads the kernel's boot ID from `/proc`.
pub fn boot_id() -> std::io::Result<BootId> {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?;
    let hex: String = text.trim().chars().filter(|c| *c != '-').collect();
    data_encoding::HEXLOWER_PERMISSIVE
        .decode(hex.as_bytes())
        .ok()
        .and_then(|bytes| BootId::from_slice(&bytes))
        .ok_or_else(|| std::io::Error::other(format!("/proc/sys/kernel/random/boot_id is not a UUID: {text:?}")))
}
