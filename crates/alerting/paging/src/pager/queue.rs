//! The queue of undelivered pages and other notices.
//!
//! * **An open page stays queued until its destination has accepted a message that names it,** or is no longer
//!   configured. Failures only [slow the retries](backoff).
//! * Any other notice is dropped once it has failed for [`ENDED_LIFE`], or if more than [`MAX_ENDED`] wait.
//! * Destinations do not affect each other.
//! * Notices about one subject, or one problem of the node, go out in order, so that the last to arrive is the current
//!   one. Only a notice that its destination rejects is overtaken, because it may never be accepted.
//!
//! Every wait is measured on the boot clock, so a step of the wall clock changes nothing.

mod backlog;
mod backoff;
mod storms;

use crate::destination::Destination;
use crate::notice::{Attempt, DeliveryError, Notice, PageMessage, Topic};
use backoff::{LastAttempt, RetryWaits};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tracing::{error, info, warn};
use zeta_bft_core::protocol::types::Timestamp;

/// How long a notice that is not an open page is retried. A restart of the pager starts that time again.
const ENDED_LIFE: Duration = Duration::from_hours(7 * 24);
/// The most notices per destination that are not open pages.
pub(super) const MAX_ENDED: usize = 128;
/// Maximum concurrent attempts per destination, and so the most that a failing one gets after each wait.
const MAX_SENDING: usize = 4;

/// A queued notice, and the state of its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(super) notice: Notice,
    queued_ms: u64,
    /// Why the last attempt failed.
    error: Option<String>,
    #[serde(skip)]
    last_attempt: LastAttempt,
    #[serde(skip)]
    tried_at: Option<Timestamp>,
    #[serde(skip)]
    failing_since: Option<Timestamp>,
    #[serde(skip)]
    sending: bool,
    /// Whether this is a periodic resend to Alertmanager, which is tried once and not saved.
    #[serde(skip)]
    is_refresh: bool,
}

impl Delivery {
    fn is_open_page(&self) -> bool {
        !self.is_refresh && !self.notice.is_update && self.notice.ended_ms.or(self.notice.over_ms).is_none()
    }

    fn has_failed_for(&self, now: Timestamp, limit: Duration) -> bool {
        self.failing_since.is_some_and(|since| now.saturating_since(since) >= limit)
    }

    /// Whether `later` says all that the destination must still know of this notice. PagerDuty gets a resolved notice
    /// for each alert of a topic, so one does not replace another.
    fn is_replaced_by(&self, later: &Self) -> bool {
        let are_both_resolved = self.notice.ended_ms.is_some() && later.notice.ended_ms.is_some();
        self.is_same_alert(&later.notice) && !later.notice.is_update && !are_both_resolved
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
        self.is_same_alert(later) || (self.is_same_subject(later) && !self.last_attempt.is_rejection())
    }
}

/// The notices that have not been delivered yet, for all destinations.
#[derive(Debug, Default)]
pub struct DeliveryQueue {
    /// All queued deliveries, oldest first.
    deliveries: Vec<Delivery>,
    last_id: u64,
    waits: BTreeMap<Destination, RetryWaits>,
    recent: storms::RecentMessages,
}

impl DeliveryQueue {
    /// Takes an id that no other message has. A receiver may drop a message whose id it has seen.
    pub fn next_id(&mut self, wall_ms: u64) -> u64 {
        self.last_id = wall_ms.max(self.last_id.saturating_add(1));
        self.last_id
    }

    /// Queues a message for each destination. A repeated page replaces its queued copy.
    pub(super) fn push(&mut self, wall_ms: u64, message: &PageMessage, destinations: &[Destination]) {
        self.next_id(wall_ms);
        for destination in destinations {
            let new = self.new_delivery(wall_ms, message, *destination);
            // An update must not hold up a later notice. A repeated page has the diagnosis too.
            self.drop_waiting_update(&new.notice);
            // An earlier notice may wait an hour for its retry. Retry it now, so that it does not hold up the new one.
            self.deliveries
                .iter_mut()
                .filter(|old| old.must_precede(&new.notice))
                .for_each(|old| old.last_attempt = LastAttempt::None);

            let is_waiting_page = |delivery: &Delivery| !delivery.sending && delivery.notice.ended_ms.is_none();
            let last = self.deliveries.iter().rposition(|old| old.is_same_alert(&new.notice));
            let queued_copy = last.filter(|index| is_waiting_page(&self.deliveries[*index]) && is_waiting_page(&new));
            match queued_copy {
                Some(index) => {
                    let old = self.deliveries.remove(index);
                    let is_reminder = old.notice.is_reminder && new.notice.is_reminder;
                    let is_first_reminder = old.notice.is_first_reminder || new.notice.is_first_reminder;
                    let notice = Notice { id: old.notice.id, is_reminder, is_first_reminder, ..new.notice };
                    self.deliveries.push(Delivery { notice, is_refresh: false, ..old });
                }
                None => self.add(new),
            }
        }
    }

