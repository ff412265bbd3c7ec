//! The queue of undelivered pages and other notices, with their retry times.
//!
//! Destinations do not affect each other. Notices about one subject, or one problem of the node, go out in order, so
//! that the last to arrive is the current one. Only a notice that its destination rejects is overtaken, because it may
//! never be accepted.

mod storms;

use crate::destination::Destination;
use crate::notice::{DeliveryError, Notice, PageMessage, RetryAdvice, Topic, format_rfc3339};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tracing::{error, info, warn};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_net::v1::{PageBacklog, UndeliveredPages};

/// Seconds before each retry. The last value is used for all later retries.
const HTTP_WAITS: &[u64] = &[1, 2, 5, 10, 15, 30, 60, 60, 120, 300];
/// The waits between retries of the page command, in seconds. A failed command may still have delivered the page, so it
/// is retried less often than an HTTP destination.
const COMMAND_WAITS: &[u64] = &[1, 10, 60, 300, 1800];
/// Seconds before each retry of a page that the destination rejected with a 4xx status. Such errors are usually
/// permanent, but a proxy can answer 404 while its backend restarts. The long last wait keeps the page visible in
/// `zeta-bft status` for a day.
const REJECTED_WAITS: &[u64] = &[10, 60, 600, 3600, 23 * 3600];
const GIVE_UP_MS: u64 = 7 * 24 * 3600 * 1000;
/// Maximum queued notices per destination.
pub(super) const MAX_WAITING: usize = 128;
/// Maximum concurrent attempts per destination.
const MAX_SENDING: usize = 4;

/// A queued notice, and the state of its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(super) notice: Notice,
    queued_ms: u64,
    /// Why the last attempt failed.
    error: Option<String>,
    #[serde(skip)]
    failures: usize,
    /// The number of consecutive attempts that have failed with [`RetryAdvice::Rejected`].
    #[serde(skip)]
    rejections: usize,
    #[serde(skip)]
    due: Timestamp,
    #[serde(skip)]
    sending: bool,
    /// Whether this is a periodic resend to Alertmanager, which is tried once and not saved.
    #[serde(skip)]
    is_refresh: bool,
}

impl Delivery {
    /// How long to wait after the attempt that has just failed. `rejections` must already count it, and `failures` not.
    fn retry_wait_seconds(&self, destination: Destination) -> u64 {
        let (waits, earlier_retries) = if self.rejections > 0 {
            (REJECTED_WAITS, self.rejections - 1)
        } else if destination == Destination::Program {
            (COMMAND_WAITS, self.failures)
        } else {
            (HTTP_WAITS, self.failures)
        };
        waits[earlier_retries.min(waits.len() - 1)]
    }

    fn is_same_alert(&self, other: &Notice) -> bool {
        self.notice.destination == other.destination && self.notice.topic == other.topic
    }

    fn is_same_subject(&self, other: &Notice) -> bool {
        self.notice.destination == other.destination && self.notice.topic.has_same_subject(&other.topic)
    }

    /// Whether `later` must wait until this delivery is done. Notices about one alert always keep their order, and so
    /// do those about one subject unless this one was rejected.
    fn must_precede(&self, later: &Notice) -> bool {
        self.is_same_alert(later) || (self.is_same_subject(later) && self.rejections == 0)
    }
}

/// The notices that have not been delivered yet, for all destinations.
#[derive(Debug, Default)]
pub struct DeliveryQueue {
    /// All queued deliveries, oldest first.
    deliveries: Vec<Delivery>,
    last_id: u64,
    /// The end of each destination's `Retry-After` pause.
    paused_until: BTreeMap<Destination, Timestamp>,
    recent: storms::RecentMessages,
}

