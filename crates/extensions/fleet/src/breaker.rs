//! The circuit breaker, which stops k3s restarts across the fleet. When k3s fails on many nodes at once the cause is
//! probably shared, and restarts would add to the damage.
//!
//! The breaker stays tripped until `fleet resume` acknowledges the current failures. Only a new failure trips it again.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The breaker trips when more than this percentage of the enrolled nodes fail.
const PERCENT: usize = 20;
/// The minimum number of failing nodes that trips the circuit breaker. Without it, a single failure would trip the
/// breaker in a small fleet.
const AT_LEAST: usize = 2;

/// Maps each failing node to the time at which its failure began. The time distinguishes a new failure from one that
/// was already acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures(pub BTreeMap<String, u64>);

impl Failures {
    pub fn covers(&self, node: &str, since_ms: u64) -> bool {
        self.0.get(node) == Some(&since_ms)
    }
}

/// Returns the reason to trip the breaker, or `None` if there is none.
pub(crate) fn trips(failing: &Failures, enrolled: usize, acknowledged: &Failures) -> Option<String> {
    let count = failing.0.len();
    let too_many = count >= AT_LEAST && count * 100 > enrolled * PERCENT;
    let is_new = failing.0.iter().any(|(node, since)| !acknowledged.covers(node, *since));
    (too_many && is_new)
        .then(|| format!("k3s fails on {count} of {enrolled} nodes ({})", super::name_some(failing.0.keys())))
}
