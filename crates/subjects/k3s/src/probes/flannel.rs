//! Detects that flannel's VXLAN link is gone. The kernel deletes it with its parent interface, yet the node stays
//! Ready.
//!
//! * The collector finds out which links this run of k3s has created ([`FlannelSetup`]). It does not go by k3s's options: a
//!   worker gets them from its server, and they may have been edited since the start.
//! * Each agent looks for those links itself ([`LinkWatch`]), because the collector cannot see the host's network.

use crate::collector::flannel::FlannelSetup;
use crate::collector::report::network::HostNetwork;
use rustix::io::Errno;
use std::fmt;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;
use zeta_bft_core::protocol::types::Timestamp;

/// A link that flannel created in this run of k3s, and that no longer exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostLink {
    pub(crate) name: String,
    pub(crate) lasted: Duration,
    pub(crate) obstacle: Option<RestartObstacle>,
}

impl fmt::Display for LostLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is missing", self.name)?;
        match &self.obstacle {
            None => Ok(()),
            Some(RestartObstacle::ParentDown(parent)) => {
                write!(f, ", and its parent interface {parent} is missing or down")
            }
            Some(RestartObstacle::NoDefaultRoute) => f.write_str(", and the host has no default route"),
            Some(RestartObstacle::InvalidFile(file)) => write!(f, ", and {file} no longer parses"),
        }
    }
}

/// Why k3s would fail to start if it were restarted now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RestartObstacle {
    ParentDown(String),
    NoDefaultRoute,
    InvalidFile(String),
}

#[derive(Debug, Default)]
pub(crate) struct LinkWatch {
    /// When a link went missing. A restart of k3s does not reset this, so that a restart which does not bring the link
    /// back is not taken for a repair.
    missing_since: Option<Timestamp>,
}

impl LinkWatch {
    /// Looks for a link that `flannel` has created and that no longer exists. `invalid_file` is a configuration file of
    /// k3s that no longer parses, and would prevent its restart.
    pub(crate) fn find_lost_link(
        &mut self,
        now: Timestamp,
        flannel: &FlannelSetup,
        invalid_file: Option<&str>,
    ) -> Option<LostLink> {
        let Some(name) = flannel.links.iter().find(|name| is_link_missing(name)) else {
            self.missing_since = None;
            return None;
        };

        let invalid_file = invalid_file.map(|file| RestartObstacle::InvalidFile(file.to_owned()));
        let no_parent = network_obstacle(flannel.parent.as_deref());

        let lasted = now.saturating_since(*self.missing_since.get_or_insert(now));
        Some(LostLink { name: name.clone(), lasted, obstacle: no_parent.or(invalid_file) })
    }
}

/// Why k3s could not find its network interface if it started now. Without a `flannel_interface`, it needs a default
/// route.
pub(crate) fn network_obstacle(flannel_interface: Option<&str>) -> Option<RestartObstacle> {
    match flannel_interface {
        Some(flannel_interface) if is_link_missing(flannel_interface) || is_link_down(flannel_interface) => {
            Some(RestartObstacle::ParentDown(flannel_interface.to_owned()))
        }
        Some(_) => None,
        None if HostNetwork::read().is_some_and(|network| network.default_route.is_some()) => None,
        None => Some(RestartObstacle::NoDefaultRoute),
    }
}

/// Whether the kernel says that there is no such link. Unlike `/sys`, a socket shows the network that the probes use.
pub(crate) fn is_link_missing(link: &str) -> bool {
    UnixDatagram::unbound().is_ok_and(|socket| rustix::net::netdevice::name_to_index(socket, link) == Err(Errno::NODEV))
}

fn is_link_down(link: &str) -> bool {
    std::fs::read_to_string(format!("/sys/class/net/{link}/operstate"))
        .is_ok_and(|state| state.trim().ends_with("down"))
}

#[cfg(test)]
mod tests;