impl DeliveryQueue {
    /// Queues a message for each destination. A repeated page replaces its queued copy.
    pub(super) fn push(&mut self, wall_ms: u64, message: &PageMessage, destinations: &[Destination]) {
        self.last_id = wall_ms.max(self.last_id.saturating_add(1));
        for destination in destinations {
            let new = self.new_delivery(wall_ms, message, *destination);
            // An update must not hold up a later notice. A repeated page has the diagnosis too.
            self.drop_waiting_update(&new.notice);
            // An earlier notice may wait hours for its retry. Retry it now, so that it does not hold up the new one.
            self.deliveries
                .iter_mut()
                .filter(|old| old.must_precede(&new.notice))
                .for_each(|old| old.due = Timestamp::ZERO);

            let is_waiting_page = |delivery: &Delivery| !delivery.sending && delivery.notice.ended_ms.is_none();
            let last = self.deliveries.iter().rposition(|old| old.is_same_alert(&new.notice));
            let queued_copy = last.filter(|index| is_waiting_page(&self.deliveries[*index]) && is_waiting_page(&new));
            match queued_copy {
                Some(index) => {
                    let old = self.deliveries.remove(index);
                    // The same page was raised again, so the problem persists. The queue drops a page that its
                    // destination has rejected too often; cap the count to keep this one queued.
                    let rejections = old.rejections.min(REJECTED_WAITS.len() - 1);
                    let is_reminder = old.notice.is_reminder && new.notice.is_reminder;
                    let is_first_reminder = old.notice.is_first_reminder || new.notice.is_first_reminder;
                    let notice = Notice { id: old.notice.id, is_reminder, is_first_reminder, ..new.notice };
                    self.deliveries.push(Delivery { notice, rejections, is_refresh: false, ..old });
                }
                None => self.add(new),
            }
        }
    }

    /// Queues an update with the diagnosis. Unlike a repeat, it does not replace a queued copy of its page.
    pub(super) fn push_update(&mut self, wall_ms: u64, message: &PageMessage, destinations: &[Destination]) {
        self.last_id = wall_ms.max(self.last_id.saturating_add(1));
        for destination in destinations {
            let mut new = self.new_delivery(wall_ms, message, *destination);
            new.notice.is_update = true;
            self.drop_waiting_update(&new.notice);
            self.add(new);
        }
    }

    /// Drops the queued update that `successor` makes obsolete, unless it is being sent.
    fn drop_waiting_update(&mut self, successor: &Notice) {
        self.deliveries.retain(|old| old.sending || !old.notice.is_update || !old.is_same_alert(successor));
    }

    /// Queues a periodic resend to Alertmanager, unless the queue is full or already has a notice of that alert.
    pub(super) fn push_refresh(&mut self, wall_ms: u64, message: &PageMessage, destination: Destination) {
        self.last_id = wall_ms.max(self.last_id.saturating_add(1));
        let new = Delivery { is_refresh: true, ..self.new_delivery(wall_ms, message, destination) };
        if self.deliveries_to(destination).count() < MAX_WAITING
            && !self.deliveries.iter().any(|old| old.is_same_alert(&new.notice))
        {
            self.deliveries.push(new);
        }
    }

    fn new_delivery(&self, wall_ms: u64, message: &PageMessage, destination: Destination) -> Delivery {
        Delivery {
            notice: message.clone().into_notice(self.last_id, destination),
            queued_ms: wall_ms,
            error: None,
            failures: 0,
            rejections: 0,
            due: Timestamp::ZERO,
            sending: false,
            is_refresh: false,
        }
    }

    /// Adds a delivery. A full queue drops periodic resends first, then updates, then resolved notices, then pages.
    fn add(&mut self, new: Delivery) {
        let destination = new.notice.destination;
        self.deliveries.push(new);
        if self.deliveries_to(destination).count() <= MAX_WAITING {
            return;
        }

        let importance = |old: &Delivery| (!old.is_refresh, !old.notice.is_update, old.notice.ended_ms.is_none());
        let waiting =
            self.deliveries.iter().enumerate().filter(|(_, old)| old.notice.destination == destination && !old.sending);
        if let Some((index, _)) = waiting.min_by_key(|(_, old)| importance(old)) {
            log_dropped(&self.deliveries.remove(index), "the queue is full");
        }
    }

    fn deliveries_to(&self, destination: Destination) -> impl Iterator<Item = &Delivery> {
        self.deliveries.iter().filter(move |delivery| delivery.notice.destination == destination)
    }

    /// The indices of the deliveries that can be sent once due: not already being sent, first in line, and
    /// within [`MAX_SENDING`].
    fn ready_indices(&self) -> impl Iterator<Item = usize> {
        (0..self.deliveries.len()).filter(|index| {
            let Delivery { notice, sending, .. } = &self.deliveries[*index];
            !sending
                && !self.deliveries[..*index].iter().any(|earlier| earlier.must_precede(notice))
                && self.deliveries_to(notice.destination).filter(|other| other.sending).count() < MAX_SENDING
        })
    }

    /// When the delivery at `index` may be tried: at its retry time, unless its destination's pause or a storm holds it
    /// for longer.
    fn due_at(&self, index: usize) -> Timestamp {
        let Delivery { notice, due, .. } = &self.deliveries[index];
        let paused_until = self.paused_until.get(&notice.destination).copied();
        paused_until.into_iter().chain(self.held_by_storm_until(notice)).fold(*due, Timestamp::max)
    }

