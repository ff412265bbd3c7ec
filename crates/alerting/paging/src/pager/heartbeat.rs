//! Schedules the heartbeats to an external monitor, which alerts when they stop (a dead man's switch). One request is sent per
//! interval, and only while the warden works and its pages reach someone.
//!
//! Each heartbeat needs a new survey, so a hung warden stops them. Missed heartbeats are not sent
//! later.

use crate::destination::Destination;
use crate::notice::{DeliveryError, RetryAdvice, format_rfc3339};
use std::time::Duration;
use tracing::{info, warn};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_net::v1::PageBacklog;

/// Heartbeats stop once every destination has failed to take a page for this long.
pub const STUCK_LIMIT: Duration = Duration::from_mins(10);
/// The reason that is given when heartbeats stop after [`STUCK_LIMIT`].
pub const PAGES_STUCK: &str = "no destination accepts pages";
/// Heartbeats are withheld while the warden cannot do its job. This is how often to check whether they can resume.
const RECHECK: Duration = Duration::from_secs(5);
/// The wait after the first failed request. It is long enough to respect the Healthchecks service's limit of five
/// requests a minute.
const RETRY: Duration = Duration::from_secs(15);

#[derive(Debug, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    Sent,
    /// The heartbeat was deliberately not sent, because the warden cannot do its job. The string says why.
    Withheld(String),
    Failed(DeliveryError),
}

impl HeartbeatOutcome {
    pub fn into_result(self) -> Result<(), DeliveryError> {
        match self {
            Self::Sent => Ok(()),
            Self::Withheld(why) => Err(format!("not sent, because {why}").into()),
            Self::Failed(failure) => Err(failure),
        }
    }
}

/// Tracks when to send the next heartbeat, the request that tells an external monitor that this node is alive.
#[derive(Debug, Default)]
pub struct HeartbeatSchedule {
    started_at: Timestamp,
    is_sending: bool,
    last_outcome: Option<HeartbeatOutcome>,
    /// Consecutive failed requests.
    failures: u32,
    /// When the failures began, in Unix milliseconds.
    failing_since_ms: u64,
}

impl HeartbeatSchedule {
    /// When the next heartbeat is due. `None` if heartbeats are off, or one is being sent.
    pub fn next_due(&self, interval: Option<Duration>) -> Option<Timestamp> {
        if self.is_sending {
            return None;
        }

        let interval = interval?;
        let wait = match &self.last_outcome {
            None => Duration::ZERO,
            Some(HeartbeatOutcome::Sent) => interval,
            Some(HeartbeatOutcome::Withheld(_)) => RECHECK.min(interval),
            Some(HeartbeatOutcome::Failed(DeliveryError { retry: RetryAdvice::After(pause), .. })) => {
                (*pause).max(RETRY.min(interval))
            }
            Some(HeartbeatOutcome::Failed(_)) => RETRY.saturating_mul(self.failures).min(interval),
        };
        Some(self.started_at + wait)
    }

    /// If a heartbeat is due to be sent, marks it as started and returns true.
    pub fn try_start(&mut self, now: Timestamp, interval: Option<Duration>) -> bool {
        let is_due = self.next_due(interval).is_some_and(|due| due <= now);
        if is_due {
            self.started_at = now;
            self.is_sending = true;
        }
        is_due
    }

    /// Records the outcome of a heartbeat to the external monitor, and logs it if it differs from the last one. If the
    /// very first heartbeat is withheld, that is not a warning: it is normal to have no quorum just after startup.
    pub fn record_outcome(&mut self, now: Timestamp, wall_ms: u64, outcome: HeartbeatOutcome) {
        if self.last_outcome.as_ref() != Some(&outcome) {
            match &outcome {
                HeartbeatOutcome::Sent => info!("sending heartbeats"),
                HeartbeatOutcome::Withheld(why) if self.last_outcome.is_none() => {
                    info!("no heartbeat yet, because {why}")
                }
                HeartbeatOutcome::Withheld(why) => warn!("heartbeats are paused, because {why}"),
                HeartbeatOutcome::Failed(failure) => warn!(error = failure.reason, "heartbeat failed; will retry"),
            }
        }

        if matches!(outcome, HeartbeatOutcome::Failed(_)) {
            if self.failures == 0 {
                self.failing_since_ms = wall_ms;
            }
            self.started_at = now;
            self.failures = self.failures.saturating_add(1);
        } else {
            self.failures = 0;
        }
        self.last_outcome = Some(outcome);
        self.is_sending = false;
    }

    /// Resets the failure count after `test-page` has delivered a heartbeat.
    pub fn reset_failures(&mut self) {
        self.failures = 0;
    }

    /// Returns a delivery problem for `zeta-bft status` to show once two heartbeats in a row have failed. The external
    /// monitor cannot be relied on for this, because it may not alert if it has never received a heartbeat.
    pub fn backlog(&self) -> Option<PageBacklog> {
        let Some(HeartbeatOutcome::Failed(failure)) = &self.last_outcome else { return None };
        if self.failures <= 1 {
            return None;
        }

        let destination = Destination::Heartbeat.to_string();
        let since = format_rfc3339(self.failing_since_ms / 1000 * 1000);
        Some(PageBacklog { destination, since, error: failure.reason.clone(), ..PageBacklog::default() })
    }
}
