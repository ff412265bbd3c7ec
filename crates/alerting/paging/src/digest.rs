//! Decides when the daily digest is sent. Its text is written at delivery.
//!
//! * A digest is due once the configured time of day has come since the last one. Several missed digests become one,
//!   which covers the whole period.
//! * The first is sent at the next such time after the node got a destination for it.
//! * A destination that fails is tried again after each of [`RETRY_WAITS`].

use crate::destination::Destination;
use crate::notice::{DeliveryError, Notice, RetryAdvice};
use crate::saved_state::SavedState;
use crate::settings::PageSettings;
use jiff::civil::Time;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use zeta_bft_core::protocol::types::{DAY, Timestamp as BootTime, millis};
use zeta_bft_host::clock;
use zeta_bft_host::paths::Paths;

const MINUTE_MS: u64 = 60_000;
/// In minutes.
const RETRY_WAITS: [u64; 4] = [1, 10, 60, 240];
/// The time for one attempt.
pub const ATTEMPT_LIMIT: Duration = Duration::from_secs(45);
/// How long after a boot the digest waits for the clock, the network and the subjects.
const BOOT_WAIT: Duration = Duration::from_mins(3);

/// All times are Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ScheduleState {
    /// When the last digest was raised, or else the schedule began. `None` while there is no schedule.
    last_ms: Option<u64>,
    /// The start of the time that the last digest covers.
    from_ms: u64,
    undelivered: BTreeMap<Destination, DigestAttempts>,
}

/// How often one destination has been sent the last digest, and when the next attempt is due.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct DigestAttempts {
    made: usize,
    next_ms: u64,
}

impl ScheduleState {
    /// Starts a new digest if its time has come, and returns a notice for each destination whose attempt is due. Each
    /// counts as failed until [`Self::record_result`], so that a crash cannot repeat it at once.
    fn take_due(&mut self, now: &ZonedDateTime, settings: &PageSettings) -> Vec<Notice> {
        let destinations = settings.digest_destinations();
        let Some(time) = settings.digest_time.filter(|_| !destinations.is_empty()) else {
            *self = Self::default();
            return Vec::new();
        };

        let now_ms = unix_ms(now);
        let last_ms = *self.last_ms.get_or_insert(now_ms);
        let scheduled_ms = last_occurrence(time, now);
        // If the clock was once far ahead, `last_ms` is in the future, and must not stop the digests. They resume only
        // just after the scheduled time, so that a clock that is not set yet does not cause a digest.
        let is_after_reset = last_ms > now_ms + millis(DAY) && now_ms - scheduled_ms < 10 * MINUTE_MS;
        if scheduled_ms > last_ms || is_after_reset {
            let undelivered = destinations.iter().map(|to| (*to, DigestAttempts::default())).collect();
            *self =
                Self { last_ms: Some(now_ms), from_ms: last_ms.min(now_ms.saturating_sub(millis(DAY))), undelivered };
        }

        let mut notices = Vec::new();
        self.undelivered.retain(|to, attempts| destinations.contains(to) && attempts.made <= RETRY_WAITS.len());
        for (to, attempts) in self.undelivered.iter_mut().filter(|(_, attempts)| attempts.next_ms <= now_ms) {
            let wait_ms = RETRY_WAITS.get(attempts.made).map_or(0, |minutes| minutes * MINUTE_MS);
            *attempts = DigestAttempts { made: attempts.made + 1, next_ms: now_ms + wait_ms };
            notices.push(Notice::for_digest(*to, self.from_ms, self.last_ms.unwrap_or(now_ms)));
        }
        notices
    }

    /// Marks the digest as delivered to `destination`, or postpones its retry if the destination has asked for a pause.
    fn record_result(&mut self, now_ms: u64, destination: Destination, result: &Result<(), DeliveryError>) {
        match (result, self.undelivered.get_mut(&destination)) {
            (Ok(()), _) => drop(self.undelivered.remove(&destination)),
            (Err(DeliveryError { retry: RetryAdvice::After(pause), .. }), Some(attempts)) => {
                attempts.next_ms = attempts.next_ms.max(now_ms + pause.as_millis() as u64);
            }
            (Err(_), _) => {}
        }
    }
}

/// The last Unix time, in milliseconds, at which the local clock showed `time`.
///
/// If a daylight saving change skips `time`, it comes later by the length of the gap. If the change repeats it, only
/// the first occurrence counts.
fn last_occurrence(time: Time, now: &ZonedDateTime) -> u64 {
    let dates = [Ok(now.date()), now.date().yesterday()].into_iter().flatten();
    let mut times = dates.filter_map(|date| date.to_datetime(time).to_zoned_datetime(now.time_zone().clone()).ok());
    times.find(|at| at <= now).map_or(0, |at| unix_ms(&at))
}

fn unix_ms(at: &ZonedDateTime) -> u64 {
    at.timestamp().as_millisecond().try_into().unwrap_or(0)
}

/// A Unix time in `zone`. One beyond the year 9999 becomes 1970.
pub fn local_time(unix_ms: u64, zone: &TimeZone) -> ZonedDateTime {
    let at = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    at.unwrap_or_default().to_zoned_datetime(zone.clone())
}

/// The schedule of one node's digests.
pub struct DigestSchedule {
    state: ScheduleState,
    saved: SavedState<ScheduleState>,
}

impl DigestSchedule {
    /// Continues from the saved state, if there is any.
    pub fn load(paths: &Paths) -> Self {
        let saved = SavedState::new(paths, "digest.json");
        Self { state: saved.read_runtime_copy().or_else(|| saved.read_durable_copy()).unwrap_or_default(), saved }
    }

    /// Makes one attempt at each destination whose digest is due.
    pub async fn send_due<F>(&mut self, settings: &PageSettings, deliver: impl Fn(Notice) -> F)
    where
        F: Future<Output = Result<(), DeliveryError>> + Send + 'static,
    {
        let Some((state, notices)) = self.due_changes(settings) else { return };
        self.state = state;
        self.saved.write(&self.state);

        let mut attempts = JoinSet::new();
        for notice in notices {
            let destination = notice.destination;
            let attempt = deliver(notice);
            attempts.spawn(async move { (destination, attempt.await) });
        }

        while let Some(Ok((destination, result))) = attempts.join_next().await {
            match &result {
                Ok(()) => tracing::info!(%destination, "daily digest delivered"),
                Err(failure) => tracing::warn!(%destination, error = failure.reason, "cannot deliver the daily digest"),
            }
            self.state.record_result(clock::unix_ms(), destination, &result);
            self.saved.write(&self.state);
        }
    }

    /// The next state, and the notices to send now. `None` if nothing changes, or the node has only just booted.
    fn due_changes(&self, settings: &PageSettings) -> Option<(ScheduleState, Vec<Notice>)> {
        let mut state = self.state.clone();
        let notices = state.take_due(&local_time(clock::unix_ms(), &TimeZone::system()), settings);

        let has_booted = clock::now().saturating_since(BootTime::ZERO) >= BOOT_WAIT;
        if !has_booted || state == self.state {
            return None;
        }
        Some((state, notices))
    }
}

#[cfg(test)]
mod tests;
