//! Tracks recent pages and decides when they are resolved. Pages with the same cause, subject and reason form one
//! *topic*.
//!
//! A topic is resolved once its cause has been absent for [`CALM`], or its rule's longer time. Each recurrence within
//! `page_interval` multiplies that wait by six, up to `page_interval`. A flapping cause thus pages at most five times in
//! its first hour, then hourly.

use crate::notice::{SEPARATOR, Topic};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_status::causes::CALM;

/// Alertmanager keeps alerts in memory only, so open ones are sent again this often.
const REFRESH: Duration = Duration::from_secs(300);
/// A resolved notice is repeated to Alertmanager for this long, so that it reaches each instance behind a load balancer.
const RESOLVED_REPEATS: Duration = Duration::from_secs(15 * 60);
const MAX_ALERTS: usize = 256;
/// Maximum length of a page's text, in characters.
const MAX_TEXT: usize = 2048;
/// If its longest field would keep fewer characters, a page loses its end instead.
const MIN_FIELD: usize = 300;

/// Fits a page's text into [`MAX_TEXT`]. The longest field is cut first, so that the next step at the end stays.
fn shorten(text: &str) -> String {
    let surplus = text.chars().count().saturating_sub(MAX_TEXT);
    if surplus == 0 {
        return text.to_owned();
    }

    let longest = text.split(SEPARATOR).max_by_key(|field| field.chars().count());
    let part = longest.filter(|field| field.chars().count() > surplus + MIN_FIELD).unwrap_or(text);
    let end = part.char_indices().nth_back(surplus).map_or(0, |(at, _)| at);
    text.replacen(part, &format!("{}…", zeta_bft_untrusted::cut(part, end)), 1)
}

/// A page, or a notice that its problem is resolved, before destinations are assigned. Unresolved pages are also saved
/// to disk in this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(super) topic: Topic,
    pub(super) text: String,
    pub(super) started_ms: u64,
    pub(super) ended_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_warning: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) diagnosis: Option<String>,
}

#[derive(Debug)]
struct Alert {
    message: Message,
    paged_at: Timestamp,
    refreshed_at: Timestamp,
    calm: Duration,
    /// When the problem behind the alert ended: as `CLOCK_BOOTTIME`, and as Unix time in milliseconds.
    over_since: Option<(Timestamp, u64)>,
    resolved_at: Option<Timestamp>,
}

impl Alert {
    fn new(now: Timestamp, message: Message, calm: Duration) -> Self {
        Self { message, paged_at: now, refreshed_at: now, calm, over_since: None, resolved_at: None }
    }

    /// Whether to resend to Alertmanager now. For a resolved notice, the interval doubles from 2 s to a minute.
    fn needs_refresh(&self, now: Timestamp) -> bool {
        let wait = match self.resolved_at {
            None => REFRESH,
            Some(at) if now.saturating_since(at) > RESOLVED_REPEATS => return false,
            Some(at) => self.refreshed_at.saturating_since(at).clamp(Duration::from_secs(2), Duration::from_secs(60)),
        };
        now.saturating_since(self.refreshed_at) >= wait
    }
}

#[derive(Debug)]
pub(super) struct Alerts {
    page_interval: Duration,
    /// All alerts, sorted by the time of their last page, oldest first.
    all: Vec<Alert>,
}