    pub fn next_attempt_time(&self) -> Option<Timestamp> {
        self.ready_indices().map(|index| self.due_at(index)).min()
    }

    /// Returns the notices of the next message that is due, and marks them as being sent. There are several only in a
    /// [storm](storms). Updates come last, and first attempts before retries.
    pub fn take_due(&mut self, now: Timestamp) -> Option<Vec<Notice>> {
        let rank = |index: &usize| (self.deliveries[*index].notice.is_update, self.deliveries[*index].failures);
        let first = self.ready_indices().filter(|index| self.due_at(*index) <= now).min_by_key(rank)?;
        Some(self.join_storm(now, first).into_iter().map(|index| self.start_attempt(index)).collect())
    }

    fn start_attempt(&mut self, index: usize) -> Notice {
        self.deliveries[index].sending = true;

        // A resolved notice that is waiting behind a page also shows that the page's problem has ended.
        let notice = self.deliveries[index].notice.clone();
        let mut later = self.deliveries[index + 1..].iter().filter(|later| later.is_same_alert(&notice));
        let over_ms = notice.over_ms.or_else(|| later.find_map(|later| later.notice.ended_ms));
        let is_page = !self.deliveries[index].is_refresh && !notice.is_update && notice.ended_ms.is_none();
        Notice { over_ms: over_ms.filter(|_| is_page), ..notice }
    }

    /// Records in the waiting pages on `topic` when their problem ended, so that a late delivery says so.
    pub(super) fn mark_problem_ended(&mut self, topic: &Topic, ended_ms: u64) {
        for Delivery { notice, .. } in &mut self.deliveries {
            if notice.topic == *topic && notice.ended_ms.is_none() {
                notice.over_ms.get_or_insert(ended_ms);
            }
        }
    }

    /// Records the result of sending `notice`: removes its delivery, schedules a retry, or gives up.
    pub fn record_attempt(&mut self, now: Timestamp, wall_ms: u64, notice: &Notice, result: Result<(), DeliveryError>) {
        let Some(index) = self.deliveries.iter().position(|old| old.sending && old.is_same_alert(notice)) else {
            return;
        };
        let destination = notice.destination;
        let cause = notice.topic.cause.as_str();
        let subject = notice.topic.subject_or_node();

        let retry = match &result {
            Ok(()) => RetryAdvice::Soon,
            Err(failure) => failure.retry,
        };
        let pause = if let RetryAdvice::After(pause) = retry { pause } else { Duration::ZERO };
        if !pause.is_zero() {
            let until = self.paused_until.entry(destination).or_default();
            *until = (*until).max(now + pause);
        }

        let has_successor =
            self.deliveries[index + 1..].iter().any(|later| later.is_same_alert(notice) && !later.notice.is_update);
        let delivery = &mut self.deliveries[index];
        delivery.rejections = if retry == RetryAdvice::Rejected { delivery.rejections + 1 } else { 0 };
        match result.map_err(|failure| failure.reason) {
            Ok(()) => {
                let done = self.deliveries.remove(index);
                self.drop_overtaken(index, notice);
                if done.error.is_some() {
                    info!(cause, subject, %destination, "page delivered after a retry");
                }
                if !done.is_refresh {
                    self.retry_now(destination);
                }
            }
            Err(error) if delivery.is_refresh => {
                warn!(cause, subject, error, %destination, "cannot repeat an alert to Alertmanager");
                self.deliveries.remove(index);
            }
            Err(_) if notice.is_update && has_successor => drop(self.deliveries.remove(index)),
            Err(error) if wall_ms.saturating_sub(delivery.queued_ms) >= GIVE_UP_MS => {
                log_dropped(&self.deliveries.remove(index), &format!("it has failed for 7 days: {error}"));
            }
            Err(error) if delivery.rejections > REJECTED_WAITS.len() || (delivery.rejections > 0 && has_successor) => {
                log_dropped(&self.deliveries.remove(index), &format!("the destination rejects it: {error}"));
            }
            Err(error) => {
                let wait = delivery.retry_wait_seconds(destination).max(pause.as_secs());
                warn!(cause, subject, %destination, error, again_in_s = wait, "page delivery failed; will retry");
                delivery.failures += 1;
                delivery.due = now + Duration::from_secs(wait);
                delivery.sending = false;
                delivery.error = Some(error);
            }
        }
    }

