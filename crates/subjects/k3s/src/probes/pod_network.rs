//! Detects that the host has lost what the pod network needs. The Node then stays Ready, and k3s logs nothing.
//!
//! Each check is a module that returns [`HostFault`]s. [`PodNetworkWatch`] runs them all, and times each fault.

mod addresses;
mod bridge;
mod kernel_settings;
mod routes;
#[cfg(test)]
mod tests;

pub(crate) use addresses::HeldAddresses;

use super::NodeExperience;
use super::dns::DnsReading;
use super::node::NodeAddresses;
use super::sample::Sample;
use super::sample::host_fault::HostFault;
use crate::collector::coredns::CoreDnsPod;
use crate::collector::flannel::FlannelSetup;
use crate::collector::report::RootDetails;
use crate::probes::node::{NodeStatus, SchedulingObstacle};
use crate::settings::NodeRole;
use crate::settings::config::K3sConfig;
use crate::settings::discovery::cluster_dns::ClusterDns;
use crate::settings::rules::RuleTable;
use bridge::PodLinks;
use kernel_settings::KernelSettingsHistory;
use routes::RouteWatch;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// The latest facts about this node's network. They are kept when a query fails or the collector's report is missing.
#[derive(Debug, Default)]
pub(crate) struct PodNetworkFacts {
    pub(crate) dns: Option<ClusterDns>,
    /// CoreDNS's pod, if it is on this node.
    pub(crate) coredns: Option<CoreDnsPod>,
    pub(crate) flannel: Option<FlannelSetup>,
    pub(crate) node: Option<NodeAddresses>,
    /// What keeps CoreDNS's pod from this Node.
    pub(crate) scheduling_obstacle: Option<SchedulingObstacle>,
    pub(crate) host_addresses: Option<BTreeSet<IpAddr>>,
    /// Whether k3s picks the Node's address from the host by itself.
    pub(crate) takes_any_address: bool,
    /// The addresses that k3s's options name, such as `node-ip`.
    pub(crate) named_addresses: Option<Vec<IpAddr>>,
}

impl PodNetworkFacts {
    /// Takes the facts from the collector's `details` and from the Node. Those of a source that is missing stay as they
    /// are.
    pub(super) fn update(&mut self, details: &RootDetails, node: Option<&NodeStatus>) {
        if let Some(node) = node {
            self.node = Some(node.addresses.clone());
            self.scheduling_obstacle.clone_from(&node.scheduling_obstacle);
        }
        let Some(setup) = &details.setup else { return };

        let host = details.fingerprint.as_ref().and_then(|fingerprint| fingerprint.host.network.as_ref());
        self.host_addresses = host.map(|host| host.addresses.clone());
        self.dns.clone_from(&details.dns);
        self.coredns.clone_from(&details.coredns);
        self.flannel.clone_from(&details.flannel);
        self.takes_any_address = setup.takes_any_address;
        self.named_addresses.clone_from(&setup.named_addresses);
    }
}

/// What the checks have learnt in one boot of the host. It is stored, so that a restart of the agent hides no fault.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct BootMemory {
    boot: String,
    settings: KernelSettingsHistory,
    pod_links: PodLinks,
}

#[derive(Debug)]
pub(crate) struct PodNetworkWatch {
    /// `/`, except in tests.
    root: PathBuf,
    grace: Duration,
    routes: RouteWatch,
    /// When the fault of each rule began.
    fault_started_at: BTreeMap<&'static str, Timestamp>,
    /// The Node's addresses that the host has lost, and that the pods do not need.
    pub(crate) lost_spare_addresses: Vec<IpAddr>,
}

impl PodNetworkWatch {
    pub(crate) fn new(config: &K3sConfig) -> Self {
        Self {
            root: "/".into(),
            grace: config.grace,
            routes: RouteWatch::new(config.role == NodeRole::Agent),
            fault_started_at: BTreeMap::new(),
            lost_spare_addresses: Vec::new(),
        }
    }

    /// Adds the host's faults to `sample`, except those whose rules `table` lacks because the operator ignores them. It
    /// checks the Node's addresses, the kernel's settings, flannel's routes and the pods' bridge, and times each fault.
    pub(crate) fn add_host_faults(
        &mut self,
        sample: &mut Sample,
        facts: &PodNetworkFacts,
        dns: Option<&DnsReading>,
        table: &RuleTable,
        experience: &mut NodeExperience,
    ) {
        let Some(run) = sample.run else { return };
        let nothing_learnt = BootMemory { boot: run.boot.to_string(), ..BootMemory::default() };
        let stored = experience.this_boot.take().filter(|memory| memory.boot == nothing_learnt.boot);
        let mut memory = stored.unwrap_or_else(|| nothing_learnt.clone());

        let lost = addresses::find_lost_addresses(facts, run, &mut experience.held_addresses);
        addresses::drop_errors_about(&lost.spare, sample);
        self.lost_spare_addresses = lost.spare;
        sample.lacks_named_address = addresses::lacks_named_address(facts);

        let mut faults = Vec::new();
        if let Some(address) = lost.needed {
            faults.extend(addresses::lost_address_fault(address, facts, sample));
        }
        if let Some(flannel) = &facts.flannel {
            faults.extend(memory.settings.find_faults(&self.root, flannel, run));
            faults.extend(self.routes.find_fault(&self.root, flannel, run, dns));
        }
        faults.extend(memory.pod_links.find_fault(&self.root, facts.flannel.is_some()));
        experience.this_boot = (memory != nothing_learnt).then_some(memory);
        faults.retain(|fault| table.row(fault.rule).is_some());

        self.fault_started_at.retain(|rule, _| faults.iter().any(|fault| fault.rule == *rule));
        for fault in &mut faults {
            fault.wait = fault.wait.min(self.grace);
            fault.lasted = sample.at.saturating_since(*self.fault_started_at.entry(fault.rule).or_insert(sample.at));
        }
        sample.host_faults = faults;
    }

    /// Whether the cluster is known to have another node.
    pub(crate) fn has_peers(&self) -> bool {
        self.routes.has_peers()
    }
}
