//! Detects that the host has lost what the pod network needs. The Node then stays Ready, and k3s logs nothing.
//!
//! * The Node's InternalIP is lost if the host had it in this run of k3s.
//! * IP forwarding counts only with k3s's own flannel, because another plugin may not need it.
//! * A route is lost if DNS times out, and flannel's VXLAN link still has the peer as a permanent neighbour. flannel
//!   deletes that entry with the route when a node leaves.
//! * A link that goes down loses its neighbours too. A worker has a server as its peer, so there it is enough that the
//!   link had routes in this run and now has none.

#[cfg(test)]
mod tests;

use super::dns::Reading;
use super::sample::Sample;
use super::sample::network_fault::{Lost, NetworkFault};
use super::service::SELF_REPAIR;
use super::source_address;
use crate::collector::flannel::Created;
use crate::collector::report::RootDetails;
use crate::collector::report::network::{routed_through, unrouted_neighbour};
use crate::settings::Role;
use crate::settings::config::K3sConfig;
use crate::settings::discovery::cluster_dns::ClusterDns;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;
use zeta_bft_core::protocol::types::{Incarnation, Timestamp};

/// The latest facts about this node's network. They outlast a failed query, and a gap in the collector's reports.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    pub(crate) dns: Option<ClusterDns>,
    pub(crate) flannel: Option<Created>,
    pub(crate) internal_ips: Option<BTreeSet<IpAddr>>,
    pub(crate) host_addresses: Option<BTreeSet<IpAddr>>,
    pub(crate) takes_any_address: bool,
}

impl Facts {
    pub(super) fn update(&mut self, details: &RootDetails, internal_ips: Option<BTreeSet<IpAddr>>) {
        self.internal_ips = internal_ips.or(self.internal_ips.take());
        let Some(setup) = &details.setup else { return };

        let host = details.fingerprint.as_ref().and_then(|fingerprint| fingerprint.host.network.as_ref());
        self.host_addresses = host.map(|host| host.addresses.clone());
        self.dns.clone_from(&details.dns);
        self.flannel.clone_from(&details.flannel);
        self.takes_any_address = setup.takes_any_address;
    }
}

/// The Node's InternalIPs that the host has had in one run of k3s.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeldAddresses {
    /// The invocation id, in hexadecimal.
    run: String,
    addresses: BTreeSet<IpAddr>,
}

#[derive(Debug)]
pub(crate) struct Watch {
    /// `/proc`, except in tests.
    proc: PathBuf,
    wait: Duration,
    ignored: Vec<String>,
    is_worker: bool,
    run: Option<Incarnation>,
    /// The network of a peer to which this worker has had a route in that run of k3s.
    routed_peer: Option<Ipv4Addr>,
    since: Option<Timestamp>,
}

impl Watch {
    pub(crate) fn new(config: &K3sConfig) -> Self {
        Self {
            proc: "/proc".into(),
            wait: config.grace.min(SELF_REPAIR),
            ignored: config.ignored.clone(),
            is_worker: config.role == Role::Agent,
            run: None,
            routed_peer: None,
            since: None,
        }
    }

    pub(crate) fn probe(
        &mut self,
        sample: &Sample,
        facts: &Facts,
        dns: Option<&Reading>,
        held: &mut Option<HeldAddresses>,
    ) -> Option<NetworkFault> {
        let run = sample.run?.invocation.to_string();
        let mut addresses = held.take().filter(|held| held.run == run).unwrap_or_default().addresses;
        let lost_address = lost_address(facts, &mut addresses);
        *held = (!addresses.is_empty()).then_some(HeldAddresses { run, addresses });

        if std::mem::replace(&mut self.run, sample.run) != sample.run {
            self.routed_peer = None;
        }
        let flannel = facts.flannel.as_ref();
        if self.is_worker && self.routed_peer.is_none() {
            self.routed_peer = flannel.and_then(|flannel| self.routes(flannel)?.pop_first());
        }

        let found = [
            lost_address,
            flannel.and_then(|flannel| self.lost_forwarding(flannel)),
            flannel.filter(|_| dns.is_some_and(Reading::may_time_out)).and_then(|flannel| self.lost_route(flannel)),
        ];
        let lost = found.into_iter().flatten().find(|lost| !self.ignored.iter().any(|name| name == lost.rule()));

        self.since = lost.map(|_| self.since.unwrap_or(sample.at));
        let is_brief = sample.at.saturating_since(self.since?) < self.wait;
        Some(NetworkFault { lost: lost?, is_brief, has_own_flannel: flannel.is_some() })
    }

    fn lost_forwarding(&self, flannel: &Created) -> Option<Lost> {
        let setting = std::fs::read(self.proc.join("sys/net/ipv4/ip_forward")).ok()?;
        (flannel.has_ipv4_network && setting == b"0\n").then_some(Lost::Forwarding)
    }

    fn lost_route(&self, flannel: &Created) -> Option<Lost> {
        let has_no_route = || self.routes(flannel).is_some_and(|routes| routes.is_empty());
        let unrouted = unrouted_neighbour(&self.proc.join("self/net"), flannel.links.first()?);
        unrouted.or_else(|| self.routed_peer.filter(|_| has_no_route())).map(Lost::Route)
    }

    fn routes(&self, flannel: &Created) -> Option<BTreeSet<Ipv4Addr>> {
        routed_through(&self.proc.join("self/net"), flannel.links.first()?)
    }
}

fn lost_address(facts: &Facts, held: &mut BTreeSet<IpAddr>) -> Option<Lost> {
    let of_host = facts.host_addresses.as_ref()?;
    if let Some(of_node) = &facts.internal_ips {
        held.retain(|address| of_node.contains(address));
        held.extend(of_node.intersection(of_host));
    }

    // The host's list leaves out an address that has moved to a bridge with a name like Docker's.
    let lost = held.difference(of_host).copied().find(|address| source_address(*address) != Some(*address))?;
    Some(if facts.takes_any_address { Lost::Address(lost) } else { Lost::FixedAddress(lost) })
}
