//! Decides which missing nodes a monitor pages for.
//!
//! * A node that has stopped reporting pages at once, from every monitor.
//! * A node that has never reported is probably being installed. It pages after a grace, from one monitor.
//! * A further missing node is news, for which the warden lifts its limit on repeats. A node that comes and goes is
//!   news only once.

use crate::survey::Survey;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// How long a node must report before its next silence is news again.
const STEADY_AFTER: Duration = Duration::from_secs(900);

#[derive(Debug)]
struct Absence {
    first_seen: Timestamp,
    last_seen: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Absences {
    /// The nodes that have stopped reporting. The latest comes first, so that a shortened list names it.
    pub(super) silent: Vec<String>,
    /// The nodes that have not joined in time, in the same order.
    pub(super) unjoined: Vec<String>,
    /// When a further node last went missing.
    pub(super) newest: Option<Timestamp>,
    recent: BTreeMap<String, Absence>,
}

impl Absences {
    pub(super) fn update(&mut self, survey: &Survey, unjoined: Vec<String>, now: Timestamp) {
        self.silent = survey.stale.difference(&survey.unreported).cloned().collect();
        self.unjoined = unjoined;
        if self.is_empty() {
            self.recent.clear();
        }

        for node in self.silent.iter().chain(&self.unjoined) {
            if let Some(absence) = self.recent.get_mut(node) {
                absence.last_seen = now;
            } else {
                self.recent.insert(node.clone(), Absence { first_seen: now, last_seen: now });
                self.newest = Some(now);
            }
        }
        self.recent.retain(|_, absence| now.saturating_since(absence.last_seen) < STEADY_AFTER);

        for nodes in [&mut self.silent, &mut self.unjoined] {
            nodes.sort_by_key(|node| std::cmp::Reverse(self.recent[node].first_seen));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.silent.is_empty() && self.unjoined.is_empty()
    }
}

/// Updates `since_ms`, the time at which each `unreported` node was first seen. Returns those whose `grace` is over.
pub(super) fn overdue(
    since_ms: &mut BTreeMap<String, u64>,
    unreported: &BTreeSet<String>,
    grace: Duration,
    now_ms: u64,
) -> Vec<String> {
    let since = |node: &String| since_ms.get(node).map_or(now_ms, |since| now_ms.min(*since));
    *since_ms = unreported.iter().map(|node| (node.clone(), since(node))).collect();

    let late = since_ms.iter().filter(|(_, since)| Duration::from_millis(now_ms - **since) >= grace);
    late.map(|(node, _)| node.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_silent_node_is_news_and_a_flapping_one_is_not() {
        let at = |seconds| Timestamp::ZERO + Duration::from_secs(seconds);
        let mut absences = Absences::default();
        for (seconds, silent, newest) in [
            (1, &["a"][..], 1),
            (2, &["z", "a"], 2),
            (3, &["a"], 2),
            (4, &["z", "a"], 2),
            (1000, &["a"], 2),
            (1001, &["z", "a"], 1001),
        ] {
            let mut survey = Survey::default();
            survey.stale.extend(silent.iter().map(|node| (*node).to_owned()));
            absences.update(&survey, Vec::new(), at(seconds));
            assert_eq!(absences.silent, silent);
            assert_eq!(absences.newest, Some(at(newest)), "after {seconds} s");
        }
    }

    #[test]
    fn each_new_node_has_its_own_grace() {
        let mut since_ms = BTreeMap::new();
        let mut late = |nodes: &[&str], now_ms| {
            let unreported = nodes.iter().map(|node| (*node).to_owned()).collect();
            overdue(&mut since_ms, &unreported, Duration::from_secs(1), now_ms)
        };
        assert!(late(&["a"], 0).is_empty());
        assert!(late(&["a", "b"], 999).is_empty());
        assert_eq!(late(&["a", "b"], 1000), ["a"]);
        assert_eq!(late(&["b"], 2000), ["b"]);
        assert!(late(&["a"], 2001).is_empty());
    }
}
