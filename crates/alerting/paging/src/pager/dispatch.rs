//! Says which destinations get each of the alerter's notices, and queues it for them.

use super::queue::Queue;
use super::sent::{Message, Sent};
use crate::courier::Routes;
use crate::destination::Destination;
use crate::notice::Topic;
use zeta_bft_alerter::{Now, Page, Severity, Why};
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_status::page_text::PageText;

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

        // To Alertmanager, a warning that turns critical is a new alert, so end the old one there.
        if let Some(mut old) = self.sent.find(&page.topic).filter(|old| old.is_warning && !is_warning).cloned() {
            // The outage goes on, so this notice must not say that the subject works again.
            old.text.outage = None;
            self.push(&Message { ended_ms: Some(now_ms), ..old }, &self.alertmanagers());
        }

        let new = Message::new(page.topic.clone(), text.shortened(), now_ms);
        let mut message = self.sent.raise(self.now.boot, Message { is_warning, raised_ms: Some(now_ms), ..new });
        // The models' answers know nothing of the news.
        message.diagnosis.take_if(|_| page.why != Why::Repeat);
        self.push(&message, &self.routes.all);
    }

    pub(super) fn diagnosis(&mut self, topic: &Topic) {
        if let Some(message) = self.sent.find(topic) {
            self.queue.push_update(self.now.unix_ms, message, &self.routes.all);
        }
    }

    /// People get one notice, for the newest alert. A destination that tracks alerts gets one for each.
    pub fn resolved(&mut self, topics: &[Topic], ended_ms: u64) {
        let trackers: Vec<_> = self.routes.resolving.iter().copied().filter(|to| to.tracks_alerts()).collect();
        for topic in topics {
            let Some(message) = self.sent.resolve(self.now.boot, topic, ended_ms) else { continue };
            self.queue.mark_over(topic, ended_ms);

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
