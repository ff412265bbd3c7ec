//! Finds the Node's InternalIPs that the host had in this run of k3s, and now lacks.
//!
//! On an IPv4 cluster, k3s also lists the host's IPv6 address, whose prefix changes on many home internet connections.
//! Such an address is *spare*: losing it is no fault.

use super::{HostFault, PodNetworkFacts};
use crate::probes::sample::Sample;
use crate::probes::source_address;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;
use zeta_bft_core::protocol::types::Incarnation;

const FAULT_WAIT: Duration = Duration::from_mins(1);

/// The Node's InternalIPs that the host has had in one run of k3s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeldAddresses {
    /// The invocation id, in hexadecimal.
    pub(super) run: String,
    pub(super) addresses: BTreeSet<IpAddr>,
}

#[derive(Debug, Default)]
pub(super) struct LostAddresses {
    pub(super) needed: Option<IpAddr>,
    pub(super) spare: Vec<IpAddr>,
}

/// Updates `held`, and returns the Node's addresses that the host lacks now. An address that the pods need counts only
/// if the host had it earlier in this `run`.
pub(super) fn find_lost_addresses(
    facts: &PodNetworkFacts,
    run: Incarnation,
    held: &mut Option<HeldAddresses>,
) -> LostAddresses {
    let run = run.invocation.to_string();
    held.take_if(|held| held.run != run);
    let Some(on_host) = &facts.host_addresses else { return LostAddresses::default() };

    let mut addresses = held.take().unwrap_or_default().addresses;
    if let Some(node) = &facts.node {
        addresses.retain(|address| node.internal_ips.contains(address));
        addresses.extend(node.internal_ips.iter().filter(|address| on_host.contains(address)));
    }

    let needed =
        addresses.iter().copied().find(|address| is_gone_from_host(*address, on_host) && !is_spare(*address, facts));
    let listed = facts.node.iter().flat_map(|node| &node.internal_ips).copied();
    let spare = listed.filter(|address| is_spare(*address, facts) && is_gone_from_host(*address, on_host)).collect();

    *held = (!addresses.is_empty()).then_some(HeldAddresses { run, addresses });
    LostAddresses { needed, spare }
}

/// Whether the host lacks an address that k3s's options name.
pub(super) fn lacks_named_address(facts: &PodNetworkFacts) -> bool {
    let (Some(named), Some(on_host)) = (&facts.named_addresses, &facts.host_addresses) else { return false };
    named.iter().any(|address| !address.is_unspecified() && is_gone_from_host(*address, on_host))
}

/// Whether the host no longer has `address`. The kernel is asked too, because `on_host` leaves out an address that has
/// moved to a bridge with a name like Docker's.
fn is_gone_from_host(address: IpAddr, on_host: &BTreeSet<IpAddr>) -> bool {
    !on_host.contains(&address) && source_address(address) != Some(address)
}

/// Whether the pods are known not to need this InternalIP.
fn is_spare(address: IpAddr, facts: &PodNetworkFacts) -> bool {
    let (Some(node), Some(named)) = (&facts.node, &facts.named_addresses) else { return false };

    let is_primary = node.internal_ips.first() == Some(&address);
    let pods_may_use_family =
        node.pod_networks.is_empty() || node.pod_networks.iter().any(|network| network.is_ipv4() == address.is_ipv4());
    !(is_primary || pods_may_use_family || named.contains(&address))
}

/// The fault for a `lost` address that the pods need. If k3s takes any address of the host, the address has merely
/// changed, and a restart picks up the new one.
pub(super) fn lost_address_fault(lost: IpAddr, facts: &PodNetworkFacts, sample: &Sample) -> Option<HostFault> {
    let evidence = format!("the host no longer has {lost}, the Node's InternalIP");
    if !facts.takes_any_address {
        return Some(HostFault::new("node-address-lost", evidence, FAULT_WAIT));
    }

    // A lost link has a restart rule of its own.
    if sample.lost_link.is_some() {
        return None;
    }
    Some(HostFault {
        is_restored_by_start: facts.flannel.is_some(),
        cuts_off_worker: true,
        ..HostFault::new("node-address-changed", evidence, FAULT_WAIT)
    })
}

/// Removes the kubelet's repeated errors about lost `spare` addresses from the sample, so that they are not mistaken
/// for the cause of another fault.
pub(super) fn drop_errors_about(spare: &[IpAddr], sample: &mut Sample) {
    let Some((_, log)) = &mut sample.log else { return };

    for address in spare.iter().map(IpAddr::to_string) {
        log.errors.retain(|error| !(error.line.contains(&address) && error.line.contains("network interfaces")));
    }
}
