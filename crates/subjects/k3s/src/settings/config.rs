//! The configured options of one k3s.

use super::rules::Rule;
use super::schedule::{MaintenanceWindow, RestartTurn};
use super::{ApiCredential, K3sSettings, NodeRole};
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default time for which failing probes are ignored after k3s starts, and again after it becomes ready.
pub const DEFAULT_GRACE: Duration = Duration::from_secs(120);

/// The default number of consecutive samples that must show a fault before the agent reports it.
pub(crate) const DEFAULT_FAILED_SAMPLES: u32 = 3;

/// The entry of `pod_namespaces` that stands for every namespace.
pub(crate) const ALL_NAMESPACES: &str = "*";

/// The configuration of one k3s subject. `None` selects the role's default.
#[derive(Clone, Debug)]
pub struct K3sConfig {
    /// Whether the node runs the control plane.
    pub role: NodeRole,
    /// k3s's `--data-dir`.
    pub data_dir: Option<PathBuf>,
    /// The API server's loopback address.
    pub api: Option<SocketAddr>,
    /// The PEM file of the CA that verifies the API server.
    pub ca: Option<PathBuf>,
    /// The credential for API requests.
    pub credential: ApiCredential,
    /// The Kubernetes node name.
    pub node: Option<String>,
    /// Whether to probe the kubelet's health port.
    pub kubelet: bool,
    /// Whether to probe kube-proxy's health port.
    pub kube_proxy: bool,
    /// Paths whose file systems are checked for free space.
    pub mounts: Option<Vec<PathBuf>>,
    /// API servers of other nodes.
    pub others: Vec<SocketAddr>,
    /// How long failing probes are ignored after k3s starts, and again after it becomes ready.
    pub grace: Duration,
    /// How many consecutive samples must show a fault before it counts.
    pub failed_looks: u32,
    /// When planned restarts may run; `None` for any time.
    pub window: Option<MaintenanceWindow>,
    /// This node's time offset for planned restarts, which keeps nodes from restarting together.
    pub turn: RestartTurn,
    /// The operator's own rules, which precede the built-in ones.
    pub faults: Vec<Rule>,
    /// The names of built-in rules to ignore.
    pub ignored: Vec<String>,
    /// Patterns for the names of the Nodes about which a server does not warn.
    pub ignored_nodes: Vec<String>,
}

impl K3sConfig {
    pub const fn new(role: NodeRole) -> Self {
        Self {
            role,
            data_dir: None,
            api: None,
            ca: None,
            credential: ApiCredential::Nobody,
            node: None,
            kubelet: true,
            kube_proxy: true,
            mounts: None,
            others: Vec::new(),
            grace: DEFAULT_GRACE,
            failed_looks: DEFAULT_FAILED_SAMPLES,
            window: None,
            turn: RestartTurn::FIRST,
            faults: Vec::new(),
            ignored: Vec::new(),
            ignored_nodes: Vec::new(),
        }
    }

    /// k3s's data directory.
    pub fn data(&self) -> &Path {
        data_dir_or_default(self.data_dir.as_deref())
    }

    /// The probe targets and files, with defaults filled in.
    pub fn observer(&self) -> K3sSettings {
        let default = K3sSettings::with_data(self.role, self.data());
        let address = self.api.unwrap_or(default.address);
        // Probe the health ports on `::1` if the API address is IPv6, because k3s binds them to the loopback address of
        // the node's primary IP family.
        let same_family = |port: SocketAddr| {
            if address.is_ipv6() { SocketAddr::new(Ipv6Addr::LOCALHOST.into(), port.port()) } else { port }
        };
        K3sSettings {
            address,
            ca: self.ca.clone().unwrap_or_else(|| default.ca.clone()),
            credential: self.credential.clone(),
            node: self.node.clone(),
            kubelet: if self.kubelet { default.kubelet.map(same_family) } else { None },
            kube_proxy: if self.kube_proxy { default.kube_proxy.map(same_family) } else { None },
            mounts: self.mounts.clone().unwrap_or_else(|| default.mounts.clone()),
            others: self.others.clone(),
            ..default
        }
    }
}

/// The configured data directory, or k3s's default.
pub fn data_dir_or_default(configured: Option<&Path>) -> &Path {
    configured.unwrap_or(Path::new(K3sSettings::DATA))
}
