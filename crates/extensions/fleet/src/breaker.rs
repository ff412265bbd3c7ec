//! The circuit breaker, which stops k3s restarts across the fleet. When k3s fails on many nodes at once the cause is
//! probably shared, and restarts would add to the damage.
//!
//! The breaker stays tripped until `fleet resume` acknowledges the current failures. Only a new failure trips it again.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The breaker trips when more than this percentage of the enrolled nodes fail.
const TRIP_PERCENT: usize = 20;
/// The minimum number of failing nodes that trips the circuit breaker. Without it, a single failure would trip the
/// breaker in a small fleet.
const MIN_FAILING_NODES: usize = 2;

/// Maps each failing node to the time at which its failure began. The time distinguishes a new failure from one that
/// was already acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailingNodes(pub BTreeMap<String, u64>);

impl FailingNodes {
    /// Whether this set holds the failure of `node` that began at `since_ms`.
    pub(crate) fn contains_failure(&self, node: &str, since_ms: u64) -> bool {
        self.0.get(node) == Some(&since_ms)
    }
}

/// Returns the reason to trip the breaker, if too many of the `enrolled` nodes are failing and at least one of the
/// failures has not been acknowledged.
pub(crate) fn trip_reason(failing: &FailingNodes, enrolled: usize, acknowledged: &FailingNodes) -> Option<String> {
    let count = failing.0.len();
    let too_many = count >= MIN_FAILING_NODES && count * 100 > enrolled * TRIP_PERCENT;
    let is_new = failing.0.iter().any(|(node, since)| !acknowledged.contains_failure(node, *since));
    if !too_many || !is_new {
        return None;
    }
    Some(format!("k3s fails on {count} of {enrolled} nodes ({})", super::abbreviate_names(failing.0.keys())))
}
