//! Joins the notices of a storm, for the destinations that people read.
//!
//! A destination gets at most [`MAX_SINGLE`] notices of one kind in a [`WINDOW`], each in its own message. If there are
//! more, all that wait go in one message, and such messages are [`GAP`] apart. The first notice never waits.
//!
//! A joined message that is rejected is tried again in halves, until the notices that the destination refuses are alone.

use super::DeliveryQueue;
use super::backoff::LastAttempt;
use crate::destination::Destination;
use crate::notice::{Notice, NoticeKind};
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

const MAX_SINGLE: usize = 3;
const WINDOW: Duration = Duration::from_secs(60);
const GAP: Duration = Duration::from_secs(30);

/// When each of the latest notices was tried, oldest first. Retries that a back-off paces are left out.
#[derive(Debug, Default)]
pub(super) struct RecentMessages(BTreeMap<(Destination, NoticeKind), Vec<Timestamp>>);

/// Notices with the same key can be joined.
fn storm_key(notice: &Notice) -> Option<(Destination, NoticeKind)> {
    if !notice.destination.takes_multiline_text() || notice.is_update {
        return None;
    }
    Some((notice.destination, notice.kind()))
}

impl DeliveryQueue {
    /// Until when `notice` must wait for others to join it.
    pub(super) fn held_by_storm_until(&self, notice: &Notice) -> Option<Timestamp> {
        let times = self.recent.0.get(&storm_key(notice)?)?;
        let oldest = times[times.len().checked_sub(MAX_SINGLE)?];
        Some((oldest + WINDOW).min(*times.last()? + GAP))
    }

    /// The indices of the deliveries that go in one message with the one at `first`. `due` are those that may be sent.
    pub(super) fn join_storm(&mut self, now: Timestamp, first: usize, due: &[usize]) -> Vec<usize> {
        let Some(key) = storm_key(&self.deliveries[first].notice) else { return vec![first] };
        let last_attempt = self.deliveries[first].last_attempt;
        let is_alike = |index: &usize| {
            let other = &self.deliveries[*index];
            storm_key(&other.notice) == Some(key) && other.last_attempt == last_attempt
        };
        let mut joined: Vec<_> = due.iter().copied().filter(is_alike).collect();

        let times = self.recent.0.entry(key).or_default();
        times.retain(|at| now.saturating_since(*at) < WINDOW);
        let is_storm = times.len() + joined.len() > MAX_SINGLE;
        joined.truncate(match last_attempt {
            LastAttempt::None | LastAttempt::Failed if is_storm => joined.len(),
            LastAttempt::RejectedAmong(size) => size.div_ceil(2),
            LastAttempt::None | LastAttempt::Failed | LastAttempt::Rejected => 1,
        });

        if matches!(last_attempt, LastAttempt::None | LastAttempt::RejectedAmong(_)) {
            times.extend(joined.iter().map(|_| now));
        }
        joined
    }
}
