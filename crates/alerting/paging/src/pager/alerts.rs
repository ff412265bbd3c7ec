//! Tracks recent pages and decides when they are resolved. Pages with the same cause, subject and reason form one
//! *topic*.
//!
//! A topic is resolved once its cause has been absent for [`CALM`], or its rule's longer time. Each recurrence within
//! `page_interval` multiplies that wait by six, up to `page_interval`. A flapping cause thus pages at most five times in
//! its first hour, then hourly.
//!
//! The protocol core forgets its pages when the warden restarts, and raises them again. Such a repeat is held back until
//! it is due, so that one incident stays one page.

use super::error_lines::Paged;
use super::full_disk::{self, JOIN_TIME};
use crate::notice::Topic;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::PageCause;
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_status::causes::CALM;
use zeta_bft_status::page_text::PageText;

/// Alertmanager keeps alerts in memory only, so open ones are sent again this often.
const REFRESH: Duration = Duration::from_secs(300);
/// A resolved notice is repeated to Alertmanager for this long, so that it reaches each instance behind a load balancer.
const RESOLVED_REPEATS: Duration = Duration::from_secs(15 * 60);
const MAX_ALERTS: usize = 256;

/// A page, or a notice that its problem is resolved, before destinations are assigned. Unresolved pages are also saved
/// to disk in this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(super) topic: Topic,
    #[serde(flatten)]
    pub(super) text: PageText,
    pub(super) started_ms: u64,
    pub(super) ended_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_warning: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) diagnosis: Option<String>,
    /// When the page was last raised, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) raised_ms: Option<u64>,
    /// Whether the page was not sent, because another reports the same [full disk](full_disk).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_covered: bool,
}

impl Message {
    /// A critical page.
    pub(super) fn new(topic: Topic, text: PageText, started_ms: u64) -> Self {
        Self {
            topic,
            text,
            started_ms,
            ended_ms: None,
            is_warning: false,
            diagnosis: None,
            raised_ms: None,
            is_covered: false,
        }
    }

    pub(super) fn outage_since_ms(&self) -> Option<u64> {
        outage_since_ms(&self.text)
    }

    /// Whether `text` is about a later outage than this page.
    fn is_outdated_by(&self, text: &PageText) -> bool {
        self.outage_since_ms().zip(outage_since_ms(text)).is_some_and(|(old, new)| old < new)
    }
}

fn outage_since_ms(text: &PageText) -> Option<u64> {
    text.outage.as_ref()?.since_ms
}

/// Whether each page with this cause is news. A request for approval names an episode, which a restart changes.
fn reports_an_event(cause: PageCause) -> bool {
    use PageCause::{ApprovalWanted, CopiedAside, LadderPage, LeftStopped, RunbookFailed, RunbookUndoFailed};
    matches!(cause, ApprovalWanted | CopiedAside | LadderPage | LeftStopped | RunbookFailed | RunbookUndoFailed)
}

#[derive(Debug)]
struct Alert {
    message: Message,
    paged_at: Timestamp,
    /// The time of the last page that was not a repeat.
    news_at: Timestamp,
    refreshed_at: Timestamp,
    calm: Duration,
    /// When the problem behind the alert ended: as `CLOCK_BOOTTIME`, and as Unix time in milliseconds.
    over_since: Option<(Timestamp, u64)>,
    resolved_at: Option<Timestamp>,
    /// Whether an earlier warden sent the page, and its cause has not been seen to end.
    is_inherited: bool,
    /// The topics on which the protocol core has repeated an inherited page before that was due.
    held_repeats: BTreeSet<Topic>,
}

impl Alert {
    fn new(now: Timestamp, message: Message, calm: Duration) -> Self {
        Self {
            message,
            paged_at: now,
            news_at: now,
            refreshed_at: now,
            calm,
            over_since: None,
            resolved_at: None,
            is_inherited: false,
            held_repeats: BTreeSet::new(),
        }
    }

    /// Whether the alert is open, was sent, and may [cover](full_disk) others.
    fn may_cover(&self) -> bool {
        self.resolved_at.is_none() && !self.message.is_covered && full_disk::may_cover(&self.message.topic)
    }

