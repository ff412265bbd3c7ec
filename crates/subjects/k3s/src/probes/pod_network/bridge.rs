//! Detects pods that have lost their place on flannel's bridge, `cni0`.
//!
//! The next new pod recreates a deleted bridge, and the old pods stay cut off. So the check goes by the links that were
//! seen on the bridge, still exist, and have no master. Any other link may be another program's.

use super::HostFault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

const FAULT_WAIT: Duration = Duration::from_secs(20);

/// The links that have been on the bridge, and have been neither deleted nor moved to another bridge.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PodLinks(BTreeSet<String>);

impl PodLinks {
    /// Updates the links, and returns the fault if one has no master. The check starts once k3s's own flannel is seen,
    /// and then continues while k3s restarts.
    pub(super) fn find_fault(&mut self, root: &Path, has_flannel: bool) -> Option<HostFault> {
        if !has_flannel && self.0.is_empty() {
            return None;
        }

        let links = root.join("sys/class/net");
        let entries = std::fs::read_dir(links.join("cni0/brif")).into_iter().flatten().flatten();
        let attached: BTreeSet<_> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();

        let has_no_master =
            |name: &&String| links.join(name).exists() && links.join(name).join("master").symlink_metadata().is_err();
        let detached: BTreeSet<_> = self.0.difference(&attached).filter(has_no_master).cloned().collect();
        self.0 = &attached | &detached;

        let evidence = format!("a pod's link, {}, is no longer on cni0", detached.first()?);
        Some(HostFault::new("pod-bridge-lost", evidence, FAULT_WAIT))
    }
}
