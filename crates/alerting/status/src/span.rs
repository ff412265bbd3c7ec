//! Words since when a problem has lasted, and for how much of that time its subject was down.

use crate::wording;
use std::time::Duration;
use zeta_bft_core::protocol::evidence::Reason;
use zeta_bft_outages::{OutageSpan, RecordedOutage};
use zeta_bft_settings::duration::human_duration;

/// A shorter outage is not given a length, because the page reports it as it begins.
const MIN_SHOWN_LENGTH: Duration = Duration::from_secs(10);

/// For how much of the span the subject was down. `None` if it was down for all of it.
fn partial_downtime(span: OutageSpan, now_ms: u64) -> Option<Duration> {
    let present_ms = now_ms.saturating_sub(span.since_ms);
    Some(Duration::from_millis(span.earlier_spells?.down_ms.saturating_add(present_ms)))
}

/// The words that follow a subject's state in a headline, such as ` for 3 min`. A bare length belongs to that state.
pub(crate) fn headline_suffix(span: OutageSpan, now_ms: u64) -> String {
    let length = Duration::from_millis(now_ms.saturating_sub(span.start_ms()));
    match partial_downtime(span, now_ms) {
        Some(down) => format!(", and was down for {} of the last {}", human_duration(down), human_duration(length)),
        None if length < MIN_SHOWN_LENGTH => String::new(),
        None if span.has_changed_state => format!(", and has not worked for {}", human_duration(length)),
        None => format!(" for {}", human_duration(length)),
    }
}

/// The field `Since`, such as `2026-12-25T21:58:04Z (14 min ago), down for 10 min of that time`.
pub fn since_text(span: OutageSpan, now_ms: u64) -> String {
    let down = partial_downtime(span, now_ms).map(|down| format!(", down for {} of that time", human_duration(down)));
    wording::start_and_age_text(span.start_ms(), now_ms) + &down.unwrap_or_default()
}

/// The cause of a recorded outage, in words. `None` if none was confirmed.
pub fn cause_text(outage: &RecordedOutage) -> Option<&'static str> {
    if outage.has_several_causes {
        return Some("several causes");
    }
    Reason::from_word(&outage.cause.as_ref()?.reason).map(wording::reason_text)
}
