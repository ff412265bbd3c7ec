//! systemd's watchdog, for a daemon with one event loop.

use sd_notify::NotifyState;
use std::time::Duration;
use zeta_bft_host::clock;
use zeta_bft_host::service_manager::notify;
use zeta_bft_policy::types::Timestamp;

/// Feeds systemd's watchdog from one task, so that systemd notices if that task hangs.
#[derive(Debug)]
pub struct Watchdog {
    feed_interval: Option<Duration>,
    fed_at: Timestamp,
}

impl Watchdog {
    /// Reads systemd's watchdog timeout (`WatchdogSec=`). If none is set, [`Self::feed`] does nothing.
    pub fn begin() -> Self {
        Self { feed_interval: sd_notify::watchdog_enabled().map(|limit| limit / 3), fed_at: clock::now() }
    }

    /// Notifies systemd, at most three times per watchdog interval.
    pub fn feed(&mut self) {
        let now = clock::now();
        if self.feed_interval.is_some_and(|feed_interval| now.saturating_since(self.fed_at) >= feed_interval) {
            self.fed_at = now;
            notify(&[NotifyState::Watchdog]);
        }
    }
}
