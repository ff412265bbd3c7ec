//! Reads the conditions and addresses of this node's Kubernetes Node object.

use serde::Deserialize;
use std::net::IpAddr;
use zeta_bft_untrusted as untrusted;

/// The maximum number of Kubernetes node conditions that are kept, not counting `Ready`.
const MAX_CONDITIONS: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The condition's `type`, such as `DiskPressure`. Untrusted text.
    pub kind: String,
    /// `None` for `Unknown`, which the control plane sets when the kubelet has stopped reporting.
    pub status: Option<bool>,
    /// The condition's message from Kubernetes, which is untrusted text. Empty while the condition reports no problem.
    pub message: String,
}

impl std::fmt::Display for Condition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}={}", self.kind, self.status.map_or("Unknown", |is| if is { "True" } else { "False" }))
    }
}

pub(crate) struct NodeStatus {
    /// Ready comes first.
    pub(crate) conditions: Vec<Condition>,
    pub(crate) addresses: NodeAddresses,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeAddresses {
    /// The primary one comes first.
    pub(crate) internal_ips: Vec<IpAddr>,
    /// The first address of each of its `podCIDRs`. Empty if they are unknown.
    pub(crate) pod_networks: Vec<IpAddr>,
}

/// The status of a Node object. `None` if the text is not a Node object with conditions.
pub(crate) fn status(object: &[u8]) -> Option<NodeStatus> {
    #[derive(Deserialize)]
    struct Node {
        #[serde(default)]
        spec: Spec,
        status: Status,
    }

    #[derive(Default, Deserialize)]
    struct Spec {
        #[serde(default, rename = "podCIDRs")]
        pod_cidrs: Vec<String>,
    }

    #[derive(Deserialize)]
    struct Status {
        conditions: Vec<Listed>,
        #[serde(default)]
        addresses: Vec<Address>,
    }

    #[derive(Deserialize)]
    struct Address {
        r#type: String,
        address: String,
    }

    #[derive(Deserialize)]
    struct Listed {
        r#type: String,
        status: String,
        message: Option<String>,
    }

    let Node { spec, status: Status { conditions: mut listed, addresses } } = serde_json::from_slice(object).ok()?;
    listed.sort_by_key(|condition| condition.r#type != "Ready");

    let read = |Listed { r#type: mut kind, status, message }| {
        let status = match status.as_str() {
            "True" => Some(true),
            "False" => Some(false),
            "Unknown" => None,
            _ => return None,
        };
        kind.retain(|c| c.is_ascii_graphic());
        kind.truncate(80);
        let message = message.filter(|_| status != Some(kind == "Ready"));
        Some(Condition { kind, status, message: message.as_deref().map(untrusted::line).unwrap_or_default() })
    };

    let internal = addresses.iter().filter(|address| address.r#type == "InternalIP");
    let pod_networks: Option<_> =
        spec.pod_cidrs.iter().map(|cidr| cidr.split_once('/')?.0.parse::<IpAddr>().ok()).collect();
    Some(NodeStatus {
        conditions: listed.into_iter().filter_map(read).take(MAX_CONDITIONS + 1).collect(),
        addresses: NodeAddresses {
            internal_ips: internal.filter_map(|it| it.address.parse().ok()).collect(),
            pod_networks: pod_networks.unwrap_or_default(),
        },
    })
}

pub fn find<'a>(conditions: &'a [Condition], kind: &str) -> Option<&'a Condition> {
    conditions.iter().find(|condition| condition.kind == kind)
}

/// Whether the node is Ready. `Unknown` counts as not ready.
pub(crate) fn is_ready(conditions: &[Condition]) -> Option<bool> {
    find(conditions, "Ready").map(|ready| ready.status == Some(true))
}
