//! A setting of the host that the pod network needs, and that is lost.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkFault {
    pub(crate) lost: Lost,
    /// Whether it may be part of a change that is under way. There is then no page or restart yet.
    pub(crate) is_brief: bool,
    pub(crate) has_own_flannel: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lost {
    /// The Node's InternalIP, on a worker that takes the host's address at each start.
    Address(IpAddr),
    /// The same on any other node, where k3s may not start without it.
    FixedAddress(IpAddr),
    Forwarding,
    /// flannel's route to the pod subnet that begins with this address.
    Route(Ipv4Addr),
}

impl Lost {
    /// The name of its rule in `faults.toml`.
    pub(crate) const fn rule(self) -> &'static str {
        match self {
            Self::Address(_) => "node-address-changed",
            Self::FixedAddress(_) => "node-address-lost",
            Self::Forwarding => "ip-forwarding-off",
            Self::Route(_) => "flannel-routes-lost",
        }
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) | Self::FixedAddress(address) => {
                write!(f, "the host no longer has {address}, the Node's InternalIP")
            }
            Self::Forwarding => f.write_str("net.ipv4.ip_forward is 0"),
            Self::Route(subnet) => write!(f, "the route to the pod subnet {subnet} is gone, and cluster DNS times out"),
        }
    }
}
