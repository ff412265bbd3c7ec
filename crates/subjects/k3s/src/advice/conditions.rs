//! Warns about the conditions of this node's Kubernetes Node object.

use super::warning;
use crate::probes::node::{Condition, find};
use zeta_bft_published::warnings::Warning;

const DISK_PRESSURE: &str = "DiskPressure";
const NETWORK_UNAVAILABLE: &str = "NetworkUnavailable";
const DETECTOR: &str = "node-problem-detector reports this. See `kubectl describe node` and `dmesg`.";

/// The Node conditions that indicate a problem when true, each with advice for the operator. All but the first four
/// come from node-problem-detector. Unlisted conditions are shown but never warn, because true may mean healthy, as
/// with k3s's `EtcdIsVoter`.
pub const PROBLEMS: [(&str, &str); 9] = [
    (
        DISK_PRESSURE,
        "The kubelet evicts pods and admits no new ones. Free space (see `df -h` and `df -i`). A restart will not help.",
    ),
    (
        "MemoryPressure",
        "The kubelet evicts pods. Find the largest with `kubectl top pods -A`, and limit or move them. A restart will not help.",
    ),
    (
        "PIDPressure",
        "The kubelet evicts pods. Find the process with the most threads: `ps -eo nlwp,pid,comm --sort -nlwp`. A restart will not help.",
    ),
    (NETWORK_UNAVAILABLE, "Check the CNI plugin's pod on this node, and the node's routes."),
    ("KernelDeadlock", DETECTOR),
    ("ReadonlyFilesystem", DETECTOR),
    ("FrequentKubeletRestart", DETECTOR),
    ("FrequentContainerdRestart", DETECTOR),
    ("ContainerRuntimeUnhealthy", DETECTOR),
];

/// The names of the conditions whose status is inconclusive. Their warnings are neither raised nor cleared.
pub(crate) fn unknown(conditions: &[Condition], is_starting: bool) -> Vec<String> {
    let is_unknown = |condition: &&Condition| match condition.status {
        None => true,
        // Treat `NetworkUnavailable` as inconclusive while k3s is starting, because the CNI plugin starts after the
        // kubelet.
        Some(is_true) => is_true && is_starting && condition.kind == NETWORK_UNAVAILABLE,
    };
    let listed = PROBLEMS.into_iter().filter_map(|(kind, _)| find(conditions, kind));
    listed.filter(is_unknown).map(|condition| condition.kind.clone()).collect()
}

/// One warning for each condition that reports a problem. `None` if no condition has a known status.
pub(crate) fn warnings(conditions: &[Condition], is_starting: bool) -> Option<Vec<Warning>> {
    let mut warnings = Vec::new();
    let unknown = unknown(conditions, is_starting);
    for (kind, next_step) in PROBLEMS {
        let Some(condition) = find(conditions, kind) else { continue };
        if condition.status != Some(true) || unknown.contains(&condition.kind) {
            continue;
        }
        let text = format!("the Node has the condition {kind}");
        let error = Some(condition.message.clone()).filter(|message| !message.is_empty());
        warnings.push(Warning { error, ..warning::page(kind, text, next_step) });
    }
    conditions.iter().any(|condition| condition.status.is_some()).then_some(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::node::{self, is_ready};

    fn warned(listed: &[(&str, &str)], is_starting: bool) -> Option<Vec<String>> {
        let condition = |(kind, status): &(&str, &str)| serde_json::json!({ "type": kind, "status": status, "message": "a\u{1b}[2Jb" });
        let object =
            serde_json::json!({ "status": { "conditions": listed.iter().map(condition).collect::<Vec<_>>() } });
        let found = warnings(&node::status(object.to_string().as_bytes()).unwrap().conditions, is_starting)?;
        Some(found.into_iter().map(|warning| format!("{} {}", warning.key, warning.error.unwrap())).collect())
    }

    #[test]
    fn only_a_true_condition_that_is_known_to_be_a_problem_warns() {
        let listed = [
            ("EtcdIsVoter", "True"),
            ("MemoryPressure", "False"),
            ("DiskPressure", "True"),
            ("NetworkUnavailable", "True"),
            ("Ready", "True"),
        ];
        assert_eq!(warned(&listed, false).unwrap(), ["DiskPressure ab", "NetworkUnavailable ab"]);
        assert_eq!(warned(&listed, true).unwrap(), ["DiskPressure ab"]);
    }

    /// The conditions were recorded from kubelet 1.34.3 with its file system 97 % full.
    #[test]
    fn a_real_kubelets_disk_pressure_warns_while_the_node_is_ready() {
        let object = include_bytes!("../../../../../tests/fixtures/k3s/node-disk-pressure.json");
        let found = node::status(object).unwrap().conditions;
        let keys: Vec<_> = warnings(&found, false).unwrap().into_iter().map(|warning| warning.key).collect();
        assert_eq!((is_ready(&found), keys), (Some(true), vec![DISK_PRESSURE.to_owned()]));
    }

    #[test]
    fn a_kubelet_that_stopped_reporting_does_not_clear_a_warning() {
        assert_eq!(warned(&[("DiskPressure", "Unknown"), ("Ready", "Unknown")], false), None);
    }

    #[test]
    fn an_unknown_condition_hides_no_other() {
        let listed = [("KernelDeadlock", "Unknown"), ("DiskPressure", "True")];
        assert_eq!(warned(&listed, false).unwrap(), ["DiskPressure ab"]);
        let deadlock = Condition { kind: "KernelDeadlock".into(), status: None, message: String::new() };
        assert_eq!(unknown(&[deadlock], false), ["KernelDeadlock"]);
    }
}
