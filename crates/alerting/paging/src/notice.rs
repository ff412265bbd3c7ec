//! A notice is one message to one destination: either a page, or the news that the page's cause has ended.

mod wording;

use crate::destination::Destination;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use zeta_bft_causes::{Cause, PageSeverity};
use zeta_bft_core::protocol::types::Digest;
use zeta_bft_status::outage::OutageHeadline;
use zeta_bft_status::page_text::{PageField, PageText};

pub use zeta_bft_alerter::Topic;
pub use zeta_bft_status::page_text::SEPARATOR;

/// One message to one destination: a page, an update, a digest, or the news that a problem is resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// Identifies the notice across all attempts and destinations.
    pub id: u64,
    pub destination: Destination,
    pub topic: Topic,
    /// The headline while the notice is queued. At delivery, the whole page replaces it.
    pub text: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<PageField>,
    /// What the headline states, if the page is about a subject that does not work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outage: Option<OutageHeadline>,
    /// When the problem began, if the page has no `outage`. In Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Whether the start time is only when the problem was first seen, so that it may have begun earlier.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_only_noticed: bool,
    /// When this page was raised, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raised_ms: Option<u64>,
    /// When the cause ended, if that was while this page waited for its delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over_ms: Option<u64>,
    /// When the first page on this topic was raised, in Unix milliseconds.
    pub started_ms: u64,
    /// When the cause ended, in Unix milliseconds. Set only in a resolved notice.
    pub ended_ms: Option<u64>,
    /// Whether the page's severity is `warning` instead of `critical`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_warning: bool,
    /// The severity of each earlier page on this topic that a page with news has replaced, oldest first. Alertmanager
    /// and PagerDuty notify only of a new alert, so they get one alert per page. All stay open until the problem ends.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<PageSeverity>,
    /// Whether Alertmanager's alert has the labels `service` and `instance`. An alert that release 0.6.0 or earlier
    /// opened lacks them. Labels identify an alert, so they must stay the same until it is resolved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_service_labels: bool,
    /// The headline of another page about the subject, which this resolved notice leaves open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub still_open: Option<String>,
    /// The models' answers, as further fields of the text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diagnosis: Option<String>,
    /// Whether this notice only adds the diagnosis to an earlier page.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_update: bool,
    /// Whether the page repeats an earlier one, without news.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reminder: bool,
    /// Whether it is the first reminder, which mentions `zeta-bft ack`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_first_reminder: bool,
    /// Whether this resolved notice is sent because the configuration now keeps its persona stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_turned_off: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NoticeKind {
    Page,
    Reminder,
    Resolved,
}

impl Notice {
    pub const fn kind(&self) -> NoticeKind {
        match self.ended_ms {
            Some(_) => NoticeKind::Resolved,
            None if self.is_reminder && self.over_ms.is_none() => NoticeKind::Reminder,
            None => NoticeKind::Page,
        }
    }

    /// Creates a one-off notice, which is not queued for retries and is never followed by a resolved notice.
    pub fn one_off(destination: Destination, cause: Cause, text: &str, now_ms: u64) -> Self {
        PageMessage::new(Topic::for_node(cause), text.into(), now_ms).into_notice(now_ms, destination)
    }

    /// Creates the notice for a daily digest that covers the time since `from_ms`. Its text is written at delivery.
    pub fn for_digest(destination: Destination, from_ms: u64, now_ms: u64) -> Self {
        Self { started_ms: from_ms, ..Self::one_off(destination, Cause::Digest, "", now_ms) }
    }

    pub fn is_digest(&self) -> bool {
        self.topic.cause == Cause::Digest
    }

    pub fn severity(&self) -> &'static str {
        if self.is_digest() {
            return "info";
        }
        let severity = if self.is_warning { PageSeverity::Warning } else { PageSeverity::Critical };
        severity.as_str()
    }

    pub fn status(&self) -> &'static str {
        match self.ended_ms {
            Some(_) => "resolved",
            None if self.is_digest() => "digest",
            None => "firing",
        }
    }

    /// The text, followed by the diagnosis.
    pub(crate) fn full_text(&self) -> String {
        match &self.diagnosis {
            Some(diagnosis) => format!("{}{SEPARATOR}{diagnosis}", self.text),
            None => self.text.clone(),
        }
    }
}

