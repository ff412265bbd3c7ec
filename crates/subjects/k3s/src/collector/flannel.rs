//! Finds out which links k3s's own flannel has created in this run, and whether its CNI configuration is still there.

use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::path::Path;
use zeta_bft_host::files;

/// k3s writes this file, in its data directory, at each start with flannel (`createFlannelConf` in
/// `pkg/agent/flannel`).
pub(crate) const NET_CONF: &str = "agent/etc/flannel/net-conf.json";
/// flannel writes this file after it has created its links.
pub(crate) const SUBNET_FILE: &str = "run/flannel/subnet.env";
/// k3s writes [`CNI_FILE`] to this directory, in its data directory, at each start with flannel.
const CNI_DIRECTORY: &str = "agent/etc/cni/net.d";
const CNI_FILE: &str = "10-flannel.conflist";
/// Maximum size of [`NET_CONF`], in bytes.
const MAX_CONF_BYTES: u64 = 64 * 1024;
const DEFAULT_VNI: u32 = 1;

#[derive(Deserialize)]
struct NetConf {
    #[serde(rename = "Network")]
    network: Option<String>,
    #[serde(rename = "EnableIPv4")]
    ipv4: Option<bool>,
    #[serde(rename = "EnableIPv6", default)]
    ipv6: bool,
    #[serde(rename = "Backend")]
    backend: FlannelBackend,
}

#[derive(Deserialize)]
struct FlannelBackend {
    #[serde(rename = "Type")]
    kind: String,
    #[serde(rename = "VNI")]
    vni: Option<u32>,
}

/// What flannel has set up in one run of k3s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FlannelSetup {
    /// Its VXLAN links.
    pub(crate) links: Vec<String>,
    /// k3s's `flannel-iface`. Without it, flannel uses the interface of the default route.
    pub(crate) parent: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) backend: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_ipv4_network: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_ipv6_network: bool,
}

impl FlannelSetup {
    /// Reads what flannel has set up from its configuration. Returns `None` unless k3s's own flannel has finished
    /// starting in the current run of `unit`.
    pub(crate) fn read(root: &Path, unit: &str, data_dir: &Path, parent_interface: Option<&str>) -> Option<Self> {
        let modified_at = |path: &Path| path.symlink_metadata().ok()?.modified().ok();
        let path = data_dir.join(NET_CONF);
        let subnet_written_at = modified_at(&root.join(SUBNET_FILE))?;
        let conf_written_at = modified_at(&path)?;
        let run_started_at = modified_at(&root.join(format!("run/systemd/units/invocation:{unit}")))?;
        if !(run_started_at..=subnet_written_at).contains(&conf_written_at) {
            return None;
        }

        let conf: NetConf = serde_json::from_slice(&files::read_regular(&path, MAX_CONF_BYTES).ok()?).ok()?;
        let mut links = Vec::new();
        if conf.backend.kind == "vxlan" {
            let vni = conf.backend.vni.unwrap_or(DEFAULT_VNI);
            if conf.ipv4.unwrap_or(true) {
                links.push(format!("flannel.{vni}"));
            }
            if conf.ipv6 {
                links.push(format!("flannel-v6.{vni}"));
            }
        }

        Some(Self {
            links,
            parent: parent_interface.map(str::to_owned),
            backend: Some(conf.backend.kind),
            has_ipv4_network: conf.network.is_some() && conf.ipv4.unwrap_or(true),
            has_ipv6_network: conf.ipv6,
        })
    }
}

/// Whether flannel's CNI configuration is missing or empty, and no other plugin has put a file in its place.
pub(crate) fn has_lost_cni_file(data_dir: &Path) -> bool {
    let directory = data_dir.join(CNI_DIRECTORY);
    let is_lost = match directory.join(CNI_FILE).metadata() {
        Ok(file) => file.len() == 0,
        Err(error) => error.kind() == ErrorKind::NotFound,
    };

    let files = || std::fs::read_dir(&directory).into_iter().flatten().flatten();
    is_lost && files().all(|file| file.file_name().to_string_lossy().starts_with(CNI_FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cni_file_is_lost_unless_another_plugin_has_replaced_it() {
        for (name, text, is_lost) in [
            (CNI_FILE, "{}", false),
            (CNI_FILE, "", true),
            ("10-flannel.conflist.bak", "{}", true),
            ("05-cilium.conflist", "{}", false),
        ] {
            let data = tempfile::tempdir().unwrap();
            assert!(has_lost_cni_file(data.path()));

            std::fs::create_dir_all(data.path().join(CNI_DIRECTORY)).unwrap();
            std::fs::write(data.path().join(CNI_DIRECTORY).join(name), text).unwrap();
            assert_eq!(has_lost_cni_file(data.path()), is_lost, "{name}");
        }
    }
}
