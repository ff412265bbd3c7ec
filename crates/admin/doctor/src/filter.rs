//! A unit's effective IP filter: `IPAddressAllow=` and `IPAddressDeny=` as systemd reports them, drop-ins included.

use super::units::{UnitFacts, property};
use std::collections::BTreeSet;
use std::net::IpAddr;

/// A unit's IP filter. As in systemd, allow wins over deny, and an address on neither list is allowed.
#[derive(Debug, Default)]
pub struct Filter {
    allowed: Vec<Prefix>,
    denied: Vec<Prefix>,
}

impl Filter {
    /// Reads the filter from a unit's properties. A missing property is an empty list.
    pub fn of(properties: &UnitFacts) -> Self {
        let list = |name: &str| Prefix::list(property(properties, name));
        Self { allowed: list("IPAddressAllow"), denied: list("IPAddressDeny") }
    }

    /// Whether traffic to and from `address` is blocked.
    pub fn blocks(&self, address: IpAddr) -> bool {
        let within = |list: &[Prefix]| list.iter().any(|prefix| prefix.contains(address));
        within(&self.denied) && !within(&self.allowed)
    }

    /// The blocked ones of `addresses`, sorted and as a value for `IPAddressAllow=`. `None` if none is blocked.
    pub(super) fn blocked(&self, addresses: impl Iterator<Item = IpAddr>) -> Option<String> {
        let blocked: BTreeSet<_> = addresses.filter(|address| self.blocks(*address)).collect();
        (!blocked.is_empty()).then(|| blocked.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" "))
    }

    /// Whether the allow list has only loopback ranges.
    pub fn allows_loopback_alone(&self) -> bool {
        self.allowed.iter().all(|prefix| prefix.first.is_loopback())
    }
}

/// A range of addresses, as systemd prints it: `10.0.0.0/8`, `::1/128`.
#[derive(Debug)]
pub(super) struct Prefix {
    first: IpAddr,
    length: u32,
}

impl Prefix {
    pub(super) fn list(text: &str) -> Vec<Self> {
        text.split_whitespace().filter_map(Self::parse).collect()
    }

    fn parse(text: &str) -> Option<Self> {
        let (address, length) = text.split_once('/').map_or((text, None), |(address, length)| (address, Some(length)));
        let first: IpAddr = address.parse().ok()?;
        let bits = if first.is_ipv4() { 32 } else { 128 };
        let length = length.map_or(Some(bits), |length| length.parse().ok())?;
        (length <= bits).then_some(Self { first, length })
    }

    pub(super) fn contains(&self, address: IpAddr) -> bool {
        let same = |a: u128, b: u128, bits: u32| self.length == 0 || (a ^ b) >> (bits - self.length) == 0;
        match (self.first, address) {
            (IpAddr::V4(a), IpAddr::V4(b)) => same(a.to_bits().into(), b.to_bits().into(), 32),
            (IpAddr::V6(a), IpAddr::V6(b)) => same(a.to_bits(), b.to_bits(), 128),
            _ => false,
        }
    }
}
