//! The texts of the alerts that were sent. A resolved notice quotes them, and Alertmanager must hear them again.

use crate::destination::Destination;
use crate::notice::{PageMessage, Topic};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_alerter::OpenAlert;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_outages::BadSpells;

/// Alertmanager keeps alerts in memory only, so open ones are sent again this often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// A resolved notice is repeated to Alertmanager for this long, so that it reaches each instance behind a load
/// balancer.
const RESOLVED_REPEAT_PERIOD: Duration = Duration::from_secs(15 * 60);
/// The most alerts that are read from a saved file.
const MAX_RESTORED: usize = 4096;

#[derive(Debug)]
struct SentAlert {
    message: PageMessage,
    refreshed_at: Timestamp,
    resolved_at: Option<Timestamp>,
}

impl SentAlert {
    /// Whether to resend to Alertmanager now. For a resolved notice, the interval doubles from 2 s to a minute.
    fn needs_refresh(&self, now: Timestamp) -> bool {
        let wait = match self.resolved_at {
            Some(at) => self.refreshed_at.saturating_since(at).clamp(Duration::from_secs(2), Duration::from_secs(60)),
            None => REFRESH_INTERVAL,
        };
        now.saturating_since(self.refreshed_at) >= wait
    }
}

/// The open and the recently resolved alerts.
#[derive(Debug, Default)]
pub struct SentAlerts {
    /// Sorted by the time of their last page, oldest first.
    alerts: Vec<SentAlert>,
    /// The digest of the URL that each destination had when they were sent.
    pub(super) addresses: BTreeMap<Destination, u64>,
}

impl SentAlerts {
    pub(super) fn open_pages(&self) -> impl Iterator<Item = &PageMessage> {
        self.alerts.iter().filter(|alert| alert.resolved_at.is_none()).map(|alert| &alert.message)
    }

    pub fn open_topics(&self) -> impl Iterator<Item = &Topic> {
        self.open_pages().map(|message| &message.topic)
    }

    pub(super) fn open_pages_mut(&mut self) -> impl Iterator<Item = &mut PageMessage> {
        self.alerts.iter_mut().filter(|alert| alert.resolved_at.is_none()).map(|alert| &mut alert.message)
    }

    pub(super) fn find_open(&self, topic: &Topic) -> Option<&PageMessage> {
        self.open_pages().find(|message| message.topic == *topic)
    }

    /// Records a page, and returns it as it is sent. A page on an open topic continues that alert, unless it is about a
    /// later outage.
    pub(super) fn record_page(&mut self, now: Timestamp, mut page: PageMessage) -> PageMessage {
        if let Some(open) = self.find_open(&page.topic) {
            let is_later = open.outage_since_ms().zip(page.outage_since_ms()).is_some_and(|(old, new)| old < new);
            if !is_later {
                page.started_ms = open.started_ms;
            }
            page.is_warning &= open.is_warning;
            page.has_service_labels = open.has_service_labels;
            page.diagnosis.clone_from(&open.diagnosis);
        }

        self.alerts.retain(|alert| alert.message.topic != page.topic);
        self.alerts.push(SentAlert { message: page.clone(), refreshed_at: now, resolved_at: None });
        page
    }

    /// Marks the open alert on `topic` as resolved, and returns its notice. `spells` are all those of its subject.
    pub(super) fn resolve(
        &mut self,
        now: Timestamp,
        topic: &Topic,
        ended_ms: u64,
        spells: Option<BadSpells>,
    ) -> Option<PageMessage> {
        let alert =
            self.alerts.iter_mut().find(|alert| alert.message.topic == *topic && alert.resolved_at.is_none())?;
        alert.resolved_at = Some(now);
        alert.refreshed_at = now;
        alert.message.ended_ms = Some(ended_ms.max(alert.message.started_ms));
        if let Some(outage) = &mut alert.message.text.outage {
            outage.spells = spells;
        }
        Some(alert.message.clone())
    }

    pub fn set_diagnosis(&mut self, topic: &Topic, diagnosis: Option<&str>) {
        for message in self.open_pages_mut().filter(|message| message.topic == *topic) {
            message.diagnosis = diagnosis.map(str::to_owned);
        }
    }

    /// Marks the alerts on `topics` that are about `persona` as ending because that persona was turned off.
    pub fn set_turned_off(&mut self, persona: &str, topics: &[Topic]) {
        let messages = self.alerts.iter_mut().map(|alert| &mut alert.message);
        for message in messages.filter(|message| topics.contains(&message.topic)) {
            message.is_turned_off |= message.topic.subject.as_deref() == Some(persona);
        }
    }

    pub fn diagnosis_digests(&self) -> BTreeMap<Topic, u64> {
        self.open_pages().filter_map(|message| Some((message.topic.clone(), message.diagnosis_digest()?))).collect()
    }

    /// Returns the messages that are due to be resent to Alertmanager, and forgets the resolved ones that never will
    /// be.
    pub(super) fn take_refreshes(&mut self, now: Timestamp) -> Vec<PageMessage> {
        self.alerts
            .retain(|alert| alert.resolved_at.is_none_or(|at| now.saturating_since(at) <= RESOLVED_REPEAT_PERIOD));
        let refresh = |alert: &mut SentAlert| {
            alert.refreshed_at = now;
            alert.message.clone()
        };
        self.alerts.iter_mut().filter(|alert| alert.needs_refresh(now)).map(refresh).collect()
    }

    /// Inserts the alerts that an earlier pager saved, ahead of the present ones. Skips a topic that is already there.
    pub(super) fn restore(&mut self, now: Timestamp, saved: Vec<PageMessage>) {
        let mut topics: BTreeSet<_> = self.alerts.iter().map(|alert| alert.message.topic.clone()).collect();
        let sent = saved.into_iter().filter(|message| !message.is_covered && topics.insert(message.topic.clone()));

        let restored =
            sent.take(MAX_RESTORED).map(|message| SentAlert { message, refreshed_at: now, resolved_at: None });
        self.alerts.splice(..0, restored);
    }

    /// What the alerter must know of the open alerts after a restart.
    pub fn to_open_alerts(&self, now_ms: u64) -> Vec<OpenAlert> {
        let describe = |message: &PageMessage| OpenAlert {
            topic: message.topic.clone(),
            severity: message.severity(),
            paged_ms: message.raised_ms.unwrap_or(now_ms),
            since_ms: message.outage_since_ms().or(message.text.since_ms).or(Some(message.started_ms)),
            is_outage: message.text.outage.as_ref().is_none_or(|outage| outage.since_ms.is_some()),
            needs_person: message.text.outage.as_ref().is_none_or(|outage| outage.needs_person),
            diagnosis: message.diagnosis_digest(),
        };
        self.open_pages().map(describe).collect()
    }
}
