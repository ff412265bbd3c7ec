//! A unit's effective IP filter: `IPAddressAllow=` and `IPAddressDeny=` as systemd reports them, drop-ins included.

use super::units::{UnitPropertyMap, property};
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A unit's IP filter. As in systemd, allow wins over deny, and an address on neither list is allowed.
#[derive(Debug, Default)]
pub(crate) struct IpFilter {
    allowed: Vec<IpNet>,
    denied: Vec<IpNet>,
}

impl IpFilter {
    /// Reads the filter from a unit's properties. A missing property is an empty list.
    pub(crate) fn from_properties(properties: &UnitPropertyMap) -> Self {
        let list = |name: &str| parse_networks(property(properties, name));
        Self { allowed: list("IPAddressAllow"), denied: list("IPAddressDeny") }
    }

    /// Whether traffic to and from `address` is blocked.
    pub fn blocks(&self, address: IpAddr) -> bool {
        let within = |list: &[IpNet]| list.iter().any(|prefix| prefix.contains(&address));
        within(&self.denied) && !within(&self.allowed)
    }

    /// Lists those of `addresses` that are blocked, sorted and formatted for `IPAddressAllow=`. `None` if all pass.
    pub(super) fn list_blocked(&self, addresses: impl Iterator<Item = IpAddr>) -> Option<String> {
        let blocked: BTreeSet<_> = addresses.filter(|address| self.blocks(*address)).collect();
        if blocked.is_empty() {
            return None;
        }
        Some(blocked.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" "))
    }

    /// Whether the allow list has only loopback ranges.
    pub(crate) fn allows_loopback_alone(&self) -> bool {
        self.allowed.iter().all(|prefix| prefix.addr().is_loopback())
    }
}

/// Parses a list as systemd prints it, such as `10.0.0.0/8 ::1/128`.
fn parse_networks(text: &str) -> Vec<IpNet> {
    text.split_whitespace().filter_map(|network| network.parse().ok()).collect()
}
