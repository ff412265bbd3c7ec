//! Runs the real queue, and models what each destination passes on to a person.
//!
//! ntfy shows every message. Alertmanager notifies only when a set of labels begins or ends to fire, and PagerDuty only
//! when a `dedup_key` does.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use testkit::rng::Rng;
use zeta_bft_alerter::{self as alerter, DuePage};
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_outages::ClockReading;
use zeta_bft_paging::destination::Destination;
use zeta_bft_paging::notice::{Attempt, Notice};
use zeta_bft_paging::pager::{DeliveryQueue, NoticeDispatcher, SentAlerts, Spool};
use zeta_bft_paging::send::{self, PageOrigin};
use zeta_bft_paging::settings::PageRoutes;
use zeta_bft_status::outage::OutageHeadline;
use zeta_bft_status::page_text::PageText;

const DESTINATIONS: [Destination; 3] = [Destination::Ntfy, Destination::Alertmanager(0), Destination::PagerDuty];
const ORIGIN: PageOrigin<'_> = PageOrigin { cluster: "zeta", node: "a" };

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Message {
    #[default]
    Works,
    Down {
        needs_person: bool,
    },
}

/// What one destination has of one subject.
#[derive(Debug, Default)]
pub struct Thread {
    pub last: Message,
    pub firing: BTreeSet<String>,
}

pub struct Phones {
    second: u64,
    routes: PageRoutes,
    sent: SentAlerts,
    queue: DeliveryQueue,
    down_until: BTreeMap<Destination, u64>,
    threads: BTreeMap<(Destination, String), Thread>,
}

impl Phones {
    pub fn new() -> Self {
        let all = DESTINATIONS.to_vec();
        Self {
            second: 0,
            routes: PageRoutes { resolving: all.clone(), all, has_severities: true },
            sent: SentAlerts::default(),
            queue: DeliveryQueue::default(),
            down_until: BTreeMap::new(),
            threads: BTreeMap::new(),
        }
    }

    fn now(&self) -> ClockReading {
        ClockReading { boot: Timestamp::ZERO + Duration::from_secs(self.second), unix_ms: self.second * 1000 }
    }

    pub fn cut_one_off(&mut self, rng: &mut Rng) {
        self.down_until.insert(*rng.pick(&DESTINATIONS), self.second + rng.below(600));
    }

    pub fn restart_warden(&mut self) {
        let saved =
            serde_json::json!(Spool::snapshot(&std::mem::take(&mut self.sent), &std::mem::take(&mut self.queue)));
        serde_json::from_value::<Spool>(saved).unwrap().restore(self.now().boot, &mut self.sent, &mut self.queue);
    }

    pub fn is_drained(&self) -> bool {
        self.queue.next_attempt_time().is_none()
    }

    pub fn threads(&self, subject: &str) -> [(Destination, Option<&Thread>); 3] {
        DESTINATIONS.map(|to| (to, self.threads.get(&(to, subject.to_owned()))))
    }

    pub fn pass_a_second(&mut self, notices: &[alerter::Notice]) {
        self.second += 1;
        let now = self.now();

        let mut dispatch = NoticeDispatcher { now, routes: &self.routes, sent: &mut self.sent, queue: &mut self.queue };
        for notice in notices {
            match notice {
                alerter::Notice::Page(page) => dispatch.queue_page(page, text(page)),
                alerter::Notice::Resolved { topics, spells, .. } => {
                    dispatch.queue_resolved(topics, now.unix_ms, *spells, &[])
                }
                alerter::Notice::Diagnosis(_) => {}
            }
        }
        dispatch.refresh_alertmanagers();
        dispatch.queue_owed_pages(|_| false);

        // Of the attempts that run at once, the last may arrive first.
        let messages: Vec<_> = std::iter::from_fn(|| self.queue.take_due(now.boot)).collect();
        for notices in messages.iter().rev() {
            let is_up = self.down_until.get(&notices[0].destination).is_none_or(|until| self.second >= *until);
            if is_up {
                notices.iter().for_each(|notice| self.receive(notice));
            }
            let result = if is_up { Ok(()) } else { Err("HTTP 503".into()) };
            self.queue.record_attempt(now.boot, notices, Attempt { named: notices.len(), result });
        }
    }

    fn receive(&mut self, notice: &Notice) {
        let thread = self.threads.entry((notice.destination, notice.topic.subject_or_node().to_owned())).or_default();
        let before = thread.firing.len();
        for key in keys(notice) {
            if notice.ended_ms.is_some() {
                thread.firing.remove(&key);
            } else {
                thread.firing.insert(key);
            }
        }

        if notice.destination == Destination::Ntfy || thread.firing.len() != before {
            let outage = notice.outage.as_ref().filter(|_| notice.ended_ms.or(notice.over_ms).is_none());
            thread.last = outage.map_or(Message::Works, |outage| Message::Down { needs_person: outage.needs_person });
        }
    }
}

fn text(page: &DuePage) -> PageText {
    let outage = OutageHeadline {
        since_ms: Some(page.span.since_ms),
        needs_person: page.needs_person,
        ..OutageHeadline::default()
    };
    PageText { outage: Some(outage), ..PageText::default() }
}

/// The keys by which the destination tells the request's alerts from others.
fn keys(notice: &Notice) -> Vec<String> {
    match notice.destination {
        Destination::Alertmanager(_) => {
            let alerts = send::alertmanager_body(ORIGIN, notice);
            alerts.as_array().unwrap().iter().map(|alert| alert["labels"].to_string()).collect()
        }
        Destination::PagerDuty => vec![send::pagerduty_event(ORIGIN, notice, "key")["dedup_key"].to_string()],
        _ => Vec::new(),
    }
}
