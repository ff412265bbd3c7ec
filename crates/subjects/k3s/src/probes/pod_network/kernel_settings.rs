//! Checks the kernel settings that k3s turns on at each start (its `pkg/agent/syssetup`).
//!
//! They count only with k3s's own flannel, because another plugin may not need them.

use super::HostFault;
use crate::collector::flannel::FlannelSetup;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::types::Incarnation;

const FAULT_WAIT: Duration = Duration::from_secs(20);

/// A sysctl that must be 1.
struct KernelSetting {
    name: &'static str,
    rule: &'static str,
    is_for_ipv6: bool,
    /// The kernel module that provides the setting. k3s may be unable to load the module, so such a setting is checked
    /// only after it has been seen turned on.
    module: Option<&'static str>,
}

/// `ip_forward` is another name for IPv4's `all.forwarding`.
const SETTINGS: [KernelSetting; 4] = [
    KernelSetting { name: "net.ipv4.ip_forward", rule: "ip-forwarding-off", is_for_ipv6: false, module: None },
    KernelSetting {
        name: "net.ipv6.conf.all.forwarding",
        rule: "ipv6-forwarding-off",
        is_for_ipv6: true,
        module: None,
    },
    KernelSetting {
        name: "net.bridge.bridge-nf-call-iptables",
        rule: "bridge-netfilter-off",
        is_for_ipv6: false,
        module: Some("br_netfilter"),
    },
    KernelSetting {
        name: "net.bridge.bridge-nf-call-ip6tables",
        rule: "bridge-netfilter-off",
        is_for_ipv6: true,
        module: Some("br_netfilter"),
    },
];

/// What has been seen of each setting in one boot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct KernelSettingsHistory {
    were_right: BTreeSet<String>,
    /// For each setting that was turned off, the invocation id of k3s at that time. The entry is removed if the setting
    /// comes back in the same invocation.
    lost_in: BTreeMap<String, String>,
}

impl KernelSettingsHistory {
    /// Checks each sysctl that flannel's IP families need, and returns a fault for each that is off.
    pub(super) fn find_faults(&mut self, root: &Path, flannel: &FlannelSetup, run: Incarnation) -> Vec<HostFault> {
        let is_needed = |setting: &&KernelSetting| {
            if setting.is_for_ipv6 { flannel.has_ipv6_network } else { flannel.has_ipv4_network }
        };
        SETTINGS.iter().filter(is_needed).filter_map(|setting| self.check_setting(setting, root, run)).collect()
    }

    /// Reads one setting, and returns the fault if it is off or its module is not loaded.
    fn check_setting(&mut self, setting: &KernelSetting, root: &Path, run: Incarnation) -> Option<HostFault> {
        let KernelSetting { name, rule, module, .. } = *setting;
        let run = run.invocation.to_string();

        let mut evidence = match std::fs::read(root.join("proc/sys").join(name.replace('.', "/"))) {
            Ok(value) if value == b"0\n" => format!("{name} is 0"),
            Ok(_) => {
                self.were_right.insert(name.to_owned());
                if self.lost_in.get(name) == Some(&run) {
                    self.lost_in.remove(name);
                }
                return None;
            }
            Err(error) if error.kind() == ErrorKind::NotFound => format!("the module {} is not loaded", module?),
            Err(_) => return None,
        };

        let was_seen_on = self.were_right.contains(name);
        if module.is_some() && !was_seen_on {
            return None;
        }

        if was_seen_on {
            let first_lost_in = self.lost_in.entry(name.to_owned()).or_insert_with(|| run.clone());
            if *first_lost_in != run {
                evidence.push_str(" again after a restart of k3s, so something keeps changing it");
            }
        }
        Some(HostFault { is_restored_by_start: true, ..HostFault::new(rule, evidence, FAULT_WAIT) })
    }
}
