//! Finds the DNS server and the domain that the kubelet gives to pods. A worker gets both from its server, so k3s's
//! own options do not show them.

use super::eviction::KubeletArguments;
use super::{FileSystemRoot, drop_ins};
use crate::settings::is_node_name;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::Path;

/// containerd keeps each pod's `resolv.conf` below this directory, in k3s's data directory.
pub(crate) const SANDBOXES_DIR: &str = "agent/containerd/io.containerd.grpc.v1.cri/sandboxes";

/// The address of the cluster's DNS server, and the name to ask it for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterDns {
    pub(crate) address: IpAddr,
    /// The full name of the `kubernetes` Service.
    pub(crate) name: String,
}

impl ClusterDns {
    /// Reads the kubelet's configuration. Before 1.32, k3s writes none, and only running pods show the settings.
    pub(crate) fn discover(root: &Path, data_dir: &Path, arguments: &KubeletArguments) -> Option<Self> {
        let root = FileSystemRoot(root);
        let directory = data_dir.join(drop_ins::KUBELET_DIR);
        if !root.join(directory.join(drop_ins::K3S_DEFAULTS_FILE)).exists() {
            return Self::discover_from_pods(root, data_dir);
        }

        let setting = |flag, key| kubelet_setting(root, data_dir, arguments, flag, key);
        let addresses = setting("cluster-dns", "clusterDNS")?;
        let domain = &setting("cluster-domain", "clusterDomain")?;
        Self::parse(addresses.split(',').next()?, domain)
    }

    /// Reads the settings from the `resolv.conf` of the running pods. A pod can choose its own settings, so this
    /// returns `None` unless all pods that use a cluster domain agree.
    fn discover_from_pods(root: FileSystemRoot<'_>, data_dir: &Path) -> Option<Self> {
        let directory = data_dir.join(SANDBOXES_DIR);
        let mut settings = std::fs::read_dir(root.join(&directory)).ok()?.flatten().filter_map(|pod| {
            let text = root.read_text(directory.join(pod.file_name()).join("resolv.conf")).ok()??;
            let word = |key, index| text.lines().find_map(|line| line.strip_prefix(key)?.split(' ').nth(index));
            // The second search domain is `svc.DOMAIN`.
            Self::parse(word("nameserver ", 0)?, word("search ", 1)?.strip_prefix("svc.")?)
        });

        let first = settings.next()?;
        let all_agree = settings.all(|other| other == first);
        all_agree.then_some(first)
    }

    /// Builds the query from the server's `address` and the cluster's `domain`. `None` if either is invalid.
    fn parse(address: &str, domain: &str) -> Option<Self> {
        let name = format!("kubernetes.default.svc.{}", domain.trim_end_matches('.').to_ascii_lowercase());
        let is_valid = is_node_name(&name) && name.split('.').all(|label| (1..64).contains(&label.len()));
        if !is_valid {
            return None;
        }
        Some(Self { address: address.parse().ok()?, name })
    }
}

/// The value of a kubelet's `flag`, or else the first item of `key` in its configuration.
pub(crate) fn kubelet_setting(
    root: FileSystemRoot<'_>,
    data_dir: &Path,
    arguments: &KubeletArguments,
    flag: &str,
    key: &str,
) -> Option<String> {
    let mut configured = None;
    for path in drop_ins::list_kubelet_files(root, &data_dir.join(drop_ins::KUBELET_DIR)) {
        if let Some((_, value)) = root.read_yaml(path).ok()?.into_iter().rfind(|(name, _)| name == key) {
            configured = value.into_scalars().into_iter().next();
        }
    }
    arguments.values(flag).last().map(str::to_owned).or(configured)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The files are constructed.
    #[test]
    fn the_settings_are_those_that_pods_get() {
        let kubelet = |name, text: &str| (format!("{}/{name}", drop_ins::KUBELET_DIR), text.to_owned());
        let defaults =
            || kubelet(drop_ins::K3S_DEFAULTS_FILE, "clusterDNS:\n- 10.96.0.10\n- fd00::a\nclusterDomain: k8s\n");
        let pod = |id, search| {
            (format!("{SANDBOXES_DIR}/{id}/resolv.conf"), format!("search {search}\nnameserver fd00::a\n"))
        };
        let in_cluster = || pod(1, "shop.svc.k8s svc.k8s k8s");

        for (case, files, argument, expected) in [
            ("k3s's file", vec![defaults(), in_cluster()], "", Some("10.96.0.10 k8s")),
            ("a drop-in", vec![defaults(), kubelet("50.conf", "clusterDomain: A.b.")], "", Some("10.96.0.10 a.b")),
            ("a flag", vec![defaults()], "cluster-dns=10.96.0.53,10.96.0.10", Some("10.96.0.53 k8s")),
            ("an invalid domain", vec![defaults()], "cluster-domain=a..b", None),
            ("an old k3s", vec![in_cluster(), pod(2, "example.org")], "", Some("fd00::a k8s")),
            ("pods that disagree", vec![in_cluster(), pod(2, "a svc.example.org")], "", None),
            ("no kubelet", vec![], "", None),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (name, text) in files {
                let path = root.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }

            let found = ClusterDns::discover(root.path(), Path::new("/"), &KubeletArguments::parse(&[argument.into()]));
            let found = found.map(|dns| format!("{} {}", dns.address, dns.name.replace("kubernetes.default.svc.", "")));
            assert_eq!(found.as_deref(), expected, "{case}");
        }
    }
}