impl Alerts {
    pub(super) fn new(page_interval: Duration) -> Self {
        Self { page_interval, all: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn topics(&self) -> Vec<Topic> {
        self.all.iter().map(|alert| alert.message.topic.clone()).collect()
    }

    /// When the last page on `topic` was raised. `None` if the topic has no unresolved alert.
    pub(super) fn paged_at(&self, topic: &Topic) -> Option<Timestamp> {
        self.open_pages().find(|(open, _)| *open == topic).map(|(_, at)| at)
    }

    /// The topic of each unresolved alert, and the time of its last page.
    pub(super) fn open_pages(&self) -> impl Iterator<Item = (&Topic, Timestamp)> {
        let open = self.all.iter().filter(|alert| alert.resolved_at.is_none());
        open.map(|alert| (&alert.message.topic, alert.paged_at))
    }

    pub(super) fn raise(
        &mut self,
        now: Timestamp,
        wall_ms: u64,
        topic: Topic,
        text: &str,
        is_warning: bool,
    ) -> Message {
        // An open alert stays critical, because Alertmanager would take another severity for another alert.
        let is_warning = is_warning && self.open(&topic).is_none_or(|open| open.message.is_warning);
        let diagnosis = self.open(&topic).and_then(|open| open.message.diagnosis.clone());

        let earlier = self.all.iter().position(|alert| alert.message.topic == topic).map(|at| self.all.remove(at));
        let (started_ms, calm) = match earlier {
            Some(open) if open.resolved_at.is_none() => (open.message.started_ms, open.calm),
            Some(resolved) => (wall_ms, (resolved.calm * 6).min(self.page_interval.max(CALM))),
            None => (wall_ms, CALM),
        };
        if self.all.len() >= MAX_ALERTS {
            self.all.remove(0);
        }
        let text = shorten(text);
        let message = Message { topic, text, started_ms, ended_ms: None, is_warning, diagnosis };
        self.all.push(Alert::new(now, message.clone(), calm));
        message
    }

    /// Sets the diagnosis of the open alerts on `topics`, which are all about one fault. Returns the update to send: the
    /// newest of these alerts, unless one of them had this diagnosis already.
    pub(super) fn set_diagnosis(&mut self, topics: &BTreeSet<Topic>, diagnosis: Option<&str>) -> Option<Message> {
        let open = self.all.iter_mut().filter(|alert| alert.resolved_at.is_none());
        let mut is_news = diagnosis.is_some();
        let mut newest = None;

        for message in open.map(|alert| &mut alert.message).filter(|message| topics.contains(&message.topic)) {
            is_news &= message.diagnosis.as_deref() != diagnosis;
            message.diagnosis = diagnosis.map(str::to_owned);
            newest = Some(message);
        }
        newest.filter(|_| is_news).cloned()
    }

    /// Records whether the problem behind `topic`'s open alert has ended. Once it has been over for the alert's quiet
    /// period (`calm`), closes the alert and returns the "resolved" message to send.
    pub(super) fn observe(
        &mut self,
        now: Timestamp,
        wall_ms: u64,
        topic: &Topic,
        state: CauseState,
        min_calm: Duration,
    ) -> Option<Message> {
        let alert = self.open(topic)?;
        alert.over_since = (state == CauseState::Ended).then(|| alert.over_since.unwrap_or((now, wall_ms)));
        let (_, ended_ms) =
            alert.over_since.filter(|(since, _)| now.saturating_since(*since) >= alert.calm.max(min_calm))?;
        self.end(now, ended_ms, topic)
    }

    /// Marks the open alert for `topic` as resolved, and returns its message. `None` if no such alert is open.
    pub(super) fn end(&mut self, now: Timestamp, ended_ms: u64, topic: &Topic) -> Option<Message> {
        let alert = self.open(topic)?;
        alert.resolved_at = Some(now);
        alert.refreshed_at = now;
        alert.message.ended_ms = Some(ended_ms.max(alert.message.started_ms));
        Some(alert.message.clone())
    }

    /// Whether an ongoing problem should page again at once because its reason has changed, say from `quota` to `auth`.
    /// True if the current reason has not paged within `page_interval`. This cannot flood the operator, because each
    /// reason needs a quorum and there are few reasons.
    pub(super) fn is_new_reason(&self, now: Timestamp, topic: &Topic, state: CauseState) -> bool {
        let CauseState::Lasts(Some(reason)) = state else { return false };
        let current = Topic { reason: Some(reason.to_string()), ..topic.clone() };
        let is_recent = |alert: &Alert| now.saturating_since(alert.paged_at) < self.page_interval + CALM;
        !self.all.iter().any(|alert| alert.message.topic == current && is_recent(alert))
    }

    /// The open alert on `topic`, if its severity is `warning`.
    pub(super) fn open_warning(&mut self, topic: &Topic) -> Option<Message> {
        self.open(topic).map(|alert| alert.message.clone()).filter(|message| message.is_warning)
    }

    /// Forgets alerts that were resolved at least `page_interval` ago. Returns the messages that are due to be resent
    /// to Alertmanager, which keeps alerts only in memory.
    pub(super) fn upkeep(&mut self, now: Timestamp) -> Vec<Message> {
        self.all.retain(|alert| alert.resolved_at.is_none_or(|at| now.saturating_since(at) < self.page_interval));
        let refresh = |alert: &mut Alert| {
            alert.refreshed_at = now;
            alert.message.clone()
        };
        self.all.iter_mut().filter(|alert| alert.needs_refresh(now)).map(refresh).collect()
    }

    pub(super) fn saved(&self) -> Vec<Message> {
        self.all.iter().filter(|alert| alert.resolved_at.is_none()).map(|alert| alert.message.clone()).collect()
    }

    pub(super) fn restore(&mut self, now: Timestamp, saved: Vec<Message>) {
        for message in saved {
            if self.all.len() < MAX_ALERTS && self.all.iter().all(|alert| alert.message.topic != message.topic) {
                self.all.push(Alert::new(now, message, CALM));
            }
        }
    }

    fn open(&mut self, topic: &Topic) -> Option<&mut Alert> {
        self.all.iter_mut().find(|alert| alert.message.topic == *topic && alert.resolved_at.is_none())
    }
}