    /// Whether to resend to Alertmanager now. For a resolved notice, the interval doubles from 2 s to a minute.
    fn needs_refresh(&self, now: Timestamp) -> bool {
        let wait = match self.resolved_at {
            _ if self.message.is_covered => return false,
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

    /// The start time that the open page on a listed problem has stated, unless that problem has ended since.
    pub(super) fn since_ms(&self, topic: &Topic) -> Option<u64> {
        let lasting = self.all.iter().find(|alert| alert.message.topic == *topic && alert.over_since.is_none())?;
        lasting.message.text.since_ms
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
        text: impl Into<PageText>,
        is_warning: bool,
    ) -> Message {
        let text = text.into().shortened();
        let mut message = Message { is_warning, raised_ms: Some(wall_ms), ..Message::new(topic, text, wall_ms) };

        let mut is_repeat = false;
        let mut news_at = now;
        let earlier = self.all.iter().position(|alert| alert.message.topic == message.topic);
        let calm = match earlier.map(|at| self.all.remove(at)) {
            Some(open) if open.resolved_at.is_none() => {
                // An open alert stays critical, because Alertmanager would take another severity for another alert.
                message.is_warning &= open.message.is_warning;
                if !open.message.is_outdated_by(&message.text) {
                    message.started_ms = open.message.started_ms;
                    let slack = Duration::from_mins(1).min(self.page_interval / 2);
                    is_repeat = open.is_inherited || now + slack >= open.paged_at + self.page_interval;
                }
                if is_repeat {
                    news_at = open.news_at;
                }
                message.diagnosis = open.message.diagnosis;
                open.calm
            }
            Some(resolved) => (resolved.calm * 6).min(self.page_interval.max(CALM)),
            None => CALM,
        };

        if self.all.len() >= MAX_ALERTS {
            self.all.remove(0);
        }
        self.all.push(Alert { news_at, ..Alert::new(now, message.clone(), calm) });

        // A page that comes before its hourly repeat reports a change, which the models' answers do not know of. The
        // alert keeps them, or they would be sent again as an update.
        Message { diagnosis: message.diagnosis.filter(|_| is_repeat), ..message }
    }

    /// Holds back a page of the protocol core that only repeats what an earlier warden has sent. Returns whether it
    /// did. That happens once per topic: the core's next page reports a change.
    pub(super) fn hold_repeat(&mut self, now: Timestamp, topic: &Topic, text: &PageText) -> bool {
        let cause = topic.known_cause();
        if cause.is_none_or(reports_an_event) {
            return false;
        }

        // These two say no more than that the outage goes on, unless they ask for a person.
        let is_reminder = matches!(cause, Some(PageCause::StillDown | PageCause::CrashLoop))
            && text.outage.as_ref().is_some_and(|outage| !outage.needs_person);
        let says_the_same = |sent: &Message| {
            let is_same_outage = sent.topic.subject == topic.subject && sent.outage_since_ms().is_some();
            (sent.topic == *topic || (is_reminder && is_same_outage)) && !sent.is_outdated_by(text)
        };

        let page_interval = self.page_interval;
        let mut recent = self.all.iter_mut().filter(|alert| alert.is_inherited && now < alert.paged_at + page_interval);
        recent.find(|alert| says_the_same(&alert.message)).is_some_and(|alert| alert.held_repeats.insert(topic.clone()))
    }

    /// The topics whose held repeats are now due, or whose problem has ended and may return.
    pub(super) fn take_held_repeats(&mut self, now: Timestamp) -> Vec<Topic> {
        let page_interval = self.page_interval;
        let due = self.all.iter_mut().filter(|alert| !alert.is_inherited || now >= alert.paged_at + page_interval);
        due.flat_map(|alert| std::mem::take(&mut alert.held_repeats)).collect()
    }

    /// Whether a page on `topic` is left out, because a recent one reports the same [full disk](full_disk).
    pub(super) fn is_covered(&self, now: Timestamp, wall_ms: u64, topic: &Topic, is_disk_listed: bool) -> bool {
        let open = self.all.iter().find(|alert| alert.message.topic == *topic && alert.resolved_at.is_none());
        let was_covered = open.map(|open| open.message.is_covered);

        self.all.iter().filter(|alert| alert.may_cover() && alert.over_since.is_none()).any(|sent| {
            let age = Duration::from_millis(wall_ms.saturating_sub(sent.message.started_ms));
            let is_repeated = now < sent.paged_at + self.page_interval * 2;
            full_disk::covers(&sent.message.topic, topic, is_disk_listed)
                && was_covered.map_or(age < JOIN_TIME, |was_covered| was_covered && is_repeated)
        })
    }

    /// Records that the open page on `topic` was not sent.
    pub(super) fn cover(&mut self, topic: &Topic) {
        if let Some(alert) = self.open(topic) {
            alert.message.is_covered = true;
        }
    }

    /// The covered pages that must be sent after all, because their cause outlasts the page that covered them.
    pub(super) fn take_uncovered(&mut self) -> Vec<Message> {
        if self.all.iter().any(Alert::may_cover) {
            return Vec::new();
        }
        let uncover = |alert: &mut Alert| {
            alert.message.is_covered = false;
            alert.message.clone()
        };
        self.all
            .iter_mut()
            .filter(|alert| alert.message.is_covered && alert.over_since.is_none())
            .map(uncover)
            .collect()
    }

    /// When the cause of the open page on `topic` ended, in Unix milliseconds. `None` while it may last.
    pub(super) fn over_ms(&self, topic: &Topic) -> Option<u64> {
        let (_, over_ms) = self.all.iter().find(|alert| alert.message.topic == *topic)?.over_since?;
        Some(over_ms)
    }

    /// The newest page that was sent about the subject's outage, while that lasts.
    pub(super) fn of_outage(&self, subject: &str) -> Option<(&Message, Paged)> {
        let lasting = self.all.iter().filter(|alert| alert.resolved_at.is_none() && alert.over_since.is_none());
        let own = lasting.filter(|alert| alert.message.topic.subject.as_deref() == Some(subject));
        let sent = own.filter(|alert| !alert.message.is_covered && alert.message.outage_since_ms().is_some());

        let newest = sent.max_by_key(|alert| alert.news_at)?;
        Some((&newest.message, Paged { since_ms: newest.message.outage_since_ms()?, news_at: newest.news_at }))
    }

    /// Sets the diagnosis of the open alerts on `topics`, which are all about one fault. Returns the update to send: the
    /// newest of these alerts, unless one of them had this diagnosis already.
    pub(super) fn set_diagnosis(&mut self, topics: &BTreeSet<Topic>, diagnosis: Option<&str>) -> Option<Message> {
        let open = self.all.iter_mut().filter(|alert| alert.resolved_at.is_none() && !alert.message.is_covered);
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
        let has_covered = self.all.iter().any(|alert| alert.message.is_covered && alert.over_since.is_none());
        let covered_calm = JOIN_TIME.min(self.page_interval);

        let alert = self.open(topic)?;
        alert.over_since = (state == CauseState::Ended).then(|| alert.over_since.unwrap_or((now, wall_ms)));
        alert.is_inherited &= state != CauseState::Ended;

        let min_calm = if has_covered && alert.may_cover() { min_calm.max(covered_calm) } else { min_calm };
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
        self.open(topic).map(|alert| alert.message.clone()).filter(|message| message.is_warning && !message.is_covered)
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

    pub(super) fn restore(&mut self, now: Timestamp, wall_ms: u64, saved: Vec<Message>) {
        for message in saved {
            if self.all.len() < MAX_ALERTS && self.all.iter().all(|alert| alert.message.topic != message.topic) {
                let age = Duration::from_millis(wall_ms.saturating_sub(message.raised_ms.unwrap_or(wall_ms)));
                self.all.push(Alert { paged_at: now - age, is_inherited: true, ..Alert::new(now, message, CALM) });
            }
        }
    }

    fn open(&mut self, topic: &Topic) -> Option<&mut Alert> {
        self.all.iter_mut().find(|alert| alert.message.topic == *topic && alert.resolved_at.is_none())
    }
}
