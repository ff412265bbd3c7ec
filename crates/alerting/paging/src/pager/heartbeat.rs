//! Sends heartbeats to an external monitor, which alerts when they stop (a dead man's switch). One request is sent per
//! interval, and only while the warden works and its pages reach someone.
//!
//! Each heartbeat needs a fresh answer from the event loop, so a hung warden sends none. Missed heartbeats are not sent
//! later.

use super::link::WardenLink;
use crate::courier::Courier;
use crate::destination::Destination;
use crate::notice::{Notice, Retry, Undelivered, time};
use std::time::Duration;
use tracing::{info, warn};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::clock;
use zeta_bft_net::v1::PageBacklog;

/// Heartbeats stop once every destination has failed to take a page for this long.
pub(super) const STUCK_LIMIT: Duration = Duration::from_mins(10);
/// Why the heartbeat is withheld then.
pub(super) const PAGES_STUCK: &str = "no destination accepts pages";
/// The warden withholds heartbeats while it cannot do its job. This is how often to check whether they can resume.
const RECHECK: Duration = Duration::from_secs(5);
/// The wait after the first failed request. It is long enough to respect the Healthchecks service's limit of five
/// requests a minute.
const RETRY: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Sent,
    /// The heartbeat was deliberately not sent, because the warden cannot do its job. The string says why.
    Withheld(&'static str),
    Failed(Undelivered),
}

impl Outcome {
    pub(super) fn into_result(self) -> Result<(), Undelivered> {
        match self {
            Self::Sent => Ok(()),
            Self::Withheld(why) => Err(format!("not sent, because {why}").into()),
            Self::Failed(failure) => Err(failure),
        }
    }
}

/// Tracks when to send the next heartbeat, the request that tells an external monitor that this node is alive.
#[derive(Debug, Default)]
pub(super) struct Heartbeat {
    started_at: Timestamp,
    running: bool,
    last: Option<Outcome>,
    /// Consecutive failed requests.
    failures: u32,
    /// When the failures began, in Unix milliseconds.
    failing_since_ms: u64,
}

impl Heartbeat {
    pub(super) fn due(&self, interval: Option<Duration>) -> Option<Timestamp> {
        let interval = interval.filter(|_| !self.running)?;
        let wait = match &self.last {
            None => Duration::ZERO,
            Some(Outcome::Sent) => interval,
            Some(Outcome::Withheld(_)) => RECHECK.min(interval),
            Some(Outcome::Failed(Undelivered { retry: Retry::After(pause), .. })) => (*pause).max(RETRY.min(interval)),
            Some(Outcome::Failed(_)) => RETRY.saturating_mul(self.failures).min(interval),
        };
        Some(self.started_at + wait)
    }

    /// If a heartbeat is due to be sent, marks it as started and returns true.
    pub(super) fn take_due(&mut self, now: Timestamp, interval: Option<Duration>) -> bool {
        let is_due = self.due(interval).is_some_and(|due| due <= now);
        if is_due {
            self.started_at = now;
            self.running = true;
        }
        is_due
    }

    /// Records the outcome of a heartbeat to the external monitor, and logs it if it differs from the last one. If the
    /// very first heartbeat is withheld, that is not a warning: it is normal to have no quorum just after startup.
    pub(super) fn finish(&mut self, now: Timestamp, wall_ms: u64, outcome: Outcome) {
        match &outcome {
            _ if self.last.as_ref() == Some(&outcome) => {}
            Outcome::Sent => info!("sending heartbeats"),
            Outcome::Withheld(why) if self.last.is_none() => info!("no heartbeat yet, because {why}"),
            Outcome::Withheld(why) => warn!("heartbeats are paused, because {why}"),
            Outcome::Failed(failure) => warn!(error = failure.why, "heartbeat failed; will retry"),
        }
        if matches!(outcome, Outcome::Failed(_)) {
            if self.failures == 0 {
                self.failing_since_ms = wall_ms;
            }
            self.started_at = now;
            self.failures = self.failures.saturating_add(1);
        } else {
            self.failures = 0;
        }
        self.last = Some(outcome);
        self.running = false;
    }

    /// Resets the failure count after `test-page` has delivered a heartbeat.
    pub(super) fn resume(&mut self) {
        self.failures = 0;
    }

    /// Returns a delivery problem for `zeta-bft status` to show once two heartbeats in a row have failed. The external
    /// monitor cannot be relied on for this, because it may not alert if it has never received a heartbeat.
    pub(super) fn backlog(&self) -> Option<PageBacklog> {
        let Some(Outcome::Failed(failure)) = self.last.as_ref().filter(|_| self.failures > 1) else { return None };
        let destination = Destination::Heartbeat.to_string();
        let since = time(self.failing_since_ms / 1000 * 1000);
        Some(PageBacklog { destination, since, error: failure.why.clone(), ..PageBacklog::default() })
    }
}

pub(super) async fn attempt(warden: impl WardenLink, courier: Courier) -> Outcome {
    match warden.outage().await {
        None => {
            let notice = Notice::once(Destination::Heartbeat, "heartbeat", "", clock::unix_ms());
            courier.deliver(notice).await.map_or_else(Outcome::Failed, |()| Outcome::Sent)
        }
        Some(why) => Outcome::Withheld(why),
    }
}
