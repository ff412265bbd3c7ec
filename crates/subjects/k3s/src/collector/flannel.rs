//! Finds out which links k3s's own flannel has created in this run.

use serde::{Deserialize, Serialize};
use std::path::Path;
use zeta_bft_host::files;

/// k3s writes this file, in its data directory, at each start with flannel (`createFlannelConf` in `pkg/agent/flannel`).
pub(crate) const NET_CONF: &str = "agent/etc/flannel/net-conf.json";
/// flannel writes this file after it has created its links.
pub(crate) const SUBNET_FILE: &str = "run/flannel/subnet.env";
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
    pub(crate) links: Vec<String>,
    /// k3s's `flannel-iface`. Without it, flannel uses the interface of the default route.
    pub(crate) parent: Option<String>,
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