    /// Drops the older notices about the subject of `delivered` which say that a problem has ended, because a person
    /// must not read them after a newer message. `index` is where `delivered` was in the queue.
    fn drop_overtaken(&mut self, index: usize, delivered: &Notice) {
        let is_outdated = |old: &mut Delivery| {
            let is_over = old.notice.ended_ms.or(old.notice.over_ms).is_some();
            is_over && !old.sending && old.is_same_subject(delivered) && !delivered.destination.tracks_alerts()
        };
        for old in self.deliveries.extract_if(..index, is_outdated) {
            log_dropped(&old, "the destination rejected it, and has taken a newer one");
        }
    }

    /// Retries this destination's queued notices at once, because a test page has just reached it.
    pub fn resume_destination(&mut self, destination: Destination) {
        self.paused_until.remove(&destination);
        self.retry_now(destination);
    }

    /// Makes all deliveries to this destination due now.
    fn retry_now(&mut self, destination: Destination) {
        let waiting = self.deliveries.iter_mut().filter(|delivery| delivery.notice.destination == destination);
        waiting.for_each(|delivery| delivery.due = Timestamp::ZERO);
    }

    pub fn retain_destinations(&mut self, destinations: &[Destination]) {
        for removed in
            self.deliveries.extract_if(.., |old| !old.sending && !destinations.contains(&old.notice.destination))
        {
            log_dropped(&removed, "its destination is no longer configured");
        }
    }

    /// Whether each of `destinations` has failed to take a notice that was queued at least `limit` ago.
    pub fn is_stuck(&self, wall_ms: u64, destinations: &[Destination], limit: Duration) -> bool {
        let is_stuck = |delivery: &Delivery| {
            delivery.error.is_some() && Duration::from_millis(wall_ms.saturating_sub(delivery.queued_ms)) >= limit
        };
        !destinations.is_empty()
            && destinations.iter().all(|destination| self.deliveries_to(*destination).any(is_stuck))
    }

    /// The backlog of every destination that has a failed delivery, described by its oldest notice. A notice that waits
    /// for several destinations counts once in the total.
    pub fn undelivered(&self) -> UndeliveredPages {
        let errors =
            self.deliveries.iter().filter_map(|delivery| Some((delivery.notice.destination, delivery.error.as_ref()?)));
        let last_errors: BTreeMap<_, _> = errors.collect();

        let mut notice_ids = BTreeSet::new();
        let mut destinations = Vec::new();
        for (destination, error) in last_errors {
            let waiting: Vec<_> = self.deliveries_to(destination).filter(|delivery| !delivery.is_refresh).collect();
            notice_ids.extend(waiting.iter().map(|delivery| delivery.notice.id));
            destinations.extend(waiting.iter().min_by_key(|delivery| delivery.queued_ms).map(|oldest| PageBacklog {
                destination: destination.to_string(),
                count: u32::try_from(waiting.len()).unwrap_or(u32::MAX),
                since: format_rfc3339(oldest.queued_ms / 1000 * 1000),
                cause: oldest.notice.topic.cause.to_string(),
                subject: oldest.notice.topic.subject_or_node().to_owned(),
                error: oldest.error.as_ref().unwrap_or(error).clone(),
            }));
        }
        UndeliveredPages { count: u32::try_from(notice_ids.len()).unwrap_or(u32::MAX), destinations }
    }

    pub(super) fn deliveries_to_save(&self) -> Vec<Delivery> {
        self.deliveries.iter().filter(|delivery| !delivery.is_refresh).cloned().collect()
    }

    /// Puts the deliveries that the previous pager saved at the front of the queue.
    pub(super) fn restore(&mut self, saved: Vec<Delivery>) {
        let (sending, waiting): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.deliveries).into_iter().partition(|new| new.sending);
        self.deliveries = sending;
        for delivery in saved.into_iter().take(Destination::all().count() * MAX_WAITING).chain(waiting) {
            self.last_id = self.last_id.max(delivery.notice.id);
            self.add(delivery);
        }
    }
}

fn log_dropped(delivery: &Delivery, why: &str) {
    let Notice { destination, topic, text, .. } = &delivery.notice;
    let cause = topic.cause.as_str();
    let subject = topic.subject_or_node();
    let status = delivery.notice.status();
    if !delivery.is_refresh {
        error!(cause, subject, status, %destination, text, "page delivery failed; giving up because {why}");
    }
}