    /// Queues an update with the diagnosis. Unlike a repeat, it does not replace a queued copy of its page.
    pub(super) fn push_update(&mut self, wall_ms: u64, message: &PageMessage, destinations: &[Destination]) {
        self.next_id(wall_ms);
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
        self.next_id(wall_ms);
        let new = Delivery { is_refresh: true, ..self.new_delivery(wall_ms, message, destination) };
        if self.deliveries_to(destination).count() < MAX_ENDED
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
            last_attempt: LastAttempt::None,
            tried_at: None,
            failing_since: None,
            sending: false,
            is_refresh: false,
        }
    }

    fn add(&mut self, new: Delivery) {
        let destination = new.notice.destination;
        self.deliveries.push(new);
        self.drop_surplus(destination);
    }

    /// Drops what exceeds [`MAX_ENDED`]: periodic resends first, then updates, then resolved notices, then the pages
    /// whose problem has ended.
    fn drop_surplus(&mut self, destination: Destination) {
        let is_ended = |old: &Delivery| old.notice.destination == destination && !old.is_open_page() && !old.sending;
        let importance = |old: &Delivery| (!old.is_refresh, !old.notice.is_update, old.notice.ended_ms.is_none());

        for _ in MAX_ENDED..self.deliveries.iter().filter(|old| is_ended(old)).count() {
            let ended = self.deliveries.iter().enumerate().filter(|(_, old)| is_ended(old));
            if let Some((index, _)) = ended.min_by_key(|(_, old)| importance(old)) {
                log_dropped(&self.deliveries.remove(index), "the queue is full");
            }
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

    /// When the delivery at `index` may be tried: after its destination's wait, unless a storm holds it for longer.
    fn due_at(&self, index: usize) -> Timestamp {
        let Delivery { notice, last_attempt, .. } = &self.deliveries[index];
        let wait_end = self.waits.get(&notice.destination).map(|waits| waits.due_at(*last_attempt));
        wait_end.max(self.held_by_storm_until(notice)).unwrap_or_default()
    }

    pub fn next_attempt_time(&self) -> Option<Timestamp> {
        self.ready_indices().map(|index| self.due_at(index)).min()
    }

    /// Returns the notices of the next message that is due, and marks them as being sent. There are several only in a
    /// [storm](storms). Updates come last, first attempts come before retries, and retries take turns.
    pub fn take_due(&mut self, now: Timestamp) -> Option<Vec<Notice>> {
        let mut due: Vec<_> = self.ready_indices().filter(|index| self.due_at(*index) <= now).collect();
        due.sort_by_key(|index| {
            let delivery = &self.deliveries[*index];
            (delivery.notice.is_update, delivery.last_attempt.is_rejection(), delivery.tried_at)
        });

        let joined = self.join_storm(now, *due.first()?, &due);
        Some(joined.into_iter().map(|index| self.start_attempt(index)).collect())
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

    /// Records the result of a message from [`Self::take_due`]. The `notices` that it did not name stay as they were.
    pub fn record_attempt(&mut self, now: Timestamp, notices: &[Notice], Attempt { named, result }: Attempt) {
        let Some(destination) = notices.first().map(|notice| notice.destination) else { return };
        let mut is_refresh = false;
        let mut was_rejected_alone = false;

        for (position, notice) in notices.iter().enumerate() {
            let Some(index) = self.deliveries.iter().position(|old| old.sending && old.is_same_alert(notice)) else {
                continue;
            };
            self.deliveries[index].sending = false;
            is_refresh = self.deliveries[index].is_refresh;
            was_rejected_alone = self.deliveries[index].last_attempt == LastAttempt::Rejected;

            match &result {
                _ if position >= named => {}
                Ok(()) => self.remove_delivered(index),
                Err(failure) => self.record_failure(now, index, failure, named),
            }
        }

        if result.is_ok() && !is_refresh {
            self.waits.entry(destination).or_default().record_success();
            self.forget_rejections(destination, was_rejected_alone);
        }
    }

    fn remove_delivered(&mut self, index: usize) {
        let Delivery { notice, error, .. } = self.deliveries.remove(index);
        self.drop_overtaken(index, &notice);
        if error.is_some() {
            let Notice { topic, destination, .. } = &notice;
            info!(cause = topic.cause.as_str(), subject = topic.subject_or_node(), %destination, "page delivered after a retry");
        }
    }

    /// Keeps the delivery at `index` for a retry, or drops it. Its message had `size` notices.
    fn record_failure(&mut self, now: Timestamp, index: usize, failure: &DeliveryError, size: usize) {
        let is_replaced = self.deliveries[index + 1..].iter().any(|later| self.deliveries[index].is_replaced_by(later));
        let delivery = &mut self.deliveries[index];
        delivery.last_attempt = LastAttempt::from_failure(failure.retry, size);
        delivery.tried_at = Some(now);
        delivery.failing_since.get_or_insert(now);
        delivery.error = Some(failure.reason.clone());

        let error = &failure.reason;
        let destination = delivery.notice.destination;
        let cause = delivery.notice.topic.cause.as_str();
        let subject = delivery.notice.topic.subject_or_node();
        let waits = self.waits.entry(destination).or_default();
        waits.honour_pause(now, failure.retry);
        if delivery.is_refresh {
            warn!(cause, subject, error, %destination, "cannot repeat an alert to Alertmanager");
            self.deliveries.remove(index);
            return;
        }

        waits.back_off(now, destination, failure.retry);
        if is_replaced && (delivery.notice.is_update || delivery.last_attempt.is_rejection()) {
            warn!(cause, subject, %destination, error, "page delivery failed; a newer notice takes its place");
            self.deliveries.remove(index);
        } else if !delivery.is_open_page() && delivery.has_failed_for(now, ENDED_LIFE) {
            log_dropped(
                &self.deliveries.remove(index),
                &format!("it is no open page, and has failed for 7 days: {error}"),
            );
        } else {
            let again_in_s = waits.due_at(delivery.last_attempt).saturating_since(now).as_secs();
            warn!(cause, subject, %destination, error, again_in_s, "page delivery failed; will retry");
        }
    }

    /// Drops the rejected notices before `index` that `delivered` has overtaken, if their problem is over. A person
    /// would take them for the subject's latest state.
    fn drop_overtaken(&mut self, index: usize, delivered: &Notice) {
        let is_outdated = |old: &mut Delivery| {
            let is_over = old.notice.ended_ms.or(old.notice.over_ms).is_some();
            is_over && !old.sending && old.is_same_subject(delivered) && !delivered.destination.tracks_alerts()
        };
        for old in self.deliveries.extract_if(..index, is_outdated) {
            log_dropped(&old, "the destination rejected it, and has taken a newer one");
        }
    }

    /// Retries this destination's queued notices at once, because a test page has reached it or its address is new.
    pub fn resume_destination(&mut self, destination: Destination) {
        self.waits.remove(&destination);
        self.forget_rejections(destination, true);
    }

    /// Lets the rejected notices be joined again. The destination works now, so it may have refused every message.
    /// One that was rejected alone may spoil a joined message, so it needs proof that the destination `has_changed`.
    fn forget_rejections(&mut self, destination: Destination, has_changed: bool) {
        for delivery in self.deliveries.iter_mut().filter(|delivery| delivery.notice.destination == destination) {
            match delivery.last_attempt {
                LastAttempt::Rejected if !has_changed => {}
                LastAttempt::Rejected | LastAttempt::RejectedAmong(_) => delivery.last_attempt = LastAttempt::Failed,
                LastAttempt::None | LastAttempt::Failed => {}
            }
        }
    }

    pub(super) fn retain_destinations(&mut self, destinations: &[Destination]) {
        self.waits.retain(|destination, _| destinations.contains(destination));
        for removed in
            self.deliveries.extract_if(.., |old| !old.sending && !destinations.contains(&old.notice.destination))
        {
            log_dropped(&removed, "its destination is no longer configured");
        }
    }

    pub(super) fn deliveries_to_save(&self) -> Vec<Delivery> {
        self.deliveries.iter().filter(|delivery| !delivery.is_refresh).cloned().collect()
    }

    /// Puts the deliveries that the previous pager saved at the front of the queue.
    pub(super) fn restore(&mut self, saved: Vec<Delivery>) {
        let (sending, waiting): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.deliveries).into_iter().partition(|new| new.sending);
        self.deliveries = sending;
        for delivery in saved.into_iter().chain(waiting) {
            self.last_id = self.last_id.max(delivery.notice.id);
            self.deliveries.push(delivery);
        }
        Destination::all().for_each(|destination| self.drop_surplus(destination));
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
