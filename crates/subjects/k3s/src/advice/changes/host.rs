//! Says how the host has changed.

use super::{ChangeKind, Difference, known_and_different};
use crate::collector::report::fingerprint::{HostFacts, VolumeIdentity};
use crate::collector::report::network::HostNetwork;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Maximum number of addresses that a message names.
const MAX_ADDRESSES_NAMED: usize = 3;

impl HostFacts {
    /// The differences in the host's file systems (only the first), name, network and iptables back end.
    pub(super) fn differences(before: &Self, now: &Self) -> Vec<Difference> {
        let mut volumes = before.volumes.iter();
        let mut all =
            Vec::from_iter(volumes.find_map(|(path, old)| volume_difference(path, old, now.volumes.get(path)?)));

        if let Some((old, new)) = known_and_different(before.name.as_ref(), now.name.as_ref()) {
            let what = format!("the host name changed from {old} to {new}");
            let way_back = format!("Set the host name, or k3s's node-name, to {old}.");
            all.push(Difference::new(ChangeKind::Host, what, way_back, &[old]));
        }
        if let Some((old, new)) = before.network.as_ref().zip(now.network.as_ref()) {
            all.extend(address_difference(&old.addresses, &new.addresses));
            all.extend(default_route_difference(old, new));
        }
        if let Some((old, new)) = known_and_different(before.iptables.as_ref(), now.iptables.as_ref()) {
            let what = format!("the iptables back end changed from {old} to {new}");
            let way_back = format!("Go back to the {old} iptables, and reboot.");
            all.push(Difference::new(ChangeKind::Host, what, way_back, &["iptables", "nft", "services-"]));
        }
        all
    }
}

/// Describes how the file system that holds `path` was replaced, if it was.
fn volume_difference(path: &str, old: &VolumeIdentity, new: &VolumeIdentity) -> Option<Difference> {
    let what = if old.mount_point == new.mount_point {
        known_and_different(old.created.as_ref(), new.created.as_ref())?;
        format!("another file system was mounted at {}", new.mount_point)
    } else {
        format!("{path} is now on the file system at {}, and was on the one at {}", new.mount_point, old.mount_point)
    };

    let way_back = format!(
        "Stop k3s, and unmount this file system or mount the earlier file system for {path} again; see `findmnt` and `lsblk -f`."
    );
    Some(Difference::new(ChangeKind::Volume, what, way_back, &[]))
}

/// Describes the addresses that the host has lost, and any that replaced them. Only gaining an address is not a change.
fn address_difference(old: &BTreeSet<IpAddr>, new: &BTreeSet<IpAddr>) -> Option<Difference> {
    let only_in = |one: &BTreeSet<IpAddr>, other| -> Vec<_> {
        one.difference(other).take(MAX_ADDRESSES_NAMED).map(IpAddr::to_string).collect()
    };
    let lost = only_in(old, new);
    if lost.is_empty() {
        return None;
    }

    let lost_list = lost.join(" and ");
    let gained = only_in(new, old).join(" and ");
    let what = if gained.is_empty() {
        format!("the host lost the address {lost_list}")
    } else {
        format!("the host's address changed from {lost_list} to {gained}")
    };
    Some(Difference {
        clues: lost,
        ..Difference::new(ChangeKind::Host, what, format!("Give the host {lost_list} again."), &[])
    })
}

fn default_route_difference(old: &HostNetwork, new: &HostNetwork) -> Option<Difference> {
    if old.default_route == new.default_route {
        return None;
    }

    let route = old.default_route.as_ref()?;
    let what = match &new.default_route {
        Some(new) => format!("the default route changed from {route} to {new}"),
        None => format!("the default route {route} was removed"),
    };
    Some(Difference::new(
        ChangeKind::Host,
        what,
        format!("Restore the default route {route}."),
        &["route", "network is unreachable"],
    ))
}
