//! Decides when a destination is tried again.
//!
//! A destination has two back-offs: one for failures, and a slower one for rejections. So a message that it will never
//! accept does not slow the retries of the others. Any accepted message ends both. `Retry-After` delays every message,
//! even one that has not been tried yet.

use crate::destination::Destination;
use crate::notice::RetryAdvice;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// Seconds before each retry. The last value is used for all later retries.
const HTTP_WAITS: &[u64] = &[1, 2, 5, 10, 15, 30, 60, 60, 120, 300];
/// A failed command may still have delivered the page, so it is retried less often.
const COMMAND_WAITS: &[u64] = &[1, 10, 60, 300, 1800];
/// A 4xx status usually lasts until a person acts, but a proxy can answer 404 while its backend restarts.
const REJECTED_WAITS: &[u64] = &[10, 30, 60, 120, 120, 300, 600, 1800, 3600];

/// How a notice's last attempt ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LastAttempt {
    #[default]
    None,
    Failed,
    /// A joined message of this many notices was rejected, perhaps for the text of another one.
    RejectedAmong(usize),
    Rejected,
}

impl LastAttempt {
    /// The result for each of the `size` notices in a message that was not delivered.
    pub(super) fn from_failure(retry: RetryAdvice, size: usize) -> Self {
        match retry {
            RetryAdvice::Rejected if size > 1 => Self::RejectedAmong(size),
            RetryAdvice::Rejected => Self::Rejected,
            RetryAdvice::Soon | RetryAdvice::After(_) => Self::Failed,
        }
    }

    pub(super) const fn is_rejection(self) -> bool {
        matches!(self, Self::RejectedAmong(_) | Self::Rejected)
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Backoff {
    rounds: usize,
    until: Timestamp,
}

impl Backoff {
    /// Starts the next wait, unless one is running. So attempts that fail together count once.
    fn extend(&mut self, now: Timestamp, waits: &[u64]) {
        if now >= self.until {
            self.until = now + Duration::from_secs(waits[self.rounds.min(waits.len() - 1)]);
            self.rounds += 1;
        }
    }
}

/// The waits of one destination.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RetryWaits {
    failures: Backoff,
    rejections: Backoff,
    /// The end of the pause that the destination has asked for.
    paused_until: Timestamp,
}

impl RetryWaits {
    /// When a notice whose last attempt ended like this may be tried.
    pub(super) fn due_at(&self, last: LastAttempt) -> Timestamp {
        let backoff_end = match last {
            // The gap between a storm's messages paces the halves of a rejected one.
            LastAttempt::None | LastAttempt::RejectedAmong(_) => Timestamp::ZERO,
            LastAttempt::Failed => self.failures.until,
            LastAttempt::Rejected => self.rejections.until,
        };
        backoff_end.max(self.paused_until)
    }

    pub(super) fn honour_pause(&mut self, now: Timestamp, retry: RetryAdvice) {
        if let RetryAdvice::After(pause) = retry {
            self.paused_until = self.paused_until.max(now + pause);
        }
    }

    pub(super) fn back_off(&mut self, now: Timestamp, destination: Destination, retry: RetryAdvice) {
        match (retry, destination) {
            (RetryAdvice::Rejected, _) => self.rejections.extend(now, REJECTED_WAITS),
            (RetryAdvice::Soon | RetryAdvice::After(_), Destination::Program) => {
                self.failures.extend(now, COMMAND_WAITS)
            }
            (RetryAdvice::Soon | RetryAdvice::After(_), _) => self.failures.extend(now, HTTP_WAITS),
        }
    }

    /// Ends the back-offs. A pause stays, because it may have been asked for after this message was accepted.
    pub(super) fn record_success(&mut self) {
        *self = Self { paused_until: self.paused_until, ..Self::default() };
    }
}