/// A page, or a notice that its problem is resolved, before destinations are assigned. Unresolved pages are also saved
/// to disk in this form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageMessage {
    pub(crate) topic: Topic,
    #[serde(flatten)]
    pub(crate) text: PageText,
    pub(crate) started_ms: u64,
    pub(crate) ended_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_warning: bool,
    /// This and the next two are as in [`Notice`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) replaced: Vec<PageSeverity>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_service_labels: bool,
    #[serde(skip)]
    pub(crate) still_open: Option<String>,
    #[serde(skip)]
    pub(crate) is_reminder: bool,
    /// How many reminders people were sent since the last page with news.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reminders: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ack: Option<Ack>,
    #[serde(skip)]
    pub(crate) is_turned_off: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) diagnosis: Option<String>,
    /// When the page was last raised, in Unix milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) raised_ms: Option<u64>,
    /// The destinations that have accepted this open page, or for which it is queued. Releases up to 0.10.0 did not
    /// save them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) queued_for: Option<BTreeSet<Destination>>,
    /// Whether the page was never sent, because another page reported the same full disk. Only release 0.4.0 saved
    /// such pages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_covered: bool,
}

impl PageMessage {
    /// A critical page.
    pub(crate) fn new(topic: Topic, text: PageText, started_ms: u64) -> Self {
        Self { topic, text, started_ms, has_service_labels: true, ..Self::default() }
    }

    pub(crate) fn into_notice(self, id: u64, destination: Destination) -> Notice {
        Notice {
            id,
            destination,
            topic: self.topic,
            text: self.text.headline,
            fields: self.text.fields,
            outage: self.text.outage,
            since_ms: self.text.since_ms,
            is_only_noticed: self.text.is_only_noticed,
            raised_ms: self.raised_ms,
            over_ms: None,
            started_ms: self.started_ms,
            ended_ms: self.ended_ms,
            is_warning: self.is_warning,
            replaced: self.replaced,
            has_service_labels: self.has_service_labels,
            still_open: self.still_open.filter(|_| !destination.tracks_alerts()),
            diagnosis: self.diagnosis.filter(|_| self.ended_ms.is_none()),
            is_update: false,
            is_reminder: self.is_reminder,
            is_first_reminder: self.is_reminder && self.reminders == Some(1),
            is_turned_off: self.is_turned_off,
        }
    }

    pub(crate) fn severity(&self) -> PageSeverity {
        if self.is_warning { PageSeverity::Warning } else { PageSeverity::Critical }
    }

    /// The acknowledgement, unless it has run out.
    pub(crate) fn active_ack(&self, now_ms: u64) -> Option<&Ack> {
        self.ack.as_ref().filter(|ack| now_ms < ack.until_ms)
    }

    pub(crate) fn outage_since_ms(&self) -> Option<u64> {
        self.text.outage.as_ref()?.since_ms
    }

    /// The first 8 bytes of the diagnosis's hash, which show whether it has changed. `None` without a diagnosis.
    pub(crate) fn diagnosis_digest(&self) -> Option<u64> {
        let Digest(bytes) = Digest::sha256(self.diagnosis.as_ref()?.as_bytes());
        bytes.first_chunk().copied().map(u64::from_be_bytes)
    }
}

/// The operator's acknowledgement of an open page. Times are Unix milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    pub at_ms: u64,
    pub until_ms: u64,
    pub uid: u32,
    pub reason: Option<String>,
}

/// The name of a page in a suggested command, such as `zeta-bft ack NAME`. It needs no shell quoting.
pub fn short_name(topic: &Topic) -> &str {
    match (&topic.subject, &topic.reason) {
        (Some(subject), _) => subject,
        (None, Some(reason)) if is_plain_word(reason) => reason,
        (None, _) => topic.cause.as_str(),
    }
}

pub(crate) fn is_plain_word(word: &str) -> bool {
    !word.starts_with('-')
        && word.chars().all(|character| character.is_ascii_alphanumeric() || "/._-".contains(character))
}

/// How to retry a failed delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetryAdvice {
    Soon,
    /// Retry after this pause, which the destination asked for.
    After(Duration),
    /// The destination rejected the request, so a retry is likely to be rejected too.
    Rejected,
}

impl RetryAdvice {
    /// The pause that a destination has asked for, up to an hour.
    pub fn after(pause: Duration) -> Self {
        Self::After(pause.min(Duration::from_hours(1)))
    }
}

/// How one message fared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// How many of its notices the message named, counted from the first. The others did not fit.
    pub named: usize,
    pub result: Result<(), DeliveryError>,
}

/// Why a delivery failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryError {
    pub reason: String,
    pub retry: RetryAdvice,
}

impl<T: Into<String>> From<T> for DeliveryError {
    fn from(why: T) -> Self {
        Self { reason: why.into(), retry: RetryAdvice::Soon }
    }
}

/// Formats a time as RFC 3339.
pub fn format_rfc3339(unix_ms: u64) -> String {
    let at = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    at.unwrap_or_default().to_string()
}
