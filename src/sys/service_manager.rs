//! Readiness, status and watchdog notifications to systemd (`sd_notify(3)`).

use crate::protocol::types::Timestamp;
use crate::sys::clock;
use sd_notify::NotifyState;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Whether it was told that this process is ready.
static READY: AtomicBool = AtomicBool::new(false);

/// Tells it. That it cannot be told is logged, and no more.
pub fn notify(state: &[NotifyState<'_>]) {
    if state.iter().any(|said| matches!(said, NotifyState::Ready)) {
        READY.store(true, Ordering::Relaxed);
    }
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}

/// Whether it still waits to be told that this process is ready.
pub fn awaits_us() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some() && !READY.load(Ordering::Relaxed)
}

/// Tells it that one task still turns: the one that matters, for as long as it feeds this.
#[derive(Debug)]
pub struct Watchdog {
    every: Option<Duration>,
    fed_at: Timestamp,
}

impl Watchdog {
    /// By its interval, if it has set one.
    pub fn begin() -> Self {
        Self { every: sd_notify::watchdog_enabled().map(|limit| limit / 3), fed_at: clock::now() }
    }

    /// Tells it, three times per interval at most.
    pub fn feed(&mut self) {
        let now = clock::now();
        if self.every.is_some_and(|every| now.saturating_since(self.fed_at) >= every) {
            self.fed_at = now;
            notify(&[NotifyState::Watchdog]);
        }
    }
}

/// Tells it that the runtime turns, twice per its interval; for ever, and without one never.
pub async fn feed_watchdog() -> Infallible {
    let Some(interval) = sd_notify::watchdog_enabled() else { return std::future::pending().await };
    let mut timer = tokio::time::interval(interval / 2);
    loop {
        timer.tick().await;
        notify(&[NotifyState::Watchdog]);
    }
}
