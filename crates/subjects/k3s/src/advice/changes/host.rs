//! Says how the host has changed.

use super::{Change, Kind, differing};
use crate::collector::report::fingerprint::{Host, Volume};
use crate::collector::report::network::Network;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Maximum number of addresses that a message names.
const ADDRESSES_NAMED: usize = 3;

impl Host {
    pub(super) fn differences(before: &Self, now: &Self) -> Vec<Change> {
        let mut volumes = before.volumes.iter();
        let mut all = Vec::from_iter(volumes.find_map(|(path, old)| volume(path, old, now.volumes.get(path)?)));

        all.extend(differing(before.name.as_ref(), now.name.as_ref()).map(|(old, new)| {
            let what = format!("the host name changed from {old} to {new}");
            Change::new(Kind::Host, what, format!("Set the host name, or k3s's node-name, to {old}."), &[old])
        }));
        if let Some((old, new)) = before.network.as_ref().zip(now.network.as_ref()) {
            all.extend(addresses(&old.addresses, &new.addresses));
            all.extend(default_route(old, new));
        }
        all.extend(differing(before.iptables.as_ref(), now.iptables.as_ref()).map(|(old, new)| {
            let what = format!("the iptables back end changed from {old} to {new}");
            Change::new(
                Kind::Host,
                what,
                format!("Go back to the {old} iptables, and reboot."),
                &["iptables", "nft", "services-"],
            )
        }));
        all
    }
}

fn volume(path: &str, old: &Volume, new: &Volume) -> Option<Change> {
    let what = if old.mount_point == new.mount_point {
        differing(old.created.as_ref(), new.created.as_ref())?;
        format!("another file system was mounted at {}", new.mount_point)
    } else {
        format!("{path} is now on the file system at {}, and was on the one at {}", new.mount_point, old.mount_point)
    };

    let way_back = format!(
        "Stop k3s, and unmount this file system or mount the earlier file system for {path} again; see `findmnt` and `lsblk -f`."
    );
    Some(Change::new(Kind::Volume, what, way_back, &[]))
}

/// An additional address is no change.
fn addresses(old: &BTreeSet<IpAddr>, new: &BTreeSet<IpAddr>) -> Option<Change> {
    let only_in = |one: &BTreeSet<IpAddr>, other| -> Vec<_> {
        one.difference(other).take(ADDRESSES_NAMED).map(IpAddr::to_string).collect()
    };
    let lost = Some(only_in(old, new)).filter(|lost| !lost.is_empty())?;
    let listed = lost.join(" and ");

    let what = match only_in(new, old).join(" and ") {
        gained if gained.is_empty() => format!("the host lost the address {listed}"),
        gained => format!("the host's address changed from {listed} to {gained}"),
    };
    Some(Change { clues: lost, ..Change::new(Kind::Host, what, format!("Give the host {listed} again."), &[]) })
}

fn default_route(old: &Network, new: &Network) -> Option<Change> {
    let route = old.default_route.as_ref().filter(|_| old.default_route != new.default_route)?;
    let what = match &new.default_route {
        Some(new) => format!("the default route changed from {route} to {new}"),
        None => format!("the default route {route} was removed"),
    };
    Some(Change::new(
        Kind::Host,
        what,
        format!("Restore the default route {route}."),
        &["route", "network is unreachable"],
    ))
}
