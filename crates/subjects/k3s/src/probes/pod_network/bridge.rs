//! Detects pods that have lost their place on flannel's bridge, `cni0`.
//!
//! The next new pod recreates a deleted bridge, and the old pods stay cut off. So the check goes by the links that were
//! seen on the bridge, still exist, and have no master. Any other link may be another program's.

use super::HostFault;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const WAIT: Duration = Duration::from_secs(20);

#[derive(Debug, Default)]
pub(super) struct BridgeWatch {
    /// The bridge's links at the last sample.
    attached: BTreeSet<String>,
}

impl BridgeWatch {
    /// Updates `detached`. The bridge is read only while k3s's own flannel runs, but a restart of k3s ends no fault.
    pub(super) fn fault(
        &mut self,
        root: &Path,
        has_flannel: bool,
        detached: &mut BTreeSet<String>,
    ) -> Option<HostFault> {
        let links = root.join("sys/class/net");

        if has_flannel {
            let entries = std::fs::read_dir(links.join("cni0/brif")).into_iter().flatten().flatten();
            let attached = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
            detached.extend(&self.attached - &attached);
            self.attached = attached;
        }
        detached
            .retain(|name| links.join(name).exists() && links.join(name).join("master").symlink_metadata().is_err());

        let evidence = format!("a pod's link, {}, is no longer on cni0", detached.first()?);
        Some(HostFault::new("pod-bridge-lost", evidence, WAIT))
    }
}
