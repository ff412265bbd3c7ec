//! Reads the conditions, taints and addresses of this node's Kubernetes Node object.

use serde::Deserialize;
use std::net::IpAddr;
use zeta_bft_untrusted as untrusted;

/// The maximum number of Kubernetes node conditions that are kept, not counting `Ready`.
const MAX_CONDITIONS: usize = 32;
/// The taints that k3s's CoreDNS tolerates (`manifests/coredns.yaml`).
const TOLERATED_TAINTS: [&str; 3] =
    ["CriticalAddonsOnly", "node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeCondition {
    /// The condition's `type`, such as `DiskPressure`. Untrusted text.
    pub kind: String,
    /// `None` for `Unknown`, which the control plane sets when the kubelet has stopped reporting.
    pub status: Option<bool>,
    /// The condition's message from Kubernetes, which is untrusted text. Empty while the condition reports no problem.
    pub message: String,
}

impl std::fmt::Display for NodeCondition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let status = match self.status {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        };
        write!(f, "{}={status}", self.kind)
    }
}

pub(crate) struct NodeStatus {
    /// Ready comes first.
    pub(crate) conditions: Vec<NodeCondition>,
    pub(crate) addresses: NodeAddresses,
    pub(crate) scheduling_obstacle: Option<SchedulingObstacle>,
}

/// What keeps CoreDNS's pod from a Node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SchedulingObstacle {
    Cordon,
    /// The taint's key, with only the characters that Kubernetes allows in one.
    Taint(String),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeAddresses {
    /// The primary one comes first.
    pub(crate) internal_ips: Vec<IpAddr>,
    /// The first address of each of its `podCIDRs`. Empty if they are unknown.
    pub(crate) pod_networks: Vec<IpAddr>,
}

/// Parses the conditions and addresses of a Node. Returns `None` if the text is not a Node object with conditions.
pub(crate) fn parse_status(object: &[u8]) -> Option<NodeStatus> {
    #[derive(Deserialize)]
    struct Node {
        #[serde(default)]
        spec: Spec,
        status: RawNodeStatus,
    }

    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Spec {
        #[serde(rename = "podCIDRs")]
        pod_cidrs: Vec<String>,
        unschedulable: bool,
        taints: Vec<Taint>,
    }

    #[derive(Deserialize)]
    struct Taint {
        key: String,
        effect: String,
    }

    #[derive(Deserialize)]
    struct RawNodeStatus {
        conditions: Vec<RawNodeCondition>,
        #[serde(default)]
        addresses: Vec<Address>,
    }

    #[derive(Deserialize)]
    struct Address {
        r#type: String,
        address: String,
    }

    #[derive(Deserialize)]
    struct RawNodeCondition {
        r#type: String,
        status: String,
        message: Option<String>,
    }

    let Node { spec, status: RawNodeStatus { conditions: mut listed, addresses } } =
        serde_json::from_slice(object).ok()?;
    listed.sort_by_key(|condition| condition.r#type != "Ready");

    let to_condition = |RawNodeCondition { r#type: mut kind, status, message }| {
        let status = match status.as_str() {
            "True" => Some(true),
            "False" => Some(false),
            "Unknown" => None,
            _ => return None,
        };
        kind.retain(|c| c.is_ascii_graphic());
        kind.truncate(80);

        // `Ready` is good when true. The others, such as `DiskPressure`, are good when false.
        let is_good = status == Some(kind == "Ready");
        let message = match message.as_deref() {
            Some(message) if !is_good => untrusted::safe_line(message),
            _ => String::new(),
        };
        Some(NodeCondition { kind, status, message })
    };

    let repels = |taint: &&Taint| taint.effect != "PreferNoSchedule" && !TOLERATED_TAINTS.contains(&taint.key.as_str());
    let taint_key =
        spec.taints.iter().find(repels).map(|taint| {
            taint.key.chars().filter(|c| c.is_ascii_alphanumeric() || "./-_".contains(*c)).take(80).collect()
        });
    let scheduling_obstacle =
        if spec.unschedulable { Some(SchedulingObstacle::Cordon) } else { taint_key.map(SchedulingObstacle::Taint) };

    let internal = addresses.iter().filter(|address| address.r#type == "InternalIP");
    let pod_networks: Option<_> =
        spec.pod_cidrs.iter().map(|cidr| cidr.split_once('/')?.0.parse::<IpAddr>().ok()).collect();
    Some(NodeStatus {
        scheduling_obstacle,
        conditions: listed.into_iter().filter_map(to_condition).take(MAX_CONDITIONS + 1).collect(),
        addresses: NodeAddresses {
            internal_ips: internal.filter_map(|entry| entry.address.parse().ok()).collect(),
            pod_networks: pod_networks.unwrap_or_default(),
        },
    })
}

pub fn find_condition<'a>(conditions: &'a [NodeCondition], kind: &str) -> Option<&'a NodeCondition> {
    conditions.iter().find(|condition| condition.kind == kind)
}

/// Whether the node is Ready. `Unknown` counts as not ready.
pub(crate) fn is_ready(conditions: &[NodeCondition]) -> Option<bool> {
    find_condition(conditions, "Ready").map(|ready| ready.status == Some(true))
}
