//! Detects that flannel's route to another node is gone.
//!
//! * A route is lost if DNS times out, and flannel's VXLAN link still has the peer as a permanent neighbour. flannel
//!   deletes that entry with the route when a node leaves.
//! * A link that goes down loses its neighbours too. A worker has a server as its peer, so there it is enough that the
//!   link had routes in this run and now has none.

use super::HostFault;
use crate::collector::flannel::FlannelSetup;
use crate::collector::report::network::{networks_routed_through, unrouted_neighbour};
use crate::probes::dns::DnsReading;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use zeta_bft_core::protocol::types::Incarnation;

const FAULT_WAIT: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct RouteWatch {
    is_worker: bool,
    run: Option<Incarnation>,
    /// The network of a peer to which this worker has had a route in that run of k3s.
    routed_peer: Option<Ipv4Addr>,
    /// Whether flannel's link had a route at the last sample in which DNS failed.
    has_route: bool,
}

impl RouteWatch {
    pub(super) const fn new(is_worker: bool) -> Self {
        Self { is_worker, run: None, routed_peer: None, has_route: false }
    }

    /// Returns the fault if the cluster's DNS times out and flannel's route to a peer is gone.
    pub(super) fn find_fault(
        &mut self,
        root: &Path,
        flannel: &FlannelSetup,
        run: Incarnation,
        dns: Option<&DnsReading>,
    ) -> Option<HostFault> {
        let proc_net = root.join("proc/self/net");
        let link = flannel.links.first()?;

        if self.run.replace(run) != Some(run) {
            self.routed_peer = None;
        }
        if self.is_worker && self.routed_peer.is_none() {
            self.routed_peer = networks_routed_through(&proc_net, link)?.pop_first();
        }

        let dns = dns.filter(|dns| dns.result != Some(Ok(())))?;
        self.has_route = !networks_routed_through(&proc_net, link)?.is_empty();
        if !dns.may_time_out() {
            return None;
        }

        let subnet = match unrouted_neighbour(&proc_net, link) {
            Some(subnet) => subnet,
            None if self.has_route => return None,
            None => self.routed_peer?,
        };
        let evidence = format!("the route to the pod subnet {subnet} is gone, and cluster DNS times out");
        Some(HostFault { is_restored_by_start: true, ..HostFault::new("flannel-routes-lost", evidence, FAULT_WAIT) })
    }

    /// Whether the cluster is known to have another node: this is a worker, or flannel has a route to one.
    pub(super) const fn has_peers(&self) -> bool {
        self.is_worker || self.has_route
    }
}
