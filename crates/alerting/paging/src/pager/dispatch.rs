//! Says which destinations get each of the alerter's notices, and queues it for them.
//!
//! ntfy, Slack, Discord, Telegram and a command get one notice for an outage, however many pages it had. The webhook,
//! Alertmanager and PagerDuty get one for each alert that they were sent. If another page about the subject stays open,
//! a notice for people names it under `Still open`. The reminder of an [acknowledged](super::ack) page goes only to
//! Alertmanager and PagerDuty.
//!
//! Each configured destination is owed each open page. One that is new, or has a new address, gets those that are neither
//! acknowledged nor silenced, and each of the others when that ends.

use super::queue::DeliveryQueue;
use super::sent::SentAlerts;
use crate::destination::Destination;
use crate::notice::{PageMessage, Topic};
use crate::settings::PageRoutes;
use zeta_bft_alerter::rules::RuleSelector;
use zeta_bft_alerter::{DuePage, PageTrigger};
use zeta_bft_causes::EndEvidence;
use zeta_bft_causes::{Cause, PageSeverity};
use zeta_bft_outages::{BadSpells, ClockReading};
use zeta_bft_status::page_text::PageText;
use zeta_bft_status::problems::Problem;

/// After this many pages with news on one topic, further ones only change the text of the last alert.
const MAX_REPLACED: usize = 16;

/// Records the alerter's notices as sent, and queues each for the destinations that should get it.
pub struct NoticeDispatcher<'a> {
    pub now: ClockReading,
    pub routes: &'a PageRoutes,
    pub sent: &'a mut SentAlerts,
    pub queue: &'a mut DeliveryQueue,
}

