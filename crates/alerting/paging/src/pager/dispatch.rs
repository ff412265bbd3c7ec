//! Says which destinations get each of the alerter's notices, and queues it for them.
//!
//! ntfy, Slack, Discord, Telegram and a command get one notice for an outage, however many pages it had. The webhook,
//! Alertmanager and PagerDuty get one for each alert that they were sent. If another page about the subject stays open,
//! a notice for people names it under `Still open`. The reminder of an [acknowledged](super::ack) page goes only to Alertmanager
//! and PagerDuty.

use super::queue::Queue;
use super::sent::Sent;
use crate::courier::Routes;
use crate::destination::Destination;
use crate::notice::{Message, Topic};
use zeta_bft_alerter::{Now, Page, Severity, Spells, Why};
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_status::page_text::PageText;

/// After this many pages with news on one topic, further ones only change the text of the last alert.
const MAX_REPLACED: usize = 16;

pub struct Dispatch<'a> {
    pub now: Now,
    pub routes: &'a Routes,
    pub sent: &'a mut Sent,
    pub queue: &'a mut Queue,
}

impl Dispatch<'_> {
    pub fn page(&mut self, page: &Page, text: PageText) {
        let now_ms = self.now.unix_ms;
        let is_warning = self.routes.severities && page.severity == Severity::Warning;
        let replaced = self.replaced_by(page, &text, is_warning);
        let repeated = self.sent.find(&page.topic).filter(|open| page.why == Why::Repeat && open.replaced == replaced);
        let is_reminder = repeated.is_some();

        // An outage that begins before the last one's page has resolved is first told by a reminder.
        let start_ms = page.earlier.map_or(page.since_ms, |spells| spells.since_ms);
        // The need for a person does not count, because it wavers after a boot, until the agents have voted.
        let is_known = |open: &&Message| {
            let is_worse = open.is_warning && !is_warning;
            page.why == Why::Repeat && !is_worse && open.outage_since_ms().is_none_or(|since_ms| start_ms <= since_ms)
        };
        let known = self.sent.find(&page.topic).filter(is_known);
        let ack = known.and_then(|open| open.ack_at(now_ms)).cloned();
        let reminders = repeated.map(|open| open.reminders.unwrap_or(0).saturating_add(ack.is_none().into()));
        let is_due = |to: &Destination| ack.is_none() || to.has_own_ack();
        let destinations: Vec<_> = self.routes.all.iter().copied().filter(is_due).collect();

        if let Some(subject) = page.topic.outage_of().filter(|_| ack.is_none()) {
            let of_outage = self.sent.open_mut().filter(|open| open.topic.outage_of() == Some(subject));
            of_outage.for_each(|open| open.ack = None);
        }

        let new = Message::new(page.topic.clone(), text.shortened(), now_ms);
        let new = Message { is_warning, replaced, reminders, ack, raised_ms: Some(now_ms), ..new };
        let mut message = self.sent.raise(self.now.boot, new);
        // The models' answers know nothing of the news.
        message.diagnosis.take_if(|_| page.why != Why::Repeat);
        message.is_reminder = is_reminder;
        self.push(&message, &destinations);
    }

    /// The earlier pages of the alert that this page continues. The last is one of them only if this one has news.
    fn replaced_by(&self, page: &Page, text: &PageText, is_warning: bool) -> Vec<Severity> {
        let Some(open) = self.sent.find(&page.topic) else { return Vec::new() };
        let needs_person = |text: &PageText| text.outage.as_ref().map(|outage| outage.needs_person);
        let has_other_need = needs_person(text).zip(needs_person(&open.text)).is_some_and(|(new, old)| new != old);

        let has_news = (page.why != Why::Repeat || has_other_need) && open.replaced.len() < MAX_REPLACED;
        // The severity is a label, so another is always another alert.
        let is_worse = open.is_warning && !is_warning;
        open.replaced.iter().copied().chain((has_news || is_worse).then(|| open.severity())).collect()
    }

    pub(super) fn diagnosis(&mut self, topic: &Topic) {
        if let Some(message) = self.sent.find(topic) {
            self.queue.push_update(self.now.unix_ms, message, &self.routes.all);
        }
    }

    /// People get one notice, for the newest alert. A destination that tracks alerts gets one for each.
    pub fn resolved(&mut self, topics: &[Topic], ended_ms: u64, spells: Option<Spells>) {
        let trackers: Vec<_> = self.routes.resolving.iter().copied().filter(|to| to.tracks_alerts()).collect();
        for topic in topics {
            let Some(message) = self.sent.resolve(self.now.boot, topic, ended_ms, spells) else { continue };
            self.queue.mark_over(topic, ended_ms);

            // A request to Alertmanager has all the alerts of a topic, but an event for PagerDuty has only one.
            if trackers.contains(&Destination::PagerDuty) {
                for count in 0..message.replaced.len() {
                    let replaced = message.replaced[..count].to_vec();
                    self.push(&Message { replaced, ..message.clone() }, &[Destination::PagerDuty]);
                }
            }

            let is_left = |open: &&Message| open.topic.has_same_subject(topic) && !topics.contains(&open.topic);
            let still_open = self.sent.open().filter(is_left).last().map(|open| open.text.headline.clone());
            let message = Message { still_open, ..message };

            let is_newest = topics.last() == Some(topic);
            self.push(&message, if is_newest { &self.routes.resolving } else { &trackers });
        }
    }

    pub fn refresh_alertmanagers(&mut self) {
        for message in self.sent.take_refreshes(self.now.boot) {
            for to in receivers(&message, &self.alertmanagers()) {
                self.queue.push_refresh(self.now.unix_ms, &message, to);
            }
        }
    }

    fn push(&mut self, message: &Message, destinations: &[Destination]) {
        self.queue.push(self.now.unix_ms, message, &receivers(message, destinations));
    }

    fn alertmanagers(&self) -> Vec<Destination> {
        self.routes.all.iter().copied().filter(|to| matches!(to, Destination::Alertmanager(_))).collect()
    }
}

/// Those of `destinations` that should get a message. A page about a failing destination goes only to the others.
fn receivers(message: &Message, destinations: &[Destination]) -> Vec<Destination> {
    let failing =
        message.topic.reason.as_ref().filter(|_| message.topic.known_cause() == Some(PageCause::PagesUndelivered));
    destinations.iter().copied().filter(|to| failing != Some(&to.to_string())).collect()
}
