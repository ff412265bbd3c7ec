//! Tracks the nodes that do not report. The warden's alerter decides from that whether a monitor pages.
//!
//! * Every monitor reports a node that has stopped reporting, with the start and the number of its recent absences.
//! * A node that has never reported is probably being installed. One monitor reports it, after a grace period.
//!
//! A stale node pages `fleet_stale` after `page_after`, so a reboot wakes no one. Its third absence pages at once,
//! unless the node has reported for an hour in between. For slots, a stale server counts as down at once.

use crate::survey::FleetSurvey;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_net::v1::FleetAbsence;

/// How long a node must report before its earlier absences no longer count.
const STEADY_AFTER: Duration = Duration::from_hours(1);
/// The most absences in one report to the warden.
const MAX_REPORTED: usize = 16;

/// One node's recent absences: the periods in which it did not report.
#[derive(Debug)]
struct Absence {
    /// When the first of the node's recent absences began, in Unix milliseconds.
    first_ms: u64,
    /// When its latest absence began, in Unix milliseconds.
    since_ms: u64,
    count: u32,
    is_over: bool,
    /// When the node was last found to be missing.
    last_missing_at: Timestamp,
}

/// The nodes that do not report now, and the history of those that recently did not.
#[derive(Debug, Default)]
pub(super) struct NodeAbsences {
    /// The nodes that have stopped reporting. The latest comes first, so that a shortened list names it.
    pub(super) silent: Vec<String>,
    /// The nodes that have not joined in time, in the same order.
    pub(super) unjoined: Vec<String>,
    recent: BTreeMap<String, Absence>,
}

impl NodeAbsences {
    /// Records which nodes are missing now: the silent nodes of `survey`, and those in `unjoined`.
    ///
    /// `unjoined` maps each node that has not joined in time to when it was first seen, in Unix milliseconds.
    pub(super) fn update(
        &mut self,
        survey: &FleetSurvey,
        unjoined: BTreeMap<String, u64>,
        now: Timestamp,
        now_ms: u64,
    ) {
        let since_ms = |node| survey.last_reported_ms.get(node).map_or(now_ms, |reported| now_ms.min(*reported));
        let silent = survey.stale.difference(&survey.unreported).map(|node| (node.clone(), since_ms(node)));
        self.silent = silent.clone().map(|(node, _)| node).collect();
        self.unjoined = unjoined.keys().cloned().collect();

        let missing: BTreeMap<_, _> = silent.chain(unjoined).collect();
        // End the absences of nodes that report again, and forget those that have been over for long enough.
        self.recent.retain(|node, absence| {
            absence.is_over |= !missing.contains_key(node);
            !absence.is_over || now.saturating_since(absence.last_missing_at) < STEADY_AFTER
        });

        // Count a new absence for each missing node whose last one is over. A new entry starts out as over.
        for (node, since_ms) in missing {
            let absence = self.recent.entry(node).or_insert(Absence {
                first_ms: since_ms,
                since_ms,
                count: 0,
                is_over: true,
                last_missing_at: now,
            });
            if std::mem::take(&mut absence.is_over) {
                absence.since_ms = since_ms;
                absence.count = absence.count.saturating_add(1);
            }
            absence.last_missing_at = now;
        }

        for nodes in [&mut self.silent, &mut self.unjoined] {
            nodes.sort_by_key(|node| std::cmp::Reverse(self.recent[node].first_ms));
        }
    }

    pub(super) fn is_no_node_missing(&self) -> bool {
        self.silent.is_empty() && self.unjoined.is_empty()
    }

    /// The current absences, the longest first.
    pub(super) fn to_report(&self) -> Vec<FleetAbsence> {
        let mut ongoing: Vec<_> = self.recent.iter().filter(|(_, absence)| !absence.is_over).collect();
        ongoing.sort_by_key(|(_, absence)| absence.since_ms);

        let report = |(node, absence): (&String, &Absence)| FleetAbsence {
            node: node.clone(),
            since_ms: absence.since_ms,
            first_ms: absence.first_ms,
            count: absence.count,
        };
        ongoing.into_iter().take(MAX_REPORTED).map(report).collect()
    }
}

/// Records in `since_ms` when each `unreported` node was first seen. Returns the entries that are at least `grace` old.
pub(super) fn track_overdue_joins(
    since_ms: &mut BTreeMap<String, u64>,
    unreported: &BTreeSet<String>,
    grace: Duration,
    now_ms: u64,
) -> BTreeMap<String, u64> {
    let since = |node: &String| since_ms.get(node).map_or(now_ms, |since| now_ms.min(*since));
    *since_ms = unreported.iter().map(|node| (node.clone(), since(node))).collect();

    let late = since_ms.iter().filter(|(_, since)| Duration::from_millis(now_ms - **since) >= grace);
    late.map(|(node, since)| (node.clone(), *since)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nodes_absences_are_counted_until_it_has_reported_for_an_hour() {
        let mut absences = NodeAbsences::default();
        for (second, silent, expected) in [
            (1, &["a"][..], &[("a", 1, 1)][..]),
            (2, &["a", "z"], &[("a", 1, 1), ("z", 2, 1)]),
            (3, &[], &[]),
            (900, &["z"], &[("z", 900, 2)]),
            (901, &["z"], &[("z", 900, 2)]),
            (902, &[], &[]),
            (4502, &["z"], &[("z", 4502, 1)]),
        ] {
            let mut survey = FleetSurvey::default();
            survey.stale.extend(silent.iter().map(|node| (*node).to_owned()));
            absences.update(&survey, BTreeMap::new(), Timestamp::ZERO + Duration::from_secs(second), second * 1000);

            let reported = absences.to_report();
            let reported: Vec<_> = reported.iter().map(|it| (it.node.as_str(), it.since_ms / 1000, it.count)).collect();
            assert_eq!(reported, expected, "after {second} s");
        }
    }

    #[test]
    fn each_new_node_has_its_own_grace() {
        let mut since_ms = BTreeMap::new();
        let mut late = |nodes: &[&str], now_ms| {
            let unreported = nodes.iter().map(|node| (*node).to_owned()).collect();
            Vec::from_iter(track_overdue_joins(&mut since_ms, &unreported, Duration::from_secs(1), now_ms).into_keys())
        };
        assert!(late(&["a"], 0).is_empty());
        assert!(late(&["a", "b"], 999).is_empty());
        assert_eq!(late(&["a", "b"], 1000), ["a"]);
        assert_eq!(late(&["b"], 2000), ["b"]);
        assert!(late(&["a"], 2001).is_empty());
    }
}
