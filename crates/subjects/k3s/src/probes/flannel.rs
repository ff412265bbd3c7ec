//! Detects that flannel's VXLAN link is gone. The kernel deletes it with its parent interface, and the node stays Ready.
//!
//! * The collector finds out which links this run of k3s has created ([`Created`]). It does not go by k3s's options: a
//!   worker gets them from its server, and they may have been edited since the start.
//! * Each agent looks for those links itself ([`LinkWatch`]), because the collector has no access to the host's network.

use crate::collector::flannel::Created;
use crate::collector::report::network::Network;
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
    pub(crate) obstacle: Option<Obstacle>,
}

impl fmt::Display for LostLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is missing", self.name)?;
        match &self.obstacle {
            None => Ok(()),
            Some(Obstacle::ParentDown(parent)) => write!(f, ", and its parent interface {parent} is missing or down"),
            Some(Obstacle::NoDefaultRoute) => f.write_str(", and the host has no default route"),
            Some(Obstacle::InvalidFile(file)) => write!(f, ", and {file} no longer parses"),
        }
    }
}

/// Why k3s would fail to start if it were restarted now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    ParentDown(String),
    NoDefaultRoute,
    InvalidFile(String),
}

#[derive(Debug, Default)]
pub(crate) struct LinkWatch {
    /// This outlasts a restart of k3s, so that a restart which does not bring the link back is not taken for a repair.
    missing_since: Option<Timestamp>,
}

impl LinkWatch {
    /// `invalid_file` is a configuration file of k3s that no longer parses.
    pub(crate) fn probe(&mut self, now: Timestamp, created: &Created, invalid_file: Option<&str>) -> Option<LostLink> {
        let Some(name) = created.links.iter().find(|name| is_missing(name)) else {
            self.missing_since = None;
            return None;
        };

        let invalid_file = invalid_file.map(|file| Obstacle::InvalidFile(file.to_owned()));
        let no_parent = network_obstacle(created.parent.as_deref());

        let lasted = now.saturating_since(*self.missing_since.get_or_insert(now));
        Some(LostLink { name: name.clone(), lasted, obstacle: no_parent.or(invalid_file) })
    }
}

/// Why k3s could not find its network interface now. `parent` is its `flannel-iface`.
pub(crate) fn network_obstacle(parent: Option<&str>) -> Option<Obstacle> {
    match parent {
        Some(parent) => (is_missing(parent) || is_down(parent)).then(|| Obstacle::ParentDown(parent.to_owned())),
        None => Network::read().and_then(|network| network.default_route).is_none().then_some(Obstacle::NoDefaultRoute),
    }
}

/// Whether the kernel says that there is no such link. Unlike `/sys`, a socket shows the network that the probes use.
pub(crate) fn is_missing(link: &str) -> bool {
    UnixDatagram::unbound().is_ok_and(|socket| rustix::net::netdevice::name_to_index(socket, link) == Err(Errno::NODEV))
}

fn is_down(link: &str) -> bool {
    std::fs::read_to_string(format!("/sys/class/net/{link}/operstate"))
        .is_ok_and(|state| state.trim().ends_with("down"))
}

#[cfg(test)]
mod tests;
