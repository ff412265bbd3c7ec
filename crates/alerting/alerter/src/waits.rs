//! Counts down the wait of each condition of one group.
//!
//! Three minutes with a condition and then one without count as two minutes of its wait. So a condition that comes and
//! goes pages only if it is there most of the time.

use super::conditions::{self, Condition, StepContext};
use super::notice::Topic;
use super::rules::EndEvidence;
use super::time::Moment;
use std::collections::BTreeMap;
use std::time::Duration;

/// A longer time between two steps, such as a suspend, counts as this long.
const MAX_STEP: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
struct ConditionWait {
    whole: Duration,
    left: Duration,
    end: EndEvidence,
    /// Since when the condition has held without a break. `None` while it does not.
    steady_since: Option<Moment>,
}

#[derive(Clone, Debug)]
pub(super) struct ConditionWaits {
    all: BTreeMap<Topic, ConditionWait>,
    /// When the first of them began.
    pub(super) began: Moment,
    pub(super) counted_at: Moment,
}

impl ConditionWaits {
    pub(super) fn new(now: Moment) -> Self {
        Self { all: BTreeMap::new(), began: now, counted_at: now }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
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
        let passed = now.since(std::mem::replace(&mut self.counted_at, now)).min(MAX_STEP);

        self.all.retain(|topic, wait| {
            if present.iter().any(|condition| condition.topic == *topic) {
                return true;
            }
            wait.left += passed;
            wait.steady_since = None;

            // A listed problem that is gone may be back at the next check. The end of any other is certain.
            let has_ended = matches!(wait.end, EndEvidence::SubjectWorks | EndEvidence::Warden)
                && conditions::has_ended(context, topic);
            wait.left < wait.whole && !has_ended
        });
        if self.all.is_empty() {
            self.began = now;
        }

        for condition in present {
            let whole = condition.rule.wait;
            let known = self.all.get(&condition.topic);
            let left = match known {
                _ if condition.is_silenced => whole,
                Some(wait) => wait.left.saturating_sub(passed).min(whole),
                None => whole.saturating_sub(already_waited(condition).max(condition.head_start)),
            };

            let steady_since = Some(known.and_then(|wait| wait.steady_since).unwrap_or(now));
            self.all
                .insert(condition.topic.clone(), ConditionWait { whole, left, end: condition.rule.end, steady_since });
        }
    }

    pub(super) fn is_over(&self, topic: &Topic) -> bool {
        self.all.get(topic).is_some_and(|wait| wait.left.is_zero())
    }

    /// How long the condition has held without a break.
    pub(super) fn steady_for(&self, topic: &Topic) -> Duration {
        let steady_since = self.all.get(topic).and_then(|wait| wait.steady_since);
        steady_since.map_or(Duration::ZERO, |since| self.counted_at.since(since))
    }

    /// Gives a recurrence of these problems its whole wait.
    pub(super) fn forget(&mut self, topics: &[Topic]) {
        self.all.retain(|topic, _| !topics.contains(topic));
    }
}