impl NoticeDispatcher<'_> {
    /// Records `page` as open, and queues it for its destinations.
    ///
    /// A reminder keeps the open page's acknowledgement, and then goes only to the destinations that have their own.
    /// Any other page ends the acknowledgements of its outage.
    pub fn queue_page(&mut self, page: &DuePage, text: PageText) {
        let now_ms = self.now.unix_ms;
        let is_warning = self.routes.has_severities && page.severity == PageSeverity::Warning;
        let replaced = self.replaced_severities(page, &text, is_warning);
        let repeated_page = self
            .sent
            .find_open(&page.topic)
            .filter(|open| page.trigger == PageTrigger::Repeat && open.replaced == replaced);
        let is_reminder = repeated_page.is_some();

        // A change of `needs_person` ends no acknowledgement, because it flaps after a boot until the agents vote.
        let may_keep_ack = |open: &&PageMessage| {
            let is_worse = open.is_warning && !is_warning;
            page.trigger == PageTrigger::Repeat && !is_worse && !page.has_other_cause
        };
        let unchanged_page = self.sent.find_open(&page.topic).filter(may_keep_ack);
        let ack = unchanged_page.and_then(|open| open.active_ack(now_ms)).cloned();
        let reminders = repeated_page.map(|open| open.reminders.unwrap_or(0).saturating_add(ack.is_none().into()));
        let destinations = audience(self.routes, ack.is_some());
        let mut queued_for = unchanged_page.and_then(|open| open.queued_for.clone()).unwrap_or_default();
        queued_for.extend(&destinations);

        if ack.is_none()
            && let Some(subject) = page.topic.outage_subject()
        {
            for open in self.sent.open_pages_mut().filter(|open| open.topic.outage_subject() == Some(subject)) {
                open.ack = None;
            }
        }

        let new = PageMessage::new(page.topic.clone(), text.shortened(), now_ms);
        let queued_for = Some(queued_for);
        let new = PageMessage { is_warning, replaced, reminders, ack, queued_for, raised_ms: Some(now_ms), ..new };
        let mut message = self.sent.record_page(self.now.boot, new);
        if page.trigger != PageTrigger::Repeat {
            // The diagnosis predates the news in this page.
            message.diagnosis = None;
        }
        message.is_reminder = is_reminder;
        self.enqueue(&message, &destinations);
    }

    /// Queues each open page for the destinations that are owed it, and drops the notices for those that are gone.
    pub fn queue_owed_pages(&mut self, is_silenced: impl Fn(&Topic) -> bool) {
        let configured = &self.routes.all;
        self.queue.retain_destinations(configured);

        for page in self.sent.open_pages_mut() {
            let mut owed = audience(self.routes, page.active_ack(self.now.unix_ms).is_some());
            let queued_for = page.queued_for.get_or_insert_with(|| configured.iter().copied().collect());
            queued_for.retain(|to| configured.contains(to));
            owed.retain(|to| !is_silenced(&page.topic) && queued_for.insert(*to));

            if !owed.is_empty() {
                self.queue.push(self.now.unix_ms, page, &receivers(page, &owed));
            }
        }
    }

    /// Notes the digest of a destination's URL. With another URL than before, it counts as a new destination.
    pub fn note_address(&mut self, destination: Destination, digest: u64) {
        if self.sent.addresses.insert(destination, digest).is_none_or(|earlier| earlier == digest) {
            return;
        }

        self.queue.resume_destination(destination);
        for queued_for in self.sent.open_pages_mut().filter_map(|page| page.queued_for.as_mut()) {
            queued_for.remove(&destination);
        }
    }

    /// The severities of the earlier pages on this topic that have been replaced, oldest first. The open page is added
    /// to them only if `page` has news or a higher severity.
    fn replaced_severities(&self, page: &DuePage, text: &PageText, is_warning: bool) -> Vec<PageSeverity> {
        let Some(open) = self.sent.find_open(&page.topic) else { return Vec::new() };
        let needs_person = |text: &PageText| text.outage.as_ref().map(|outage| outage.needs_person);
        let has_other_need = needs_person(text).zip(needs_person(&open.text)).is_some_and(|(new, old)| new != old);

        let has_news = (page.trigger != PageTrigger::Repeat || has_other_need) && open.replaced.len() < MAX_REPLACED;
        // The severity is one of Alertmanager's labels, so a higher severity is always a new alert.
        let is_worse = open.is_warning && !is_warning;

        let mut replaced = open.replaced.clone();
        if has_news || is_worse {
            replaced.push(open.severity());
        }
        replaced
    }

    pub fn queue_diagnosis(&mut self, topic: &Topic) {
        if let Some(message) = self.sent.find_open(topic) {
            self.queue.push_update(self.now.unix_ms, message, &self.routes.all);
        }
    }

    /// Resolves the alerts on `topics`, and queues their notices. People get one notice, for the newest alert. A
    /// destination that tracks alerts gets one for each. `problems` are those that are listed now.
    pub fn queue_resolved(&mut self, topics: &[Topic], ended_ms: u64, spells: Option<BadSpells>, problems: &[Problem]) {
        let trackers: Vec<_> = self.routes.resolving.iter().copied().filter(|to| to.tracks_alerts()).collect();
        for topic in topics {
            let Some(message) = self.sent.resolve(self.now.boot, topic, ended_ms, spells) else { continue };
            self.queue.mark_problem_ended(topic, ended_ms);

            // A request to Alertmanager has all the alerts of a topic, but an event for PagerDuty has only one.
            if trackers.contains(&Destination::PagerDuty) {
                for count in 0..message.replaced.len() {
                    let replaced = message.replaced[..count].to_vec();
                    self.enqueue(&PageMessage { replaced, ..message.clone() }, &[Destination::PagerDuty]);
                }
            }

            let stays_open = |open: &&PageMessage| open.topic.has_same_subject(topic) && !topics.contains(&open.topic);
            let still_open =
                self.sent.open_pages().filter(stays_open).filter_map(|open| present_headline(open, problems)).last();
            let message = PageMessage { still_open, ..message };

            let is_newest = topics.last() == Some(topic);
            self.enqueue(&message, if is_newest { &self.routes.resolving } else { &trackers });
        }
    }

    /// Queues the periodic resends that are due, because Alertmanager forgets its alerts when it restarts.
    pub fn refresh_alertmanagers(&mut self) {
        for message in self.sent.take_refreshes(self.now.boot) {
            for to in receivers(&message, &self.alertmanagers()) {
                self.queue.push_refresh(self.now.unix_ms, &message, to);
            }
        }
    }

    fn enqueue(&mut self, message: &PageMessage, destinations: &[Destination]) {
        self.queue.push(self.now.unix_ms, message, &receivers(message, destinations));
    }

    fn alertmanagers(&self) -> Vec<Destination> {
        self.routes.all.iter().copied().filter(|to| matches!(to, Destination::Alertmanager(_))).collect()
    }
}

/// The destinations for a page. An acknowledgement does not affect those that have their own.
fn audience(routes: &PageRoutes, is_acknowledged: bool) -> Vec<Destination> {
    routes.all.iter().copied().filter(|to| !is_acknowledged || to.has_own_ack()).collect()
}

/// What is true now of an open page. `None` if its problem has left the list, and the page only waits to be resolved.
fn present_headline(open: &PageMessage, problems: &[Problem]) -> Option<String> {
    let end = RuleSelector::new(open.topic.cause, true).end_evidence();
    if matches!(end, EndEvidence::SubjectWorks | EndEvidence::Warden) {
        return Some(open.text.headline.clone());
    }

    let is_paged = |problem: &&Problem| problem.page_topic().as_ref() == Some(&open.topic);
    problems.iter().find(is_paged).map(|problem| PageText::from_problem(problem).headline)
}

/// Those of `destinations` that should get a message. A page about a failing destination goes only to the others.
fn receivers(message: &PageMessage, destinations: &[Destination]) -> Vec<Destination> {
    let is_about_destination = message.topic.cause == Cause::PagesUndelivered;
    let failing = if is_about_destination { message.topic.reason.as_ref() } else { None };
    destinations.iter().copied().filter(|to| failing != Some(&to.to_string())).collect()
}
