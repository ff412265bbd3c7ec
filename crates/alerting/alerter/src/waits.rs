//! Counts down the wait of each condition of one group.
//!
//! Three minutes with a condition and then one without count as two minutes of its wait. So a condition that comes and
//! goes pages only if it is there most of the time.

use super::conditions::{Condition, StepContext};
use super::notice::Topic;
use super::time::Moment;
use std::collections::BTreeMap;
use std::time::Duration;
use zeta_bft_causes::EndEvidence;

/// A longer time between two steps, such as a suspend, counts as this long.
const MAX_STEP: Duration = Duration::from_secs(30);

/// The time for which one condition must still last before it pages.
#[derive(Clone, Debug)]
struct ConditionWait {
    full_wait: Duration,
    remaining: Duration,
    end_evidence: EndEvidence,
    /// Since when the condition has held without a break. `None` while it does not.
    steady_since: Option<Moment>,
}

/// The waits of one group's conditions, by topic.
#[derive(Clone, Debug)]
pub(super) struct ConditionWaits {
    by_topic: BTreeMap<Topic, ConditionWait>,
    /// When the first of them began.
    pub(super) began: Moment,
    pub(super) counted_at: Moment,
}

impl ConditionWaits {
    pub(super) fn new(now: Moment) -> Self {
        Self { by_topic: BTreeMap::new(), began: now, counted_at: now }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_topic.is_empty()
    }

    /// Shortens the wait of each `present` condition by the time since the last call, and lengthens the other waits.
    ///
    /// `already_waited` gives the part of a new condition's wait that has passed already.
    pub(super) fn count_down(
        &mut self,
        context: StepContext<'_>,
        present: &[Condition],
        already_waited: impl Fn(&Condition) -> Duration,
    ) {
        let now = context.now;
        let elapsed = now.since(std::mem::replace(&mut self.counted_at, now)).min(MAX_STEP);

        self.by_topic.retain(|topic, wait| {
            if present.iter().any(|condition| condition.topic == *topic) {
                return true;
            }
            wait.remaining += elapsed;
            wait.steady_since = None;

            // A listed problem that is gone may be back at the next check. The end of any other is certain.
            let has_ended = matches!(wait.end_evidence, EndEvidence::SubjectWorks | EndEvidence::Warden)
                && context.has_ended(topic);
            wait.remaining < wait.full_wait && !has_ended
        });
        if self.by_topic.is_empty() {
            self.began = now;
        }

        for condition in present {
            let full_wait = condition.rule.wait;
            let known = self.by_topic.get(&condition.topic);
            let remaining = if condition.is_silenced {
                full_wait
            } else if let Some(wait) = known {
                wait.remaining.saturating_sub(elapsed).min(full_wait)
            } else {
                full_wait.saturating_sub(already_waited(condition).max(condition.head_start))
            };

            let steady_since = Some(known.and_then(|wait| wait.steady_since).unwrap_or(now));
            self.by_topic.insert(
                condition.topic.clone(),
                ConditionWait { full_wait, remaining, end_evidence: condition.rule.end_evidence, steady_since },
            );
        }
    }

    pub(super) fn is_wait_over(&self, topic: &Topic) -> bool {
        self.by_topic.get(topic).is_some_and(|wait| wait.remaining.is_zero())
    }

    /// How long the condition has held without a break.
    pub(super) fn steady_for(&self, topic: &Topic) -> Duration {
        let steady_since = self.by_topic.get(topic).and_then(|wait| wait.steady_since);
        steady_since.map_or(Duration::ZERO, |since| self.counted_at.since(since))
    }

    /// Gives a recurrence of these problems its whole wait.
    pub(super) fn forget(&mut self, topics: &[Topic]) {
        self.by_topic.retain(|topic, _| !topics.contains(topic));
    }
}
