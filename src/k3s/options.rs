//! The configured options of one k3s.

use crate::k3s::schedule::{Turn, Window};
use crate::k3s::table::Row;
use crate::k3s::{Credential, K3sSettings, Role};
use std::net::{Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long a run of k3s is left alone when it starts, and again once it is ready, unless configured.
pub const GRACE: Duration = Duration::from_secs(120);

/// How many looks in a row must show it, unless configured.
pub const FAILED_LOOKS: u32 = 3;

/// One k3s, as configured. What is `None` is the role's default.
#[derive(Clone, Debug)]
pub struct K3sConfig {
    /// Whether the node runs the control plane.
    pub role: Role,
    /// Where it keeps its data (`--data-dir`).
    pub data_dir: Option<PathBuf>,
    /// Where its API server listens, on loopback.
    pub api: Option<SocketAddr>,
    /// PEM: who may vouch for it.
    pub ca: Option<PathBuf>,
    /// As whom it is asked.
    pub credential: Credential,
    /// The name of the node's object.
    pub node: Option<String>,
    /// Whether it runs a kubelet whose health port can be asked.
    pub kubelet: bool,
    /// Whether it runs kube-proxy.
    pub kube_proxy: bool,
    /// Paths whose file systems it needs.
    pub mounts: Option<Vec<PathBuf>>,
    /// API servers of other nodes.
    pub others: Vec<SocketAddr>,
    /// How long a run is left alone when it starts, and again once it is ready.
    pub grace: Duration,
    /// How many looks in a row must show a fault.
    pub failed_looks: u32,
    /// When planned restarts may be; `None`: at any time.
    pub window: Option<Window>,
    /// What of that time is left to other nodes.
    pub turn: Turn,
    /// The operator's rows of the table.
    pub faults: Vec<Row>,
    /// Built-in rows that are left out.
    pub ignored: Vec<String>,
}

impl K3sConfig {
    /// The defaults of a role.
    pub const fn new(role: Role) -> Self {
        Self {
            role,
            data_dir: None,
            api: None,
            ca: None,
            credential: Credential::Nobody,
            node: None,
            kubelet: true,
            kube_proxy: true,
            mounts: None,
            others: Vec::new(),
            grace: GRACE,
            failed_looks: FAILED_LOOKS,
            window: None,
            turn: Turn::FIRST,
            faults: Vec::new(),
            ignored: Vec::new(),
        }
    }

    /// Where it keeps its data.
    pub fn data(&self) -> &Path {
        data(self.data_dir.as_deref())
    }

    /// What its observer needs of it.
    pub fn observer(&self) -> K3sSettings {
        let default = K3sSettings::with_data(self.role, self.data());
        let address = self.api.unwrap_or(default.address);
        // k3s binds them to one loopback: that of the node's first address.
        let beside = |port: SocketAddr| {
            if address.is_ipv6() { SocketAddr::new(Ipv6Addr::LOCALHOST.into(), port.port()) } else { port }
        };
        K3sSettings {
            address,
            ca: self.ca.clone().unwrap_or_else(|| default.ca.clone()),
            credential: self.credential.clone(),
            node: self.node.clone(),
            kubelet: default.kubelet.filter(|_| self.kubelet).map(beside),
            kube_proxy: default.kube_proxy.filter(|_| self.kube_proxy).map(beside),
            mounts: self.mounts.clone().unwrap_or_else(|| default.mounts.clone()),
            others: self.others.clone(),
            ..default
        }
    }
}

/// Where a k3s keeps its data, if this is written of it.
pub(crate) fn data(written: Option<&Path>) -> &Path {
    written.unwrap_or(Path::new(K3sSettings::DATA))
}
