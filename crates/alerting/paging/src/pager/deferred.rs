//! Holds the pages that the protocol core has asked for, while their cause's grace runs.

use crate::notice::Topic;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_core::protocol::warden::causes::CauseState;
use zeta_bft_status::page_text::PageText;

/// How long a cause may be out of sight without ending its grace, as between two runs of a crash loop.
const MAX_GAP: Duration = Duration::from_secs(20);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Wait,
    /// Send a page with this text.
    Send(PageText),
    /// The core must be told, because it counts the page as sent.
    Cancel,
}

#[derive(Debug)]
struct Request {
    topic: Topic,
    text: PageText,
    due: Timestamp,
    seen_at: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Deferred(Vec<Request>);

impl Deferred {
    pub(super) fn topics(&self) -> impl Iterator<Item = &Topic> {
        self.0.iter().map(|request| &request.topic)
    }

    /// Asking again for the same topic does not restart its grace.
    pub(super) fn add(&mut self, now: Timestamp, topic: Topic, text: PageText, grace: Duration) {
        match self.0.iter_mut().find(|request| request.topic == topic) {
            Some(request) => request.text = text,
            None => self.0.push(Request { topic, text, due: now + grace, seen_at: now }),
        }
    }

    pub(super) fn decide(&mut self, now: Timestamp, topic: &Topic, state: CauseState, is_held: bool) -> Decision {
        let Some(at) = self.0.iter().position(|request| request.topic == *topic) else { return Decision::Wait };
        let request = &mut self.0[at];

        let decision = match state {
            _ if is_held => Decision::Cancel,
            CauseState::Lasts(reason) if reason.map(|reason| reason.to_string()) == topic.reason => {
                request.seen_at = now;
                if now < request.due { Decision::Wait } else { Decision::Send(request.text.clone()) }
            }
            CauseState::Unknown | CauseState::Lasts(None) if now < request.seen_at + MAX_GAP => Decision::Wait,
            CauseState::Unknown | CauseState::Lasts(_) | CauseState::Ended => Decision::Cancel,
        };

        if decision != Decision::Wait {
            self.0.remove(at);
        }
        decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zeta_bft_core::protocol::evidence::Reason;

    const OUTAGE: CauseState = CauseState::Lasts(Some(Reason::VendorDown));

    /// The second at which a page with a grace of 240 s is sent or cancelled.
    fn outcome(state: impl Fn(u64) -> CauseState, held_from: u64) -> Option<(u64, Decision)> {
        let topic = Topic { reason: Some("vendor_down".into()), ..Topic::of_node("environment") };
        let mut deferred = Deferred::default();
        deferred.add(Timestamp::ZERO, topic.clone(), "text".into(), Duration::from_secs(240));

        let decide = |second| {
            let now = Timestamp::ZERO + Duration::from_secs(second);
            (second, deferred.decide(now, &topic, state(second), second >= held_from))
        };
        (0..1000).map(decide).find(|(_, decision)| *decision != Decision::Wait)
    }

    #[test]
    fn a_page_is_sent_if_its_cause_outlasts_the_grace_even_with_gaps() {
        let with_gaps = |second: u64| if second.is_multiple_of(10) { OUTAGE } else { CauseState::Unknown };
        assert_eq!(outcome(with_gaps, 1000), Some((240, Decision::Send("text".into()))));
    }

    #[test]
    fn a_recovery_another_fault_or_a_hold_cancels_the_page() {
        let changes = [(CauseState::Ended, 9), (CauseState::Lasts(Some(Reason::Auth)), 9), (CauseState::Unknown, 28)];
        for (later, cancelled_at) in changes {
            let state = |second| if second < 9 { OUTAGE } else { later };
            assert_eq!(outcome(state, 1000), Some((cancelled_at, Decision::Cancel)));
        }
        assert_eq!(outcome(|_| OUTAGE, 100), Some((100, Decision::Cancel)));
    }
}
