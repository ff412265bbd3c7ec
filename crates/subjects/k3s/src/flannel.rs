//! Detects that flannel's VXLAN link is gone. The kernel deletes it with its parent interface, and the node stays Ready.
//!
//! * The collector finds out which links this run of k3s has created ([`Created`]). It does not go by k3s's options: a
//!   worker gets them from its server, and they may have been edited since the start.
//! * Each agent looks for those links itself ([`LinkWatch`]), because the collector has no access to the host's network.

use crate::network::Network;
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;
use zeta_bft_host::files;

/// k3s writes this file, in its data directory, at each start with flannel (`createFlannelConf` in `pkg/agent/flannel`).
const NET_CONF: &str = "agent/etc/flannel/net-conf.json";
/// flannel writes this file after it has created its links.
const SUBNET_FILE: &str = "run/flannel/subnet.env";
/// Maximum size of [`NET_CONF`], in bytes.
const MAX_CONF: u64 = 64 * 1024;
const DEFAULT_VNI: u32 = 1;

#[derive(Deserialize)]
struct NetConf {
    #[serde(rename = "EnableIPv4")]
    ipv4: Option<bool>,
    #[serde(rename = "EnableIPv6", default)]
    ipv6: bool,
    #[serde(rename = "Backend")]
    backend: Backend,
}

#[derive(Deserialize)]
struct Backend {
    #[serde(rename = "Type")]
    kind: String,
    #[serde(rename = "VNI")]
    vni: Option<u32>,
}

/// The VXLAN links that one run of k3s has created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Created {
    links: Vec<String>,
    /// k3s's `flannel-iface`. Without it, flannel uses the interface of the default route.
    parent: Option<String>,
}

impl Created {
    /// `None` unless k3s's own flannel has finished starting in the current run of `unit`.
    pub(crate) fn read(root: &Path, unit: &str, data_dir: &Path, parent: Option<&str>) -> Option<Self> {
        let written = |path: &Path| path.symlink_metadata().ok()?.modified().ok();
        let path = data_dir.join(NET_CONF);
        let registered = written(&root.join(SUBNET_FILE))?;
        let configured = written(&path)?;
        let started = written(&root.join(format!("run/systemd/units/invocation:{unit}")))?;
        if !(started..=registered).contains(&configured) {
            return None;
        }

        let conf: NetConf = serde_json::from_slice(&files::read_regular(&path, MAX_CONF).ok()?).ok()?;
        let mut links = Vec::new();
        if conf.backend.kind == "vxlan" {
            let vni = conf.backend.vni.unwrap_or(DEFAULT_VNI);
            links.extend(conf.ipv4.unwrap_or(true).then(|| format!("flannel.{vni}")));
            links.extend(conf.ipv6.then(|| format!("flannel-v6.{vni}")));
        }
        Some(Self { links, parent: parent.map(str::to_owned) })
    }
}

/// A link that flannel created in this run of k3s, and that no longer exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostLink {
    pub(crate) name: String,
    pub(crate) lasted: Duration,
    pub(crate) obstacle: Option<Obstacle>,
}

impl fmt::Display for LostLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is missing", self.name)?;
        match &self.obstacle {
            None => Ok(()),
            Some(Obstacle::ParentDown(parent)) => write!(f, ", and its parent interface {parent} is missing or down"),
            Some(Obstacle::NoDefaultRoute) => f.write_str(", and the host has no default route"),
            Some(Obstacle::InvalidFile(file)) => write!(f, ", and {file} no longer parses"),
        }
    }
}

/// Why k3s would fail to start if it were restarted now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    ParentDown(String),
    NoDefaultRoute,
    InvalidFile(String),
}

#[derive(Debug, Default)]
pub(crate) struct LinkWatch {
    /// This outlasts a restart of k3s, so that a restart which does not bring the link back is not taken for a repair.
    missing_since: Option<Timestamp>,
}

impl LinkWatch {
    /// `invalid_file` is a configuration file of k3s that no longer parses.
    pub(crate) fn probe(&mut self, now: Timestamp, created: &Created, invalid_file: Option<&str>) -> Option<LostLink> {
        let Some(name) = created.links.iter().find(|name| is_missing(name)) else {
            self.missing_since = None;
            return None;
        };

        let invalid_file = invalid_file.map(|file| Obstacle::InvalidFile(file.to_owned()));
        let no_parent = network_obstacle(created.parent.as_deref());

        let lasted = now.saturating_since(*self.missing_since.get_or_insert(now));
        Some(LostLink { name: name.clone(), lasted, obstacle: no_parent.or(invalid_file) })
    }
}

/// Why k3s could not find its network interface now. `parent` is its `flannel-iface`.
pub(crate) fn network_obstacle(parent: Option<&str>) -> Option<Obstacle> {
    match parent {
        Some(parent) => (is_missing(parent) || is_down(parent)).then(|| Obstacle::ParentDown(parent.to_owned())),
        None => Network::read().and_then(|network| network.default_route).is_none().then_some(Obstacle::NoDefaultRoute),
    }
}

/// Whether a message of flannel's `vxlan_network.go` says that its link is gone, or back. `None` for any other message.
/// This stands in for the probe when a saved log is diagnosed. Agents never use it.
pub(crate) fn reports_loss(message: &str) -> Option<bool> {
    let is_gone = message.starts_with("vxlan device missing")
        || message.starts_with("external interface ") && message.contains(" not found, retrying");
    let is_back = message.starts_with("VXLAN device ") && message.ends_with(" recreated successfully");
    (is_gone || is_back).then_some(is_gone)
}

/// Whether the kernel says that there is no such link. Unlike `/sys`, a socket shows the network that the probes use.
pub(crate) fn is_missing(link: &str) -> bool {
    UnixDatagram::unbound().is_ok_and(|socket| rustix::net::netdevice::name_to_index(socket, link) == Err(Errno::NODEV))
}

fn is_down(link: &str) -> bool {
    std::fs::read_to_string(format!("/sys/class/net/{link}/operstate"))
        .is_ok_and(|state| state.trim().ends_with("down"))
}

#[cfg(test)]
mod tests;
