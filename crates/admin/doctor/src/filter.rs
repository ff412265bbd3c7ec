//! A unit's effective IP filter: `IPAddressAllow=` and `IPAddressDeny=` as systemd reports them, drop-ins included.

use super::units::{UnitPropertyMap, property};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A unit's IP filter. As in systemd, allow wins over deny, and an address on neither list is allowed.
#[derive(Debug, Default)]
pub struct IpFilter {
    allowed: Vec<IpPrefix>,
    denied: Vec<IpPrefix>,
}

impl IpFilter {
    /// Reads the filter from a unit's properties. A missing property is an empty list.
    pub fn of(properties: &UnitPropertyMap) -> Self {
        let list = |name: &str| IpPrefix::parse_list(property(properties, name));
        Self { allowed: list("IPAddressAllow"), denied: list("IPAddressDeny") }
    }

    /// Whether traffic to and from `address` is blocked.
    pub fn blocks(&self, address: IpAddr) -> bool {
        let within = |list: &[IpPrefix]| list.iter().any(|prefix| prefix.contains(address));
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
    pub fn allows_loopback_alone(&self) -> bool {
        self.allowed.iter().all(|prefix| prefix.network.is_loopback())
    }
}

/// A range of addresses, as systemd prints it: `10.0.0.0/8`, `::1/128`.
#[derive(Debug)]
pub(super) struct IpPrefix {
    network: IpAddr,
    length: u32,
}

impl IpPrefix {
    pub(super) fn parse_list(text: &str) -> Vec<Self> {
        text.split_whitespace().filter_map(Self::parse).collect()
    }

    /// Parses `ADDRESS/LENGTH`. A bare address is a range of that one address.
    fn parse(text: &str) -> Option<Self> {
        let (address, length) = match text.split_once('/') {
            Some((address, length)) => (address, Some(length)),
            None => (text, None),
        };
        let first: IpAddr = address.parse().ok()?;
        let bits = if first.is_ipv4() { 32 } else { 128 };
        let length: u32 = match length {
            Some(length) => length.parse().ok()?,
            None => bits,
        };
        (length <= bits).then_some(Self { network: first, length })
    }

    /// Whether `address` is in this range: it has the same IP version and the same first `length` bits.
    pub(super) fn contains(&self, address: IpAddr) -> bool {
        let has_same_prefix = |a: u128, b: u128, bits: u32| self.length == 0 || (a ^ b) >> (bits - self.length) == 0;
        match (self.network, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => has_same_prefix(a.to_bits().into(), b.to_bits().into(), 32),
            (IpAddr::V6(a), IpAddr::V6(b)) => has_same_prefix(a.to_bits(), b.to_bits(), 128),
            _ => false,
        }
    }
}
